//! Handles consumers that attach, send requests and leave.

use meridian_api::SeekTo;
use meridian_consume_core::subscription::{Action, Event, LeaveReason};
use meridian_model::{Start, SubscriptionId};
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{Failure, SourceState, SubscribeRefused, SubscribeSource};
use tokio::sync::mpsc;

use super::PartitionTask;
use crate::attached::{Attach, AttachmentId, PartitionInput};
use crate::failures::of_refusal;
use crate::frames::FrameFormat;
use crate::operations::{Completion, DispatcherRef, RequestRef};
use crate::requests::{ParsedRequest, parse_request};
use crate::subscription::{Consumer, ServedSubscription};

impl PartitionTask {
    pub(super) fn arrived(&mut self, input: PartitionInput) {
        let attachment = match &input {
            PartitionInput::Attach { attachment, .. }
            | PartitionInput::Request { attachment, .. }
            | PartitionInput::Left { attachment, .. } => *attachment,
            // Messages that the dispatcher has fetched may be settled now.
            PartitionInput::SettledElsewhere(id) => return self.restart_if_started(*id),
        };
        let input = match input {
            PartitionInput::Attach { attach, responses, .. }
                if self.elsewhere(attachment.subscription).is_some() =>
            {
                return self.refuse_elsewhere(attachment.subscription, attach.source, &responses);
            }
            input => input,
        };
        if matches!(input, PartitionInput::Attach { .. })
            && !self.served.contains_key(&attachment.subscription)
        {
            self.begin_to_serve(attachment.subscription);
        }
        let Some(served) = self.served.get_mut(&attachment.subscription) else { return };
        let Some(input) = served.wait(input) else { return };
        match input {
            PartitionInput::Attach { attach, responses, .. } => self.attach(attachment, *attach, responses),
            PartitionInput::Request { request, .. } if served.attached(attachment).is_some() => {
                match parse_request(attachment.consumer, *request) {
                    ParsedRequest::Event(event) => self.event(attachment.subscription, event),
                    ParsedRequest::Seek { request, to } => self.find(attachment, request, to),
                    ParsedRequest::Invalid { request, failure } => self.refuse(attachment, request, failure),
                }
            }
            PartitionInput::Request { .. } | PartitionInput::SettledElsewhere(_) => {}
            PartitionInput::Left { leaving, .. } => self.left(attachment, leaving),
        }
    }

    fn begin_to_serve(&mut self, id: SubscriptionId) {
        self.generations += 1;
        self.served.insert(id, ServedSubscription::new(self.generations));
        // Consumers of a dispatcher on another node may still hold messages. Those of an earlier dispatcher here
        // are known to have left.
        let before =
            self.runtime.cursors.cursor_state(self.group, id).map_or(0, |cursor| cursor.dispatch_epoch);
        if self.generations == 1 {
            self.seen = self.runtime.known_empty(self.group, before);
        }
        let awaits = !self.seen.contains(&id) && before > 0;
        self.awaits.insert(id, awaits);
        self.seen.insert(id);
        self.begin(DispatcherRef { subscription: id, generation: self.generations }, None, None);
    }

    fn attach(&mut self, attachment: AttachmentId, attach: Attach, responses: mpsc::Sender<Response>) {
        let Some(served) = self.served.get_mut(&attachment.subscription) else { return };
        let Attach { join, source, batches, places_only, .. } = attach;
        let format = FrameFormat { source, batches, places_only };
        // Replacing the entry closes the response channel of the consumer's earlier stream.
        served.consumers.insert(attachment.consumer, Consumer { attachment, format, responses });
        // The leader reports the log id, because the consumer's node may have no replica.
        let log_id = served.log().map(|log| log.0.to_vec().into()).unwrap_or_default();
        self.record_presence();
        self.event(attachment.subscription, Event::Joined(join));
        // A refusal without a request number directly after a join means that the join was refused.
        let refused = self.actions.iter().find_map(|(id, action)| match action {
            Action::Refuse { consumer, request: None, refusal }
                if *id == attachment.subscription && *consumer == attachment.consumer =>
            {
                Some(of_refusal(refusal, *id, self.group))
            }
            _ => None,
        });
        let state = if refused.is_some() { SourceState::Ended } else { SourceState::Attached };
        let ended = refused.is_some();
        let status = SubscribeSource {
            source,
            state: state as i32,
            log_id,
            failure: refused,
            ..SubscribeSource::default()
        };
        self.send(attachment, Response::Source(status));
        if ended && let Some(served) = self.served.get_mut(&attachment.subscription) {
            served.consumers.remove(&attachment.consumer);
        }
    }

    pub(super) fn left(&mut self, attachment: AttachmentId, leaving: LeaveReason) {
        let Some(served) = self.served.get_mut(&attachment.subscription) else { return };
        if served.attached(attachment).is_some() {
            served.consumers.remove(&attachment.consumer);
            self.event(attachment.subscription, Event::Left(attachment.consumer, leaving));
        }
    }

    fn find(&mut self, attachment: AttachmentId, request: u64, to: Start) {
        let Some(served) = self.served.get(&attachment.subscription) else { return };
        let of = DispatcherRef { subscription: attachment.subscription, generation: served.generation };
        let (consumer, asked) = (attachment.consumer, RequestRef { consumer: attachment.consumer, request });
        let to = match to {
            Start::Earliest => SeekTo::Earliest,
            Start::Latest => SeekTo::Latest,
            Start::Offset(offset) => SeekTo::Offset(offset),
            Start::Time(time) => {
                let (log, group) = (self.runtime.log.clone(), self.group);
                return self.work.push(Box::pin(async move {
                    Completion::Found(of, asked, log.offset_at(group, time).await)
                }));
            }
        };
        self.event(attachment.subscription, Event::Seek { consumer, request, to });
    }

    pub(super) fn refuse(&mut self, attachment: AttachmentId, request: Option<u64>, failure: Failure) {
        let refused = SubscribeRefused { request: request.unwrap_or_default(), failure: Some(failure) };
        self.send(attachment, Response::Refused(refused));
    }

    /// Sends a response at once, ahead of queued actions. A consumer whose channel is full or closed counts as
    /// lost.
    pub(super) fn send(&mut self, attachment: AttachmentId, response: Response) {
        let Some(served) = self.served.get(&attachment.subscription) else { return };
        let Some(consumer) = served.attached(attachment) else { return };
        if consumer.responses.try_send(response).is_err() {
            self.left(attachment, LeaveReason::Lost);
        }
    }
}
