//! The client, from which producers, consumers, readers and admin calls are made.

use std::sync::Arc;

use meridian_model::ClusterId;

use crate::admin::Admin;
use crate::auth_token::Credential;
use crate::channels::Channels;
use crate::consumer::ConsumerBuilder;
use crate::metadata::{Metadata, TopicRoute};
use crate::producer::ProducerBuilder;
use crate::random::Random;
use crate::reader::ReaderBuilder;
use crate::{AuthToken, ClientConfig, Error, address};

/// A client of one cluster. It is cheap to clone and clones share connections, so one per process is enough.
///
/// A client belongs to the first cluster that answers it. It avoids addresses that lead to another cluster, and fails
/// with [`Reason::WrongCluster`](crate::Reason::WrongCluster) when no others are left, as after a reinstallation.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

/// State shared by a client's producers, consumers, readers and admin calls.
pub(crate) struct Shared {
    pub(crate) config: ClientConfig,
    pub(crate) channels: Channels,
    pub(crate) metadata: Metadata,
    pub(crate) random: Random,
}

impl Client {
    /// Creates a client that connects on first use.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the server list is empty or an address is malformed.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        Self::of_cluster(config, None, None)
    }

    /// Like [`Client::new`], for a client that sends `token` with every call.
    ///
    /// # Errors
    ///
    /// Also [`Error::Invalid`] if the token is empty or malformed, or its file cannot be read.
    pub fn new_with_token(config: ClientConfig, token: AuthToken) -> Result<Self, Error> {
        Self::of_cluster(config, None, Some(Credential::load(token)?))
    }

    /// Creates a client of a single node, with the settings, token and cluster id of `shared`.
    pub(crate) fn of_node(shared: &Shared, server: &str) -> Result<Self, Error> {
        let config = ClientConfig { servers: vec![server.to_string()], ..shared.config.clone() };
        Self::of_cluster(config, shared.channels.cluster().id(), shared.channels.credential().cloned())
    }

    fn of_cluster(
        config: ClientConfig,
        cluster: Option<ClusterId>,
        credential: Option<Credential>,
    ) -> Result<Self, Error> {
        let bootstrap = config.servers.iter().map(|s| address::parse(s)).collect::<Result<Vec<_>, _>>()?;
        if bootstrap.is_empty() {
            return Err(Error::invalid("server", "at least one node is required, as host:port"));
        }
        let channels =
            Channels::new(bootstrap, config.connector.clone(), config.attempt_timeout, cluster, credential);
        let random = Random::new(config.seed);
        let shared = Shared { config, channels, metadata: Metadata::default(), random };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Creates a client and connects to the first reachable server, trying each once in order.
    ///
    /// # Errors
    ///
    /// [`Error::Connect`] if no server is reachable, or an error of [`Client::new`].
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        Self::new(config)?.connected().await
    }

    /// Like [`Client::connect`], for a client that sends `token` with every call. A node first sees the token in a
    /// call, so this succeeds even if the token will be rejected; [`Admin::caller`] checks it.
    ///
    /// # Errors
    ///
    /// [`Error::Connect`] if no server is reachable, or an error of [`Client::new_with_token`].
    pub async fn connect_with_token(config: ClientConfig, token: AuthToken) -> Result<Self, Error> {
        Self::new_with_token(config, token)?.connected().await
    }

    async fn connected(self) -> Result<Self, Error> {
        let channels = &self.shared.channels;
        let mut why = String::new();
        for address in channels.all() {
            match channels.get(&address).await {
                Ok(_) => return Ok(self),
                Err(Error::Connect { why: met, .. }) => why = met,
                Err(other) => return Err(other),
            }
        }
        Err(Error::Connect { addresses: channels.all(), why })
    }

    /// Returns the administration API.
    pub fn admin(&self) -> Admin {
        Admin::new(self.shared.clone())
    }

    /// Returns a builder for a producer that publishes to `topic`.
    pub fn producer(&self, topic: impl Into<String>) -> ProducerBuilder {
        ProducerBuilder::new(self.shared.clone(), topic.into())
    }

    /// Returns a builder for a reader of `topic`.
    pub fn reader(&self, topic: impl Into<String>) -> ReaderBuilder {
        ReaderBuilder::new(self.shared.clone(), topic.into())
    }

    /// Returns a builder for a consumer of a subscription on `topics`.
    ///
    /// A name that ends in `*` matches every topic of its namespace with that prefix, including topics created later.
    pub fn consumer<T: Into<String>>(&self, topics: impl IntoIterator<Item = T>) -> ConsumerBuilder {
        ConsumerBuilder::new(self.shared.clone(), topics.into_iter().map(Into::into).collect())
    }

    /// Fetches the leaders and replicas of a topic's partitions from a node, and caches them.
    pub async fn lookup(&self, topic: &str) -> Result<Arc<TopicRoute>, Error> {
        self.shared.lookup(topic).await
    }

    /// The id of this client's cluster. `None` until a node has reported it, which nodes of release 0.1 never do.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.shared.channels.cluster().id()
    }

    /// The configuration that this client was created with.
    pub fn config(&self) -> &ClientConfig {
        &self.shared.config
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("config", &self.shared.config).finish()
    }
}
