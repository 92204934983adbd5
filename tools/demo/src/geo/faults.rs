//! Injects the faults: isolates one region for a while, then kills and restarts another.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use meridian_harness::cluster::READY_MAX;
use meridian_harness::regions::Regions;
use serde::Serialize;

use super::reading::Consumers;
use crate::Console;
use crate::publishing::Progress;

/// Parts of the flights, acknowledged, at which something happens.
const CUT_AT: f64 = 0.2;
const MENDED_AT: f64 = 0.4;
const KILLED_AT: f64 = 0.55;
/// How long the killed region stays away.
const GONE: Duration = Duration::from_secs(3);

/// The injected faults and their effects.
#[derive(Debug, Serialize)]
pub(crate) struct InjectedFaults {
    /// The region that was cut off.
    pub(crate) cut: &'static str,
    /// How many flights the consumers of the other regions were behind when the wires were mended.
    pub(crate) behind_flights: u64,
    /// The region whose nodes were all killed with -9.
    pub(crate) killed: &'static str,
    /// From its start until all of its nodes listened again, in milliseconds.
    pub(crate) restart_ms: u64,
    /// When that was.
    #[serde(skip)]
    pub(crate) killed_at: Instant,
}

/// Injects the faults as publishing progresses.
pub(crate) async fn inject(
    regions: &Arc<Regions>,
    console: &Console,
    consumers: &Consumers,
    progress: Arc<Progress>,
) -> Result<InjectedFaults> {
    let reached = async |part: f64| {
        while progress.part() < part {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let say = |line: String| progress.suspend(|| console.print(line));
    let (cut, killed) = ("west", "central");
    reached(CUT_AT).await;
    say(format!("{cut} is isolated from the other regions; all regions keep accepting messages"));
    regions.isolate(cut, true);
    reached(MENDED_AT).await;
    let behind_flights = progress.acked_count().saturating_sub(consumers.fewest());
    say(format!("  the slowest consumer is {behind_flights} flights behind"));
    regions.isolate(cut, false);
    say(format!("  {cut} is reconnected"));
    reached(KILLED_AT).await;
    let cluster = regions.cluster(killed)?;
    let killed_at = Instant::now();
    for node in cluster.ids() {
        cluster.node(node)?.kill()?;
    }
    say(format!("kill -9 of every node of {killed}"));
    tokio::time::sleep(GONE).await;
    let begun = Instant::now();
    for node in cluster.ids() {
        cluster.node(node)?.start()?;
    }
    for node in cluster.ids() {
        cluster.await_ready(node, READY_MAX).await?;
    }
    let restart_ms = begun.elapsed().as_millis() as u64;
    say(format!("  {killed} restarted: its nodes recovered in {restart_ms} ms"));
    Ok(InjectedFaults { cut, behind_flights, killed, restart_ms, killed_at })
}
