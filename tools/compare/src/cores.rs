//! Measures CPU utilization, which shows when a result is limited by the machine.

use anyhow::{Context, Result};

/// Idle and total CPU time of all cores since boot, in clock ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cores {
    idle: u64,
    all: u64,
}

impl Cores {
    pub(crate) fn snapshot() -> Result<Self> {
        let file = "/proc/stat";
        let text = std::fs::read_to_string(file).with_context(|| format!("read {file}"))?;
        Self::of(&text).with_context(|| format!("{file} has no valid `cpu` line"))
    }

    /// Parses the `cpu` line of `proc_stat(5)`: user, nice, system, idle, iowait, irq, softirq and steal. The guest
    /// fields are skipped, because user and nice include them.
    fn of(text: &str) -> Option<Self> {
        let line = text.lines().find_map(|line| line.strip_prefix("cpu "))?;
        let ticks: Vec<u64> =
            line.split_whitespace().take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
        Some(Self { idle: ticks.get(3)? + ticks.get(4)?, all: ticks.iter().sum() })
    }

    /// CPU utilization since `earlier`, in percent of all cores. Steal time counts as busy.
    pub(crate) fn busy_percent_since(&self, earlier: Self) -> f64 {
        let (idle, all) = (self.idle - earlier.idle, self.all - earlier.all);
        100.0 * (1.0 - idle as f64 / all.max(1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_time_excludes_idle_and_iowait() {
        let before = Cores::of("cpu  100 0 50 800 50 0 0 0 7 0\ncpu0 1 2 3 4 5 6 7 8 0 0\n").expect("read");
        let after = Cores::of("cpu  150 0 60 820 60 0 5 5 9 0\n").expect("read");
        assert_eq!(after.busy_percent_since(before), 70.0);
        assert_eq!(Cores::of("cpu0 1 2 3 4 5 6 7 8 0 0\n"), None);
    }
}
