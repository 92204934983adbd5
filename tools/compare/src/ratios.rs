//! Expresses the results as ratios, because absolute figures depend on the machine and the moment.

use serde::Serialize;
use serde_json::Value;

use crate::cluster::Load;
use crate::report::Compared;

/// A named figure of the report. It never fails a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Ratio {
    pub(crate) name: String,
    pub(crate) value: f64,
    /// Always null. This key and `met` are kept for programs that read the report.
    target: (),
    met: (),
}

impl Ratio {
    pub(crate) fn new(name: impl Into<String>, value: f64) -> Self {
        Self { name: name.into(), value, target: (), met: () }
    }
}

/// The median, which a single disk stall does not move. NaN if there are no figures.
pub(crate) fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = figures.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let at = |place: usize| sorted.get(place).copied().unwrap_or(f64::NAN);
    (at(sorted.len() / 2) + at(sorted.len().saturating_sub(1) / 2)) / 2.0
}

/// Computes all ratios. The machine's limit is the better of the measurements before and after the loads.
pub(crate) fn all(
    before: &Value,
    after: &Value,
    loads: &[(&'static str, Load)],
    compared: &[Compared],
) -> Vec<Ratio> {
    let load = |name: &str, pointer: &str| {
        loads.iter().find(|(own, _)| *own == name).map_or(f64::NAN, |(_, load)| load.figure(pointer))
    };
    let one =
        |floor: &Value, pointer: &str| floor.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN);
    let fastest = |pointer: &str| one(before, pointer).max(one(after, pointer));
    let shortest = |pointer: &str| one(before, pointer).min(one(after, pointer));
    let mut ratios = vec![
        Ratio::new(
            "1 KiB: MB/s relative to a third of the storage engine's (synced 512 KiB writes)",
            load("1 KiB", "/mb_per_s") / (fastest("/store/1/mb_per_s") / 3.0),
        ),
        Ratio::new(
            "one at a time: p50 relative to one fdatasync plus two loopback round trips (each p50)",
            load("one at a time", "/latency/p50_us")
                / (shortest("/disk/append_sync/p50_us") + 2.0 * shortest("/loopback/round_trip/p50_us")),
        ),
        Ratio::new(
            "half rate: p99 relative to the storage engine's synced p99 at the same byte rate",
            load("half rate", "/latency/p99_us") / one(after, "/paced/latency/p99_us"),
        ),
    ];
    for name in ["1 KiB", "128 B", "flights"] {
        for nats in compared {
            let value = load(name, "/messages_per_s") / nats.best(name);
            ratios.push(Ratio::new(format!("{name}: messages/s relative to {}", nats.variant.name()), value));
        }
    }
    for nats in compared {
        let name = format!("one at a time: p50 relative to {}", nats.variant.name());
        ratios.push(Ratio::new(name, load("one at a time", "/latency/p50_us") / nats.one_at_a_time()));
    }
    ratios
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_in_the_middle() {
        assert_eq!(median([9.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([4.0, 1.0, 2.0, 9.0]), 3.0);
        assert!(median([]).is_nan());
    }

    #[test]
    fn ratio_keeps_its_json_keys() {
        let json = serde_json::to_string(&Ratio::new("a", 2.0)).unwrap();
        assert_eq!(json, r#"{"name":"a","value":2.0,"target":null,"met":null}"#);
    }
}
