//! A model of replicated subscriptions: the acks of one origin log in two regions, joined under epochs (GEO-4).
//!
//! An epoch is a totally ordered pair (counter, region), whose region is the active one. Within an epoch, states join
//! by union. A higher epoch is adopted with its whole base, and a lower one is dropped. Create, seek, takeover and
//! delete each begin an epoch. The second region skipped one offset, which counts as settled there and must never be
//! sent as acked. Acks may arrive before their messages.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Model, Property};

const IN_FLIGHT_MAX: usize = 2;
/// The offset that the second region skipped, as a bit.
const SKIPPED: u8 = 0b01;

/// The model and its size.
#[derive(Clone, Debug)]
pub struct Acks {
    /// The number of messages, at most 8.
    pub messages: u8,
    /// The highest epoch counter.
    pub counters: u8,
    /// The planted fault, if any.
    pub fault: Option<Fault>,
}

/// A planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A higher epoch is merged with the local state instead of replacing it.
    KeepsLowerSet,
    /// A lower epoch is joined too.
    JoinsLowerEpoch,
    /// Epochs are compared by counter alone, so two concurrent takeovers share an epoch.
    CounterOnly,
    /// A delta of a higher epoch is adopted as the full state.
    AdoptsPart,
    /// Skipped offsets are sent as acked.
    ShipsSkipped,
    /// Acks of messages that have not arrived yet are dropped.
    DropsEarlyAcks,
    /// Deleting forgets the epoch, so an old state brings the subscription back.
    DeleteForgets,
    /// A region that is not active lets its consumers ack.
    PassiveAcks,
    /// A cumulative ack covers the skipped offsets below it.
    CumulativeCoversSkips,
}

/// (counter, region): the region is the active one.
pub type Epoch = (u8, u8);

/// A region's state of the subscription. Sets are bitmaps indexed by offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionState {
    epoch: Epoch,
    deleted: bool,
    /// The acked set at the start of the epoch.
    base: u8,
    acked: u8,
}

/// A message between the regions: a full state or a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Update {
    to: u8,
    whole: bool,
    known: RegionState,
}

/// The global state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    regions: [RegionState; 2],
    /// Messages that have arrived in each region. The first region is their origin.
    present: [u8; 2],
    in_flight: BTreeSet<Update>,
    /// The offsets that may be acked in each epoch: its base, and the consumers' acks during it.
    rightful: BTreeMap<Epoch, u8>,
    /// The base of each epoch.
    bases: BTreeMap<Epoch, u8>,
    /// The highest epoch each region has ever been in.
    highest: [Epoch; 2],
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The next message arrives in a region.
    Arrive(u8),
    /// A consumer acks one message.
    Ack(u8, u8),
    /// A consumer acks everything up to an offset.
    AckThrough(u8, u8),
    /// The region becomes active, whether or not it has received all acks.
    TakeOver(u8),
    /// The active region seeks: exactly the offsets below the given one are settled.
    Seek(u8, u8),
    /// The subscription is deleted.
    Delete(u8),
    /// The subscription is created again.
    Create(u8),
    /// A region sends a delta of one ack. The choice and the timing of deltas must not matter.
    SendDelta(u8, u8),
    /// A region sends its full state, as it does when the digests differ.
    SendAll(u8),
    /// The network loses an update.
    Drop(Update),
    /// An update arrives. The network may deliver it again.
    Receive(Update),
}

impl Acks {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    fn begin(&self, state: &mut State, region: u8, deleted: bool, base: u8) {
        let known = &mut state.regions[usize::from(region)];
        let epoch = (known.epoch.0 + 1, region);
        *known = RegionState { epoch, deleted, base, acked: base };
        if deleted && self.has(Fault::DeleteForgets) {
            *known = RegionState { deleted, ..RegionState::default() };
        }
        state.rightful.insert(epoch, base);
        state.bases.insert(epoch, base);
        let highest = &mut state.highest[usize::from(region)];
        *highest = epoch.max(*highest);
    }

    fn ack(&self, state: &mut State, region: u8, offsets: u8) {
        let known = &mut state.regions[usize::from(region)];
        known.acked |= offsets;
        let covered = offsets & !skipped(region);
        let rightful = if known.epoch.1 == region { covered } else { 0 };
        *state.rightful.entry(known.epoch).or_default() |= rightful;
    }

    fn send(&self, from: u8, whole: bool, known: RegionState, acked: u8) -> Update {
        let settled = if self.has(Fault::ShipsSkipped) { acked | skipped(from) } else { acked };
        Update { to: 1 - from, whole, known: RegionState { acked: settled, ..known } }
    }

    /// Joins an update. This is the only step in which a region accepts the other's state.
    fn receive(&self, state: &mut State, update: &Update) {
        let region = usize::from(update.to);
        let known = &mut state.regions[region];
        let order = match self.fault {
            Some(Fault::CounterOnly) => update.known.epoch.0.cmp(&known.epoch.0),
            _ => update.known.epoch.cmp(&known.epoch),
        };
        let present = (1 << state.present[region]) - 1;
        let news = update.known.acked & if self.has(Fault::DropsEarlyAcks) { present } else { u8::MAX };
        if order.is_gt() {
            if update.whole || self.has(Fault::AdoptsPart) {
                let kept = if self.has(Fault::KeepsLowerSet) { known.acked } else { 0 };
                *known = RegionState { acked: news | kept, ..update.known };
                state.highest[region] = state.highest[region].max(update.known.epoch);
            }
        } else if order.is_eq() || self.has(Fault::JoinsLowerEpoch) {
            known.acked |= news;
        }
    }

    /// Whether the regions agree after exchanging their full states, in either order.
    fn converges(&self, state: &State) -> bool {
        [[0, 1], [1, 0]].into_iter().all(|order| {
            let mut state = state.clone();
            for from in order.into_iter().chain(order) {
                let known = state.regions[usize::from(from)];
                let update = self.send(from, true, known, known.acked);
                self.receive(&mut state, &update);
            }
            state.regions[0] == state.regions[1]
        })
    }
}

impl State {
    /// Drops the history of epochs that no region or in-flight update refers to.
    fn forget(&mut self) {
        let known = self.regions.iter().chain(self.in_flight.iter().map(|update| &update.known));
        let epochs: BTreeSet<Epoch> = known.map(|known| known.epoch).collect();
        self.rightful.retain(|epoch, _| epochs.contains(epoch));
        self.bases.retain(|epoch, _| epochs.contains(epoch));
    }
}

fn skipped(region: u8) -> u8 {
    if region == 1 { SKIPPED } else { 0 }
}

/// GEO-4: a region's acked set contains its epoch's base, and otherwise only consumers' acks from that epoch.
fn rightful(state: &State) -> bool {
    state.regions.iter().all(|known| {
        let rightful = state.rightful.get(&known.epoch).copied().unwrap_or_default();
        let base = state.bases.get(&known.epoch).copied().unwrap_or_default();
        known.acked & !rightful == 0 && base & !known.acked == 0
    })
}

impl Model for Acks {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { present: [self.messages, 0], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for region in 0..2 {
            let known = state.regions[usize::from(region)];
            if state.present[usize::from(region)] < self.messages {
                actions.push(Action::Arrive(region));
            }
            if known.epoch.0 < self.counters {
                match known.deleted {
                    true => actions.push(Action::Create(region)),
                    false => actions.extend([Action::TakeOver(region), Action::Delete(region)]),
                }
            }
            if state.in_flight.len() < IN_FLIGHT_MAX {
                actions.push(Action::SendAll(region));
                let acked = (0..self.messages).filter(|offset| known.acked & (1 << offset) != 0);
                actions.extend(acked.map(|offset| Action::SendDelta(region, offset)));
            }
            if known.deleted || (known.epoch.1 != region && !self.has(Fault::PassiveAcks)) {
                continue;
            }
            let here = (0..state.present[usize::from(region)]).filter(|o| skipped(region) & (1 << o) == 0);
            for offset in here {
                actions.extend([Action::Ack(region, offset), Action::AckThrough(region, offset)]);
            }
            if known.epoch.0 < self.counters {
                actions.extend((0..=self.messages).map(|floor| Action::Seek(region, floor)));
            }
        }
        actions.extend(state.in_flight.iter().copied().map(Action::Drop));
        actions.extend(state.in_flight.iter().copied().map(Action::Receive));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let below = |offset: u8| ((1u16 << offset) - 1) as u8;
        match action {
            Action::Arrive(region) => state.present[usize::from(region)] += 1,
            Action::Ack(region, offset) => self.ack(&mut state, region, 1 << offset),
            Action::AckThrough(region, offset) => {
                let skips = if self.has(Fault::CumulativeCoversSkips) { 0 } else { skipped(region) };
                self.ack(&mut state, region, below(offset + 1) & !skips);
            }
            Action::TakeOver(region) => {
                let acked = state.regions[usize::from(region)].acked;
                self.begin(&mut state, region, false, acked);
            }
            Action::Seek(region, floor) => self.begin(&mut state, region, false, below(floor)),
            Action::Delete(region) => self.begin(&mut state, region, true, 0),
            Action::Create(region) => self.begin(&mut state, region, false, 0),
            Action::SendDelta(region, offset) => {
                let update = self.send(region, false, state.regions[usize::from(region)], 1 << offset);
                state.in_flight.insert(update);
            }
            Action::SendAll(region) => {
                let known = state.regions[usize::from(region)];
                state.in_flight.insert(self.send(region, true, known, known.acked));
            }
            Action::Drop(update) => {
                state.in_flight.remove(&update);
            }
            Action::Receive(update) => self.receive(&mut state, &update),
        }
        state.forget();
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("GEO-4: only what was acked in its epoch", |_, state: &State| rightful(state)),
            Property::always("GEO-4: converges", |model: &Acks, state: &State| model.converges(state)),
            Property::always("epochs never go back", |_, state: &State| {
                state.regions.iter().zip(state.highest).all(|(known, highest)| known.epoch == highest)
            }),
            Property::sometimes("two takeovers at once", |_, state: &State| {
                let [one, two] = state.regions.map(|known| known.epoch);
                one.0 == two.0 && one.1 != two.1
            }),
            Property::sometimes("an ack before its message", |_, state: &State| {
                let [_, known] = state.regions;
                known.acked & !((1u8 << state.present[1]) - 1) & !known.base != 0
            }),
            Property::sometimes("a hole travels", |_, state: &State| {
                state.regions.iter().all(|known| known.acked == 0b10 && known.base == 0)
            }),
            Property::sometimes("deleted everywhere", |_, state: &State| {
                state.regions.iter().all(|known| known.deleted)
            }),
        ]
    }
}
