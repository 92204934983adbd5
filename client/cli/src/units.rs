//! Parses and formats durations, sizes and times.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytesize::ByteSize;
use meridian_sdk::{Offset, Start, UnixMs};

/// An optional limit, in milliseconds or bytes. `None` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound(pub(crate) Option<u64>);

/// Parses a duration such as `7d`, `1h 30m` or `500ms`. Zero is allowed.
///
/// # Errors
/// Returns a message with examples of valid input.
pub fn period(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text.trim())
        .map_err(|error| format!("{error}; use a duration such as 30s, 2h or 7d"))
}

/// Parses a duration that must be greater than zero.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let duration = period(text)?;
    match duration.is_zero() {
        true => Err("must be greater than zero".into()),
        false => Ok(duration),
    }
}

/// Parses a duration such as `7d` into milliseconds, or `none` for no limit.
pub(crate) fn age(text: &str) -> Result<Bound, String> {
    match text {
        "none" => Ok(Bound(None)),
        text => duration(text).map(|age| Bound(Some(age.as_millis() as u64))),
    }
}

/// Parses a size such as `10GiB`, `500MB` or `1048576`, or `none` for no limit.
pub(crate) fn size(text: &str) -> Result<Bound, String> {
    match text {
        "none" => Ok(Bound(None)),
        text => bytes(text).map(|bytes| Bound(Some(bytes))).map_err(|error| format!("{error}, or none")),
    }
}

/// Parses a size such as `10GiB`, `500MB`, `1.5k` or `1048576` into bytes. It must be greater than zero.
///
/// The parser of `bytesize` is not used: it reads `k`, `m`, `g` and `t` as powers of 1000, which are powers of 1024
/// here, and it saturates on overflow instead of failing.
///
/// # Errors
/// Returns a message with examples of valid input.
pub fn bytes(text: &str) -> Result<u64, String> {
    let wrong = |why: &str| format!("{why}; use a size such as 512MiB or 10GiB");
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let scale: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "t" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return Err(wrong(&format!("unknown size unit {unit:?}"))),
    };
    let bytes = match number.parse::<u64>() {
        Ok(whole) => whole.checked_mul(scale),
        Err(_) => {
            let number: f64 = number.parse().map_err(|_| wrong(&format!("invalid size {text:?}")))?;
            Some(number * scale as f64).filter(|bytes| *bytes < u64::MAX as f64).map(|bytes| bytes as u64)
        }
    };
    match bytes.ok_or_else(|| wrong("too large"))? {
        0 => Err(wrong("must be greater than zero")),
        bytes => Ok(bytes),
    }
}

/// Parses a time: RFC 3339, or Unix milliseconds with the suffix `ms`.
pub(crate) fn time(text: &str) -> Result<UnixMs, String> {
    if let Some(Ok(ms)) = text.strip_suffix("ms").map(str::parse) {
        return Ok(UnixMs(ms));
    }
    let time = humantime::parse_rfc3339_weak(text).map_err(|_| {
        format!("invalid time {text:?}; use a time such as 2026-01-31T12:00:00Z or 1769860800000ms")
    })?;
    Ok(UnixMs(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64))
}

/// Parses a start position: `earliest`, `latest`, an offset, a time as for [`time`], or an age such as `-1h`.
pub(crate) fn start(text: &str) -> Result<Start, String> {
    let at = |time: SystemTime| {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Start::Time(UnixMs(since.as_millis() as u64))
    };
    if let Ok(offset) = text.parse() {
        return Ok(Start::Offset(Offset(offset)));
    }
    if let Some(Ok(ms)) = text.strip_suffix("ms").map(str::parse) {
        return Ok(Start::Time(UnixMs(ms)));
    }
    if let Some(ago) = text.strip_prefix('-') {
        return Ok(at(SystemTime::now() - duration(ago)?));
    }
    match text {
        "earliest" => Ok(Start::Earliest),
        "latest" => Ok(Start::Latest),
        text => humantime::parse_rfc3339_weak(text).map(at).map_err(|_| {
            format!(
                "invalid position {text:?}; use earliest, latest, an offset such as 42, a time such as \
                 2026-01-31T12:00:00Z or 1769860800000ms, or an age such as -1h"
            )
        }),
    }
}

/// Formats a size with binary units, such as `1.7 MiB`.
pub(crate) fn human_bytes(bytes: u64) -> String {
    ByteSize::b(bytes).display().iec().to_string()
}

/// Formats a time in RFC 3339, to the second. Times after the year 9999, which that cannot express, are capped.
pub(crate) fn human_time(time: UnixMs) -> String {
    const LAST_MS: u64 = 253_402_300_799_000;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(time.0.min(LAST_MS))).to_string()
}

/// Formats milliseconds as a duration, such as `7days`.
pub(crate) fn human_age(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_are_parsed() {
        assert_eq!(size("10GiB"), Ok(Bound(Some(10 << 30))));
        assert_eq!(size("1.5k"), Ok(Bound(Some(1536))));
        assert_eq!(size("2 MB"), Ok(Bound(Some(2_000_000))));
        assert_eq!((size("none"), age("none")), (Ok(Bound(None)), Ok(Bound(None))));
        assert_eq!(age("7d"), Ok(Bound(Some(7 * 24 * 3_600_000))));
        for bad in ["", "GiB", "-1", "10 parsecs", "0", "99999999999TiB", "1.2.3k", "99999999999999999999"] {
            assert!(size(bad).is_err(), "{bad:?}");
        }
        for bad in ["", "7", "0s", "soon"] {
            assert!(age(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn start_positions_are_parsed() {
        assert_eq!(start("earliest"), Ok(Start::Earliest));
        assert_eq!(start("latest"), Ok(Start::Latest));
        assert_eq!(start("42"), Ok(Start::Offset(Offset(42))));
        assert_eq!(start("1500ms"), Ok(Start::Time(UnixMs(1500))));
        assert_eq!(start("1970-01-01T00:00:02Z"), Ok(Start::Time(UnixMs(2000))));
        assert!(matches!(start("-1h"), Ok(Start::Time(UnixMs(ms))) if ms > 1_600_000_000_000));
        for bad in ["", "yesterday", "-", "1h", "--"] {
            assert!(start(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn times_are_parsed() {
        assert_eq!(time("1500ms"), Ok(UnixMs(1500)));
        assert_eq!(time("1970-01-01T00:00:02Z"), Ok(UnixMs(2000)));
        for bad in ["", "5s", "tomorrow", "-1ms"] {
            assert!(time(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn sizes_and_ages_are_formatted() {
        assert_eq!((human_bytes(1023).as_str(), human_bytes(1_784_866).as_str()), ("1023 B", "1.7 MiB"));
        assert_eq!(human_age(90_000), "1m 30s");
        assert_eq!(human_time(UnixMs(2_500)), "1970-01-01T00:00:02Z");
    }
}
