//! A TCP proxy between one node and its peers that can hold back either direction of their streams.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_model::NodeId;
use meridian_raft::transport::{Dial, TcpDial};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::cluster::{NODES, Region};

/// The proxy in front of one peer. Bytes wait while their direction is set to true.
pub(crate) struct Proxy {
    address: String,
    pub(crate) hold_requests: watch::Sender<bool>,
    pub(crate) hold_responses: watch::Sender<bool>,
}

/// Dials every peer through its proxy.
pub(crate) struct DelayingDial(BTreeMap<u64, Proxy>);

impl DelayingDial {
    pub(crate) async fn new(region: &Region) -> Arc<Self> {
        let mut proxies = BTreeMap::new();
        for node in NODES {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("bound").to_string();
            let ((hold_requests, requests), (hold_responses, responses)) =
                (watch::channel(false), watch::channel(false));
            tokio::spawn(accept(listener, region.raft_address(node), requests, responses));
            proxies.insert(node, Proxy { address, hold_requests, hold_responses });
        }
        Arc::new(Self(proxies))
    }

    pub(crate) fn to(&self, node: u64) -> &Proxy {
        &self.0[&node]
    }
}

impl Dial for DelayingDial {
    fn channel(&self, node: NodeId, _address: &str) -> Result<Channel, tonic::transport::Error> {
        TcpDial.channel(node, &self.to(node.0).address)
    }
}

type Hold = watch::Receiver<bool>;

async fn accept(listener: TcpListener, target: String, requests: Hold, responses: Hold) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(&target).await else { continue };
        if client.set_nodelay(true).and(server.set_nodelay(true)).is_err() {
            continue;
        }
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(forward(from_client, to_server, requests.clone()));
        tokio::spawn(forward(from_server, to_client, responses.clone()));
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut hold: Hold) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if hold.wait_for(|held| !held).await.is_err() || to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}
