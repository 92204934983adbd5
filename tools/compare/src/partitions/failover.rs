//! Fails the node with the most leaders, round after round, and measures how long its partitions go without an ack.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use super::ack_tracker::PartitionAcks;
use super::publishing::{PRODUCERS, Publishing};
use super::region::Region;
use crate::ProgressLog;
use crate::cores::Cores;

/// How long a round waits for publishing to resume.
const RETURN_MAX: Duration = Duration::from_secs(30);
/// How long a round continues after its last partition has recovered, to catch a second outage.
const WATCHED_AFTER: Duration = Duration::from_millis(1_000);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// After this long without an ack, checks whether a partition has no leader or its publishers have not found it.
const LATE_AFTER: Duration = Duration::from_millis(2_000);
/// How long leadership must be stable before a fault. It exceeds the nodes' balancing interval, because a transfer
/// in progress to the failing node would distort the result.
const STABLE_FOR: Duration = Duration::from_millis(1_500);

/// How the node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FailureKind {
    /// `kill -9`: its connections are reset.
    Kill,
    /// All its packets are dropped silently, in both directions.
    Silence,
}

/// One round.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Round {
    pub(super) node: u64,
    /// Number of partitions that the failed node led.
    pub(super) affected: usize,
    /// Time from the fault to the first ack of a message sent after it, in the slowest partition. `None` if the
    /// round ended first.
    pub(super) last_ms: Option<f64>,
    pub(super) median_ms: Option<f64>,
    /// The longest time without an ack in the affected partitions, and in the others.
    pub(super) longest_ms: f64,
    pub(super) others_longest_ms: f64,
    /// The partitions that had not recovered after two seconds.
    pub(super) late: Option<LatePartitions>,
    /// Time from the node's restart until it served again. `None` if it was not stopped.
    pub(super) started_ms: Option<f64>,
    #[serde(flatten)]
    pub(super) before: BeforeFault,
}

/// The state of the region before a fault.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct BeforeFault {
    /// Time until leadership was balanced and stable.
    pub(super) steady_ms: f64,
    /// CPU utilization during that time, in percent of all cores. Elections are slower on a saturated machine.
    pub(super) busy_percent: f64,
}

/// Partitions without an ack after two seconds.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LatePartitions {
    pub(super) partitions: usize,
    /// How many of them have a live leader that their publishers have not found.
    pub(super) led: usize,
    /// How many of them each publisher has.
    pub(super) by_publisher: Vec<usize>,
}

/// All rounds of one kind.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Rounds {
    pub(super) death: FailureKind,
    pub(super) rounds: Vec<Round>,
    /// Errors that publishers saw.
    pub(super) errors: u64,
}

pub(super) async fn run(
    region: &Region,
    progress: &ProgressLog,
    death: FailureKind,
    count: u32,
    every_ms: u64,
) -> Result<Rounds> {
    progress.print(format!("{death:?}, {count} rounds: a message to each partition every {every_ms} ms"));
    let publishing = Publishing::start(region, every_ms).await?;
    let mut rounds = Vec::new();
    for number in 1..=count {
        let (begun, cores) = (Instant::now(), Cores::snapshot()?);
        let led = region.steady(STABLE_FOR).await?;
        let busy_percent = Cores::snapshot()?.busy_percent_since(cores);
        let before = BeforeFault { steady_ms: millis(begun.elapsed()), busy_percent };
        let round = one(region, &publishing, &led, before, death).await?;
        let last = round.last_ms.map_or("more than the time limit".into(), |ms| format!("{ms:.0} ms"));
        let median = round.median_ms.unwrap_or(f64::NAN);
        progress.print(format!(
            "  {number} of {count}: balanced after {:.1} s, CPU {busy_percent:.0} % busy; node {} led {} partitions; \
             recovered after {last} (median {median:.0} ms), longest pause elsewhere {:.0} ms",
            before.steady_ms / 1e3,
            round.node,
            round.affected,
            round.others_longest_ms
        ));
        if let Some(LatePartitions { partitions, led, by_publisher }) = &round.late {
            progress.print(format!(
                "    {partitions} partitions not recovered after 2 s, {led} of them with a live leader; \
                 per publisher: {by_publisher:?}"
            ));
        }
        rounds.push(round);
    }
    Ok(Rounds { death, rounds, errors: publishing.tracker.errors() })
}

async fn one(
    region: &Region,
    publishing: &Publishing,
    led: &BTreeMap<u64, Vec<u32>>,
    before: BeforeFault,
    death: FailureKind,
) -> Result<Round> {
    let (node, affected) =
        led.iter().max_by_key(|(_, led)| led.len()).context("no node leads a partition")?;
    let others: Vec<u32> =
        led.iter().filter(|(other, _)| *other != node).flat_map(|(_, led)| led).copied().collect();
    let tracker = &publishing.tracker;
    let fault = Instant::now();
    tracker.begin(region.partitions, fault);
    tokio::task::block_in_place(|| match death {
        FailureKind::Kill => region.cluster.node(*node)?.kill(),
        FailureKind::Silence => region.cluster.network().silence(*node),
    })?;
    tracker.installed();
    let mut late = None;
    while fault.elapsed() < RETURN_MAX && tracker.snapshot(affected).iter().any(|seen| seen.resumed.is_none())
    {
        if late.is_none() && fault.elapsed() > LATE_AFTER {
            late = Some(look_at_late(region, publishing, affected, *node).await?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(WATCHED_AFTER).await;
    let (seen, seen_elsewhere) = (tracker.snapshot(affected), tracker.snapshot(&others));
    if death == FailureKind::Silence {
        let dropped = region.cluster.network().dropped()?;
        let silent = dropped.iter().any(|(of, packets)| of == node && *packets > 0);
        ensure!(silent, "no packets of node {node} were dropped: {dropped:?}");
    }
    let started = match death {
        FailureKind::Kill => Some(region.cluster.start_node(*node).await?),
        FailureKind::Silence => {
            tokio::task::block_in_place(|| region.cluster.network().cut(&[]))?;
            None
        }
    };
    let mut back: Vec<f64> = seen.iter().filter_map(|seen| seen.resumed).map(millis).collect();
    back.sort_by(f64::total_cmp);
    let all = back.len() == affected.len();
    Ok(Round {
        node: *node,
        affected: affected.len(),
        last_ms: back.last().copied().filter(|_| all),
        median_ms: back.get(back.len() / 2).copied(),
        longest_ms: longest(&seen),
        others_longest_ms: longest(&seen_elsewhere),
        late,
        started_ms: started.map(millis),
        before,
    })
}

async fn look_at_late(
    region: &Region,
    publishing: &Publishing,
    affected: &[u32],
    dead: u64,
) -> Result<LatePartitions> {
    let seen = publishing.tracker.snapshot(affected);
    let late: Vec<u32> = affected
        .iter()
        .zip(seen)
        .filter(|(_, seen)| seen.resumed.is_none())
        .map(|(number, _)| *number)
        .collect();
    let mut by_publisher = vec![0; PRODUCERS as usize];
    late.iter().for_each(|partition| by_publisher[(partition % PRODUCERS) as usize] += 1);
    let led = region.led().await?;
    let led = led.iter().filter(|(node, _)| **node != dead).flat_map(|(_, led)| led);
    let led = led.filter(|partition| late.contains(partition)).count();
    Ok(LatePartitions { partitions: late.len(), led, by_publisher })
}

fn longest(seen: &[PartitionAcks]) -> f64 {
    seen.iter().map(|seen| millis(seen.longest)).fold(0.0, f64::max)
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

impl Rounds {
    /// Number of rounds in which every partition recovered within `limit`.
    pub(super) fn within(&self, limit: Duration) -> usize {
        let limit = millis(limit);
        self.rounds.iter().filter(|round| round.last_ms.is_some_and(|ms| ms <= limit)).count()
    }

    /// Median CPU utilization before a fault, in percent of all cores.
    pub(super) fn busy_percent(&self) -> f64 {
        let mut all: Vec<f64> = self.rounds.iter().map(|round| round.before.busy_percent).collect();
        all.sort_by(f64::total_cmp);
        all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
    }

    /// The nearest-rank percentile of the failover time, in milliseconds. NaN if that round did not recover.
    pub(super) fn percentile(&self, percent: usize) -> f64 {
        let mut all: Vec<f64> =
            self.rounds.iter().map(|round| round.last_ms.unwrap_or(f64::INFINITY)).collect();
        all.sort_by(f64::total_cmp);
        let rank = (all.len() * percent).div_ceil(100).max(1);
        all.get(rank - 1).copied().filter(|ms| ms.is_finite()).unwrap_or(f64::NAN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_that_never_ended_is_counted_against_its_percentile() {
        let round = |last_ms| Round {
            node: 1,
            affected: 1,
            last_ms,
            median_ms: last_ms,
            longest_ms: 0.0,
            others_longest_ms: 0.0,
            late: None,
            started_ms: None,
            before: BeforeFault { steady_ms: 0.0, busy_percent: 90.0 },
        };
        let mut rounds: Vec<Round> = (1..=49).map(|n| round(Some(f64::from(n) * 10.0))).collect();
        rounds.push(round(None));
        let rounds = Rounds { death: FailureKind::Kill, rounds, errors: 0 };
        assert_eq!(rounds.within(Duration::from_secs(2)), 49);
        assert_eq!(rounds.percentile(50), 250.0);
        assert_eq!(rounds.percentile(98), 490.0);
        assert!(rounds.percentile(100).is_nan());
    }
}
