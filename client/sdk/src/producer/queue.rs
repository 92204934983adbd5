//! A pure state machine for the batches of one partition between freezing and ack.
//!
//! Batches are pipelined in order. After a failure nothing more is sent until every transmission in flight has been
//! answered or abandoned. The oldest batch alone then decides whether to resend everything unchanged or to break off.
//! This relies on sequences having no gaps: a partition stores a sequence only after the preceding one, so if the
//! oldest batch is certainly not stored, neither is any later one.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::time::Instant;

use super::accumulator::renumber;
use super::identity::Identity;
use super::verdict::{SendFailure, Verdict};
use crate::Error;

/// One frozen batch. `W` is the type of its waiters.
#[derive(Debug)]
pub(super) struct Outgoing<W> {
    /// Identifies this numbering of the batch, so that late answers to an earlier numbering do not match.
    pub(super) ticket: u64,
    pub(super) batch: Bytes,
    pub(super) count: u32,
    pub(super) first_sequence: u64,
    pub(super) first_ordinal: u64,
    pub(super) deadline: Instant,
    pub(super) waiters: W,
    state: State,
    /// Some transmission was never answered, or had an unknown outcome.
    maybe_stored: bool,
    /// No unanswered batch preceded it when it was last sent.
    sent_as_head: bool,
    /// The number of rejections so far that may be transient.
    soft_refusals: u32,
    /// The error of its last transmission.
    last: Option<Error>,
}

#[derive(Debug)]
enum State {
    Unsent,
    InFlight { attempt: u64, since: Instant },
    Answered(SendFailure),
}

/// One transmission of a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transmission {
    pub(super) ticket: u64,
    pub(super) attempt: u64,
    pub(super) batch: Bytes,
}

/// A batch that has failed permanently.
pub(super) type Ended<W> = (W, Error);

/// The unacknowledged batches of one partition, oldest first.
#[derive(Debug)]
pub(super) struct SendQueue<W> {
    batches: VecDeque<Outgoing<W>>,
    next_ticket: u64,
    next_sequence: u64,
    attempt: u64,
    in_flight: usize,
    recovering: bool,
}

impl<W> SendQueue<W> {
    pub(super) fn new() -> Self {
        let (batches, next_ticket, next_sequence) = (VecDeque::new(), 0, 0);
        Self { batches, next_ticket, next_sequence, attempt: 0, in_flight: 0, recovering: false }
    }

    /// The sequence number of the next message.
    pub(super) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The oldest batch.
    pub(super) fn head(&self) -> Option<&Outgoing<W>> {
        self.batches.front()
    }

    /// When the oldest transmission in flight was sent.
    pub(super) fn oldest_in_flight(&self) -> Option<Instant> {
        self.batches.iter().find_map(|outgoing| match outgoing.state {
            State::InFlight { since, .. } => Some(since),
            _ => None,
        })
    }

    /// Appends a batch that was built with [`SendQueue::next_sequence`].
    pub(super) fn push(
        &mut self,
        batch: Bytes,
        count: u32,
        first_ordinal: u64,
        deadline: Instant,
        waiters: W,
    ) {
        let (ticket, first_sequence) = (self.next_ticket, self.next_sequence);
        self.next_ticket += 1;
        self.next_sequence += u64::from(count);
        self.batches.push_back(Outgoing {
            ticket,
            batch,
            count,
            first_sequence,
            first_ordinal,
            deadline,
            waiters,
            state: State::Unsent,
            maybe_stored: false,
            sent_as_head: false,
            soft_refusals: 0,
            last: None,
        });
    }

    /// Returns the next transmission in order, or `None` while a failure is being handled.
    pub(super) fn next_transmission(&mut self, now: Instant) -> Option<Transmission> {
        if self.recovering {
            return None;
        }
        let attempt = self.attempt;
        let (position, next) = self
            .batches
            .iter_mut()
            .enumerate()
            .find(|(_, outgoing)| matches!(outgoing.state, State::Unsent))?;
        next.state = State::InFlight { attempt, since: now };
        next.sent_as_head = position == 0;
        self.in_flight += 1;
        Some(Transmission { ticket: next.ticket, attempt, batch: next.batch.clone() })
    }

    /// Removes a batch on an ack of any of its transmissions.
    pub(super) fn acked(&mut self, ticket: u64) -> Option<Outgoing<W>> {
        let position = self.batches.iter().position(|outgoing| outgoing.ticket == ticket)?;
        let outgoing = self.batches.remove(position)?;
        if matches!(outgoing.state, State::InFlight { .. }) {
            self.in_flight -= 1;
        }
        Some(outgoing)
    }

    /// Records that a transmission was rejected or lost.
    pub(super) fn failed(&mut self, ticket: u64, attempt: u64, failure: SendFailure) {
        let found = self.batches.iter_mut().find(|outgoing| outgoing.ticket == ticket);
        let Some(outgoing) = found else { return };
        if !matches!(outgoing.state, State::InFlight { attempt: sent, .. } if sent == attempt) {
            return;
        }
        outgoing.maybe_stored |= failure.may_be_stored();
        outgoing.state = State::Answered(failure);
        self.in_flight -= 1;
        self.recovering = true;
    }

    /// Marks every transmission in flight as lost.
    pub(super) fn lost(&mut self, why: &Error) {
        for outgoing in &mut self.batches {
            if matches!(outgoing.state, State::InFlight { .. }) {
                outgoing.maybe_stored = true;
                outgoing.state = State::Answered(SendFailure::Lost(why.clone()));
                self.recovering = true;
            }
        }
        self.in_flight = 0;
    }

    /// After a failure, once nothing is in flight, returns the verdict on the oldest batch and its error.
    /// [`Verdict::Again`] has already been applied on return: all remaining batches are marked unsent.
    pub(super) fn settle(&mut self) -> Option<(Verdict, Option<Error>)> {
        if !self.recovering || self.in_flight > 0 {
            return None;
        }
        let mut settled = (Verdict::again_at_once(), None);
        if let Some(head) = self.batches.front_mut() {
            // In any other state, a late ack has removed the batch that failed.
            if let State::Answered(failure) = &head.state {
                let verdict = failure.judge(head.sent_as_head, head.soft_refusals);
                head.soft_refusals += u32::from(verdict.is_soft());
                settled = (verdict, Some(failure.error().clone()));
            }
        }
        self.send_all_again();
        Some(settled)
    }

    fn send_all_again(&mut self) {
        self.recovering = false;
        self.attempt += 1;
        for outgoing in &mut self.batches {
            if let State::Answered(failure) = std::mem::replace(&mut outgoing.state, State::Unsent) {
                outgoing.last = Some(failure.error().clone());
            }
        }
    }

    /// Fails the head with `error`, stored or not, and keeps the other batches and their numbering.
    pub(super) fn drop_head(&mut self, error: Error) -> Vec<Ended<W>> {
        self.batches.pop_front().map(|head| (head.waiters, error)).into_iter().collect()
    }

    /// Handles an unusable identity. Removes the head if it `fails` with an error. If the head may be stored, also
    /// removes each later batch that may be stored, since its outcome will never be known. The remaining batches are
    /// certainly not stored and wait for [`SendQueue::renumber`].
    pub(super) fn break_off(&mut self, fails: Option<Error>) -> Vec<Ended<W>> {
        if let Some(error) = &fails {
            self.lost(error);
        }
        self.send_all_again();
        let Some(head_maybe) = self.batches.front().map(|head| head.maybe_stored) else {
            return Vec::new();
        };
        let mut ended = Vec::new();
        let mut kept = VecDeque::with_capacity(self.batches.len());
        for (position, outgoing) in std::mem::take(&mut self.batches).into_iter().enumerate() {
            let in_doubt = head_maybe && outgoing.maybe_stored;
            match &fails {
                _ if in_doubt => {
                    let last = fails.clone().or(outgoing.last);
                    ended.push((outgoing.waiters, unknown(last)));
                }
                Some(error) if position == 0 => ended.push((outgoing.waiters, error.clone())),
                _ => kept.push_back(outgoing),
            }
        }
        self.batches = kept;
        ended
    }

    /// Whether every transmission of every batch was rejected, so that none is stored or can still arrive.
    pub(super) fn can_rewind(&self) -> bool {
        self.in_flight == 0 && self.batches.iter().all(|outgoing| !outgoing.maybe_stored)
    }

    /// Fails every batch with `error`, and gives their sequence numbers to the next ones. Requires
    /// [`SendQueue::can_rewind`].
    pub(super) fn rewind(&mut self, error: &Error) -> Vec<Ended<W>> {
        if let Some(head) = self.batches.front() {
            self.next_sequence = head.first_sequence;
        }
        self.abandon(error)
    }

    /// Records that the rejection of the head proves that no queued batch is stored.
    pub(super) fn nothing_is_stored(&mut self) {
        self.batches.iter_mut().for_each(|outgoing| outgoing.maybe_stored = false);
    }

    /// Renumbers the remaining batches from sequence 0 under a new identity.
    pub(super) fn renumber(&mut self, identity: Identity) -> Result<(), Error> {
        self.next_sequence = 0;
        self.attempt += 1;
        for outgoing in &mut self.batches {
            outgoing.batch = renumber(&outgoing.batch, identity, self.next_sequence)?;
            outgoing.first_sequence = self.next_sequence;
            outgoing.ticket = self.next_ticket;
            outgoing.maybe_stored = false;
            self.next_ticket += 1;
            self.next_sequence += u64::from(outgoing.count);
        }
        Ok(())
    }

    /// Fails every batch: as indeterminate if it may be stored, and with `error` otherwise.
    pub(super) fn abandon(&mut self, error: &Error) -> Vec<Ended<W>> {
        self.lost(error);
        self.send_all_again();
        let all = std::mem::take(&mut self.batches).into_iter();
        all.map(|outgoing| match outgoing.maybe_stored {
            true => (outgoing.waiters, unknown(Some(error.clone()))),
            false => (outgoing.waiters, error.clone()),
        })
        .collect()
    }

    /// Whether a failure is waiting for its verdict.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovering
    }
}

fn unknown(last: Option<Error>) -> Error {
    Error::Indeterminate { what: "publish".into(), last: last.map(Box::new) }
}
