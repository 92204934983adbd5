//! A model of origins whose history changes, by a disk rollback or by a proper restore under a new log id.
//!
//! A head is modelled as the whole history up to its offset. The destination's coverage has a row for each log id. A
//! rolled-back origin must never be continued with different messages (`Diverged`). A restored origin is a new log that
//! begins where the old one was sealed, and none of its messages is sent twice.

use std::collections::BTreeSet;

use stateright::{Model, Property};

const FRAMES_MAX: usize = 2;

/// The model and its size.
#[derive(Clone, Debug)]
pub struct History {
    /// The maximum number of messages in one log.
    pub messages: usize,
    /// The maximum number of messages ever created.
    pub made: u8,
    /// The planted fault, if any.
    pub fault: Option<Fault>,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The destination compares offsets only.
    HeadNotCompared,
    /// The restored log is sent from offset 0, which repeats the old log's messages.
    RestoreShipsAgain,
    /// A restore keeps the log id, and the link is forced to accept it.
    RestoreKeepsLog,
    /// A new row begins at the offset of the first frame that arrives.
    RowBeginsAnywhere,
}

/// One log of the origin: unique messages by offset. Below `base` they belong to an older log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Log {
    base: usize,
    messages: Vec<u8>,
}

/// Consecutive messages of a log, with all earlier messages standing for the head.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Frame {
    log: usize,
    head: Vec<u8>,
    messages: Vec<u8>,
}

/// The global state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The origin's logs by log id.
    logs: Vec<Log>,
    /// The log's content before the rollback or restore.
    before: Option<Vec<u8>>,
    made: u8,
    frames: BTreeSet<Frame>,
    /// The destination's coverage by log id: the messages that it accepted, from the log's base on.
    rows: Vec<Option<Log>>,
    halted: bool,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The newest log appends and commits a unique message.
    Append,
    /// The disks of a majority are silently rolled back to an image with this many messages.
    RollBack(usize),
    /// A backup with this many messages is restored by the documented procedure.
    Restore(usize),
    /// A frame is sent: (log, first offset, message count).
    Ship(usize, usize, usize),
    /// The network loses a frame.
    Drop(Frame),
    /// The destination applies a frame. The network may deliver it again.
    Deliver(Frame),
}

impl History {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    fn restore(&self, state: &mut State, kept: usize) {
        let old = state.logs.len() - 1;
        let messages = state.logs[old].messages[..kept].to_vec();
        if self.has(Fault::RestoreKeepsLog) {
            state.before = Some(std::mem::replace(&mut state.logs[old].messages, messages));
            return;
        }
        let base = if self.has(Fault::RestoreShipsAgain) { 0 } else { kept };
        // The old log is sealed at the backup's end, and is still sent up to there.
        state.before = Some(std::mem::replace(&mut state.logs[old].messages, messages.clone()));
        state.logs.push(Log { base, messages });
        state.rows.push(None);
    }

    fn deliver(&self, state: &mut State, frame: &Frame) {
        if state.halted {
            return;
        }
        let base = state.logs[frame.log].base;
        let from = frame.head.len();
        let fresh = || Log {
            base: if self.has(Fault::RowBeginsAnywhere) { from } else { base },
            messages: frame.head[..if self.has(Fault::RowBeginsAnywhere) { from } else { base }].to_vec(),
        };
        let row = state.rows[frame.log].get_or_insert_with(fresh);
        if from != row.messages.len() {
            return;
        }
        let compares = !matches!(self.fault, Some(Fault::HeadNotCompared | Fault::RestoreKeepsLog));
        if compares && frame.head != row.messages {
            state.halted = true;
            return;
        }
        row.messages.extend(&frame.messages);
    }
}

impl State {
    /// Iterates over the histories that a log has had.
    fn histories(&self, log: usize) -> impl Iterator<Item = &[u8]> {
        let now = self.logs[log].messages.as_slice();
        std::iter::once(now).chain(self.before.as_deref().filter(|_| log == 0))
    }

    /// GEO-1: the accepted messages of a log are a prefix of one of its histories.
    fn one_history(&self) -> bool {
        self.rows.iter().enumerate().all(|(log, row)| match row {
            None => true,
            Some(row) => {
                row.base == self.logs[log].base
                    && self.histories(log).any(|history| history.starts_with(&row.messages))
            }
        })
    }

    /// GEO-3: no message arrived twice.
    fn nothing_twice(&self) -> bool {
        let taken =
            self.rows.iter().flatten().flat_map(|row| &row.messages[row.base.min(row.messages.len())..]);
        let mut seen = BTreeSet::new();
        taken.into_iter().all(|message| seen.insert(*message))
    }
}

impl Model for History {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let row = Some(Log::default());
        vec![State { logs: vec![Log::default()], rows: vec![row], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let newest = &state.logs[state.logs.len() - 1];
        if newest.messages.len() < self.messages && state.made < self.made {
            actions.push(Action::Append);
        }
        // Each schedule has at most one rollback or restore.
        if state.before.is_none() {
            actions.extend((0..newest.messages.len()).map(Action::RollBack));
            actions.extend((0..=newest.messages.len()).map(Action::Restore));
        }
        if state.frames.len() < FRAMES_MAX {
            for (id, log) in state.logs.iter().enumerate() {
                for from in log.base..log.messages.len() {
                    let most = (log.messages.len() - from).min(2);
                    actions.extend((1..=most).map(|count| Action::Ship(id, from, count)));
                }
            }
        }
        actions.extend(state.frames.iter().cloned().map(Action::Drop));
        actions.extend(state.frames.iter().cloned().map(Action::Deliver));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let newest = state.logs.len() - 1;
        match action {
            Action::Append => {
                state.logs[newest].messages.push(state.made);
                state.made += 1;
            }
            Action::RollBack(kept) => {
                let log = &mut state.logs[newest];
                state.before = Some(log.messages.clone());
                log.messages.truncate(kept);
            }
            Action::Restore(kept) => self.restore(&mut state, kept),
            Action::Ship(log, from, count) => {
                let (head, rest) = state.logs[log].messages.split_at(from);
                state.frames.insert(Frame { log, head: head.to_vec(), messages: rest[..count].to_vec() });
            }
            Action::Drop(frame) => {
                state.frames.remove(&frame);
            }
            Action::Deliver(frame) => self.deliver(&mut state, &frame),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("GEO-1: one history for each log", |_, state: &State| state.one_history()),
            Property::always("GEO-3: nothing arrives twice", |_, state: &State| state.nothing_twice()),
            Property::sometimes("a rolled-back origin is noticed", |_, state: &State| state.halted),
            Property::sometimes("both logs of a restored origin arrive", |model: &History, state: &State| {
                let long =
                    |row: &Option<Log>| row.as_ref().is_some_and(|r| r.messages.len() == model.messages);
                state.logs.len() == 2
                    && state.rows[0].as_ref().is_some_and(|r| r.messages == state.logs[0].messages)
                    && long(&state.rows[1])
                    && !state.halted
            }),
            Property::sometimes("the destination keeps what the restore lost", |_, state: &State| {
                let (sealed, row) = (&state.logs[0], &state.rows[0]);
                state.logs.len() == 2
                    && row.as_ref().is_some_and(|row| row.messages.len() > sealed.messages.len())
            }),
        ]
    }
}
