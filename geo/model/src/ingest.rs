//! A model of ingesting one origin log, with pipelined frames, a lossy network and deferred apply (GEO-1, GEO-3).
//!
//! The origin appends, commits and may lose its uncommitted tail; retention removes committed messages. The shipper
//! sends frames without waiting. Frames and watermark replies are dropped, duplicated and reordered. The destination
//! proposes a frame to Raft and decides on it when it is applied; a leader that fails may lose its proposals. Either
//! side may lose its in-memory state at any time.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// The maximum number of frames in flight. More would add schedules, but no new cases.
const FRAMES_MAX: usize = 2;
/// The maximum number of frames proposed but not yet applied.
const PROPOSED_MAX: usize = 2;

/// The model and its size.
#[derive(Clone, Debug)]
pub struct Ingest {
    /// The maximum number of messages in the origin's log.
    pub messages: u8,
    /// The maximum number of messages per frame.
    pub frame: u8,
    /// The planted fault, if any.
    pub fault: Option<Fault>,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// "At or below the highest offset seen means duplicate, above it means new": Apache Pulsar #26113.
    MaximumMeansDuplicate,
    /// Contiguity is checked only at proposal time, against the leader's in-memory state.
    DecidesAtProposal,
    /// The shipper reads uncommitted entries.
    ShipsUncommitted,
    /// Trimmed and filtered messages are left out without a skip.
    SkipsSilently,
    /// The shipper continues after its last frame, ignoring the destination's watermark.
    NeverResyncs,
    /// Messages from another region are sent as the log's own, so they arrive by two paths.
    ShipsElsewhere,
}

/// What the origin stored at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Content {
    /// A message for the destination. The number distinguishes one that replaced another after a crash.
    For(u8),
    /// A message whose region set does not name the destination.
    NotForHere,
    /// A message from another region, which occupies an offset in this log but is not sent with it.
    Elsewhere,
}

/// The content of one offset, in a frame or at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Item {
    /// The message.
    Message(u8, u8),
    /// Not for the destination.
    Narrowed(u8),
    /// Replicated into the origin's log from another region.
    Elsewhere(u8),
    /// Removed before it could be shipped.
    Trimmed(u8),
}

impl Item {
    fn offset(self) -> u8 {
        let (Self::Message(offset, _)
        | Self::Narrowed(offset)
        | Self::Elsewhere(offset)
        | Self::Trimmed(offset)) = self;
        offset
    }
}

/// Offsets `[from, to)` of the origin, one item each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Frame {
    from: u8,
    to: u8,
    items: Vec<Item>,
}

/// The global state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    log: Vec<Content>,
    committed: u8,
    start: u8,
    /// Where the next frame begins; unknown until a watermark arrives.
    next: Option<u8>,
    frames: BTreeSet<Frame>,
    proposed: Vec<Frame>,
    /// The watermark in the destination leader's memory, which only `DecidesAtProposal` uses.
    leader_watermark: u8,
    stored: Vec<Item>,
    watermark: u8,
}

impl Default for Content {
    fn default() -> Self {
        Content::For(0)
    }
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The origin appends; not committed yet.
    Append(Content),
    /// The origin commits its first uncommitted message.
    Commit,
    /// The origin's leader fails, and its uncommitted messages are lost.
    LoseTail,
    /// The origin's retention removes the oldest message, shipped or not.
    Trim,
    /// The shipper loses its state, by a crash or a leader change.
    ShipperRestarts,
    /// The shipper receives a watermark, which may be stale.
    Resync(u8),
    /// The shipper sends a frame of this many offsets.
    Ship(u8),
    /// The network loses a frame.
    Drop(Frame),
    /// The destination receives a frame. The network may deliver it again.
    Deliver(Frame),
    /// The destination applies its oldest proposal.
    Apply,
    /// The destination's leader fails, and this many proposals survive.
    DestinationFails(usize),
}

impl Ingest {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Builds the shipper's frame for `[from, to)`.
    fn read(&self, state: &State, from: u8, to: u8) -> Frame {
        let items = (from..to).map(|offset| match state.log[usize::from(offset)] {
            _ if offset < state.start => Item::Trimmed(offset),
            Content::NotForHere => Item::Narrowed(offset),
            // The destination cannot tell it from any other message.
            Content::Elsewhere if self.has(Fault::ShipsElsewhere) => Item::Message(offset, 0),
            Content::Elsewhere => Item::Elsewhere(offset),
            Content::For(message) => Item::Message(offset, message),
        });
        let silent = self.has(Fault::SkipsSilently);
        let items = items.filter(|item| !silent || matches!(item, Item::Message(..))).collect();
        Frame { from, to, items }
    }

    fn readable(&self, state: &State) -> u8 {
        if self.has(Fault::ShipsUncommitted) { state.log.len() as u8 } else { state.committed }
    }

    /// A frame reaches the destination's leader.
    fn propose(&self, state: &mut State, frame: Frame) {
        if self.has(Fault::DecidesAtProposal) {
            if frame.from != state.leader_watermark {
                return;
            }
            state.leader_watermark = frame.to;
        }
        state.proposed.push(frame);
    }

    /// Applies the oldest proposal atomically.
    fn apply(&self, state: &mut State) {
        let frame = state.proposed.remove(0);
        let accepted = match self.fault {
            Some(Fault::MaximumMeansDuplicate) => frame.to > state.watermark,
            Some(Fault::DecidesAtProposal) => true,
            _ => frame.from == state.watermark,
        };
        if accepted {
            state.stored.extend(&frame.items);
            state.watermark = frame.to;
        }
    }

    /// Whether all committed messages arrive once the faults stop.
    fn heals(&self, state: &State) -> bool {
        let mut state = state.clone();
        while !state.proposed.is_empty() {
            self.apply(&mut state);
        }
        state.leader_watermark = state.watermark;
        let from = match state.next {
            Some(next) if self.has(Fault::NeverResyncs) => next,
            _ => state.watermark,
        };
        if from < state.committed {
            let frame = self.read(&state, from, state.committed);
            self.propose(&mut state, frame);
            self.apply(&mut state);
        }
        state.watermark == state.committed && truthful(&state)
    }
}

/// GEO-1, GEO-3: the destination has each offset below its watermark once, in order, as the origin committed it or as
/// a skip that gives the true reason.
fn truthful(state: &State) -> bool {
    let dense = state.stored.iter().map(|item| item.offset()).eq(0..state.watermark);
    let true_of = |item: &Item| match (*item, state.log.get(usize::from(item.offset()))) {
        (_, None) => false,
        (Item::Message(_, message), Some(content)) => *content == Content::For(message),
        (Item::Narrowed(_), Some(content)) => *content == Content::NotForHere,
        (Item::Elsewhere(_), Some(content)) => *content == Content::Elsewhere,
        (Item::Trimmed(offset), Some(_)) => offset < state.start,
    };
    dense && state.watermark <= state.committed && state.stored.iter().all(true_of)
}

impl Model for Ingest {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.log.len() < usize::from(self.messages) {
            // The second message is the one that may be replaced; the others have one content, to keep this small.
            actions.push(Action::Append(Content::For(0)));
            if state.log.len() == 1 {
                let others = [Content::For(1), Content::NotForHere, Content::Elsewhere];
                actions.extend(others.map(Action::Append));
            }
        }
        if state.committed < state.log.len() as u8 {
            actions.extend([Action::Commit, Action::LoseTail]);
        }
        if state.start < state.committed && state.start < 2 {
            actions.push(Action::Trim);
        }
        if let Some(next) = state.next {
            actions.push(Action::ShipperRestarts);
            let most = self.readable(state).saturating_sub(next).min(self.frame);
            if state.frames.len() < FRAMES_MAX {
                actions.extend((1..=most).map(Action::Ship));
            }
        }
        if state.next.is_none() || !self.has(Fault::NeverResyncs) {
            // Any earlier watermark may arrive now, because replies are duplicated and reordered too.
            actions.extend((0..=state.watermark).map(Action::Resync));
        }
        actions.extend(state.frames.iter().cloned().map(Action::Drop));
        if state.proposed.len() < PROPOSED_MAX {
            actions.extend(state.frames.iter().cloned().map(Action::Deliver));
        }
        if !state.proposed.is_empty() {
            actions.push(Action::Apply);
            actions.extend((0..state.proposed.len()).map(Action::DestinationFails));
        }
        if self.has(Fault::DecidesAtProposal) {
            actions.push(Action::DestinationFails(state.proposed.len()));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Append(content) => state.log.push(content),
            Action::Commit => state.committed += 1,
            Action::LoseTail => state.log.truncate(usize::from(state.committed)),
            Action::Trim => state.start += 1,
            Action::ShipperRestarts => state.next = None,
            Action::Resync(watermark) => state.next = Some(watermark),
            Action::Ship(count) => {
                let from = state.next?;
                let frame = self.read(&state, from, from + count);
                state.frames.insert(frame);
                state.next = Some(from + count);
            }
            Action::Drop(frame) => {
                state.frames.remove(&frame);
            }
            Action::Deliver(frame) => self.propose(&mut state, frame),
            Action::Apply => self.apply(&mut state),
            Action::DestinationFails(survive) => {
                state.proposed.truncate(survive);
                if self.has(Fault::DecidesAtProposal) {
                    state.leader_watermark = state.watermark;
                }
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("GEO-1, GEO-3: a true prefix, each offset once", |_, state: &State| {
                truthful(state)
            }),
            Property::always("GEO-2: complete after heal", |model: &Ingest, state: &State| {
                model.heals(state)
            }),
            Property::sometimes("everything arrives", |model: &Ingest, state: &State| {
                state.watermark == model.messages && state.start == 0
            }),
            Property::sometimes("something is trimmed unshipped", |_, state: &State| {
                state.stored.iter().any(|item| matches!(item, Item::Trimmed(_)))
            }),
            Property::sometimes("something is narrowed", |_, state: &State| {
                state.stored.iter().any(|item| matches!(item, Item::Narrowed(_)))
            }),
            Property::sometimes("something is from elsewhere", |_, state: &State| {
                state.stored.iter().any(|item| matches!(item, Item::Elsewhere(_)))
            }),
        ]
    }
}
