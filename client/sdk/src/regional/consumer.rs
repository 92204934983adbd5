//! A consumer that follows the client's current region.

use meridian_model::Region;

use super::RegionalClient;
use crate::consumer::{Delivery, Settler, Settling, TakeOver};
use crate::{Consumer, ConsumerBuilder, Error};

type SetUp = dyn Fn(ConsumerBuilder) -> ConsumerBuilder + Send + Sync;

/// A message, with the means to settle it in the region that delivered it.
#[derive(Clone, Debug)]
pub struct RegionalDelivery {
    /// The region that delivered the message.
    pub region: Region,
    /// The message.
    pub message: Delivery,
    settler: Settler,
}

impl RegionalDelivery {
    /// Acknowledges the message. See [`Settler::ack`].
    pub fn ack(&self) -> Settling {
        self.settler.ack(&self.message)
    }

    /// Requests redelivery of the message. See [`Settler::nack`].
    pub fn nack(&self) -> Settling {
        self.settler.nack(&self.message)
    }

    /// Renews the message's lease. See [`Settler::extend`].
    pub fn extend(&self) -> Settling {
        self.settler.extend(&self.message)
    }
}

/// Consumes a replicated subscription in the client's current region.
///
/// When the region changes, it takes over the subscription there and continues. Messages whose acks had not been
/// replicated before the old region was lost are redelivered.
pub struct RegionalConsumer {
    client: RegionalClient,
    topics: Vec<String>,
    subscription: String,
    set_up: Box<SetUp>,
    now: Option<(usize, Consumer)>,
}

impl RegionalConsumer {
    pub(super) fn new(client: RegionalClient, topics: Vec<String>, subscription: String) -> Self {
        Self { client, topics, subscription, set_up: Box::new(|builder| builder), now: None }
    }

    /// Sets the function that configures the consumer in each region. Call [`ConsumerBuilder::create`] in it if the
    /// subscription may not exist yet.
    pub fn set_up(
        mut self,
        set_up: impl Fn(ConsumerBuilder) -> ConsumerBuilder + Send + Sync + 'static,
    ) -> Self {
        self.set_up = Box::new(set_up);
        self
    }

    /// Returns the next message from the current region, or `None` if the consumer was closed there. Cancellation safe.
    ///
    /// # Errors
    ///
    /// The same as [`Consumer::next`]. `ACTIVE_ELSEWHERE` means that another region took over the subscription; the
    /// next call takes it back.
    pub async fn next(&mut self) -> Option<Result<RegionalDelivery, Error>> {
        loop {
            let number = self.client.number();
            if self.now.as_ref().is_none_or(|(at, _)| *at != number) {
                // Dropping the old consumer closes it in the background, if its region still answers.
                self.now = None;
                let opened = tokio::select! {
                    opened = self.open() => opened,
                    () = self.client.left(number) => continue,
                };
                match opened {
                    Ok(consumer) => self.now = Some((number, consumer)),
                    Err(error) if self.client.number() != number && error.is_unavailable() => continue,
                    Err(error) => return Some(Err(error)),
                }
            }
            let client = self.client.clone();
            let Some((_, consumer)) = &mut self.now else { continue };
            let next = tokio::select! {
                biased;
                () = client.left(number) => continue,
                next = consumer.next() => next,
            };
            let settler = consumer.settler();
            let region = client.inner.regions[number].0.clone();
            return match next {
                Some(Ok(message)) => Some(Ok(RegionalDelivery { region, message, settler })),
                Some(Err(error)) => {
                    self.now = None;
                    match error.is_unavailable() {
                        true => continue,
                        false => Some(Err(error)),
                    }
                }
                None => None,
            };
        }
    }

    async fn open(&self) -> Result<Consumer, Error> {
        let builder = self.client.now().1.consumer(self.topics.iter().cloned());
        let builder =
            builder.subscription(&self.subscription).replicated(true).take_over(TakeOver::WhenOpened);
        (self.set_up)(builder).open().await
    }
}

impl std::fmt::Debug for RegionalConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegionalConsumer").field("subscription", &self.subscription).finish_non_exhaustive()
    }
}
