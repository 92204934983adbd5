//! A producer that follows the client's current region.

use std::sync::Arc;

use meridian_model::{Message, Region};
use tokio::sync::Mutex;

use super::RegionalClient;
use crate::{Error, Producer, ProducerBuilder, Receipt};

/// The property that holds a message's id under [`InDoubt::SendAgain`]. Duplicates have the same value.
pub const MESSAGE_ID: &str = "meridian-message-id";
/// The property that marks a message as a possible duplicate. Its value is the region that may also have stored it.
pub const POSSIBLE_DUPLICATE: &str = "meridian-possible-duplicate";

/// What happens to a message whose outcome is unknown when its region is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InDoubt {
    /// Fail with [`Error::Indeterminate`] and do not resend. If the lost region stored the message, it is replicated
    /// from there.
    #[default]
    Report,
    /// Resend the message in the next region, which may store it twice. So that consumers can deduplicate, every
    /// message gets the property [`MESSAGE_ID`], and a resent one also gets [`POSSIBLE_DUPLICATE`].
    SendAgain,
}

/// The result of [`RegionalProducer::publish`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The region that stored the message. Other regions receive it from there.
    pub region: Region,
    /// Its position in that region.
    pub receipt: Receipt,
}

type SetUp = dyn Fn(ProducerBuilder) -> ProducerBuilder + Send + Sync;

/// Publishes in the client's current region. Cheap to clone.
///
/// A message appears once in each region's log: one that a region has stored is never sent to another, unless its
/// outcome is unknown and [`InDoubt::SendAgain`] is set.
#[derive(Clone)]
pub struct RegionalProducer {
    client: RegionalClient,
    topic: String,
    set_up: Arc<SetUp>,
    in_doubt: InDoubt,
    current: Arc<Mutex<Option<RegionProducer>>>,
}

/// The producer of one region.
#[derive(Clone)]
struct RegionProducer {
    number: usize,
    region: Region,
    producer: Producer,
}

impl RegionalProducer {
    pub(super) fn new(client: RegionalClient, topic: String) -> Self {
        let set_up: Arc<SetUp> = Arc::new(|builder| builder);
        Self { client, topic, set_up, in_doubt: InDoubt::default(), current: Arc::default() }
    }

    /// Sets the function that configures the producer in each region. A shorter
    /// [`delivery_timeout`](ProducerBuilder::delivery_timeout) reveals sooner that a lost region has not stored a
    /// message.
    pub fn set_up(
        mut self,
        set_up: impl Fn(ProducerBuilder) -> ProducerBuilder + Send + Sync + 'static,
    ) -> Self {
        self.set_up = Arc::new(set_up);
        self
    }

    /// Sets what happens to a message with an unknown outcome. Default: [`InDoubt::Report`].
    pub fn in_doubt(mut self, in_doubt: InDoubt) -> Self {
        self.in_doubt = in_doubt;
        self
    }

    /// Publishes a message and waits until it is stored. If the region certainly did not store it and the client has
    /// switched regions meanwhile, it is published in the new one. A cancelled call may still store the message.
    ///
    /// # Errors
    ///
    /// The same as [`Producer::send`] and its [`Delivery`](crate::Delivery).
    pub async fn publish(&self, message: Message) -> Result<Published, Error> {
        let mut message = message;
        if self.in_doubt == InDoubt::SendAgain {
            let id = self.client.now().1.shared.random.request_id();
            message = message.with_property(MESSAGE_ID, id);
        }
        let mut marked = false;
        loop {
            let RegionProducer { number, region, producer } = self.current().await?;
            let sent = async { producer.send(message.clone()).await?.await };
            let left = async {
                match self.in_doubt {
                    InDoubt::Report => std::future::pending().await,
                    InDoubt::SendAgain => self.client.left(number).await,
                }
            };
            let error = tokio::select! {
                biased;
                outcome = sent => match outcome {
                    Ok(receipt) => return Ok(Published { region, receipt }),
                    Err(error) => error,
                },
                () = left => {
                    let what = format!("publish to {} in region {region}", self.topic);
                    Error::Indeterminate { what, last: None }
                }
            };
            let in_doubt = matches!(error, Error::Indeterminate { .. });
            let stays = self.client.number() == number;
            if stays || !error.is_unavailable() || (in_doubt && self.in_doubt == InDoubt::Report) {
                return Err(error);
            }
            if in_doubt && !std::mem::replace(&mut marked, true) {
                message = message.with_property(POSSIBLE_DUPLICATE, region.name().to_owned());
            }
        }
    }

    /// Returns the producer of the current region, opening it if necessary.
    async fn current(&self) -> Result<RegionProducer, Error> {
        let mut current = self.current.lock().await;
        loop {
            let number = self.client.number();
            if let Some(known) = current.as_ref().filter(|known| known.number == number) {
                return Ok(known.clone());
            }
            let (region, client) = self.client.now();
            let opening = (self.set_up)(client.producer(&self.topic)).build();
            let opened = tokio::select! {
                opened = opening => opened,
                () = self.client.left(number) => continue,
            };
            let producer = opened?;
            return Ok(current.insert(RegionProducer { number, region, producer }).clone());
        }
    }
}

impl std::fmt::Debug for RegionalProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegionalProducer").field("topic", &self.topic).finish_non_exhaustive()
    }
}
