//! A connection that passed, watched for as long as it lasts.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use meridian_model::NodeId;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;

use super::Bounds;
use super::frames::Frames;
use super::layered::{Hook, Layered};
use super::places::{Place, Places};
use super::probation::Ticket;
use crate::listen::Io;

/// One more frame that carries nothing is allowed for so many bytes written: gRPC clients measure the way with a PING
/// for what they get. The answer to a PING has 17 bytes, so a flood does not feed itself.
const BYTES_PER_FRAME: usize = 32;

/// Who is at the other end, and what it has under way. Every request carries it as an extension.
#[derive(Clone)]
pub(crate) struct Peer(Arc<Known>);

#[derive(Default)]
struct Known {
    /// The nodes it may speak for; none where nobody asked for a certificate.
    nodes: Option<Vec<NodeId>>,
    /// What its certificate names, where other regions are served.
    names: Vec<String>,
    under_way: AtomicUsize,
    /// Requests begun, and those that ended.
    moves: AtomicU64,
    /// Set where the listener has a probation.
    probation: OnceLock<(Arc<Ticket>, Arc<Places>)>,
}

/// How a connection counts against the bounds of its listener.
pub(super) enum Admission {
    /// It has its place.
    Placed(Place),
    /// It gets one of these places when it authenticates.
    OnProbation(Arc<Ticket>, Arc<Places>),
}

impl Peer {
    /// Somebody without a certificate.
    pub(crate) fn unknown() -> Self {
        Self(Arc::default())
    }

    /// Somebody with a certificate.
    pub(crate) fn known(nodes: Vec<NodeId>) -> Self {
        Self(Arc::new(Known { nodes: Some(nodes), ..Known::default() }))
    }

    /// Somebody of another region, whose certificate names these.
    pub(crate) fn named(names: Vec<String>) -> Self {
        Self(Arc::new(Known { nodes: Some(Vec::new()), names, ..Known::default() }))
    }

    /// What its certificate names.
    pub(crate) fn names(&self) -> &[String] {
        &self.0.names
    }

    /// The nodes it may speak for, where that was proved at all.
    pub(crate) fn nodes(&self) -> Option<&[NodeId]> {
        self.0.nodes.as_deref()
    }

    /// Records that a request has proved who is at the other end, which ends the connection's probation. False if the
    /// listener has no place for it: the request must then be refused.
    pub(crate) fn authenticate(&self) -> bool {
        self.0.probation.get().is_none_or(|(ticket, places)| ticket.authenticate(places))
    }

    /// How many bytes it may send in all, while it is on probation.
    pub(crate) fn probation_bytes_max(&self) -> Option<usize> {
        self.0.probation.get()?.0.bytes_max()
    }

    /// A request of it is under way until the result is dropped.
    pub(crate) fn begin(&self) -> UnderWay {
        self.0.under_way.fetch_add(1, Ordering::Relaxed);
        self.0.moves.fetch_add(1, Ordering::Relaxed);
        UnderWay(self.clone())
    }
}

/// A request that is under way.
pub(crate) struct UnderWay(Peer);

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.0.moves.fetch_add(1, Ordering::Relaxed);
        self.0.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The connection. It ends itself where the preface does not come in time, where nothing is asked for long, and
/// where too many frames carry nothing.
pub(crate) type Connection = Layered<Watched>;

/// Who watches it.
pub(crate) struct Watched {
    peer: Peer,
    watch: Watch,
    _place: Option<Place>,
}

impl Connection {
    pub(super) fn new(
        io: Box<dyn Io>,
        peer: Peer,
        admission: Admission,
        bounds: Bounds,
        greeted_by: Instant,
    ) -> Self {
        let place = match admission {
            Admission::Placed(place) => Some(place),
            Admission::OnProbation(ticket, places) => {
                peer.0.probation.get_or_init(|| (ticket, places));
                None
            }
        };
        let alarm = Box::pin(tokio::time::sleep_until(greeted_by));
        let watch = Watch {
            bounds,
            frames: Frames::default(),
            alarm,
            moves: 0,
            second: Instant::now(),
            idle_frames: 0,
            written: 0,
        };
        Self { io, hook: Watched { peer, watch, _place: place } }
    }
}

struct Watch {
    bounds: Bounds,
    frames: Frames,
    /// Until the preface is there: its deadline. Then: the next look whether anything is asked at all.
    alarm: Pin<Box<Sleep>>,
    /// Requests begun and ended at the last look.
    moves: u64,
    second: Instant,
    idle_frames: u32,
    /// Bytes written within the same second.
    written: usize,
}

impl Watch {
    fn read(&mut self, bytes: &[u8]) -> io::Result<()> {
        let early = !self.frames.greeted();
        let frames = self.frames.read(bytes);
        let frames = frames.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "this is no HTTP/2"))?;
        if early && self.frames.greeted() {
            self.alarm.as_mut().reset(Instant::now() + self.bounds.idle_max);
        }
        if frames == 0 {
            return Ok(());
        }
        let now = Instant::now();
        if now.duration_since(self.second) >= Duration::from_secs(1) {
            (self.second, self.idle_frames, self.written) = (now, 0, 0);
        }
        self.idle_frames += frames;
        let answered = (self.written / BYTES_PER_FRAME) as u32;
        match self.idle_frames > self.bounds.control_frames_per_second_max.saturating_add(answered) {
            true => Err(io::Error::other("too many frames that carry nothing")),
            false => Ok(()),
        }
    }

    /// Whether it is time to hang up; otherwise wakes when it may be.
    fn poll_over(&mut self, cx: &mut Context<'_>, peer: &Peer) -> Poll<io::Result<()>> {
        while self.alarm.as_mut().poll(cx).is_ready() {
            if !self.frames.greeted() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "no HTTP/2 preface in time",
                )));
            }
            let moves = peer.0.moves.load(Ordering::Relaxed);
            if moves == self.moves && peer.0.under_way.load(Ordering::Relaxed) == 0 {
                return Poll::Ready(Ok(()));
            }
            self.moves = moves;
            self.alarm.as_mut().reset(Instant::now() + self.bounds.idle_max);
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

impl Hook for Watched {
    fn poll_read(
        &mut self,
        io: &mut Box<dyn Io>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        match Pin::new(io).poll_read(cx, buf) {
            Poll::Ready(Ok(())) => Poll::Ready(self.watch.read(&buf.filled()[before..])),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            // Nothing read and no error is the end of the stream: an idle connection ends as if its client had.
            Poll::Pending => self.watch.poll_over(cx, &self.peer),
        }
    }

    fn wrote(&mut self, bytes: usize) {
        self.watch.written = self.watch.written.saturating_add(bytes);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const IDLE: Duration = Duration::from_millis(600);

    /// A connection that has said its preface.
    async fn greeted() -> (DuplexStream, Connection, Peer) {
        let (mut client, server) = tokio::io::duplex(1_024);
        let bounds = Bounds {
            connections_max: 1,
            per_address_max: 1,
            handshake_max: IDLE,
            idle_max: IDLE,
            control_frames_per_second_max: 100,
        };
        let place = Admission::Placed(Places::new(bounds).take(None).expect("a place"));
        let peer = Peer::unknown();
        let mut connection =
            Connection::new(Box::new(server), peer.clone(), place, bounds, Instant::now() + IDLE);
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("written");
        connection.read_exact(&mut [0; 24]).await.expect("read");
        (client, connection, peer)
    }

    /// Says so many bytes to the client, which sends a PING for them.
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
    async fn a_client_may_ping_for_each_answer_and_not_for_each_pong() {
        let mut connection = greeted().await;
        for number in 0..10_000 {
            // The head, the message and the end of the shortest answer take more.
            answer(&mut connection, 40).await.unwrap_or_else(|error| panic!("PING {number}: {error}"));
        }
        let mut connection = greeted().await;
        let mut pings = 0;
        while answer(&mut connection, 17).await.is_ok() {
            pings += 1;
            assert!(pings < 1_000, "a flood goes on");
        }
    }

    #[tokio::test]
    async fn a_connection_is_idle_from_the_end_of_its_last_request() {
        let (_client, mut connection, peer) = greeted().await;
        let begun = Instant::now();
        let under_way = peer.begin();
        // It spans one look and ends just before the next.
        let working = tokio::spawn(async move {
            tokio::time::sleep(IDLE * 19 / 10).await;
            drop(under_way);
            Instant::now()
        });
        assert_eq!(connection.read(&mut [0; 9]).await.expect("no error"), 0, "hung up on");
        let (over, ended) = (Instant::now(), working.await.expect("runs"));
        assert!(over - ended >= IDLE, "{:?} after its end", over - ended);
        assert!(over - begun < IDLE * 6, "{:?}", over - begun);
    }
}
