//! Handles completed reads and commits.

use std::sync::Arc;
use std::time::Duration;

use meridian_api::{
    CursorError, CursorState, CursorSummary, DelayedPage, LogBounds, ReadError, SeekTo, Settled, StoredBatch,
    SubscriptionRefusal,
};
use meridian_consume_core::subscription::{BatchMeta, DispatchBounds, Dispatcher, Event, FetchId, Token};
use meridian_model::{BatchError, Offset, OffsetRange, SubscriptionId};
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{ErrorReason, Failure, SubscribeConfirmed};

use super::PartitionTask;
use crate::batch_cache::CachedBatch;
use crate::failures::{failure_in, of_cursor};
use crate::operations::{Completion, DispatcherRef, RETRY_DELAY, RequestRef};
use crate::subscription::State;

/// The fetched batches, and their offsets that were acked in other regions.
type Read = Result<(Vec<StoredBatch>, Vec<OffsetRange>), ReadError>;
type Page = Result<(DelayedPage, Vec<OffsetRange>), CursorError>;

impl PartitionTask {
    pub(super) fn done(&mut self, done: Completion) {
        match done {
            Completion::Begun(of, token, begun) if self.is_current(of) => self.begun(of, token, begun),
            Completion::Read(from, read) => self.read(from, read),
            Completion::Fetched(of, fetch, read) if self.is_current(of) => {
                self.fetched(of.subscription, fetch, read);
            }
            Completion::Due(of, fetch, page) if self.is_current(of) => self.due(of.subscription, fetch, page),
            Completion::Settled(asked, settled) => self.settled(asked, settled),
            Completion::Owned(of, token, owned) if self.is_current(of) => {
                let event = match owned {
                    Ok(epoch) => Event::Owned(token, epoch),
                    Err(error) => Event::OwnFailed(token, error),
                };
                self.event(of.subscription, event);
            }
            Completion::Found(of, asked, position) if self.is_current(of) => match position {
                Ok(to) => {
                    let (RequestRef { consumer, request }, to) = (asked, SeekTo::Offset(to));
                    self.event(of.subscription, Event::Seek { consumer, request, to });
                }
                Err(error) => {
                    let failure = failure_in(ErrorReason::Unavailable, error, of.subscription, self.group);
                    self.refuse_asked(of, asked, failure);
                }
            },
            Completion::Sought(of, asked, to, sought) if self.is_current(of) => {
                self.sought(of, asked, to, sought)
            }
            _ => {}
        }
    }

    fn is_current(&self, of: DispatcherRef) -> bool {
        self.served.get(&of.subscription).is_some_and(|served| served.generation == of.generation)
    }

    fn begun(&mut self, of: DispatcherRef, token: Option<Token>, begun: Result<u64, CursorError>) {
        let id = of.subscription;
        let cursor = begun.and_then(|epoch| {
            // If the settings change between these two reads, the next poll notices the difference.
            let rules_at = self.runtime.cursors.cursor_summary(self.group, id)?.rules_at;
            let cursor = self.runtime.cursors.cursor_state(self.group, id)?;
            Ok((rules_at, CursorState { dispatch_epoch: epoch, ..cursor }))
        });
        match (cursor, token) {
            (Ok((_, cursor)), Some(_)) => {
                self.event(id, Event::Begun { token, cursor: Box::new(cursor) });
            }
            (Ok((rules_at, cursor)), None) => self.start_dispatcher(id, rules_at, cursor),
            (Err(CursorError::NotLeader { .. }), _) => self.over = true,
            // This closes the consumers' attachments. They attach again if the subscription still exists.
            (Err(CursorError::Refused(_)), _) => drop(self.served.remove(&id)),
            (Err(_), _) => self.begin(of, token, Some(RETRY_DELAY)),
        }
    }

    fn start_dispatcher(&mut self, id: SubscriptionId, rules_at: u64, cursor: CursorState) {
        self.poll_tail();
        let Ok(log) = self.runtime.log.bounds(self.group) else {
            self.over = true;
            return;
        };
        let Ok(CursorSummary { kept_from, .. }) = self.runtime.cursors.cursor_summary(self.group, id) else {
            self.served.remove(&id);
            return;
        };
        // Relocated messages below the log start are delivered like any others.
        let log = LogBounds { start: kept_from, ..log };
        let has_dead_letters = cursor.rules.attempts_max.is_some();
        let (now, to) = (self.now(), self.destination(id, has_dead_letters));
        let awaits = self.awaits.remove(&id).unwrap_or(false);
        let Some(served) = self.served.get_mut(&id) else { return };
        let State::Beginning(waiting) = &mut served.state else { return };
        let (waiting, capacity) = (std::mem::take(waiting), cursor.outbox_room);
        let bounds = DispatchBounds::clone(&self.runtime.bounds);
        self.epoch = self.epoch.max(cursor.dispatch_epoch);
        let dispatcher = Dispatcher::new(cursor, log, bounds, now, awaits);
        served.state = State::Dispatching(Box::new(dispatcher));
        (served.rules_at, served.has_dead_letters) = (rules_at, has_dead_letters);
        self.event(id, Event::Outbox { capacity, to });
        waiting.into_iter().for_each(|input| self.arrived(input));
    }

    fn settled(
        &mut self,
        asked: Vec<(DispatcherRef, Token)>,
        settled: Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError>,
    ) {
        self.settling = false;
        let outcomes = match settled {
            Ok(outcomes) => outcomes.into_iter().map(|outcome| outcome.map_err(CursorError::from)).collect(),
            Err(error) => vec![Err(error); asked.len()],
        };
        for ((of, token), outcome) in asked.into_iter().zip(outcomes) {
            if self.is_current(of) {
                let event = match outcome {
                    Ok(Settled { stamp, outbox_room }) => Event::Committed { token, stamp, outbox_room },
                    Err(error) => Event::CommitFailed(token, error),
                };
                self.event(of.subscription, event);
            }
        }
    }

    fn sought(
        &mut self,
        of: DispatcherRef,
        asked: RequestRef,
        to: SeekTo,
        sought: Result<Box<CursorState>, CursorError>,
    ) {
        match sought {
            Ok(cursor) => {
                self.event(of.subscription, Event::Sought(cursor));
                let confirmed = SubscribeConfirmed { requests: vec![asked.request] };
                self.send_to(of, asked, Response::Confirmed(confirmed));
            }
            Err(CursorError::NotLeader { .. }) => self.over = true,
            Err(error @ CursorError::Refused(_)) => {
                self.refuse_asked(of, asked, of_cursor(&error, of.subscription, self.group))
            }
            Err(_) => self.seek(of, asked, to, Some(RETRY_DELAY)),
        }
    }

    fn refuse_asked(&mut self, of: DispatcherRef, asked: RequestRef, failure: Failure) {
        let consumer = self.served.get(&of.subscription).and_then(|s| s.consumers.get(&asked.consumer));
        if let Some(attachment) = consumer.map(|consumer| consumer.attachment) {
            self.refuse(attachment, Some(asked.request), failure);
        }
    }

    fn send_to(&mut self, of: DispatcherRef, asked: RequestRef, response: Response) {
        let consumer = self.served.get(&of.subscription).and_then(|s| s.consumers.get(&asked.consumer));
        if let Some(attachment) = consumer.map(|consumer| consumer.attachment) {
            self.send(attachment, response);
        }
    }

    fn read(&mut self, from: Offset, read: Result<Vec<StoredBatch>, ReadError>) {
        let readers = self.reads.remove(&from).unwrap_or_default();
        let cached = read.map(|batches| {
            let cached = batches.into_iter().map(|stored| self.cache.keep(stored));
            cached.collect::<Result<Vec<_>, _>>()
        });
        for reader in readers {
            match &cached {
                _ if !self.is_current(reader.of) => {}
                Ok(Ok(cached)) => self.complete_fetch(reader, up_to(cached, reader.bytes)),
                Ok(Err(error)) => self.decode_failed(reader.of.subscription, reader.fetch, error),
                Err(error) => self.read_failed(reader.of.subscription, reader.fetch, error),
            }
        }
    }

    fn fetched(&mut self, id: SubscriptionId, fetch: FetchId, read: Read) {
        match read {
            Ok((batches, acked)) => match self.keep(batches, &acked) {
                Ok(batches) => self.event(id, Event::Fetched { fetch, batches }),
                Err(error) => self.decode_failed(id, fetch, &error),
            },
            Err(error) => self.read_failed(id, fetch, &error),
        }
    }

    fn decode_failed(&mut self, id: SubscriptionId, fetch: FetchId, error: &BatchError) {
        tracing::error!(group = %self.group, subscription = %id, %error, "cannot decode a stored batch");
        self.event(id, Event::FetchFailed(fetch));
    }

    fn read_failed(&mut self, id: SubscriptionId, fetch: FetchId, error: &ReadError) {
        // Retention may have removed the requested offset.
        self.poll_tail();
        tracing::debug!(group = %self.group, subscription = %id, %error, "fetch failed and will be retried");
        self.event(id, Event::FetchFailed(fetch));
    }

    fn due(&mut self, id: SubscriptionId, fetch: FetchId, page: Page) {
        match page {
            Ok((DelayedPage { batches, next, due_next }, acked)) => match self.keep(batches, &acked) {
                Ok(batches) => self.event(id, Event::Due { fetch, batches, next, due_next }),
                Err(error) => self.decode_failed(id, fetch, &error),
            },
            Err(error) => {
                tracing::debug!(
                    group = %self.group, subscription = %id, %error,
                    "fetch of delayed messages failed and will be retried"
                );
                self.event(id, Event::FetchFailed(fetch));
            }
        }
    }

    fn keep(
        &mut self,
        batches: Vec<StoredBatch>,
        acked: &[OffsetRange],
    ) -> Result<Vec<BatchMeta>, BatchError> {
        let delivery = self.tail.delivery;
        batches.into_iter().map(|stored| Ok(self.cache.keep(stored)?.meta(&delivery, acked))).collect()
    }

    /// Proposes a new dispatch epoch, after the delay `later` if this is a retry.
    pub(super) fn begin(&mut self, of: DispatcherRef, token: Option<Token>, later: Option<Duration>) {
        let (cursors, group) = (self.runtime.cursors.clone(), self.group);
        self.work.push(Box::pin(async move {
            wait(later).await;
            Completion::Begun(of, token, cursors.begin_dispatch(group).await)
        }));
    }

    pub(super) fn seek(&mut self, of: DispatcherRef, asked: RequestRef, to: SeekTo, later: Option<Duration>) {
        let (cursors, group) = (self.runtime.cursors.clone(), self.group);
        self.work.push(Box::pin(async move {
            wait(later).await;
            Completion::Sought(of, asked, to, cursors.seek(group, of.subscription, to).await.map(Box::new))
        }));
    }
}

/// The leading batches that fit into `bytes`, but at least one.
fn up_to(batches: &[Arc<CachedBatch>], bytes: usize) -> Vec<Arc<CachedBatch>> {
    let mut total = 0;
    let fits = batches.iter().take_while(|cached| {
        total += cached.stored.bytes.len();
        total == cached.stored.bytes.len() || total <= bytes
    });
    fits.cloned().collect()
}

async fn wait(later: Option<Duration>) {
    if let Some(later) = later {
        tokio::time::sleep(later).await;
    }
}
