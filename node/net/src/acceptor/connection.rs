//! An accepted connection, with its preface deadline, idle timeout and control frame limit.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use meridian_model::NodeId;
use meridian_raft::runtime::next_random;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;

use super::Bounds;
use super::frames::Frames;
use super::layered::{Hook, Layered};
use super::permits::{Permit, Permits};
use super::probation::Ticket;
use crate::listen::Io;

/// Each this many bytes written allow the client one more control frame, because gRPC clients send a PING for received
/// data to estimate the bandwidth-delay product. A PING ack has 17 bytes, so a PING flood cannot sustain itself.
const BYTES_PER_FRAME: usize = 32;

/// The identity and in-flight requests of a connection's remote end. Every request carries it as an extension.
#[derive(Clone)]
pub struct Peer(Arc<PeerState>);

#[derive(Default)]
struct PeerState {
    /// The nodes that the peer's certificate names. `None` if the peer presented no certificate.
    nodes: Option<Vec<NodeId>>,
    /// The DNS names in the peer's certificate.
    names: Vec<String>,
    /// Whether the certificate identifies a client, by its first name.
    is_client: bool,
    id: OnceLock<u64>,
    attachments: Mutex<http::Extensions>,
    in_flight: AtomicUsize,
    /// Counts every start and every end of a request.
    request_events: AtomicU64,
    /// Set if the listener puts new connections on probation.
    probation: OnceLock<(Arc<Ticket>, Arc<Permits>)>,
}

/// How a connection counts against the bounds of its listener.
pub(super) enum Admission {
    /// The connection holds a permit.
    Permitted(Permit),
    /// The connection takes one of these permits when it authenticates.
    OnProbation(Arc<Ticket>, Arc<Permits>),
}

impl Peer {
    /// A peer that presented no certificate.
    pub fn unknown() -> Self {
        Self(Arc::default())
    }

    /// A peer whose certificate has these DNS names, which name these nodes of this cluster.
    pub fn known(nodes: Vec<NodeId>, names: Vec<String>) -> Self {
        Self(Arc::new(PeerState { nodes: Some(nodes), names, ..PeerState::default() }))
    }

    /// A client whose certificate has these DNS names.
    pub fn client(names: Vec<String>) -> Self {
        Self(Arc::new(PeerState { nodes: Some(Vec::new()), names, is_client: true, ..PeerState::default() }))
    }

    /// A peer whose certificate has these DNS names, and that is neither a client nor acting as a node of this cluster.
    pub fn named(names: Vec<String>) -> Self {
        Self(Arc::new(PeerState { nodes: Some(Vec::new()), names, ..PeerState::default() }))
    }

    /// The DNS names in the peer's verified certificate. Empty if it presented none.
    pub fn names(&self) -> &[String] {
        &self.0.names
    }

    /// The first DNS name of a verified client certificate. `None` for the certificate of a node of any cluster, and
    /// on the raft and geo listeners.
    pub fn client_name(&self) -> Option<&str> {
        self.0.names.first().filter(|_| self.0.is_client).map(String::as_str)
    }

    /// The connection's id. It is 64 random bits, so it also differs from the ids that the node used before a restart.
    pub fn id(&self) -> u64 {
        *self.0.id.get_or_init(next_random)
    }

    /// Values that services keep for the life of the connection. They are dropped when it closes; a value that a
    /// request attaches after that is dropped when the connection's last request ends.
    pub fn attachments(&self) -> &Mutex<http::Extensions> {
        &self.0.attachments
    }

    /// The nodes that the peer may act as, or `None` if it presented no certificate.
    pub fn nodes(&self) -> Option<&[NodeId]> {
        self.0.nodes.as_deref()
    }

    /// Records that a request has authenticated the peer, which ends the connection's probation. Returns false if the
    /// listener has no permit for the connection; the request must then be refused.
    pub fn authenticate(&self) -> bool {
        self.0.probation.get().is_none_or(|(ticket, permits)| ticket.authenticate(permits))
    }

    /// The total bytes that the peer may send while on probation, or `None` if it is not on probation.
    pub(crate) fn probation_bytes_max(&self) -> Option<usize> {
        self.0.probation.get()?.0.bytes_max()
    }

    /// Counts a request of this peer as in flight until the returned guard is dropped.
    pub fn begin(&self) -> InFlightRequest {
        self.0.in_flight.fetch_add(1, Ordering::Relaxed);
        self.0.request_events.fetch_add(1, Ordering::Relaxed);
        InFlightRequest(self.clone())
    }
}

/// Counts one request as in flight until dropped.
pub struct InFlightRequest(Peer);

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.0.request_events.fetch_add(1, Ordering::Relaxed);
        self.0.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// An accepted connection. It closes if the HTTP/2 preface is late, if it stays idle, or if the peer sends too many
/// control frames.
pub type Connection = Layered<ConnectionHook>;

/// The hook that enforces the limits of a [`Connection`].
pub struct ConnectionHook {
    peer: Peer,
    monitor: Monitor,
    _permit: Option<Permit>,
}

impl Drop for ConnectionHook {
    fn drop(&mut self) {
        // Their destructors run after the lock is released.
        let attachments = std::mem::take(&mut *self.peer.attachments().lock());
        drop(attachments);
    }
}

impl Connection {
    pub(super) fn new(
        io: Box<dyn Io>,
        peer: Peer,
        admission: Admission,
        bounds: Bounds,
        preface_deadline: Instant,
    ) -> Self {
        let permit = match admission {
            Admission::Permitted(permit) => Some(permit),
            Admission::OnProbation(ticket, permits) => {
                peer.0.probation.get_or_init(|| (ticket, permits));
                None
            }
        };
        let timer = Box::pin(tokio::time::sleep_until(preface_deadline));
        let monitor = Monitor {
            bounds,
            frames: Frames::default(),
            timer,
            request_events: 0,
            second: Instant::now(),
            control_frames: 0,
            written: 0,
        };
        Self { io, hook: ConnectionHook { peer, monitor, _permit: permit } }
    }
}

struct Monitor {
    bounds: Bounds,
    frames: Frames,
    /// The preface deadline until the preface has arrived, and then the next idle check.
    timer: Pin<Box<Sleep>>,
    /// The peer's `request_events` at the last idle check.
    request_events: u64,
    second: Instant,
    control_frames: u32,
    /// Bytes written in the current one-second window.
    written: usize,
}

impl Monitor {
    fn read(&mut self, bytes: &[u8]) -> io::Result<()> {
        let early = !self.frames.has_preface();
        let frames = self.frames.read(bytes);
        let frames =
            frames.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "invalid HTTP/2 preface"))?;
        if early && self.frames.has_preface() {
            self.timer.as_mut().reset(Instant::now() + self.bounds.idle_max);
        }
        if frames == 0 {
            return Ok(());
        }
        let now = Instant::now();
        if now.duration_since(self.second) >= Duration::from_secs(1) {
            (self.second, self.control_frames, self.written) = (now, 0, 0);
        }
        self.control_frames += frames;
        let answered = (self.written / BYTES_PER_FRAME) as u32;
        match self.control_frames > self.bounds.control_frames_per_second_max.saturating_add(answered) {
            true => Err(io::Error::other("too many HTTP/2 control frames")),
            false => Ok(()),
        }
    }

    /// Ready when the connection must close: `Ok` if it is idle, an error if the preface is late.
    fn poll_close(&mut self, cx: &mut Context<'_>, peer: &Peer) -> Poll<io::Result<()>> {
        while self.timer.as_mut().poll(cx).is_ready() {
            if !self.frames.has_preface() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for the HTTP/2 preface",
                )));
            }
            let request_events = peer.0.request_events.load(Ordering::Relaxed);
            if request_events == self.request_events && peer.0.in_flight.load(Ordering::Relaxed) == 0 {
                return Poll::Ready(Ok(()));
            }
            self.request_events = request_events;
            self.timer.as_mut().reset(Instant::now() + self.bounds.idle_max);
        }
        Poll::Pending
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.hook.peer.clone()
    }
}

impl Hook for ConnectionHook {
    fn poll_read(
        &mut self,
        io: &mut Box<dyn Io>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        match Pin::new(io).poll_read(cx, buf) {
            Poll::Ready(Ok(())) => Poll::Ready(self.monitor.read(&buf.filled()[before..])),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            // `Ok` with no bytes means end of stream, so an idle connection ends as if the client had closed it.
            Poll::Pending => self.monitor.poll_close(cx, &self.peer),
        }
    }

    fn wrote(&mut self, bytes: usize) {
        self.monitor.written = self.monitor.written.saturating_add(bytes);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const IDLE: Duration = Duration::from_millis(600);

    /// A connection on which the preface has been received.
    async fn connected() -> (DuplexStream, Connection, Peer) {
        let (mut client, server) = tokio::io::duplex(1_024);
        let bounds = Bounds {
            connections_max: 1,
            per_address_max: 1,
            handshake_max: IDLE,
            idle_max: IDLE,
            control_frames_per_second_max: 100,
        };
        let permit = Admission::Permitted(Permits::new(bounds).take(None).expect("a permit"));
        let peer = Peer::unknown();
        let mut connection =
            Connection::new(Box::new(server), peer.clone(), permit, bounds, Instant::now() + IDLE);
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("written");
        connection.read_exact(&mut [0; 24]).await.expect("read");
        (client, connection, peer)
    }

    /// Writes `bytes` bytes to the client, which responds with a PING.
    async fn answer(
        (client, server, _): &mut (DuplexStream, Connection, Peer),
        bytes: usize,
    ) -> io::Result<()> {
        const PING: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 7, 7, 7, 7, 7, 7, 7, 7];
        server.write_all(&vec![1; bytes]).await?;
        client.read_exact(&mut vec![0; bytes]).await?;
        client.write_all(&PING).await?;
        server.read_exact(&mut [0; PING.len()]).await.map(drop)
    }

    #[tokio::test]
    async fn pings_are_allowed_per_response_but_not_per_ping_ack() {
        let mut connection = connected().await;
        for number in 0..10_000 {
            // The headers, message and trailers of the shortest response are longer than this.
            answer(&mut connection, 40).await.unwrap_or_else(|error| panic!("PING {number}: {error}"));
        }
        let mut connection = connected().await;
        let mut pings = 0;
        while answer(&mut connection, 17).await.is_ok() {
            pings += 1;
            assert!(pings < 1_000, "the flood was not stopped");
        }
    }

    #[tokio::test]
    async fn attachments_are_dropped_when_the_connection_closes() {
        let (_client, connection, peer) = connected().await;
        let attached = Arc::new(());
        peer.attachments().lock().insert(Arc::clone(&attached));
        assert_eq!(Arc::strong_count(&attached), 2);
        drop(connection);
        assert_eq!(Arc::strong_count(&attached), 1, "although a request still holds the peer");
    }

    #[test]
    fn peer_id_is_stable_and_differs_between_connections() {
        let (one, other) = (Peer::unknown(), Peer::unknown());
        let request = one.clone();
        assert_eq!(one.id(), request.id());
        assert_ne!(one.id(), other.id());
    }

    #[tokio::test]
    async fn idle_timeout_starts_when_the_last_request_ends() {
        let (_client, mut connection, peer) = connected().await;
        let begun = Instant::now();
        let in_flight = peer.begin();
        // The request spans one idle check and ends just before the next.
        let working = tokio::spawn(async move {
            tokio::time::sleep(IDLE * 19 / 10).await;
            drop(in_flight);
            Instant::now()
        });
        assert_eq!(connection.read(&mut [0; 9]).await.expect("no error"), 0, "the connection was closed");
        let (over, ended) = (Instant::now(), working.await.expect("runs"));
        assert!(over - ended >= IDLE, "{:?} after its end", over - ended);
        assert!(over - begun < IDLE * 6, "{:?}", over - begun);
    }
}
