//! Key-shared: each key goes to one consumer, and moves only after its earlier messages are settled.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meridian_model::ConsumerId;

use super::key_router::KeyRouter;
use super::key_state::KeyState;
use super::queue::Queue;
use super::round_robin::{RUN_MAX, RoundRobin};
use super::{Consumers, KeyChange, MemberId, Message, Offset, Popped, RangeLimits, Refusal};
use crate::subscription::event::KeyRange;

/// Key-shared assignment, with one queue per consumer.
#[derive(Debug, Default)]
pub(in crate::subscription) struct KeyShared {
    queues: BTreeMap<MemberId, Queue>,
    /// Messages whose keys are routed to no consumer.
    unrouted: Queue,
    /// Keys with unsettled messages.
    keys: BTreeMap<u64, KeyState>,
    routes: KeyRouter,
    turns: RoundRobin,
    /// Messages delivered in the current turn.
    had: usize,
    /// Consumers whose queued messages are all blocked by the limit on acked ranges.
    held_back: BTreeSet<MemberId>,
}

impl KeyShared {
    pub(super) fn admits(&self, ranges: &[KeyRange], member: Option<MemberId>) -> Result<(), Refusal> {
        self.routes.admits(ranges, member)
    }

    pub(super) fn joined(&mut self, member: MemberId, consumer: ConsumerId, ranges: &[KeyRange]) {
        self.routes.remove(member);
        self.routes.add(member, consumer, ranges);
        self.queues.entry(member).or_default();
        self.reassign();
    }

    pub(super) fn draining(&mut self, member: MemberId) {
        self.routes.remove(member);
        self.reassign();
    }

    pub(super) fn left(&mut self, member: MemberId) {
        self.routes.remove(member);
        for state in self.keys.values_mut().filter(|state| state.holder == Some(member)) {
            state.orphan();
        }
        if let Some(mut queue) = self.queues.remove(&member) {
            let left = queue.empty();
            left.again.into_iter().for_each(|(offset, key)| self.push_again(offset, key));
            left.new.into_iter().for_each(|message| self.unrouted.push(message));
        }
        self.reassign();
    }

    pub(super) fn has_room(&mut self, member: MemberId) {
        self.turns.enter(member);
    }

    pub(super) fn push(&mut self, message: Message) {
        let target = self.routes.of(spread(message.key, message.offset));
        self.queue_of(target).push(message);
        target.into_iter().for_each(|member| self.turns.enter(member));
    }

    pub(super) fn push_again(&mut self, offset: Offset, key: u64) {
        let holder = self.keys.get(&key).and_then(|state| state.holder);
        let target = holder.or_else(|| self.routes.of(spread(key, offset)));
        self.queue_of(target).push_again(offset, key);
        target.into_iter().for_each(|member| self.turns.enter(member));
    }

    pub(super) fn next(
        &mut self,
        consumers: &Consumers,
        held_max: usize,
        limits: &RangeLimits<'_>,
    ) -> Option<(MemberId, Popped)> {
        while let Some(member) = self.turns.first() {
            let room = consumers.get(member).is_some_and(|consumer| consumer.has_room(held_max));
            let queue = self.queues.get_mut(&member).filter(|_| room);
            let Some((popped, queue)) = queue.and_then(|queue| Some((queue.pop(limits)?, queue))) else {
                if self.queues.get(&member).is_some_and(|queue| room && !queue.is_empty()) {
                    self.held_back.insert(member);
                }
                self.turns.leave();
                self.had = 0;
                continue;
            };
            match popped {
                Popped::New(message) if Self::parks(&mut self.keys, member, message) => continue,
                _ => {}
            }
            self.had += 1;
            if queue.is_empty() {
                self.turns.leave();
                self.had = 0;
            } else if self.had == RUN_MAX {
                self.turns.rotate();
                self.had = 0;
            }
            return Some((member, popped));
        }
        None
    }

    pub(super) fn change(&mut self, key: u64, change: KeyChange) {
        let state = self.keys.entry(key).or_default();
        state.change(change);
        self.release_if_unblocked(key);
    }

    pub(super) fn committed(&mut self) {
        std::mem::take(&mut self.held_back).into_iter().for_each(|member| self.turns.enter(member));
    }

    pub(super) fn clear(&mut self) {
        self.queues.values_mut().for_each(Queue::clear);
        self.unrouted.clear();
        self.keys.clear();
    }

    /// Parks a new message if it must wait for earlier ones of its key. Returns whether it was parked.
    fn parks(keys: &mut BTreeMap<u64, KeyState>, member: MemberId, message: Message) -> bool {
        let state = if message.key == 0 { None } else { keys.get_mut(&message.key) };
        let Some(state) = state.filter(|state| !state.is_open_to(member) || !state.parked.is_empty()) else {
            return false;
        };
        if planted!(ParkedLost) && state.parked.len() == 1 {
            return true;
        }
        state.parked.push_back(message);
        true
    }

    /// Releases the parked messages of a key if they no longer have to wait.
    fn release_if_unblocked(&mut self, key: u64) {
        let Some(state) = self.keys.get_mut(&key) else { return };
        let target = self.routes.of(key);
        let open = target.is_some_and(|member| state.is_open_to(member));
        let parked = match state.is_over() || open {
            true => std::mem::take(&mut state.parked),
            false => return,
        };
        if state.is_over() {
            self.keys.remove(&key);
        }
        self.release(target, parked);
    }

    fn release(&mut self, target: Option<MemberId>, messages: VecDeque<Message>) {
        if !messages.is_empty() {
            self.queue_of(target).release(messages);
            target.into_iter().for_each(|member| self.turns.enter(member));
        }
    }

    fn queue_of(&mut self, target: Option<MemberId>) -> &mut Queue {
        match target {
            Some(member) => self.queues.entry(member).or_default(),
            None => &mut self.unrouted,
        }
    }

    /// Reassigns all queued messages according to the current key routing.
    fn reassign(&mut self) {
        let queues = self.queues.values_mut().chain([&mut self.unrouted]);
        let (mut again, mut new) = (BTreeMap::new(), Vec::new());
        for emptied in queues.map(Queue::empty) {
            again.extend(emptied.again);
            new.extend(emptied.new);
        }
        // Sort into read order, which preserves the order within each key.
        new.sort_unstable_by_key(|message: &Message| (message.deliver_at, message.offset));
        again.into_iter().for_each(|(offset, key)| self.push_again(offset, key));
        new.into_iter().for_each(|message| self.push(message));
        let keys: Vec<u64> = self.keys.keys().copied().collect();
        keys.into_iter().for_each(|key| self.release_if_unblocked(key));
    }
}

/// The routing hash of a message. A message without a key gets a deterministic hash of its offset.
fn spread(key: u64, offset: Offset) -> u64 {
    if key == 0 { offset.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) } else { key }
}
