//! Taps on simulated connections: they delay one direction of a peer stream, and count the bytes sent to geo endpoints.
//!
//! A run has its thread to itself, so the state is thread-local.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, Waker};

use meridian_scenario::Direction;
use turmoil::net::TcpStream;

use crate::node::{GEO_PORT, RAFT_PORT};

/// A changed peer port or a further geo endpoint is the previous port plus this.
pub(super) const PORT_STEP: u16 = 100;

/// The dialer, the listener, and the direction of bytes between them.
type Stream = (IpAddr, IpAddr, Direction);

#[derive(Default)]
struct State {
    delayed: BTreeSet<Stream>,
    /// Readers of delayed streams, by the two ends of their connection.
    waiting: BTreeMap<(SocketAddr, SocketAddr), Waker>,
    /// Bytes by the geo endpoint that was dialed.
    sent: BTreeMap<SocketAddr, u64>,
}

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
}

/// The tap on one end of a connection.
pub(crate) enum Tap {
    /// A peer connection: what this end reads, and its own and the other end's address.
    Peer(Stream, (SocketAddr, SocketAddr)),
    /// A connection that was dialed to this geo endpoint.
    Geo(SocketAddr),
}

fn is_like(port: u16, first: u16) -> bool {
    port % PORT_STEP == first % PORT_STEP
}

/// The port that a connection dialed to `port` arrives at: further geo endpoints are forwarded to the geo listener.
pub(crate) fn listening_port(port: u16) -> u16 {
    if is_like(port, GEO_PORT) { GEO_PORT } else { port }
}

/// From now on exactly these streams are delayed.
pub(super) fn delay(streams: impl Iterator<Item = Stream>) {
    let delayed = streams.collect();
    let waiting = STATE.with_borrow_mut(|state| {
        state.delayed = delayed;
        std::mem::take(&mut state.waiting)
    });
    waiting.into_values().for_each(Waker::wake);
}

/// Bytes sent so far to each geo endpoint of a host, by port.
pub(super) fn sent_to(host: IpAddr) -> Vec<(u16, u64)> {
    STATE.with_borrow(|state| {
        let of_host = state.sent.iter().filter(|(endpoint, _)| endpoint.ip() == host);
        of_host.map(|(endpoint, bytes)| (endpoint.port(), *bytes)).collect()
    })
}

impl Tap {
    /// For a connection that was dialed to `port`.
    pub(crate) fn dialed(stream: &TcpStream, port: u16) -> Option<Self> {
        let (own, other) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
        if is_like(port, GEO_PORT) {
            return Some(Self::Geo(SocketAddr::new(other.ip(), port)));
        }
        is_like(port, RAFT_PORT)
            .then(|| Self::Peer((own.ip(), other.ip(), Direction::Responses), (own, other)))
    }

    /// For an accepted connection.
    pub(crate) fn accepted(stream: &TcpStream) -> Option<Self> {
        let (own, other) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
        let reads = (other.ip(), own.ip(), Direction::Requests);
        is_like(own.port(), RAFT_PORT).then_some(Self::Peer(reads, (own, other)))
    }

    /// Pending while the bytes that this end reads are delayed.
    pub(crate) fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        let Self::Peer(stream, ends) = self else { return Poll::Ready(()) };
        STATE.with_borrow_mut(|state| {
            if !state.delayed.contains(stream) {
                return Poll::Ready(());
            }
            state.waiting.insert(*ends, cx.waker().clone());
            Poll::Pending
        })
    }

    /// This end has written so many bytes.
    pub(crate) fn count(&self, bytes: usize) {
        if let Self::Geo(endpoint) = self {
            STATE.with_borrow_mut(|state| *state.sent.entry(*endpoint).or_default() += bytes as u64);
        }
    }
}
