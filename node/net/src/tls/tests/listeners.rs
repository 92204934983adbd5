//! Tests which certificates each listener admits, and as whom.

use std::path::PathBuf;
use std::sync::Arc;

use meridian_config::{ClientCertificates, LimitsConfig, TlsConfig};
use meridian_model::NodeId;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Ca, Fixture, HOST, Leaf, start_of};
use crate::acceptor::{Peer, TlsPolicy};
use crate::servers::{admin_acceptor, client_acceptor, geo_acceptor, raft_acceptor};
use crate::tls::reload::Polled;
use crate::tls::{ForRegions, Tls, VERSIONS, provider};

/// The configuration of a client that trusts `ca` and presents `leaf`.
fn presenting(ca: &Ca, leaf: Option<&Leaf>) -> Arc<ClientConfig> {
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(parse(&ca.pem)).expect("a CA");
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(VERSIONS);
    let builder = builder.expect("TLS 1.3").with_root_certificates(roots);
    let Some(leaf) = leaf else { return Arc::new(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).expect("a key");
    Arc::new(builder.with_client_auth_cert(vec![parse(&leaf.chain)], key).expect("a matching key"))
}

/// The peer that the listener sees, or `None` if the handshake fails.
async fn handshake(listener: &dyn TlsPolicy, client: Arc<ClientConfig>) -> Option<Peer> {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let connecting = TlsConnector::from(client).connect(ServerName::try_from(HOST).expect("a name"), near);
    let accepting = TlsAcceptor::from(listener.config()).accept(far);
    let (_connected, accepted) = tokio::join!(Box::pin(connecting), Box::pin(accepting));
    let accepted = accepted.ok()?;
    let certificate = accepted.get_ref().1.peer_certificates().and_then(<[_]>::first);
    Some(certificate.map_or_else(Peer::unknown, |certificate| listener.peer(certificate)))
}

/// The peer that each of the client, admin, raft and geo listeners sees.
async fn peers(tls: &Arc<Tls>, client: Arc<ClientConfig>) -> [Option<Peer>; 4] {
    let (limits, tls) = (LimitsConfig::default(), Some(tls));
    let acceptors = [
        client_acceptor(&limits, tls),
        admin_acceptor(&limits, tls),
        raft_acceptor(&limits, tls),
        geo_acceptor(&limits, tls),
    ];
    let policies = acceptors.map(|acceptor| acceptor.tls_policy.expect("a TLS policy"));
    [
        handshake(&*policies[0], Arc::clone(&client)).await,
        handshake(&*policies[1], Arc::clone(&client)).await,
        handshake(&*policies[2], Arc::clone(&client)).await,
        handshake(&*policies[3], client).await,
    ]
}

/// Which of the client, admin, raft and geo listeners complete a handshake.
async fn admitted(tls: &Arc<Tls>, client: Arc<ClientConfig>) -> [bool; 4] {
    peers(tls, client).await.map(|peer| peer.is_some())
}

/// Writes `ca` to a file next to `tls.ca`.
fn trust_file(config: &TlsConfig, name: &str, ca: &Ca) -> PathBuf {
    let path = config.ca.with_file_name(name);
    std::fs::write(&path, &ca.pem).expect("written");
    path
}

#[tokio::test]
async fn each_listener_trusts_only_its_own_ca() {
    let cas = ["clients", "operators", "nodes", "regions"].map(Ca::root);
    let [clients, operators, nodes, regions] = &cas;
    let node = Fixture::with(&nodes.sign(), &nodes.pem, true, |config| {
        config.client_certificates = ClientCertificates::Required;
        config.client_ca = Some(trust_file(config, "clients.pem", clients));
        config.admin_ca = Some(trust_file(config, "operators.pem", operators));
        config.geo_ca = Some(trust_file(config, "regions.pem", regions));
    });
    for (own, ca) in cas.iter().enumerate() {
        // Each certificate claims to be a node of this cluster.
        let admitted = admitted(&node.tls, presenting(nodes, Some(&ca.sign()))).await;
        assert_eq!(admitted, [0, 1, 2, 3].map(|listener| listener == own));
    }
    assert_eq!(admitted(&node.tls, presenting(nodes, None)).await, [false, false, false, true]);
}

#[tokio::test]
async fn links_are_dialed_with_the_ca_of_regions() {
    let (ours, theirs) = (Ca::root("ours"), Ca::root("theirs"));
    let region = |own: &Ca, other: &Ca| {
        Fixture::with(&own.sign(), &own.pem, true, |config| {
            config.geo_ca = Some(trust_file(config, "regions.pem", other));
        })
    };
    let (here, there) = (region(&ours, &theirs), region(&theirs, &ours));
    let listener = ForRegions(Arc::clone(&there.tls));
    let to_regions = Arc::clone(&here.tls.current.read().configs.dialing_regions);
    let to_nodes = Arc::clone(&here.tls.current.read().configs.dialing);
    assert!(handshake(&listener, to_regions).await.is_some());
    assert!(handshake(&listener, to_nodes).await.is_none(), "another region's CA cannot vouch for a node");
}

#[tokio::test]
async fn shared_ca_keeps_clients_nodes_and_regions_apart() {
    let ca = Ca::root("ours");
    let node = Fixture::with(&ca.sign(), &ca.pem, true, |config| {
        config.client_certificates = ClientCertificates::Optional;
    });
    let named = |names: &[&str]| presenting(&ca, Some(&ca.sign_with(names, |_| {})));

    let [client, admin, raft, geo] = peers(&node.tls, named(&["us", "shop.example"])).await;
    assert_eq!(client.expect("admitted").client_name(), Some("us"));
    assert_eq!(admin.expect("admitted").names(), ["us", "shop.example"]);
    assert!(raft.is_none(), "a client is not a node");
    assert!(geo.expect("admitted, to present a token").names().is_empty(), "a client is not a region");

    let [client, admin, raft, geo] = peers(&node.tls, named(&["us", "Node-1.Green.Meridian"])).await;
    assert_eq!(client.expect("admitted").client_name(), None, "a region is not a client");
    assert_eq!(admin.expect("admitted").client_name(), None);
    assert!(raft.is_none(), "a region is not a node");
    assert_eq!(geo.expect("admitted").names()[0], "us");

    let [client, _, raft, _] = peers(&node.tls, named(&["shop", "node-2.blue.meridian"])).await;
    assert_eq!(client.expect("admitted").client_name(), None, "a node is not a client");
    assert_eq!(raft.expect("admitted").nodes(), Some(&[NodeId(2)][..]));
}

#[tokio::test]
async fn optional_certificate_may_be_absent_but_not_untrusted() {
    let ca = Ca::root("ours");
    let node = Fixture::with(&ca.sign(), &ca.pem, true, |config| {
        config.client_certificates = ClientCertificates::Optional;
    });
    assert_eq!(admitted(&node.tls, presenting(&ca, None)).await, [true, true, false, true]);
    let foreign = Ca::root("foreign").sign_with(&["shop"], |_| {});
    assert_eq!(admitted(&node.tls, presenting(&ca, Some(&foreign))).await, [false; 4]);
}

#[tokio::test]
async fn listener_ca_is_reloaded_unless_it_is_invalid() {
    let (ca, old, new) = (Ca::root("ours"), Ca::root("old"), Ca::root("new"));
    let mut node = Fixture::with(&ca.sign(), &ca.pem, true, |config| {
        config.client_certificates = ClientCertificates::Required;
        config.client_ca = Some(trust_file(config, "clients.pem", &old));
    });
    let (tls, path) = (Arc::clone(&node.tls), node.tls.config.client_ca.clone().expect("set"));
    let mut replace = |pem: &str| {
        std::fs::write(&path, pem).expect("written");
        node.watcher.poll(start_of(2030));
        node.watcher.poll(start_of(2030))
    };
    let client_of = |issuer: &Ca| presenting(&ca, Some(&issuer.sign_with(&["shop"], |_| {})));
    assert!(matches!(replace(""), Polled::Rejected(why) if why.starts_with("tls.client_ca")));
    assert!(admitted(&tls, client_of(&old)).await[0]);
    assert_eq!(replace(&new.pem), Polled::Reloaded);
    assert!(admitted(&tls, client_of(&new)).await[0]);
    assert!(!admitted(&tls, client_of(&old)).await[0]);
}
