//! What regions tell each other of subscriptions that they share, and the port to those of this node.

use bytes::Bytes;
use meridian_geo_protocol::audit::HeadAt;
use meridian_geo_protocol::{AckState, Told};
use meridian_model::LogId;
use meridian_model::home::TopicClaim;
use meridian_model::subscription::Birth;

use crate::{LedPartition, Place};

/// A subscription that regions share, in one partition, by names that mean the same everywhere.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedIn {
    /// The partition.
    pub place: Place,
    /// Its name.
    pub subscription: String,
    /// Which of this name.
    pub birth: Birth,
}

/// How much a region has of another one's log, and on which past of it that rests. Whose log it is takes no acks of
/// another past: its disks may have gone back to an old image, and those offsets are given to other messages now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Covered {
    /// Which.
    pub log: LogId,
    /// The watermark, and the head there.
    pub to: HeadAt,
}

/// What is said of its acks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum About {
    /// The digest of all that is known: who differs asks for all of it.
    Digest([u8; 32]),
    /// All of it, or what is new.
    Told(Told),
}

/// What one region tells another. Any of it may be lost, come twice, or late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acks {
    /// Of which subscription.
    pub of: SharedIn,
    /// Which incarnation of the topic it belongs to.
    pub claim: Option<TopicClaim>,
    /// What.
    pub about: About,
    /// What the teller has of the logs in it that are not its own. Empty beside a digest.
    pub covered: Vec<Covered>,
    /// Its settings, for a region that has none of that name yet. They are not read here. Empty where they do not matter.
    pub settings: Bytes,
}

/// What the other region wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// All that is known.
    Whole,
    /// Nothing any more: the subscription was deleted there.
    Ended,
}

/// The answer to [`Acks`], where something is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcksAnswer {
    /// Of which subscription.
    pub of: SharedIn,
    /// What.
    pub wanted: Wanted,
}

/// What is known of a shared subscription in a partition that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedState {
    /// Its name.
    pub subscription: String,
    /// Which of this name.
    pub birth: Birth,
    /// Its settings, to be passed on.
    pub settings: Bytes,
    /// Its acks.
    pub state: AckState,
    /// What the partition has of the logs in them that are other regions'.
    pub covered: Vec<Covered>,
}

/// Knows which subscriptions of the partitions led here other regions share.
pub trait SharedHere: Send + Sync + 'static {
    /// Those of a partition, in any order. Asked a few times a second.
    fn shared(&self, partition: &LedPartition) -> Vec<SharedState>;

    /// Another region says that it was deleted there: it is to go here too, if it is still this one.
    fn ended(&self, of: &SharedIn);
}

/// Nothing is shared.
impl SharedHere for () {
    fn shared(&self, _: &LedPartition) -> Vec<SharedState> {
        Vec::new()
    }

    fn ended(&self, _: &SharedIn) {}
}
