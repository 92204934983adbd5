//! A region whose nodes use TLS and authenticate their callers.

use meridian_model::NodeId;
use meridian_net::tls::node_name;
use meridian_proto::admin as pb;
use meridian_sdk::Connector;

use super::connection::Connection;
use super::credentials::Credentials;
use crate::cluster::{NODES, Region, Settings};
use crate::power::FaultPoint;
use crate::wait::until;

/// The node that can have an admin listener.
pub(super) const SPLIT_NODE: u64 = 3;
/// The distance of its port from the client port, beyond the geo ports.
const ADMIN_PORTS_UP: u32 = 8_000;

pub(super) struct Secured {
    pub(super) region: Region,
    pub(super) credentials: Credentials,
    /// The bootstrap token at node 1.
    pub(super) root: Connection,
}

/// `host:port` of the admin listener of [`SPLIT_NODE`].
pub(super) fn admin_address(region: &Region) -> String {
    let client = region.address(SPLIT_NODE);
    let (host, port) = client.rsplit_once(':').expect("a port");
    format!("{host}:{}", port.parse::<u32>().expect("a port") + ADMIN_PORTS_UP)
}

impl Secured {
    /// Three nodes that serve the admin services on their client listeners.
    pub(super) async fn start() -> Self {
        Self::start_with(false).await
    }

    /// With `split`, [`SPLIT_NODE`] serves the admin services on a listener of their own.
    pub(super) async fn start_with(split: bool) -> Self {
        let credentials = Credentials::new();
        let mut region = Region::unpowered(Settings { geo: Some("eu"), ..Settings::default() });
        for node in NODES {
            let mut config = region.config(node);
            let (address, name) = (region.address(node), node_name(NodeId(node), &config.cluster.name));
            let (host, _) = address.rsplit_once(':').expect("a port");
            config.tls = Some(credentials.tls(node, &[host, name.as_str()]));
            config.auth = Some(credentials.auth(node));
            config.listen.admin = (split && node == SPLIT_NODE).then(|| admin_address(&region));
            Box::pin(region.start_configured(config, FaultPoint::Never)).await;
        }
        let channel = credentials.client(&[]).connect(region.address(1)).await.expect("connected");
        let root = Connection::new(channel).with_token(&credentials.bootstrap_token);
        until("every node has joined", async || {
            let cluster: pb::GetClusterResponse = root.get(pb::GetClusterRequest::default()).await;
            (cluster.nodes.len() == NODES.len()).then_some(())
        })
        .await;
        Self { region, credentials, root }
    }

    /// Connects to a listener without a token, and with a certificate if `names` has any.
    pub(super) async fn connect(&self, address: String, names: &[&str]) -> Connection {
        Connection::new(self.credentials.client(names).connect(address).await.expect("connected"))
    }

    /// A connection without a credential to the client listener of each node.
    pub(super) async fn each_node(&self) -> Vec<Connection> {
        let mut connections = Vec::new();
        for node in NODES {
            connections.push(self.connect(self.region.address(node), &[]).await);
        }
        connections
    }
}
