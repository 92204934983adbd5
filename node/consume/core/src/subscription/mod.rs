//! The dispatcher of one subscription in one partition: a pure state machine from events to actions.
//!
//! The dispatcher has no clock, randomness or I/O. Time is passed with each event, and ids come from events or
//! counters. State that must survive a leader change is committed through [`Action::Settle`] and [`Action::Own`];
//! everything else is in memory and may be lost.
//!
//! The runtime reads a partition's log once for all its dispatchers and passes them the metadata
//! ([`Event::Fetched`], [`Event::Due`]). It commits their settlements in one round and reports each outcome under
//! its token ([`Event::Committed`], [`Event::CommitFailed`]). It sends a tick when [`Action::WakeAt`] asks for one.
//!
//! Ordinary messages are tracked in offset order, and delayed messages separately by delivery time and offset. A
//! [`Place`] is a position in either order. A message is *decided* once the dispatcher has chosen to ack, expire or
//! dead-letter it, and *settled* once that is committed.
//!
//! Each message costs a few operations on ordered maps, regardless of the number of messages and acked ranges. Only
//! joins, leaves, seeks and trims scan the whole state.

mod action;
mod bounds;
mod event;
mod kind;
mod message;
mod refusal;
mod state;
mod step;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use meridian_api::{CursorFence, CursorState, LogBounds};
use meridian_model::subscription::{Attempts, SubscriptionRules};
use meridian_model::{ConsumerId, LogId, Offset, Place, SubscriptionId, UnixMs};

pub use action::{Action, Delivery, Revoked, Stopped};
pub use bounds::DispatchBounds;
pub use event::{BatchMeta, ConsumerRequest, Event, Join, KeyRange, LeaveReason, MessageMeta};
use kind::Kind;
pub use refusal::Refusal;
use state::{
    AckTracker, Claims, Consumers, DelayedAckTracker, DelayedReader, InFlight, Leases, MemberId,
    PendingSettlement, PositionSet, ReadWindow, RecentAcks, Redelivery,
};

/// Identifies a commit that a dispatcher requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// Identifies a read that a dispatcher requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchId(pub u64);

/// The epochs of a delivery, which fence later requests about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    /// The dispatch epoch, which rises with each new dispatcher in the partition.
    pub dispatch: u64,
    /// The owner epoch. Zero for subscription kinds without an owner.
    pub owner: u64,
    /// The seek epoch, which rises with each seek.
    pub seek: u64,
}

/// The dispatcher of one subscription in one partition.
///
/// The caller executes the actions in order and reports their results as events. Results of fetches and commits
/// that the dispatcher no longer waits for are ignored. An ack or nack is confirmed only after it is committed. A
/// refusal leaves the consumer's stream open, unless the join was refused.
#[derive(Debug)]
pub struct Dispatcher {
    bounds: DispatchBounds,
    subscription: SubscriptionId,
    rules: SubscriptionRules,
    epochs: Epochs,
    /// The log start, and the log end when the dispatch epoch began. Earlier epochs delivered nothing beyond that
    /// end.
    log: LogBounds,
    /// The owner when this dispatcher started, which is awaited during the grace period.
    previous_owner: Option<ConsumerId>,
    /// The partition has an owner and its epoch is known. Exclusive and failover subscriptions need this to settle.
    owner_known: bool,
    now: UnixMs,
    /// The end of the grace period, in which nothing is delivered and earlier consumers claim their messages.
    grace_until: Option<UnixMs>,
    /// The grace period ends with the current event, because the previous owner has reconnected.
    grace_ends: bool,
    consumers: Consumers,
    /// The draining consumers.
    drains: BTreeSet<MemberId>,
    kind: Kind,
    window: ReadWindow,
    delayed: DelayedReader,
    leases: Leases,
    redelivery: Redelivery,
    claims: Claims,
    main_acks: AckTracker,
    delayed_acks: DelayedAckTracker,
    /// Messages that this dispatcher acked, up to a limit.
    known: RecentAcks,
    /// Messages that this dispatcher never delivered and that were acked for an earlier dispatch epoch.
    unseen: PositionSet,
    /// Committed failed attempts of unsettled messages.
    attempts: BTreeMap<Place, Attempts>,
    dead_letters_to: Option<LogId>,
    outbox_room: usize,
    /// All destinations that dead letters were ever sent to. Their number is limited.
    destinations: BTreeSet<LogId>,
    /// Delayed messages below this offset are not delivered.
    delayed_from: Offset,
    /// The last committed delayed floor.
    committed_delayed_floor: Place,
    pending: PendingSettlement,
    in_flight: Option<InFlight>,
    /// After a failure, no settlement, fetch or owner change is tried before this time.
    retry_at: Option<UnixMs>,
    /// The delivery time for which a timestamp advance was last requested, and when it was requested.
    stamp_asked: Option<(UnixMs, UnixMs)>,
    /// Set while a new dispatch epoch is requested to resolve the unknown outcome of the settlement in flight.
    beginning: Option<Token>,
    /// The dispatcher has emitted [`Action::Stop`].
    stopped: bool,
    /// When to check next for consumers and claims that have timed out.
    watch_at: Option<UnixMs>,
    woken_at: Option<UnixMs>,
    numbers: u64,
}

impl Dispatcher {
    /// Creates a dispatcher from the cursor state applied after the command that began the dispatch epoch. `log`
    /// must be read after that state. Set `awaits` if consumers of an earlier dispatcher may hold messages: nothing
    /// is then delivered during the grace period.
    pub fn new(
        cursor: CursorState,
        log: LogBounds,
        bounds: DispatchBounds,
        now: UnixMs,
        awaits: bool,
    ) -> Self {
        let epochs =
            Epochs { dispatch: cursor.dispatch_epoch, owner: cursor.owner_epoch, seek: cursor.seek_epoch };
        let grace = awaits && !planted!(NoGrace);
        let main_acks =
            AckTracker::new(cursor.floor.max(log.start), &cursor.settled, bounds.settled_ranges_max);
        let next = main_acks.next_undecided(log.start);
        Self {
            subscription: cursor.subscription,
            epochs,
            log,
            previous_owner: cursor.owner,
            owner_known: cursor.owner.is_some(),
            now,
            grace_until: grace.then(|| now.plus_ms(bounds.grace_ms)),
            grace_ends: false,
            consumers: Consumers::of(log.log),
            drains: BTreeSet::new(),
            kind: Kind::new(cursor.rules.kind),
            window: ReadWindow::new(next, log.end, &bounds),
            delayed: DelayedReader::new(cursor.delayed_floor, cursor.stamp),
            leases: Leases::default(),
            redelivery: Redelivery::default(),
            claims: Claims::default(),
            main_acks,
            delayed_acks: DelayedAckTracker::new(&cursor.delayed_settled, bounds.settled_delayed_max),
            known: RecentAcks::new(bounds.settled_known_ranges_max),
            unseen: PositionSet::default(),
            attempts: cursor.attempts,
            dead_letters_to: None,
            outbox_room: cursor.outbox_room,
            destinations: cursor.destinations.into_iter().collect(),
            delayed_from: cursor.delayed_from,
            committed_delayed_floor: cursor.delayed_floor,
            pending: PendingSettlement::default(),
            in_flight: None,
            retry_at: None,
            stamp_asked: None,
            beginning: None,
            stopped: false,
            watch_at: None,
            woken_at: None,
            numbers: 0,
            rules: cursor.rules,
            bounds,
        }
    }

    /// Handles an event and appends the resulting actions to `out`. A `now` earlier than the last one is ignored.
    pub fn handle(&mut self, now: UnixMs, event: Event, out: &mut Vec<Action>) {
        if self.stopped {
            return;
        }
        self.now = self.now.max(now);
        match event {
            Event::Joined(join) => self.joined(&join, out),
            Event::Left(consumer, leaving) => self.consumer_left(consumer, leaving),
            Event::Draining(consumer) => self.draining(consumer, out),
            Event::Heartbeat(consumer) => drop(self.touch(consumer, None, out)),
            Event::Credit { consumer, messages, bytes } => self.credit(consumer, messages, bytes, out),
            Event::Ack(incoming) => self.acked(incoming, out),
            Event::AckCumulative(incoming) => self.acked_cumulative(&incoming, out),
            Event::Nack(incoming) => self.nacked(incoming, out),
            Event::Extend(incoming) => self.extended(&incoming, out),
            Event::Seek { consumer, request, to } => self.seek(consumer, request, to, out),
            Event::Fetched { fetch, batches } => self.fetched(fetch, &batches, out),
            Event::Due { fetch, batches, next, due_next } => self.due(fetch, &batches, next, due_next, out),
            Event::FetchFailed(fetch) => self.fetch_failed(fetch),
            Event::TailMoved { end, stamp, delayed } => self.tail_moved(end, stamp, delayed),
            Event::Committed { token, stamp, outbox_room } => self.committed(token, stamp, outbox_room, out),
            Event::CommitFailed(token, error) => self.commit_failed(token, error, out),
            Event::Owned(token, epoch) => self.owned(token, epoch),
            Event::OwnFailed(token, error) => self.own_failed(token, &error, out),
            Event::Begun { token, cursor } => self.begun(token, *cursor, out),
            Event::Sought(cursor) => self.sought(*cursor, out),
            Event::Outbox { capacity, to } => (self.outbox_room, self.dead_letters_to) = (capacity, to),
            Event::Trimmed(start) => self.trimmed(start, out),
            Event::Tick => {}
        }
        self.pass_time(out);
        self.elect_owner(out);
        self.deliver(out);
        self.drain(out);
        self.flush(out);
        self.fetch(out);
        self.wake(out);
    }

    /// The id of the log that this dispatcher delivers from.
    pub fn log(&self) -> LogId {
        self.log.log
    }

    /// The current epochs.
    pub fn epochs(&self) -> Epochs {
        self.epochs
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn fence(&self) -> CursorFence {
        CursorFence {
            subscription: self.subscription,
            seek_epoch: self.epochs.seek,
            owner_epoch: self.rules.kind.is_owned().then_some(self.epochs.owner),
        }
    }
}
