//! The names in a certificate.

use meridian_config::Config;
use meridian_model::NodeId;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The suffix of every node's DNS name, after the cluster name.
const SUFFIX: &str = ".meridian";

/// The DNS name by which nodes of `cluster` know a node.
pub fn node_name(node: NodeId, cluster: &str) -> String {
    format!("node-{}.{}{SUFFIX}", node.0, cluster.to_ascii_lowercase())
}

/// Whether a DNS name is reserved for nodes, of any cluster. A certificate with such a name never identifies a client.
pub fn is_node_name(name: &str) -> bool {
    name.trim_end_matches('.').to_ascii_lowercase().ends_with(SUFFIX)
}

/// The names by which clients and other regions may know a node: the hosts of its addresses, and its region.
pub fn advertised_hosts(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let seed = config.cluster.nodes.iter().find(|node| node.id == config.node.id);
    let addresses = [
        Some(listen.advertise_client.as_ref().unwrap_or(&listen.client)),
        seed.map(|node| &node.client),
        listen.advertise_geo.as_ref().or(listen.geo.as_ref()),
    ];
    let hosts = addresses.into_iter().flatten().filter_map(|address| address.rsplit_once(':'));
    let hosts = hosts.map(|(host, _)| host.trim_matches(['[', ']']).to_string());
    hosts.chain(config.geo.iter().map(|geo| geo.region.to_string())).collect()
}

/// The DNS names in a certificate.
pub(super) fn all_in(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = EndEntityCert::try_from(certificate);
    parsed.map_or_else(|_| Vec::new(), |parsed| parsed.valid_dns_names().map(str::to_string).collect())
}

/// The nodes of `cluster` that a certificate names.
pub(super) fn nodes_in(certificate: &CertificateDer<'_>, cluster: &str) -> Vec<NodeId> {
    let nodes = all_in(certificate).into_iter().filter_map(|name| {
        let name = name.to_ascii_lowercase();
        let id = name.strip_prefix("node-")?.split_once('.')?.0.parse().ok().map(NodeId)?;
        (name == node_name(id, cluster)).then_some(id)
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn certificate(names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        let params = CertificateParams::new(names).expect("names");
        params.self_signed(&KeyPair::generate().expect("a key")).expect("signed").der().clone()
    }

    #[test]
    fn certificate_names_must_match_node_names_exactly() {
        let presented = certificate(&["m1.example", "node-7.blue.meridian", "NODE-8.Blue.Meridian"]);
        assert_eq!(nodes_in(&presented, "blue"), [NodeId(7), NodeId(8)]);
        assert_eq!(nodes_in(&presented, "green"), []);
        let tricks = ["node-07.blue.meridian", "node-+7.blue.meridian", "node-7.blue.meridian.example"];
        assert_eq!(nodes_in(&certificate(&tricks), "blue"), []);
        assert_eq!(nodes_in(&certificate(&["node-1.a.b.meridian"]), "a.b"), [NodeId(1)]);
    }
}
