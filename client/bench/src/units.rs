//! Parses sizes and message rates.

use meridian_cli::units;

/// Parses a size such as `1024`, `1KiB` or `30MB` into bytes. It must be greater than zero.
pub(crate) fn size(text: &str) -> Result<usize, String> {
    usize::try_from(units::bytes(text)?).map_err(|_| format!("{text} is too large for this platform"))
}

/// The target publish rate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Rate {
    /// As fast as the cluster accepts messages (closed loop).
    Max,
    /// A fixed number of messages per second, regardless of acks (open loop).
    PerSecond(f64),
}

/// Parses `max` or a number of messages per second.
pub(crate) fn rate(text: &str) -> Result<Rate, String> {
    if text == "max" {
        return Ok(Rate::Max);
    }
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(Rate::PerSecond(rate)),
        _ => Err(format!("invalid rate {text:?}; use max or a positive number of messages per second")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_rates_are_parsed_and_invalid_ones_rejected() {
        assert_eq!((size("1KiB"), size("30MB"), size("128")), (Ok(1024), Ok(30_000_000), Ok(128)));
        assert_eq!((rate("max"), rate("2.5")), (Ok(Rate::Max), Ok(Rate::PerSecond(2.5))));
        for bad in ["", "0", "KiB", "-1", "1 parsec", "99999999999999999999"] {
            assert!(size(bad).is_err(), "{bad:?}");
        }
        for bad in ["", "0", "-3", "fast", "inf", "NaN"] {
            assert!(rate(bad).is_err(), "{bad:?}");
        }
    }
}
