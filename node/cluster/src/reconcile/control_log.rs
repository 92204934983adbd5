//! On the control leader, trims the control group's own log.
//!
//! The tables hold the complete state, so the log is needed only by replicas that lag slightly. The others get a
//! snapshot.

use std::io;
use std::time::Duration;

use meridian_control::ControlChange;
use meridian_model::limits::{CONTROL_SEGMENT_BYTES, CONTROL_SEGMENT_ENTRIES};
use meridian_raft::Group;

use super::Reconciler;

/// How often the log is measured even if few entries were added, because they may be large.
const EVERY: Duration = Duration::from_millis(1_000);
/// The minimum interval between two measurements.
const PAUSE_MIN: Duration = Duration::from_millis(50);

pub(super) async fn run(reconciler: Reconciler) {
    let mut open = OpenSegment::default();
    loop {
        tokio::time::sleep(PAUSE_MIN).await;
        reconciler.control_log_grown(open.closed + CONTROL_SEGMENT_ENTRIES).await;
        if let Err(error) = reconciler.trim_control_log(&mut open).await {
            tracing::warn!(%error, "cannot measure the control group's log");
        }
    }
}

impl Reconciler {
    /// Waits until the control group has applied `index`, for at most `EVERY`.
    async fn control_log_grown(&self, index: u64) {
        let grown = async {
            match self.control.group() {
                Some(group) if group.is_leader() => {
                    let mut applied = group.view().watch();
                    let _ = applied.wait_for(|applied| applied.index >= Some(index)).await;
                }
                _ => std::future::pending().await,
            }
        };
        let _ = tokio::time::timeout(EVERY, grown).await;
    }

    async fn trim_control_log(&self, open: &mut OpenSegment) -> io::Result<()> {
        let Some(group) = self.control.group().filter(|group| group.is_leader()) else { return Ok(()) };
        let bounds = self.control.with_state(|machine| {
            let closed = machine.log_closed().map_or(0, |at| at.index);
            (closed, machine.last_applied().index)
        });
        let Some((closed, applied)) = bounds else { return Ok(()) };
        open.measure(&group, closed, applied).await?;
        if open.entries() < CONTROL_SEGMENT_ENTRIES && open.bytes < CONTROL_SEGMENT_BYTES {
            return Ok(());
        }
        match self.control.propose_here(ControlChange::TrimLog { closed }).await.map(|reply| reply.result) {
            Ok(Ok(done)) => {
                tracing::info!(?done, entries = open.entries(), "trimmed the control group's log")
            }
            Ok(Err(refusal)) => tracing::debug!(%refusal, "trimming the control group's log was refused"),
            Err(error) => tracing::debug!(%error, "cannot trim the control group's log"),
        }
        Ok(())
    }
}

/// The size of the log since the last closed segment. It is not persisted: each entry is counted once from the log.
#[derive(Default)]
struct OpenSegment {
    closed: u64,
    measured: u64,
    bytes: u64,
}

impl OpenSegment {
    async fn measure(&mut self, group: &Group, closed: u64, applied: u64) -> io::Result<()> {
        if self.closed != closed {
            *self = Self { closed, measured: closed, bytes: 0 };
        }
        self.bytes += group.view().command_bytes(self.measured + 1, applied + 1).await?;
        self.measured = applied.max(self.measured);
        Ok(())
    }

    fn entries(&self) -> u64 {
        self.measured - self.closed
    }
}
