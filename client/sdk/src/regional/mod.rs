//! Client-side failover between regions.
//!
//! A [`RegionalClient`] uses one region at a time: the preferred one, or another if that is lost.
//!
//! ```no_run
//! # async fn demo() -> Result<(), meridian_sdk::Error> {
//! use std::time::Duration;
//!
//! use meridian_sdk::regional::{Failover, RegionalClient};
//! use meridian_sdk::{ClientConfig, Message, Region};
//!
//! let region = |name: &str| Region::parse(name).expect("a region");
//! let regions = [
//!     (region("eu"), ClientConfig::new(["eu-1:7171", "eu-2:7171"])),
//!     (region("us"), ClientConfig::new(["us-1:7171", "us-2:7171"])),
//! ];
//! let client = RegionalClient::connect(regions, Failover::Automatic { after: Duration::from_secs(30) }).await?;
//! let producer = client.producer("orders");
//! let stored = producer.publish(Message::new("hello")).await?;
//! println!("stored in {} at offset {}", stored.region, stored.receipt.offset);
//! # Ok(())
//! # }
//! ```

mod consumer;
mod monitor;
mod producer;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_model::Region;
use tokio::sync::watch;
use tokio::time::Instant;

pub use consumer::{RegionalConsumer, RegionalDelivery};
pub use producer::{InDoubt, MESSAGE_ID, POSSIBLE_DUPLICATE, Published, RegionalProducer};

use crate::{AuthToken, Client, ClientConfig, Error, Reason};

/// The timeout of a health probe while the client chooses a region.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The number of round-trip probes per region.
const ROUND_TRIPS: usize = 5;

/// When a [`RegionalClient`] switches to another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// Only on request, as with [`RegionalClient::move_to`].
    Manual,
    /// Automatically, once a majority of the region's nodes has been unresponsive for `after`. The client does not fail
    /// back automatically.
    Automatic {
        /// The failover timeout. A region recovers from elections and restarts within a few seconds.
        after: Duration,
    },
}

/// A client of several regions that uses one at a time. It is cheap to clone, and clones switch regions together.
#[derive(Clone)]
pub struct RegionalClient {
    inner: Arc<Inner>,
}

struct Inner {
    /// In order of preference.
    regions: Vec<(Region, Client)>,
    /// The index of the current region.
    now: watch::Sender<usize>,
}

impl RegionalClient {
    /// Connects to the first available region, in the given order.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if `regions` is empty or an address is malformed, and [`Error::Connect`] if no region is
    /// available.
    pub async fn connect(
        regions: impl IntoIterator<Item = (Region, ClientConfig)>,
        failover: Failover,
    ) -> Result<Self, Error> {
        let regions = regions.into_iter().map(|(region, config)| Ok((region, Client::new(config)?)));
        Self::of_clients(regions.collect::<Result<Vec<_>, Error>>()?, failover).await
    }

    /// Like [`RegionalClient::connect`], for a client that sends `token` to every region. A tenant's API tokens are
    /// valid in all of its regions.
    ///
    /// # Errors
    ///
    /// Also `UNAUTHENTICATED` if the preferred region that answers rejects the token.
    pub async fn connect_with_token(
        regions: impl IntoIterator<Item = (Region, ClientConfig)>,
        failover: Failover,
        token: AuthToken,
    ) -> Result<Self, Error> {
        let regions = regions.into_iter();
        let regions =
            regions.map(|(region, config)| Ok((region, Client::new_with_token(config, token.clone())?)));
        Self::of_clients(regions.collect::<Result<Vec<_>, Error>>()?, failover).await
    }

    async fn of_clients(regions: Vec<(Region, Client)>, failover: Failover) -> Result<Self, Error> {
        if regions.is_empty() {
            return Err(Error::invalid("regions", "at least one region is required"));
        }
        let inner = Arc::new(Inner { regions, now: watch::Sender::new(0) });
        inner.now.send_replace(inner.first_to_answer().await?);
        if let Failover::Automatic { after } = failover {
            tokio::spawn(monitor::run(Arc::downgrade(&inner), after));
        }
        Ok(Self { inner })
    }

    /// Returns the current region and a client for that region only.
    pub fn now(&self) -> (Region, Client) {
        let (region, client) = &self.inner.regions[self.number()];
        (region.clone(), client.clone())
    }

    /// Switches to `region`. Producers and consumers follow.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it is not one of this client's regions.
    pub fn move_to(&self, region: &Region) -> Result<(), Error> {
        let number = self.inner.regions.iter().position(|(name, _)| name == region);
        let unknown = || Error::invalid("region", format!("{region} is not one of this client's regions"));
        self.inner.go(number.ok_or_else(unknown)?);
        Ok(())
    }

    /// Switches to the available region with the shortest round trip among those that have `topic`, or stays if there
    /// is none. Returns the region in use afterwards.
    pub async fn move_to_nearest(&self, topic: &str) -> Region {
        let far = (0..self.inner.regions.len()).map(|number| self.inner.round_trip(number, topic));
        let far = join_all(far).await.into_iter().enumerate();
        let nearest = far.filter_map(|(number, trip)| Some((trip?, number))).min();
        if let Some((_, nearest)) = nearest {
            self.inner.go(nearest);
        }
        self.now().0
    }

    /// Returns a producer that publishes in the current region.
    pub fn producer(&self, topic: impl Into<String>) -> RegionalProducer {
        RegionalProducer::new(self.clone(), topic.into())
    }

    /// Returns a consumer of a replicated subscription in the current region. See
    /// [`ConsumerBuilder::replicated`](crate::ConsumerBuilder::replicated).
    pub fn consumer<T: Into<String>>(
        &self,
        topics: impl IntoIterator<Item = T>,
        subscription: impl Into<String>,
    ) -> RegionalConsumer {
        let topics = topics.into_iter().map(Into::into).collect();
        RegionalConsumer::new(self.clone(), topics, subscription.into())
    }

    fn number(&self) -> usize {
        *self.inner.now.borrow()
    }

    /// Waits until the current region is no longer the one with this index.
    async fn left(&self, number: usize) {
        let mut now = self.inner.now.subscribe();
        // The sender lives as long as this client, so this cannot fail.
        let _ = now.wait_for(|now| *now != number).await;
    }
}

impl Inner {
    fn go(&self, number: usize) {
        self.now.send_if_modified(|now| {
            let moves = *now != number;
            if moves {
                tracing::info!(from = %self.regions[*now].0, to = %self.regions[number].0, "switched region");
            }
            *now = number;
            moves
        });
    }

    /// Returns `None` unless a majority of a region's nodes answers, and an error if they reject the client's identity.
    async fn probe(&self, number: usize, within: Duration) -> Option<Result<(), Error>> {
        let admin = self.regions[number].1.admin();
        // Listing tenants needs a quorum.
        match tokio::time::timeout(within, admin.list_tenants()).await.ok()? {
            Ok(_) => Some(Ok(())),
            Err(error) => (error.refusal() == Some(Reason::Unauthenticated)).then_some(Err(error)),
        }
    }

    /// Whether a region answers and accepts the client's identity.
    async fn is_available(&self, number: usize, within: Duration) -> bool {
        matches!(self.probe(number, within).await, Some(Ok(())))
    }

    /// The first region that answers. If it rejects the client, that is reported and not hidden by using another.
    async fn first_to_answer(&self) -> Result<usize, Error> {
        for number in 0..self.regions.len() {
            if let Some(answer) = self.probe(number, ANSWER_MAX).await {
                return answer.map(|()| number);
            }
        }
        let addresses = self.regions.iter().flat_map(|(_, client)| client.shared.channels.all()).collect();
        Err(Error::Connect { addresses, why: "no region is available".into() })
    }

    /// The shortest round trip of a request for the topic. `None` if the region is unavailable or does not have the
    /// topic.
    async fn round_trip(&self, number: usize, topic: &str) -> Option<Duration> {
        let (region, client) = &self.regions[number];
        let admin = client.admin();
        if !self.is_available(number, ANSWER_MAX).await {
            return None;
        }
        let mut shortest = None;
        for _ in 0..ROUND_TRIPS {
            let begun = Instant::now();
            let found = tokio::time::timeout(ANSWER_MAX, admin.get_topic(topic)).await.ok()?.ok()?;
            let took = begun.elapsed();
            shortest = Some(shortest.map_or(took, |least: Duration| least.min(took)));
            if found.deleting {
                return None;
            }
        }
        tracing::debug!(%region, ?shortest, "round trip");
        shortest
    }

    async fn first_available(&self, besides: usize) -> Option<usize> {
        for number in (0..self.regions.len()).filter(|number| *number != besides) {
            if self.is_available(number, ANSWER_MAX).await {
                return Some(number);
            }
        }
        None
    }
}

impl std::fmt::Debug for RegionalClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegionalClient").field("region", &self.now().0).finish_non_exhaustive()
    }
}
