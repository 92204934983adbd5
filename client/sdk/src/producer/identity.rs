//! The producer's id and epoch, and their renewal.

use std::sync::Arc;

use futures::FutureExt;
use meridian_model::ProducerId;
use meridian_proto::v1::OpenProducerRequest;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use tokio::sync::Mutex;

use super::throttle::Throttle;
use crate::Error;
use crate::client::Shared;

/// A producer's id and epoch. Sequence numbers start at 0 for each identity and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) producer: ProducerId,
    pub(super) epoch: u32,
    /// The token that accompanies sequence 0.
    pub(super) opened_at_ms: u64,
    pub(super) named: bool,
}

/// The current identity of a producer. A partition adopts it at its start, and when its own becomes unusable.
pub(super) struct Identities {
    shared: Arc<Shared>,
    topic: String,
    name: Option<String>,
    throttle: Arc<Throttle>,
    current: Mutex<Identity>,
}

impl Identities {
    /// Opens the producer for the first time.
    pub(super) async fn open(
        shared: Arc<Shared>,
        topic: String,
        name: Option<String>,
        throttle: Arc<Throttle>,
    ) -> Result<Self, Error> {
        let first = open(&shared, &topic, name.as_deref(), &throttle).await?;
        Ok(Self { shared, topic, name, throttle, current: Mutex::new(first) })
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(super) async fn current(&self) -> Identity {
        *self.current.lock().await
    }

    /// Returns a replacement for `broken`: one that another partition has opened meanwhile, or a new one. A named
    /// producer keeps its name and gets the next epoch, which fences the broken identity in every partition.
    pub(super) async fn renew(&self, broken: Identity) -> Result<Identity, Error> {
        let mut current = self.current.lock().await;
        if *current == broken {
            *current = open(&self.shared, &self.topic, self.name.as_deref(), &self.throttle).await?;
        }
        Ok(*current)
    }
}

async fn open(
    shared: &Shared,
    topic: &str,
    name: Option<&str>,
    throttle: &Throttle,
) -> Result<Identity, Error> {
    let what = format!("open a producer for {topic}");
    let request = OpenProducerRequest {
        topic: topic.to_string(),
        name: name.unwrap_or_default().to_string(),
        request_id: shared.random.request_id(),
    };
    let call = shared.change(&what, |channel| {
        let request = request.clone();
        async move { PublishServiceClient::new(channel).open_producer(request).await }.boxed()
    });
    let response = call.await?;
    throttle.learn(response.publish_bytes_limit, response.publish_messages_limit);
    let id: [u8; 16] = response
        .producer_id
        .as_ref()
        .try_into()
        .map_err(|_| Error::internal(format!("{what}: the producer id is not 16 bytes long")))?;
    Ok(Identity {
        producer: ProducerId(id),
        epoch: response.epoch,
        opened_at_ms: response.opened_at_ms,
        named: name.is_some(),
    })
}
