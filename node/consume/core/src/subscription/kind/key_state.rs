//! Per-key state of a key-shared subscription, kept while the key has unsettled messages.

use std::collections::VecDeque;

use super::{KeyChange, MemberId, Message};

/// A key with unsettled messages.
#[derive(Debug, Default)]
pub(super) struct KeyState {
    /// The consumer that holds the key's messages, or `None` if it left.
    pub(super) holder: Option<MemberId>,
    held: u32,
    deciding: u32,
    unassigned: u32,
    /// Another consumer may have held one of the messages. New ones wait until that one is redelivered or settled.
    pub(super) moved: bool,
    /// New messages that wait for the earlier ones.
    pub(super) parked: VecDeque<Message>,
}

impl KeyState {
    pub(super) fn change(&mut self, change: KeyChange) {
        let less = |count: &mut u32| *count = count.saturating_sub(1);
        match change {
            KeyChange::Taken(member) => {
                self.holder.get_or_insert(member);
                self.held += 1;
            }
            KeyChange::TakenAgain(member) => {
                self.holder = Some(member);
                self.held += 1;
                less(&mut self.unassigned);
            }
            KeyChange::Released => {
                self.unassigned += 1;
                less(&mut self.held);
            }
            KeyChange::HeldDecided => {
                self.deciding += 1;
                less(&mut self.held);
            }
            KeyChange::UnassignedDecided => {
                self.deciding += 1;
                less(&mut self.unassigned);
            }
            KeyChange::AttemptCommitted => {
                self.unassigned += 1;
                less(&mut self.deciding);
            }
            KeyChange::Settled => less(&mut self.deciding),
            KeyChange::ReadUnassigned => {
                self.unassigned += 1;
                // The previous holder is unknown. The key's current holder has it for another message, possibly a
                // delayed one.
                self.moved = true;
            }
            KeyChange::HeldTrimmed => less(&mut self.held),
            KeyChange::UnassignedTrimmed => less(&mut self.unassigned),
        }
        self.moved &= self.unassigned + self.deciding > 0;
    }

    /// Whether all delivered messages of the key are settled.
    pub(super) fn is_over(&self) -> bool {
        self.held + self.deciding + self.unassigned == 0
    }

    /// Records that the key's holder left.
    pub(super) fn orphan(&mut self) {
        self.holder = None;
        self.moved = self.unassigned + self.deciding > 0;
    }

    /// Whether a new message may go to this consumer, disregarding parked messages.
    pub(super) fn is_open_to(&self, member: MemberId) -> bool {
        if planted!(KeyMovesEarly) {
            return true;
        }
        self.holder == Some(member) && !self.moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression from a random schedule: the holder had received a delayed message, and then an earlier message
    /// was read that another consumer had acked, with the ack not yet committed.
    #[test]
    fn key_is_blocked_by_an_unsettled_message_of_an_earlier_holder() {
        let (mut state, holder) = (KeyState::default(), MemberId(1));
        state.change(KeyChange::Taken(holder));
        assert!(state.is_open_to(holder));
        state.change(KeyChange::ReadUnassigned);
        state.change(KeyChange::UnassignedDecided);
        assert!(!state.is_open_to(holder), "it is not settled");
        state.change(KeyChange::Settled);
        assert!(state.is_open_to(holder));
    }
}
