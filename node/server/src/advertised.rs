//! The addresses that a node gives to clients, to other nodes and to other regions.
//!
//! `listen.advertise_*` decides where it is set. Otherwise a configured name is kept, because it stays valid when the
//! node's IP address changes, and a wildcard address is never given out, because nobody else can connect to it.

use std::net::{IpAddr, SocketAddr};

use meridian_config::Config;
use meridian_model::topology::NodeAddresses;

use crate::node::NodeError;
use crate::wiring::Listeners;

/// The addresses at which others reach this node.
pub(crate) struct Advertised {
    pub(crate) addresses: NodeAddresses,
    /// Absent without a geo listener.
    pub(crate) geo: Option<String>,
}

/// The configured and bound addresses of one listener, each as `host:port`.
struct Listener<'a> {
    /// `listen.advertise_*`.
    explicit: Option<&'a str>,
    /// `listen.*`.
    listen: &'a str,
    /// This node's entry in `cluster.nodes`.
    seed: Option<&'a str>,
    bound: &'a str,
}

impl Listener<'_> {
    /// `None` for a wildcard listener without any configured host.
    fn address(&self) -> Option<String> {
        if let Some(explicit) = self.explicit {
            return Some(explicit.to_string());
        }
        if ip(self.listen).is_none() {
            return Some(self.on_host_of(self.listen));
        }
        let any_port = split(self.listen).1 == "0";
        // Beside a specific IP address, an entry with another IP address or port describes where the node used to be.
        let applies = |seed: &&str| match is_wildcard(self.listen) {
            true => !is_wildcard(seed),
            false => ip(seed).is_none() && (any_port || split(seed).1 == split(self.listen).1),
        };
        match self.seed.filter(applies) {
            Some(seed) if any_port => Some(self.on_host_of(seed)),
            Some(seed) => Some(seed.to_string()),
            None => (!is_wildcard(self.listen)).then(|| self.bound.to_string()),
        }
    }

    /// The bound port on the host of `address`.
    fn on_host_of(&self, address: &str) -> String {
        format!("{}:{}", split(address).0, split(self.bound).1)
    }
}

/// The addresses at which the listeners are bound.
pub(crate) struct BoundAddresses {
    client: String,
    raft: String,
    geo: Option<String>,
}

impl From<&Listeners> for BoundAddresses {
    fn from(listeners: &Listeners) -> Self {
        let geo = listeners.geo.as_ref().map(|bound| bound.address.clone());
        Self { client: listeners.client.address.clone(), raft: listeners.raft.address.clone(), geo }
    }
}

/// Decides the advertised addresses of the listeners.
pub(crate) async fn of(config: &Config, bound: BoundAddresses) -> Result<Advertised, NodeError> {
    let listen = &config.listen;
    let seed = config.cluster.nodes.iter().find(|seed| seed.id == config.node.id);
    let raft = Listener {
        explicit: listen.advertise_raft.as_deref(),
        listen: &listen.raft,
        seed: seed.map(|seed| seed.raft.as_str()),
        bound: &bound.raft,
    };
    let raft = match raft.address() {
        Some(address) => address,
        None => raft.on_host_of(&source_address(config).await?.to_string()),
    };
    let client = Listener {
        explicit: listen.advertise_client.as_deref(),
        listen: &listen.client,
        seed: seed.map(|seed| seed.client.as_str()),
        bound: &bound.client,
    };
    let client = client.address().unwrap_or_else(|| client.on_host_of(&raft));
    let geo = listen.geo.as_deref().zip(bound.geo.as_deref()).map(|(address, bound)| {
        let explicit = listen.advertise_geo.as_deref();
        let geo = Listener { explicit, listen: address, seed: None, bound };
        geo.address().unwrap_or_else(|| geo.on_host_of(&client))
    });
    Ok(Advertised { addresses: NodeAddresses { client, raft }, geo })
}

/// The local address from which this machine reaches a seed node. Connecting a UDP socket looks up the route and
/// sends nothing.
async fn source_address(config: &Config) -> Result<SocketAddr, NodeError> {
    let any = if config.listen.raft.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" };
    for seed in &config.cluster.nodes {
        let routed = async {
            let socket = tokio::net::UdpSocket::bind(any).await?;
            socket.connect(&seed.raft).await?;
            socket.local_addr()
        };
        match routed.await {
            Ok(local) => return Ok(SocketAddr::new(local.ip().to_canonical(), 0)),
            Err(error) => tracing::debug!(seed = seed.raft, %error, "no route to this seed node"),
        }
    }
    Err(NodeError::NoAdvertisedAddress(config.listen.raft.clone()))
}

fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

/// The host of `host:port`, unless it is a name.
fn ip(address: &str) -> Option<IpAddr> {
    split(address).0.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

fn is_wildcard(address: &str) -> bool {
    ip(address).is_some_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(listen: &str, seed: Option<&str>, bound: &str) -> Option<String> {
        Listener { explicit: None, listen, seed, bound }.address()
    }

    #[test]
    fn configured_name_is_advertised_instead_of_the_bound_ip() {
        for (listen, seed, bound) in [
            ("0.0.0.0:7171", Some("m1.example:7171"), "0.0.0.0:7171"),
            ("[::]:9000", Some("m1.example:7171"), "[::]:9000"),
            ("10.0.0.1:7171", Some("m1.example:7171"), "10.0.0.1:7171"),
            ("0.0.0.0:0", Some("m1.example:1"), "0.0.0.0:7171"),
            ("m1.example:7171", None, "10.0.0.1:7171"),
            ("m1.example:0", Some("old.example:7171"), "10.0.0.1:7171"),
        ] {
            assert_eq!(advertised(listen, seed, bound).as_deref(), Some("m1.example:7171"), "{listen}");
        }
    }

    #[test]
    fn specific_ip_is_advertised_instead_of_a_stale_seed_entry() {
        for seed in [None, Some("10.0.0.9:7171"), Some("m1.example:9000")] {
            assert_eq!(advertised("10.0.0.1:7171", seed, "10.0.0.1:7171").as_deref(), Some("10.0.0.1:7171"));
        }
    }

    #[test]
    fn wildcard_is_never_advertised() {
        assert_eq!(advertised("0.0.0.0:7171", None, "0.0.0.0:7171"), None);
        assert_eq!(advertised("[::]:7171", Some("[::]:7171"), "[::]:7171"), None);
    }

    #[test]
    fn explicit_address_wins() {
        let (explicit, seed) = (Some("outside.example:1"), Some("m1.example:7171"));
        let listener = Listener { explicit, listen: "0.0.0.0:7171", seed, bound: "0.0.0.0:7171" };
        assert_eq!(listener.address().as_deref(), explicit);
    }
}
