//! Runs the node's fair queue: callers wait for a turn, and hold it until their append completes.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::fair_queue::{Claim, FairQueue};

/// What a batch costs the node besides its bytes, in bytes. It keeps a flood of tiny batches from being free.
const BATCH_COST_BYTES: u64 = 8 * 1024;

/// Shares a saturated node among its tenants by weight.
pub struct Scheduler {
    queue: Mutex<FairQueue<oneshot::Sender<Turn>>>,
    started_at: Instant,
    /// A planted fault: batches pass in the order of their arrival.
    ignores_tenants: bool,
}

/// A batch's room in the window, released on drop.
pub(crate) struct Turn {
    scheduler: Arc<Scheduler>,
    claim: Option<Claim>,
}

impl Scheduler {
    pub(crate) fn new(ignores_tenants: bool) -> Arc<Self> {
        Arc::new(Self { queue: Mutex::new(FairQueue::new()), started_at: Instant::now(), ignores_tenants })
    }

    /// Records that the tenant uses the node other than by publishing. Returns whether another tenant has used it in
    /// the last few seconds.
    pub fn touch(&self, tenant: &Arc<str>, weight: u32) -> bool {
        self.queue.lock().touch(tenant, weight, self.started_at.elapsed())
    }

    /// Waits until the tenant may append a batch of `bytes` bytes. `None` if it needs no turn. Cancel safe.
    pub(crate) async fn turn(self: &Arc<Self>, tenant: &Arc<str>, weight: u32, bytes: u64) -> Option<Turn> {
        if self.ignores_tenants {
            return None;
        }
        let claim = Claim { tenant: Arc::clone(tenant), cost: bytes + BATCH_COST_BYTES };
        let mut waiting = None;
        let started = self.queue.lock().offer(&claim, weight, self.started_at.elapsed(), || {
            let (sender, receiver) = oneshot::channel();
            waiting = Some(receiver);
            sender
        });
        match started {
            true => Some(Turn { scheduler: Arc::clone(self), claim: Some(claim) }),
            false => waiting?.await.ok(),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // The turns of cancelled waiters are released in this loop, because dropping them would recurse.
        let mut cancelled = Vec::new();
        while let Some(claim) = self.claim.take().or_else(|| cancelled.pop()) {
            let started = self.scheduler.queue.lock().release(&claim, self.scheduler.started_at.elapsed());
            for (claim, waiter) in started {
                let turn = Turn { scheduler: Arc::clone(&self.scheduler), claim: Some(claim) };
                if let Err(mut turn) = waiter.send(turn) {
                    cancelled.extend(turn.claim.take());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn turn_passes_over_cancelled_waiters() {
        let (scheduler, tenant, bytes) = (Scheduler::new(false), Arc::<str>::from("busy"), 2 << 20);
        scheduler.touch(&"other".into(), 1);
        let first = scheduler.turn(&tenant, 1, bytes).await;
        for _ in 0..50_000 {
            assert!(scheduler.turn(&tenant, 1, bytes).now_or_never().is_none());
        }
        let mut last = Box::pin(scheduler.turn(&tenant, 1, bytes));
        assert!((&mut last).now_or_never().is_none());
        drop(first);
        assert!(last.now_or_never().flatten().is_some());
    }
}
