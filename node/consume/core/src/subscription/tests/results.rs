//! Simulated results of the dispatcher's actions: reads, commits, owner changes and new epochs.

use meridian_api::CursorError;
use meridian_model::{Offset, Place, UnixMs};

use super::coverage::Met;
use super::world::{Read, World};
use crate::subscription::{BatchMeta, Dispatcher, Event, Token};

/// The outcome of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    Unavailable,
    UnknownApplied,
    UnknownLost,
    /// It may be applied until the next dispatch begins.
    UnknownLimbo,
}

/// Batches per fetch result.
pub(super) const PAGE_BATCHES: usize = 3;

impl World<'_> {
    pub(super) fn answer_read(&mut self, fails: bool) -> Result<bool, String> {
        let Some(read) = self.reads.pop_front() else { return Ok(false) };
        let event = match read {
            Read::Main(fetch, _) | Read::Delayed(fetch, ..) if fails => {
                self.met.met(Met::OpFetchFailed);
                Event::FetchFailed(fetch)
            }
            Read::Main(fetch, from) => {
                self.met.met(Met::OpFetchAnswered);
                Event::Fetched { fetch, batches: self.batches(from) }
            }
            Read::Delayed(fetch, from, through) => {
                self.met.met(Met::OpDueAnswered);
                let wanted = self.replica.delayed_batches().filter(|(first, count)| {
                    Place { offset: first.offset.plus(count - 1), ..*first } >= from
                });
                let positions: Vec<Place> = wanted.map(|(first, _)| first).collect();
                let mut due = positions.iter().take_while(|position| position.deliver_at <= through);
                let page: Vec<BatchMeta> = due
                    .by_ref()
                    .take(PAGE_BATCHES)
                    .map(|position| self.replica.batch(position.offset.0))
                    .collect();
                let next = due.next().copied();
                let due_next = positions.iter().find(|position| position.deliver_at > through);
                let due_next = due_next.map(|position| position.deliver_at);
                Event::Due { fetch, batches: page, next, due_next }
            }
        };
        self.handle(event)?;
        Ok(true)
    }

    /// Reports the outbox capacity and the dead-letter destination.
    pub(super) fn outbox(&mut self) -> Result<(), String> {
        let (capacity, to) = (self.replica.outbox_room(), self.replica.to);
        self.handle(Event::Outbox { capacity, to })
    }

    fn batches(&self, from: Offset) -> Vec<BatchMeta> {
        let mut batches: Vec<BatchMeta> = Vec::new();
        let mut at = from.0;
        while at < self.replica.end() && batches.len() < PAGE_BATCHES {
            if !self.replica.is_there(at) {
                at += 1;
                continue;
            }
            let batch = self.replica.batch(self.replica.log[at as usize].base);
            at = batch.end().0;
            batches.push(batch);
        }
        batches
    }

    pub(super) fn answer_commit(&mut self, outcome: Outcome) -> Result<bool, String> {
        let Some((token, fence, settlement)) = self.commit.take() else { return Ok(false) };
        let unknown = || Event::CommitFailed(token, CursorError::Indeterminate("a test".into()));
        let event = match outcome {
            Outcome::Unavailable => {
                self.met.met(Met::OpCommitUnavailable);
                Event::CommitFailed(token, CursorError::Unavailable("a test".into()))
            }
            Outcome::UnknownLost => {
                self.met.met(Met::OpCommitUnknownLost);
                unknown()
            }
            Outcome::UnknownLimbo => {
                self.limbo = Some((fence, settlement));
                unknown()
            }
            Outcome::Committed | Outcome::UnknownApplied => {
                match (self.apply(fence, &settlement)?, outcome) {
                    (Err(error), _) => {
                        self.met.met(Met::SettlementRefusedStaleSeek);
                        Event::CommitFailed(token, error)
                    }
                    (Ok(()), Outcome::Committed) => {
                        self.met.met(Met::OpCommitted);
                        let outbox_room = self.replica.outbox_room();
                        Event::Committed { token, stamp: UnixMs(self.replica.stamp()), outbox_room }
                    }
                    (Ok(()), _) => {
                        self.met.met(Met::OpCommitUnknownApplied);
                        unknown()
                    }
                }
            }
        };
        self.handle(event)?;
        Ok(true)
    }

    pub(super) fn answer_own(&mut self, outcome: Outcome) -> Result<bool, String> {
        let Some((token, consumer)) = self.own.take() else { return Ok(false) };
        let unknown = || Event::OwnFailed(token, CursorError::Indeterminate("a test".into()));
        match outcome {
            Outcome::Committed => {}
            Outcome::Unavailable => {
                self.met.met(Met::OpOwnFailed);
                self.handle(Event::OwnFailed(token, CursorError::Unavailable("a test".into())))?;
                return Ok(true);
            }
            Outcome::UnknownLost | Outcome::UnknownLimbo => {
                self.handle(unknown())?;
                return Ok(true);
            }
            Outcome::UnknownApplied => {
                self.met.met(Met::OpOwnUnknownApplied);
                self.replica.own(self.now, consumer);
                self.handle(unknown())?;
                return Ok(true);
            }
        }
        self.met.met(Met::OpOwned);
        if self.replica.view().owner().is_some_and(|owner| owner != consumer) {
            self.met.met(Met::OwnerMoved);
        }
        let epoch = self.replica.own(self.now, consumer);
        self.handle(Event::Owned(token, epoch))?;
        Ok(true)
    }

    pub(super) fn answer_begin(&mut self, applies: bool) -> Result<bool, String> {
        let Some(token) = self.begin.take() else { return Ok(false) };
        self.settle_limbo(applies)?;
        self.met.met(Met::UnknownOutcomeResolved);
        self.begun(Some(token))?;
        Ok(true)
    }

    /// Another subscription's dispatcher begins a new dispatch epoch, which applies to the whole partition.
    pub(super) fn begin_for_another(&mut self) -> Result<(), String> {
        self.met.met(Met::OpBegunForAnother);
        self.begun(None)
    }

    fn begun(&mut self, token: Option<Token>) -> Result<(), String> {
        let cursor = self.replica.begin(self.now);
        self.handle(Event::Begun { token, cursor: Box::new(cursor) })
    }

    /// A proposal from before a new dispatch epoch is applied before that epoch begins, or never.
    fn settle_limbo(&mut self, applies: bool) -> Result<(), String> {
        let limbo = self.limbo.take().filter(|_| applies);
        limbo.map_or(Ok(()), |(fence, settlement)| self.apply(fence, &settlement).map(drop))
    }

    /// Replaces the leader. `applies` decides whether its outstanding proposals take effect.
    pub(super) fn change_leader(&mut self, applies: bool) -> Result<(), String> {
        self.met.met(Met::OpLeaderChange);
        if let Some((_, fence, settlement)) = self.commit.take() {
            self.limbo = Some((fence, settlement));
        }
        self.settle_limbo(applies)?;
        if let Some((_, consumer)) = self.own.take().filter(|_| applies) {
            self.replica.own(self.now, consumer);
        }
        self.reads.clear();
        self.begin = None;
        for client in &mut self.clients {
            client.disconnect();
            client.lost_at = None;
        }
        self.judge.leader_changed();
        let (cursor, log) = (self.replica.begin(self.now), self.replica.bounds());
        self.judge.grace_until = self.now + self.bounds.grace_ms;
        self.dispatcher = Dispatcher::new(cursor, log, self.bounds.clone(), UnixMs(self.now), true);
        self.outbox()
    }
}
