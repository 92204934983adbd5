//! Tracks the in-flight acks of `meridian subscribe`.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_sdk::consumer::Settling;

use super::RejectedAcks;

/// Maximum number of in-flight acks.
const IN_FLIGHT_MAX: usize = 4_096;

/// Waits for in-flight acks and counts the rejected ones.
#[derive(Default)]
pub(super) struct PendingAcks {
    in_flight: FuturesUnordered<Settling>,
    rejected: RejectedAcks,
}

impl PendingAcks {
    pub(super) fn add(&mut self, settling: Settling) {
        self.in_flight.push(settling);
    }

    /// Waits until the number of in-flight acks is below the limit. Cancellation safe.
    pub(super) async fn wait_for_capacity(&mut self) {
        while self.in_flight.len() >= IN_FLIGHT_MAX {
            self.one().await;
        }
    }

    /// Waits for all in-flight acks and returns the rejections.
    pub(super) async fn finish(mut self) -> RejectedAcks {
        while !self.in_flight.is_empty() {
            self.one().await;
        }
        self.rejected
    }

    async fn one(&mut self) {
        if let Some(Err(error)) = self.in_flight.next().await {
            match &mut self.rejected {
                Some((count, _)) => *count += 1,
                None => self.rejected = Some((1, error)),
            }
        }
    }
}
