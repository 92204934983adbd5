//! Accepts connections for a server and enforces connection limits, handshake timeouts and control frame limits.
//!
//! The server sees only the connections that were admitted.

mod connection;
mod frames;
mod goaway;
mod handshake;
mod http1;
mod layered;
mod permits;
mod probation;
mod sniff;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use rustix::io::Errno;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

pub use connection::{Connection, InFlightRequest, Peer};
pub(crate) use handshake::TlsPolicy;
pub(crate) use http1::HttpListener;
pub(crate) use probation::ProbationBounds;

use crate::listen::{Accepted, Bound, Io};
use connection::Admission;
use goaway::GoawayReason;
use permits::Permits;
use probation::Probation;

/// Maximum admitted connections that the server has not taken yet.
const ADMITTED_QUEUE_MAX: usize = 16;
/// How long to pause accepting when the process is out of file descriptors or memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The connection limits of one listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Maximum concurrent connections.
    pub(crate) connections_max: usize,
    /// Maximum concurrent connections from one IP address.
    pub(crate) per_address_max: usize,
    /// Maximum time from accepting a connection to its complete HTTP/2 preface.
    pub(crate) handshake_max: Duration,
    /// How long a connection may stay without any request.
    pub(crate) idle_max: Duration,
    /// Maximum control frames per second on one connection.
    pub(crate) control_frames_per_second_max: u32,
}

/// The admission policy of one listener.
pub struct Acceptor {
    /// For logs: `client`, `raft`, `admin`.
    pub(crate) name: &'static str,
    pub(crate) bounds: Bounds,
    /// The TLS policy. `None`: the listener is plaintext and peers are not identified.
    pub(crate) tls_policy: Option<Arc<dyn TlsPolicy>>,
    /// If set, a connection counts against these limits until a request on it calls [`Peer::authenticate`], and against
    /// `bounds` only after that.
    pub(crate) probation: Option<ProbationBounds>,
}

impl Acceptor {
    /// Starts accepting and returns the admitted connections. Dropping the stream closes the listener.
    pub(crate) fn open(self, bound: Bound) -> BoxStream<'static, io::Result<Connection>> {
        let (admitted, connections) = mpsc::channel(ADMITTED_QUEUE_MAX);
        let accept_loop = Arc::new(AcceptLoop {
            permits: Permits::new(self.bounds),
            probation: self.probation.map(|bounds| Probation::new(self.name, bounds)),
            refusals: RefusalLog::default(),
            acceptor: self,
        });
        tokio::spawn(accept_loop.run(bound.incoming, admitted));
        ReceiverStream::new(connections).boxed()
    }
}

struct AcceptLoop {
    acceptor: Acceptor,
    permits: Arc<Permits>,
    probation: Option<Arc<Probation>>,
    refusals: RefusalLog,
}

type Incoming = BoxStream<'static, io::Result<Accepted>>;
type AdmittedSender = mpsc::Sender<io::Result<Connection>>;

impl AcceptLoop {
    async fn run(self: Arc<Self>, mut incoming: Incoming, admitted: AdmittedSender) {
        loop {
            let accepted = tokio::select! {
                accepted = next_connection(self.acceptor.name, &mut incoming, &self.refusals) => accepted,
                () = admitted.closed() => return,
            };
            let Some(accepted) = accepted else { return };
            self.clone().dispatch(accepted, &admitted).await;
        }
    }

    /// Counts a connection against the listener's limits, or refuses it.
    async fn admit(&self, accepted: Accepted) -> Option<(Box<dyn Io>, Admission)> {
        if let Some(probation) = &self.probation {
            let (io, ticket) = probation.admit(accepted).await;
            return Some((io, Admission::OnProbation(ticket, Arc::clone(&self.permits))));
        }
        match self.permits.take(accepted.remote) {
            Ok(permit) => Some((accepted.io, Admission::Permitted(permit))),
            Err(limit) => {
                self.refusals.note(self.acceptor.name, accepted.remote, limit.why());
                if self.acceptor.tls_policy.is_none() {
                    goaway::send_now(accepted.io, GoawayReason::LimitReached(limit));
                }
                None
            }
        }
    }

    /// Passes a connection to the server, or refuses it. The TLS handshake runs in its own task.
    async fn dispatch(self: Arc<Self>, accepted: Accepted, admitted: &AdmittedSender) {
        let remote = accepted.remote;
        let Some((io, admission)) = self.admit(accepted).await else { return };
        let until = Instant::now() + self.acceptor.bounds.handshake_max;
        let bounds = self.acceptor.bounds;
        let Some(tls_policy) = self.acceptor.tls_policy.clone() else {
            let connection = Connection::new(io, Peer::unknown(), admission, bounds, until);
            // The server has stopped.
            let _ = admitted.send(Ok(connection)).await;
            return;
        };
        let admitted = admitted.clone();
        tokio::spawn(async move {
            let outcome = tokio::time::timeout_at(until, handshake::accept(&*tls_policy, io)).await;
            match outcome {
                Ok(Ok((io, peer))) => {
                    let connection = Connection::new(io, peer, admission, bounds, until);
                    let _ = admitted.send(Ok(connection)).await;
                }
                Ok(Err(why)) => self.refusals.note(self.acceptor.name, remote, &why),
                Err(_) => self.refusals.note(self.acceptor.name, remote, "the TLS handshake timed out"),
            }
        });
    }
}

/// The next connection of a listener. Errors do not end the listener. Cancel safe.
async fn next_connection(listener: &str, incoming: &mut Incoming, refusals: &RefusalLog) -> Option<Accepted> {
    loop {
        match incoming.next().await? {
            Ok(accepted) => return Some(accepted),
            Err(error) if is_exhausted(&error) => {
                refusals.note(listener, None, &error.to_string());
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
            // The connection was closed before it was accepted.
            Err(_) => {}
        }
    }
}

/// Whether `accept` failed because the process or the system is out of file descriptors or memory.
fn is_exhausted(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS))
}

/// Logs refused connections at most once a second, so that a flood cannot fill the disk with log lines.
#[derive(Default)]
struct RefusalLog(parking_lot::Mutex<(Option<Instant>, u64)>);

impl RefusalLog {
    fn note(&self, listener: &str, remote: Option<std::net::IpAddr>, why: &str) {
        let suppressed = {
            let mut state = self.0.lock();
            if state.0.is_some_and(|at| at.elapsed() < Duration::from_secs(1)) {
                state.1 += 1;
                return;
            }
            state.0 = Some(Instant::now());
            std::mem::take(&mut state.1)
        };
        let remote = remote.map_or_else(|| "?".to_string(), |remote| remote.to_string());
        tracing::warn!(listener, remote, why, others_since_last = suppressed, "connection refused");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accept_backs_off_and_goes_on_when_descriptors_run_out() {
        let errors = [Errno::MFILE, Errno::NFILE, Errno::MFILE].map(io::Error::from).map(Err);
        let connection = Ok(Accepted::new(tokio::io::duplex(1).0));
        let mut incoming = futures::stream::iter(errors.into_iter().chain([connection])).boxed();
        let begun = Instant::now();
        assert!(next_connection("test", &mut incoming, &RefusalLog::default()).await.is_some());
        assert!(begun.elapsed() >= ACCEPT_BACKOFF * 3, "{:?}", begun.elapsed());
    }
}
