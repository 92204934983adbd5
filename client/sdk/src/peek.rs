//! Peeks at a subscription's backlog without consuming it.

use meridian_model::topology::DeliveryPolicy;
use meridian_model::{Offset, Times, UnixMs};
use meridian_proto::v1::{ErrorReason, Failure};

use crate::admin::Standing;
use crate::{Client, Error, Item, Record, Start};

/// Maximum messages read by one peek, including those that are filtered out.
const READ_MAX: u64 = 20_000;

/// The result of [`Client::peek`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peeked {
    /// Messages that are unsettled, unexpired and not delayed, in offset order.
    pub records: Vec<Record>,
    /// Whether the backlog has messages that were not examined. They either follow `records`, which is then shorter
    /// than requested, or precede it, because retention relocated messages that the subscription still needs.
    pub is_cut: bool,
}

/// The state of a peek at one partition.
struct Peek<'a> {
    topic: &'a str,
    partition: u32,
    delivery: DeliveryPolicy,
    now: UnixMs,
    messages: usize,
    read_left: u64,
    records: Vec<Record>,
}

impl Client {
    /// Returns up to `messages` of a subscription's next messages in one partition, without affecting their delivery.
    /// Messages that consumers hold are included, and delayed messages are not. Cancellation safe.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` for an unknown topic or subscription, [`Error::Invalid`] for an unknown partition, and `UNAVAILABLE`
    /// if the partition has no leader or does not have the subscription yet.
    pub async fn peek(
        &self,
        topic: &str,
        partition: u32,
        subscription: &str,
        messages: usize,
    ) -> Result<Peeked, Error> {
        let found = self.admin().get_subscription(topic, subscription).await?;
        let delivery = self.admin().get_topic(topic).await?.delivery_in_force;
        let found = found.partitions.into_iter().find(|found| found.partition == partition);
        let found = found.ok_or_else(|| {
            Error::invalid("partition", format!("topic {topic} has no partition {partition}"))
        })?;
        let status = found.standing.map_err(unavailable)?;
        let status = status.ok_or_else(|| {
            unavailable(format!(
                "{topic} partition {partition} does not have subscription {subscription} yet"
            ))
        })?;
        let (now, read_left, records) = (self.config().clock.now(), READ_MAX, Vec::new());
        let mut peek = Peek { topic, partition, delivery, now, messages, read_left, records };
        for (from, to) in gaps(&status) {
            peek.read(self, from, to).await?;
        }
        let is_listed = status.settled.len() as u64 == status.settled_ranges;
        let is_short = peek.records.len() < messages && (!is_listed || peek.read_left == 0);
        let is_cut = is_short || has_relocated(&status);
        Ok(Peeked { records: peek.records, is_cut })
    }
}

fn unavailable(why: impl Into<String>) -> Error {
    Failure::new(ErrorReason::Unavailable, why).into()
}

/// The unsettled ranges, as far as the leader listed the settled ones.
fn gaps(status: &Standing) -> Vec<(Offset, Offset)> {
    let mut gaps = Vec::with_capacity(status.settled.len() + 1);
    let mut from = status.floor;
    for (settled, to) in &status.settled {
        gaps.push((from, *settled));
        from = *to;
    }
    if status.settled.len() as u64 == status.settled_ranges {
        gaps.push((from, status.log_end));
    }
    gaps.retain(|(from, to)| from < to);
    gaps
}

/// Whether unsettled messages lie below the log start. They were relocated, and only the dispatcher can read them.
fn has_relocated(status: &Standing) -> bool {
    gaps(status).first().is_some_and(|(from, _)| *from < status.log_start)
}

impl Peek<'_> {
    async fn read(&mut self, client: &Client, from: Offset, to: Offset) -> Result<(), Error> {
        if self.is_done() {
            return Ok(());
        }
        let reader = client.reader(self.topic).partition(self.partition);
        let reader = reader.start(Start::Offset(from)).limit(self.read_left.min(to.0 - from.0));
        let mut reader = reader.open().await?;
        while !self.is_done() {
            match reader.next().await.transpose()? {
                Some(Item::Record(record)) if record.offset < to => self.examine(record),
                Some(Item::Skipped { .. }) => {}
                Some(Item::Record(_)) | None => break,
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.records.len() == self.messages || self.read_left == 0
    }

    fn examine(&mut self, record: Record) {
        self.read_left -= 1;
        let times = Times { deliver_at: record.deliver_at, expire_at: record.expire_at };
        let expire_at = self.delivery.expire_at(times, record.appended_at);
        let expired = expire_at > UnixMs(0) && expire_at < self.now;
        if !expired && record.deliver_at <= record.appended_at {
            self.records.push(record);
        }
    }
}
