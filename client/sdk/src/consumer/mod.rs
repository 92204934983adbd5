//! Consumes subscriptions, which deliver each message at least once until it is settled.
//!
//! A [`Consumer`] opens a stream to any node, which attaches it to the partition leaders. If the stream breaks, the
//! consumer reconnects to another node and reports the messages that it holds, so that they are not redelivered while
//! they are being processed, and resends unconfirmed acks. If a message went to another consumer meanwhile,
//! [`Delivery::is_revoked`] or the rejection of its ack reports it. A message may be delivered more than once, but not
//! after its ack was confirmed.
//!
//! ```no_run
//! # async fn demo(client: meridian_sdk::Client) -> Result<(), meridian_sdk::Error> {
//! use meridian_sdk::consumer::Kind;
//!
//! let mut consumer =
//!     client.consumer(["orders"]).subscription("billing").kind(Kind::Shared).create(true).open().await?;
//! while let Some(delivery) = consumer.next().await {
//!     let delivery = delivery?;
//!     println!("{} {:?}", delivery.offset, delivery.body);
//!     consumer.ack(&delivery).await?;
//! }
//! # Ok(())
//! # }
//! ```

mod builder;
mod credit;
mod decode;
mod delivery;
mod held;
mod hold;
mod in_flight;
mod outbox;
mod pull;
mod settings;
mod settler;
mod settling;
mod sources;
mod state;
mod stream;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use builder::ConsumerBuilder;
pub use delivery::Delivery;
pub use hold::{Epochs, Revoked};
pub use pull::Pulled;
pub use settings::{Kind, RedeliveryBackoff, TakeOver};
pub use settler::Settler;
pub use settling::Settling;
pub use sources::Lag;

use crate::{Error, Start};
use credit::Amount;
use state::SharedState;

/// How many messages are taken before the shared state is updated. Credit is granted in large steps anyway.
const TAKEN_MAX: u64 = 64;

/// Receives the messages of a subscription. It also implements [`Stream`].
///
/// Dropping it closes it like [`Consumer::close`], in the background, for as long as the runtime lives.
///
/// # Errors
///
/// A partition that fails permanently yields one error while the others continue. If the whole consumer fails, it
/// yields the error and then ends.
pub struct Consumer {
    settler: Settler,
    waiting: mpsc::UnboundedReceiver<Result<Vec<Delivery>, Error>>,
    /// The remaining messages of the current response.
    block: std::vec::IntoIter<Delivery>,
    /// Messages taken since the shared state was last updated.
    taken: Amount,
    task: Option<JoinHandle<()>>,
    consumer_id: [u8; 16],
    missed: u64,
}

impl Consumer {
    fn new(
        shared_state: Arc<SharedState>,
        waiting: mpsc::UnboundedReceiver<Result<Vec<Delivery>, Error>>,
        task: JoinHandle<()>,
        consumer_id: [u8; 16],
    ) -> Self {
        let (settler, block, taken) = (Settler::new(shared_state), Vec::new().into_iter(), Amount::default());
        Self { settler, waiting, block, taken, task: Some(task), consumer_id, missed: 0 }
    }

    /// Returns the next message, or `None` once the consumer has ended. Messages that were revoked while in the
    /// prefetch queue are skipped. Cancellation safe.
    pub async fn next(&mut self) -> Option<Result<Delivery, Error>> {
        StreamExt::next(self).await
    }

    /// Acknowledges the message. See [`Settler::ack`].
    pub fn ack(&self, delivery: &Delivery) -> Settling {
        self.settler.ack(delivery)
    }

    /// Acknowledges the message and all earlier ones of its partition. See [`Settler::ack_cumulative`].
    pub fn ack_cumulative(&self, delivery: &Delivery) -> Settling {
        self.settler.ack_cumulative(delivery)
    }

    /// Requests redelivery of the message. See [`Settler::nack`].
    pub fn nack(&self, delivery: &Delivery) -> Settling {
        self.settler.nack(delivery)
    }

    /// Renews the message's lease. See [`Settler::extend`].
    pub fn extend(&self, delivery: &Delivery) -> Settling {
        self.settler.extend(delivery)
    }

    /// Returns a handle with which other tasks can ack, nack and extend.
    pub fn settler(&self) -> Settler {
        self.settler.clone()
    }

    /// Moves the subscription to `to` in all partitions of this consumer. This affects all consumers of the
    /// subscription and revokes the messages that they hold.
    ///
    /// If the response is lost, the seek is not retried and fails with [`Error::Indeterminate`].
    pub fn seek(&self, to: Start) -> Settling {
        self.settler.seek(None, to)
    }

    /// Like [`Consumer::seek`], for one partition. `topic` must be the full resource name, as in a [`Delivery`].
    pub fn seek_partition(&self, topic: &str, partition: u32, to: Start) -> Settling {
        self.settler.seek(Some((topic, partition)), to)
    }

    /// Stops further deliveries. The future resolves when all held messages are settled, and [`Consumer::next`] then
    /// ends. Prefetched messages count as held, so keep receiving and settling them.
    pub fn drain(&self) -> Settling {
        self.settler.drain()
    }

    /// Returns the subscription's backlog in each partition, as last reported by the node.
    pub fn lag(&self) -> Vec<Lag> {
        self.settler.lag()
    }

    /// Returns when the last response from a node arrived. The cluster may have considered this consumer gone since
    /// then.
    pub fn last_heard(&self) -> Instant {
        self.settler.last_heard()
    }

    /// Returns the number of messages that were revoked while in the prefetch queue. The nodes count them as delivered,
    /// but the application never saw them.
    pub fn missed(&self) -> u64 {
        self.missed
    }

    /// Returns the id by which nodes recognize this consumer.
    pub fn consumer_id(&self) -> [u8; 16] {
        self.consumer_id
    }

    /// Waits a bounded time for outstanding acks and other requests, then closes the consumer. The messages that it
    /// still holds are released at once, without counting as failed attempts.
    pub async fn close(mut self) {
        self.settler.close();
        if let Some(task) = self.task.take() {
            let _ = task.await;
        }
    }
}

impl Stream for Consumer {
    type Item = Result<Delivery, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            while let Some(delivery) = self.block.next() {
                self.taken.messages += 1;
                self.taken.bytes += delivery.cost_bytes;
                if self.taken.messages >= TAKEN_MAX || self.block.len() == 0 {
                    let taken = std::mem::take(&mut self.taken);
                    self.settler.taken(taken);
                }
                match delivery.hold.give() {
                    true => return Poll::Ready(Some(Ok(delivery))),
                    false => self.missed += 1,
                }
            }
            match ready!(self.waiting.poll_recv(context)) {
                Some(Ok(block)) => self.block = block.into_iter(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.settler.close();
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("lag", &self.lag()).finish_non_exhaustive()
    }
}
