//! Single recorded requests to a chosen node, for schedules that must control who is asked and when.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_history::{Appended, EndOffset, MessageId, Publish, Recorder, Sent, Times};
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::{PlainMessage, PlainMessages, PublishRequest};

use crate::bounds::{Whose, log};
use crate::once::{Unanswered, attempt};
use crate::oracle;
use crate::region::Region;

/// Publishes to and reads from partition 0 of a topic. Each request is one attempt by a logical client of its own.
#[derive(Debug)]
pub struct Caller {
    topic: String,
    recorder: Recorder,
    next_process: AtomicU64,
}

impl Caller {
    /// A caller whose logical clients are numbered from `first_process` on.
    pub fn new(topic: &str, recorder: Recorder, first_process: u64) -> Self {
        Self { topic: topic.to_owned(), recorder, next_process: AtomicU64::new(first_process) }
    }

    /// Publishes one message at `node`, which does not forward it. Returns whether it was acked within `timeout`.
    pub async fn publish(&self, region: &impl Region, node: u64, timeout: Duration) -> bool {
        let Ok(channel) = region.channel(node) else { return false };
        let process = self.next_process.fetch_add(1, Ordering::Relaxed);
        let id = MessageId::new(format!("caller-{process}"), 0, 0);
        let (body, crc) = oracle::seal(&id, "");
        let messages = vec![PlainMessage { body, ..PlainMessage::default() }];
        let request = PublishRequest {
            topic: self.topic.clone(),
            partition: Some(0),
            payload: Some(Payload::Messages(PlainMessages { messages, ..PlainMessages::default() })),
            accept_redirect: true,
            ..PublishRequest::default()
        };
        let call = Publish {
            topic: self.topic.clone(),
            partition: 0,
            producer: id.producer.clone(),
            epoch: 0,
            first_sequence: 0,
            sequenced: false,
            messages: vec![Sent { id, key: None, crc, times: Times::default() }],
            appended: None,
        };
        let pending = self.recorder.invoke(process, call);
        let answer = attempt(timeout, PublishServiceClient::new(channel).publish(request)).await;
        match answer.map(|response| response.ack) {
            Ok(Some(ack)) => {
                pending.ok(Appended::at(ack.base_offset));
                return true;
            }
            Ok(None) => pending.info("an answer without an ack"),
            Err(refused @ Unanswered::Refused(_)) => pending.fail(refused.why()),
            Err(unknown) => pending.info(unknown.why()),
        }
        false
    }

    /// Asks `node` for the linearizable end of the log.
    pub async fn read_end(&self, region: &impl Region, node: u64) {
        let process = self.next_process.fetch_add(1, Ordering::Relaxed);
        let call = EndOffset { topic: self.topic.clone(), partition: 0, end: None };
        let pending = self.recorder.invoke(process, call);
        match log(region, node, &self.topic, 0, Whose::Linearizable).await {
            Ok(log) => pending.ok(log.log_end),
            Err(status) => pending.fail(status.message()),
        }
    }
}
