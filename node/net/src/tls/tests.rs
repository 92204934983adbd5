//! Tests which files a reload accepts and which it rejects.

mod listeners;

use std::path::Path;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use super::reload::{Polled, Watcher};
use super::*;

const HOST: &str = "m1.example";
const NODE: &str = "node-1.blue.meridian";

fn start_of(year: i32) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(date_time_ymd(year, 1, 1).unix_timestamp() as u64))
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate chain and its key, in PEM.
struct Leaf {
    chain: String,
    key: String,
}

impl Ca {
    fn new(name: &str, parent: Option<&Ca>, adjust: fn(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        adjust(&mut params);
        let pair = KeyPair::generate().expect("a key");
        let signed = match parent {
            Some(parent) => params.signed_by(&pair, &parent.issuer),
            None => params.self_signed(&pair),
        };
        Self { pem: signed.expect("signed").pem(), issuer: Issuer::new(params, pair) }
    }

    fn root(name: &str) -> Self {
        Self::new(name, None, |_| {})
    }

    fn sign_with(&self, names: &[&str], adjust: fn(&mut CertificateParams)) -> Leaf {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        adjust(&mut params);
        let pair = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&pair, &self.issuer).expect("signed");
        Leaf { chain: signed.pem(), key: pair.serialize_pem() }
    }

    fn sign(&self) -> Leaf {
        self.sign_with(&[HOST, NODE], |_| {})
    }

    /// A certificate followed by that of this CA.
    fn sign_as_intermediate(&self) -> Leaf {
        let leaf = self.sign();
        Leaf { chain: leaf.chain + &self.pem, ..leaf }
    }
}

/// The TLS of a node, and its files.
struct Fixture {
    tls: Arc<Tls>,
    watcher: Watcher,
    _directory: tempfile::TempDir,
}

fn write(config: &TlsConfig, leaf: &Leaf, ca: &str) {
    let write = |path: &Path, pem: &str| std::fs::write(path, pem).expect("written");
    write(&config.certificate, &leaf.chain);
    write(&config.key, &leaf.key);
    write(&config.ca, ca);
}

impl Fixture {
    fn new(leaf: &Leaf, ca: &str) -> Self {
        Self::with(leaf, ca, false, |_| {})
    }

    fn with(leaf: &Leaf, ca: &str, authenticates: bool, adjust: impl FnOnce(&mut TlsConfig)) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = TlsConfig {
            certificate: directory.path().join("node.pem"),
            key: directory.path().join("node.key"),
            ca: directory.path().join("ca.pem"),
            client_ca: None,
            admin_ca: None,
            geo_ca: None,
            client_certificates: ClientCertificates::None,
        };
        adjust(&mut config);
        write(&config, leaf, ca);
        let tls = Tls::load(&config, "blue", NodeId(1), vec![HOST.into()], authenticates).expect("loaded");
        Self { watcher: Watcher::new(Arc::clone(&tls)), tls, _directory: directory }
    }

    /// Writes the files, and polls until they have settled.
    fn replace(&mut self, leaf: &Leaf, ca: &str) -> Polled {
        write(&self.tls.config, leaf, ca);
        assert_eq!(self.watcher.poll(start_of(2030)), Polled::Quiet);
        self.watcher.poll(start_of(2030))
    }

    fn served(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.tls.current.read().configs.for_nodes)
    }

    #[track_caller]
    fn assert_rejects(&mut self, leaf: &Leaf, ca: &str, reason: &str) {
        let before = self.served();
        let polled = self.replace(leaf, ca);
        assert!(matches!(&polled, Polled::Rejected(why) if why.contains(reason)), "{reason}: {polled:?}");
        assert_eq!(self.watcher.poll(start_of(2031)), Polled::Quiet, "{reason} is reported once");
        assert!(Arc::ptr_eq(&self.served(), &before), "{reason}: the old certificate is served");
    }
}

#[test]
fn reload_rejects_certificates_that_handshakes_would_fail_on() {
    let ca = Ca::root("ours");
    let mut node = Fixture::new(&ca.sign(), &ca.pem);
    let with = |adjust: fn(&mut CertificateParams)| ca.sign_with(&[HOST, NODE], adjust);
    for (leaf, reason) in [
        (with(expired), "expired at 2001-01-01T00:00:00Z"),
        (Ca::root("foreign").sign(), "does not chain"),
        (Ca::root("ours").sign(), "does not chain"),
        (Ca::new("intermediate", Some(&ca), |_| {}).sign(), "intermediate is missing"),
        (Ca::new("intermediate", Some(&ca), expired).sign_as_intermediate(), "expired at"),
        (Leaf { key: ca.sign().key, ..ca.sign() }, "does not match"),
        (with(|params| params.extended_key_usages = vec![ServerAuth]), "lacks clientAuth"),
        (with(|params| params.extended_key_usages = vec![ClientAuth]), "lacks serverAuth"),
        (with(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "CaUsedAsEndEntity"),
        (ca.sign_with(&[HOST, "node-2.blue.meridian"], |_| {}), "node-1.blue.meridian is needed"),
        (ca.sign_with(&[NODE], |_| {}), "does not name m1.example"),
    ] {
        node.assert_rejects(&leaf, &ca.pem, reason);
    }
    let before = node.served();
    let renewed = Ca::new("intermediate", Some(&ca), |_| {}).sign_as_intermediate();
    assert_eq!(node.replace(&renewed, &ca.pem), Polled::Reloaded);
    assert!(!Arc::ptr_eq(&node.served(), &before));
}

#[test]
fn reload_rejects_a_trust_file_that_does_not_cover_the_own_certificate() {
    let ca = Ca::root("ours");
    let leaf = ca.sign();
    let mut node = Fixture::new(&leaf, &ca.pem);
    node.assert_rejects(&leaf, &Ca::root("foreign").pem, "missing from tls.ca");
    let outdated = Ca::new("outdated", None, expired);
    node.assert_rejects(&outdated.sign(), &(ca.pem.clone() + &outdated.pem), "CA in tls.ca has expired");
    assert_eq!(node.replace(&leaf, &ca.pem), Polled::Restored);
}

#[test]
fn reload_rejects_truncated_files() {
    let ca = Ca::root("ours");
    let mut node = Fixture::new(&ca.sign(), &ca.pem);
    let Leaf { chain, key } = ca.sign();
    let half = |pem: &str| pem[..pem.len() / 2].to_string();
    node.assert_rejects(&Leaf { chain: half(&chain), key: key.clone() }, &ca.pem, "tls.certificate");
    node.assert_rejects(&Leaf { chain: chain.clone(), key: half(&key) }, &ca.pem, "tls.key");
    let whole = Leaf { chain, key };
    node.assert_rejects(&whole, &(ca.pem.clone() + &half(&ca.pem)), "tls.ca");
    node.assert_rejects(&whole, "", "tls.ca");
    assert_eq!(node.replace(&whole, &ca.pem), Polled::Reloaded);
}

#[test]
fn reload_takes_a_certificate_once_it_becomes_valid() {
    let ca = Ca::root("ours");
    let mut node = Fixture::new(&ca.sign(), &ca.pem);
    let early = ca.sign_with(&[HOST, NODE], |params| params.not_before = date_time_ymd(2040, 1, 1));
    node.assert_rejects(&early, &ca.pem, "not valid before 2040-01-01");
    assert_eq!(node.watcher.poll(start_of(2041)), Polled::Reloaded);
    assert_eq!(node.watcher.poll(start_of(2041)), Polled::Quiet);
}

#[test]
fn ca_rotation_needs_no_restart() {
    let (old, new) = (Ca::root("old"), Ca::root("new"));
    let (old_leaf, new_leaf, both) = (old.sign(), new.sign(), old.pem.clone() + &new.pem);
    let mut node = Fixture::new(&old_leaf, &old.pem);
    for (leaf, ca) in [(&old_leaf, &both), (&new_leaf, &both), (&new_leaf, &new.pem)] {
        assert_eq!(node.replace(leaf, ca), Polled::Reloaded);
    }
}

#[test]
fn reload_tolerates_a_defect_of_the_certificate_in_use() {
    let (ca, of_clients) = (Ca::root("ours"), Ca::root("clients"));
    let mut node = Fixture::new(&ca.sign_with(&[NODE], |_| {}), &of_clients.pem);
    assert_eq!(node.replace(&ca.sign_with(&[NODE], |_| {}), &of_clients.pem), Polled::Reloaded);
    node.assert_rejects(&ca.sign_with(&[NODE], expired), &of_clients.pem, "expired at");
}

#[test]
fn reload_notices_a_change_made_before_watching_began() {
    let ca = Ca::root("ours");
    let node = Fixture::new(&ca.sign(), &ca.pem);
    write(&node.tls.config, &ca.sign(), &ca.pem);
    let mut late = Watcher::new(Arc::clone(&node.tls));
    assert_eq!([(); 2].map(|()| late.poll(start_of(2030))), [Polled::Quiet, Polled::Reloaded]);
}
