//! The connection pool, with one channel per address, and the choice of the node to try next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::ClusterId;
use meridian_proto::cluster_id;
use meridian_proto::v1::metadata_service_client::MetadataServiceClient;
use meridian_proto::v1::{ErrorReason, Failure, LookupTopicRequest};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Code;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::Error;
use crate::auth_token::Credential;
use crate::cluster_identity::{ClusterIdentity, Fingerprint};
use crate::connector::Connector;
use crate::node_channel::NodeChannel;

/// Maximum cached channels or addresses. Twice the node limit of a region, so that replacing every node fits.
const ADDRESSES_MAX: usize = 128;
/// How long a failed node is avoided while others are available.
const SUSPECT_FOR: Duration = Duration::from_secs(2);

/// The connection pool of one client, reader or consumer. Readers and consumers have their own, so that a slow one
/// cannot delay a producer's acks. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Channels {
    connector: Arc<dyn Connector>,
    attempt_timeout: Duration,
    cluster: Arc<ClusterIdentity>,
    credential: Option<Credential>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    bootstrap: Vec<String>,
    learned: Vec<String>,
    open: BTreeMap<String, Channel>,
    suspects: BTreeMap<String, Instant>,
    turn: usize,
}

impl Channels {
    pub(crate) fn new(
        bootstrap: Vec<String>,
        connector: Arc<dyn Connector>,
        attempt_timeout: Duration,
        cluster: Option<ClusterId>,
        credential: Option<Credential>,
    ) -> Self {
        let state = State { bootstrap, ..State::default() };
        let cluster = Arc::new(ClusterIdentity::of(cluster));
        Self { connector, attempt_timeout, cluster, credential, state: Arc::new(Mutex::new(state)) }
    }

    pub(crate) fn cluster(&self) -> &ClusterIdentity {
        &self.cluster
    }

    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// Identifies the token that a call made now would carry, for [`Channels::retry_if_rotated`].
    pub(crate) fn token_version(&self) -> u64 {
        self.credential.as_ref().map_or(0, Credential::version)
    }

    /// Makes an `UNAUTHENTICATED` error retryable if the token file has changed since `version`. Each new token thus
    /// gets one retry.
    pub(crate) fn retry_if_rotated(&self, mut error: Error, version: u64) -> Error {
        if let Error::Refused(refused) = &mut error
            && refused.reason == ErrorReason::Unauthenticated
            && self.credential.as_ref().is_some_and(|credential| credential.is_newer_than(version))
        {
            refused.retryable = true;
        }
        error
    }

    /// Returns a pool with the same addresses and its own connections.
    pub(crate) fn separate(&self) -> Self {
        let state = self.state.lock();
        let (bootstrap, learned) = (state.bootstrap.clone(), state.learned.clone());
        let fresh = State { bootstrap, learned, turn: state.turn, ..State::default() };
        Self { state: Arc::new(Mutex::new(fresh)), ..self.clone() }
    }

    /// Returns a channel to `address`, connecting if necessary. Cancellation safe.
    pub(crate) async fn get(&self, address: &str) -> Result<NodeChannel, Error> {
        if let Some(channel) = self.state.lock().open.get(address) {
            return Ok(NodeChannel::new(channel.clone(), address, self));
        }
        let error = match tokio::time::timeout(self.attempt_timeout, self.connect(address)).await {
            Ok(Ok(channel)) => {
                let mut state = self.state.lock();
                state.evict_if_full();
                state.suspects.remove(address);
                state.open.insert(address.to_string(), channel.clone());
                return Ok(NodeChannel::new(channel, address, self));
            }
            Ok(Err(error)) => error,
            Err(_) => unreachable(address, "the connection attempt timed out"),
        };
        self.suspect(address);
        Err(error)
    }

    /// Connects. An address that the application did not give is verified before anything else is sent to it.
    async fn connect(&self, address: &str) -> Result<Channel, Error> {
        let connected = self.connector.connect(address.to_string()).await;
        let channel = connected.map_err(|error| unreachable(address, innermost(&*error)))?;
        let advertised = !self.state.lock().bootstrap.iter().any(|given| given == address);
        if let Some(fingerprint) = self.cluster.fingerprint().filter(|_| advertised) {
            self.verify(address, channel.clone(), fingerprint).await?;
        }
        Ok(channel)
    }

    /// Checks that an advertised address leads to this client's cluster. A node that is too old to check cluster ids in
    /// requests would serve any client, so a lookup is the first request.
    async fn verify(&self, address: &str, channel: Channel, fingerprint: Fingerprint) -> Result<(), Error> {
        let mut headers = HeaderMap::new();
        headers.extend(self.credential.as_ref().map(|credential| (AUTHORIZATION, credential.header())));
        let mut request = tonic::Request::new(LookupTopicRequest { topic: fingerprint.topic.clone() });
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        let answer = MetadataServiceClient::new(channel).lookup_topic(request).await;
        let metadata: &MetadataMap = match &answer {
            Ok(response) => response.metadata(),
            Err(status) => status.metadata(),
        };
        let answered = cluster_id::get(&metadata.clone().into_headers()).ok().flatten();
        if let Some(answered) = answered.filter(|_| self.cluster.id().is_some()) {
            return self.check_cluster(address, answered).map_err(|failure| match failure.reason() {
                ErrorReason::WrongCluster => failure.into(),
                _ => unreachable(address, failure.message),
            });
        }
        let log = match answer {
            Ok(response) => response.into_inner().partitions.into_iter().next().map(|first| first.log_id),
            Err(status) if status.code() == Code::NotFound => None,
            // A node that checks permissions also checks cluster ids, and the call itself reports the denial.
            Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                return Ok(());
            }
            Err(status) => return Err(unreachable(address, status.message())),
        };
        if log.is_some_and(|log| *log == fingerprint.log.0) {
            return Ok(());
        }
        let why = format!(
            "it may belong to another cluster: it has no topic {} with the expected log id",
            fingerprint.topic
        );
        Err(unreachable(address, why))
    }

    /// Fails if `address` answered for another cluster than this client's. While other addresses are left to try, the
    /// failure is `NOT_LEADER` without a redirect: nothing was done, and every caller then asks another node.
    pub(crate) fn check_cluster(&self, address: &str, answered: ClusterId) -> Result<(), Failure> {
        let Err(own) = self.cluster.observe(address, answered) else { return Ok(()) };
        self.suspect(address);
        let mismatch = cluster_id::mismatch(address, own, answered);
        let state = self.state.lock();
        let foreign = |address: &String| self.cluster.is_foreign(address);
        let useless = |address: &String| foreign(address) || state.suspects.contains_key(address);
        match state.bootstrap.iter().all(foreign) && state.learned.iter().all(useless) {
            true => Err(mismatch),
            false => Err(Failure::new(ErrorReason::NotLeader, mismatch.message)),
        }
    }

    /// Drops the channel to a node that failed or hangs, and prefers other nodes for a while.
    pub(crate) fn suspect(&self, address: &str) {
        let mut state = self.state.lock();
        state.open.remove(address);
        if state.suspects.len() < ADDRESSES_MAX {
            state.suspects.insert(address.to_string(), Instant::now());
        }
    }

    /// Whether `address` recently failed or led to another cluster.
    pub(crate) fn is_suspect(&self, address: &str) -> bool {
        self.avoids(&self.state.lock(), address)
    }

    fn avoids(&self, state: &State, address: &str) -> bool {
        let failed = state.suspects.get(address).is_some_and(|since| since.elapsed() < SUSPECT_FOR);
        failed || self.cluster.is_foreign(address)
    }

    /// Records the client addresses of the region's nodes, as reported by a node.
    pub(crate) fn learn(&self, addresses: impl IntoIterator<Item = String>) {
        let mut state = self.state.lock();
        let learned: Vec<String> =
            addresses.into_iter().filter(|a| !a.is_empty()).take(ADDRESSES_MAX).collect();
        if !learned.is_empty() {
            state.learned = learned;
        }
    }

    /// Returns a node that has not failed recently or, if all have, the next one in rotation.
    pub(crate) fn any_node(&self) -> String {
        let mut state = self.state.lock();
        let all = state.all();
        let Some(last) = all.len().checked_sub(1) else {
            return String::new();
        };
        for step in 0..=last {
            let address = &all[(state.turn + step) % all.len()];
            if !self.avoids(&state, address) {
                state.turn = (state.turn + step) % all.len();
                return address.clone();
            }
        }
        state.turn = (state.turn + 1) % all.len();
        all[state.turn].clone()
    }

    /// Returns a node other than `address`, preferring one that has not failed recently.
    pub(crate) fn other_than(&self, address: &str) -> Option<String> {
        let state = self.state.lock();
        let failed = |other: &&String| self.avoids(&state, other);
        let all = state.all();
        all.iter().filter(|other| *other != address).min_by_key(failed).cloned()
    }

    /// Rotates past `address`, because another node answered sooner.
    pub(crate) fn rotate_past(&self, address: &str) {
        let mut state = self.state.lock();
        let all = state.all();
        if all.get(state.turn % all.len().max(1)).is_some_and(|next| next == address) {
            state.turn = (state.turn + 1) % all.len();
        }
    }

    /// Rotates to the next node.
    pub(crate) fn rotate(&self) {
        let mut state = self.state.lock();
        state.turn = state.turn.wrapping_add(1) % state.all().len().max(1);
    }

    /// All known addresses, bootstrap nodes first.
    pub(crate) fn all(&self) -> Vec<String> {
        self.state.lock().all()
    }
}

impl State {
    fn all(&self) -> Vec<String> {
        let learned = self.learned.iter().filter(|address| !self.bootstrap.contains(address));
        self.bootstrap.iter().chain(learned).cloned().collect()
    }

    /// Evicts one channel if the pool is full. Existing clones of that channel keep working.
    fn evict_if_full(&mut self) {
        if self.open.len() >= ADDRESSES_MAX {
            self.open.pop_first();
        }
    }
}

fn unreachable(address: &str, why: impl Into<String>) -> Error {
    Error::Connect { addresses: vec![address.to_string()], why: why.into() }
}

/// The root cause of an error: "connection refused" rather than "transport error".
pub(crate) fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut bottom = error;
    while let Some(source) = bottom.source() {
        bottom = source;
    }
    bottom.to_string()
}
