//! Client configuration.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meridian_model::{Clock, UnixMs};

use crate::connector::{Connector, TcpConnector};

/// The bootstrap addresses, timeouts and transport of a [`Client`](crate::Client).
#[derive(Clone)]
pub struct ClientConfig {
    /// Bootstrap nodes as `host:port`, optionally prefixed with `http://`. One reachable node is enough.
    pub servers: Vec<String>,
    /// The timeout of one call, across all its retries. Default: 30 s.
    pub operation_timeout: Duration,
    /// How long a node may leave one attempt or batch unanswered before the client tries elsewhere. Default: 5 s.
    pub attempt_timeout: Duration,
    /// The seed for request ids, jitter and the choice of partitions for keyless messages. Default: `None`, which takes
    /// a seed from the operating system.
    pub seed: Option<u64>,
    /// Opens connections to nodes. Default: plaintext TCP.
    pub connector: Arc<dyn Connector>,
    /// The wall clock, used for the informational publish time of a batch and to resolve relative times such as delays.
    /// Default: [`SystemClock`].
    pub clock: Arc<dyn Clock>,
}

impl ClientConfig {
    /// Creates a default configuration with these bootstrap nodes.
    pub fn new<S: Into<String>>(servers: impl IntoIterator<Item = S>) -> Self {
        Self {
            servers: servers.into_iter().map(Into::into).collect(),
            operation_timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(5),
            seed: None,
            connector: Arc::new(TcpConnector),
            clock: Arc::new(SystemClock),
        }
    }

    /// Sets the timeout of one call, across all its retries.
    pub fn with_operation_timeout(mut self, timeout: Duration) -> Self {
        self.operation_timeout = timeout;
        self
    }

    /// Sets the timeout of one attempt.
    pub fn with_attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Sets the random seed, to make runs repeatable in tests.
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Replaces the connector, for example with a simulated network.
    pub fn with_connector(mut self, connector: impl Connector) -> Self {
        self.connector = Arc::new(connector);
        self
    }

    /// Connects over TLS. This replaces the connector; addresses are still written as `host:port`.
    pub fn with_tls(self, tls: crate::ClientTls) -> Self {
        self.with_connector(tls)
    }

    /// Replaces the wall clock.
    pub fn with_clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("servers", &self.servers)
            .field("operation_timeout", &self.operation_timeout)
            .field("attempt_timeout", &self.attempt_timeout)
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

/// The operating system's wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> UnixMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        UnixMs(since.as_millis() as u64)
    }
}
