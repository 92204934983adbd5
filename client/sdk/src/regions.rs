//! Waits for geo-replication: until other regions have a message, or until this region has reached a causal token.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use meridian_proto::v1::regions_service_client::RegionsServiceClient;
use meridian_proto::v1::{AwaitCausalTokenRequest, AwaitRegionsRequest, GetCausalTokenRequest};
use tokio::time::Instant;

use crate::call::Call;
use crate::{Client, Error, Receipt};

/// The longest wait of one request. Longer waits repeat the request.
const WAIT: Duration = Duration::from_secs(5);
/// The pause between two requests, in case they return immediately.
const PAUSE: Duration = Duration::from_millis(50);

/// How many other regions must have a message for [`Client::await_regions`] to be satisfied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// At least this many other regions.
    Any(u32),
    /// Every region that the message is destined for.
    All,
}

/// The result of [`Client::await_regions`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Whether the requested [`Reach`] was met.
    pub enough: bool,
    /// The other regions that have stored the message.
    pub regions: Vec<String>,
    /// The destination regions that have not confirmed the message yet.
    pub missing: Vec<String>,
}

/// A snapshot of how much of each region's log a topic held. It is small enough to pass along with a request to another
/// application, in any region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CausalToken(Bytes);

impl CausalToken {
    /// Restores a token from the output of [`CausalToken::bytes`].
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self(bytes.into())
    }

    /// Returns the token's serialized form.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

impl Client {
    /// Waits until other regions have stored a message that was published in this region, or until `within` has passed.
    /// On timeout the result lists the regions reached so far; the message is durable in its own region either way.
    ///
    /// Cancellation safe. The call can be repeated, and also works with the receipt of a duplicate.
    pub async fn await_regions(
        &self,
        topic: &str,
        receipt: &Receipt,
        reach: Reach,
        within: Duration,
    ) -> Result<Reached, Error> {
        let what = format!("wait for other regions to store {topic} partition {}", receipt.partition);
        let until = Instant::now() + within;
        let regions_min = match reach {
            Reach::Any(0) => return Ok(Reached { enough: true, ..Reached::default() }),
            Reach::Any(regions) => regions,
            Reach::All => 0,
        };
        loop {
            let (partition, offset) = (receipt.partition, receipt.offset.0);
            let wait_ms_max = left(until).as_millis() as u64;
            let request =
                AwaitRegionsRequest { topic: topic.into(), partition, offset, regions_min, wait_ms_max };
            let answer = self.shared.call_as(self.waiting(&what, until), |channel| {
                let request = request.clone();
                async move { RegionsServiceClient::new(channel).await_regions(request).await }.boxed()
            });
            let answer = answer.await?;
            if answer.enough || Instant::now() >= until {
                let (regions, missing) = (answer.reached, answer.missing);
                return Ok(Reached { enough: answer.enough, regions, missing });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns a token that covers everything the topic holds now, confirmed by a quorum: all messages acked in this
    /// region and all that have arrived from others. A reader in any region that waits for the token sees all of them.
    pub async fn causal_token(&self, topic: &str) -> Result<CausalToken, Error> {
        let what = format!("get a causal token for {topic}");
        let request = GetCausalTokenRequest { topic: topic.into(), partition: None };
        let answer = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { RegionsServiceClient::new(channel).get_causal_token(request).await }.boxed()
        });
        Ok(CausalToken(answer.await?.token))
    }

    /// Waits until this region has every message that `token` covers. Returns `false` if `within` passes first.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with the reason `REGION_NOT_REPLICATED` if some of them are never replicated to this region.
    pub async fn await_causal_token(
        &self,
        topic: &str,
        token: &CausalToken,
        within: Duration,
    ) -> Result<bool, Error> {
        let what = format!("wait for a causal token of {topic}");
        let until = Instant::now() + within;
        loop {
            let request = AwaitCausalTokenRequest {
                topic: topic.into(),
                token: token.0.clone(),
                partition: None,
                wait_ms_max: left(until).as_millis() as u64,
            };
            let answer = self.shared.call_as(self.waiting(&what, until), |channel| {
                let request = request.clone();
                async move { RegionsServiceClient::new(channel).await_causal_token(request).await }.boxed()
            });
            if answer.await?.reached {
                return Ok(true);
            }
            if Instant::now() >= until {
                return Ok(false);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The policy of a long poll: the usual timeouts plus the time that it waits.
    fn waiting<'a>(&self, what: &'a str, until: Instant) -> Call<'a> {
        let usual = self.shared.usual(what, None);
        let (timeout, attempt_timeout) = (usual.timeout + left(until), usual.attempt_timeout + left(until));
        Call { timeout, attempt_timeout, ..usual }
    }
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now()).min(WAIT)
}
