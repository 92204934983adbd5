//! Limits the number, lifetime and bytes of unauthenticated connections, and evicts them for newer ones.
//!
//! They hold no connection permit, so unauthenticated peers cannot fill the listener. A new connection is never refused
//! here. If all slots are taken, it waits for the eviction of the oldest connection of the address that has the most.
//! That connection keeps its slot for a grace period, so a flood delays a real peer in the accept queue but cannot cut
//! its handshake short.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, Timeout};

use super::RefusalLog;
use super::layered::{Hook, Layered};
use super::permits::{Permit, Permits};
use crate::listen::{Accepted, Io};

/// The bounds on the unauthenticated connections of one listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbationBounds {
    /// Maximum concurrent connections.
    pub(crate) connections_max: usize,
    /// How long a connection is safe from eviction.
    pub(crate) grace: Duration,
    /// Maximum time from accepting a connection to closing it.
    pub(crate) time_max: Duration,
    /// Bytes that one connection may send, its TLS handshake included.
    pub(crate) bytes_max: usize,
}

/// The unauthenticated connections of one listener.
pub(super) struct Probation {
    listener: &'static str,
    bounds: ProbationBounds,
    slots: Arc<Semaphore>,
    evictable: Mutex<Evictable>,
    refusals: RefusalLog,
}

#[derive(Default)]
struct Evictable {
    next_id: u64,
    /// Oldest first.
    by_id: BTreeMap<u64, Candidate>,
}

struct Candidate {
    remote: Option<IpAddr>,
    accepted: Instant,
    /// Dropping it wakes the connection, which closes unless it has authenticated.
    _wake: oneshot::Sender<()>,
}

impl Probation {
    pub(super) fn new(listener: &'static str, bounds: ProbationBounds) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(bounds.connections_max.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self {
            listener,
            bounds,
            slots,
            evictable: Mutex::default(),
            refusals: RefusalLog::default(),
        })
    }

    /// Puts a connection on probation. Waits for a slot, which takes about the grace period at most.
    pub(super) async fn admit(self: &Arc<Self>, accepted: Accepted) -> (Box<dyn Io>, Arc<Ticket>) {
        let _slot = self.slot().await;
        let remote = accepted.remote;
        let (_wake, woken) = oneshot::channel();
        let mut evictable = self.evictable.lock();
        let id = evictable.next_id;
        evictable.next_id += 1;
        evictable.by_id.insert(id, Candidate { remote, accepted: Instant::now(), _wake });
        let state = Mutex::new(State::Unauthenticated { _slot });
        let ticket = Arc::new(Ticket { probation: Arc::clone(self), id, remote, state });
        let end = Box::pin(tokio::time::timeout(self.bounds.time_max, woken));
        let phase = Phase::OnProbation { end, bytes_left: self.bounds.bytes_max };
        (Box::new(Layered { io: accepted.io, hook: Guard { ticket: Arc::clone(&ticket), phase } }), ticket)
    }

    async fn slot(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
                return slot;
            }
            let retry_after = self.evict();
            if let Ok(Ok(slot)) =
                tokio::time::timeout(retry_after, Arc::clone(&self.slots).acquire_owned()).await
            {
                return slot;
            }
        }
    }

    /// Evicts the oldest connection of the address with the most, unless it is within its grace period. Returns how
    /// long to wait for a slot before trying again.
    fn evict(&self) -> Duration {
        let grace = self.bounds.grace;
        let mut evictable = self.evictable.lock();
        let mut counts = BTreeMap::<_, usize>::new();
        for candidate in evictable.by_id.values() {
            *counts.entry(candidate.remote).or_default() += 1;
        }
        let victim = evictable.by_id.iter().min_by_key(|(_, candidate)| Reverse(counts[&candidate.remote]));
        let Some((id, age)) = victim.map(|(id, candidate)| (*id, candidate.accepted.elapsed())) else {
            return grace;
        };
        if age < grace {
            return grace - age;
        }
        evictable.by_id.remove(&id);
        grace
    }
}

/// The probation slot or connection permit that one connection holds.
pub(super) struct Ticket {
    probation: Arc<Probation>,
    id: u64,
    remote: Option<IpAddr>,
    state: Mutex<State>,
}

enum State {
    Unauthenticated { _slot: OwnedSemaphorePermit },
    Authenticated { _permit: Permit },
    Closed,
}

impl Ticket {
    /// Ends the probation in exchange for a permit. Returns false if none is free or the connection is closed.
    pub(super) fn authenticate(&self, permits: &Arc<Permits>) -> bool {
        let mut state = self.state.lock();
        if matches!(*state, State::Unauthenticated { .. }) {
            match permits.take(self.remote) {
                Ok(_permit) => {
                    *state = State::Authenticated { _permit };
                    self.probation.evictable.lock().by_id.remove(&self.id);
                }
                Err(limit) => self.note(limit.why()),
            }
        }
        matches!(*state, State::Authenticated { .. })
    }

    /// How many bytes the connection may send in all; `None` once it has authenticated.
    pub(super) fn bytes_max(&self) -> Option<usize> {
        let authenticated = matches!(*self.state.lock(), State::Authenticated { .. });
        (!authenticated).then_some(self.probation.bounds.bytes_max)
    }

    fn note(&self, why: &str) {
        self.probation.refusals.note(self.probation.listener, self.remote, why);
    }
}

/// Enforces the bounds on the socket, below TLS. It also checks writes, or a peer that does not read would evade them.
struct Guard {
    ticket: Arc<Ticket>,
    phase: Phase,
}

enum Phase {
    /// `end` completes at the deadline, on eviction, and on authentication.
    OnProbation {
        end: Pin<Box<Timeout<oneshot::Receiver<()>>>>,
        bytes_left: usize,
    },
    Passed,
    Failed(&'static str),
}

impl Guard {
    /// Ends the probation: the connection fails for this reason unless it has authenticated.
    fn conclude(&mut self, why: &'static str) {
        self.phase = match self.ticket.bytes_max() {
            None => Phase::Passed,
            Some(_) => {
                self.ticket.note(why);
                Phase::Failed(why)
            }
        };
    }
}

impl Hook for Guard {
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Phase::OnProbation { end, .. } = &mut self.phase {
            match end.as_mut().poll(cx) {
                Poll::Ready(Ok(_)) => self.conclude("evicted: too many unauthenticated connections"),
                Poll::Ready(Err(_)) => self.conclude("the connection did not authenticate in time"),
                Poll::Pending => {}
            }
        }
        match self.phase {
            Phase::Failed(why) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)),
            Phase::OnProbation { .. } | Phase::Passed => Ok(()),
        }
    }

    fn poll_read(
        &mut self,
        io: &mut Box<dyn Io>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        std::task::ready!(Pin::new(io).poll_read(cx, buf))?;
        if let Phase::OnProbation { bytes_left, .. } = &mut self.phase {
            match bytes_left.checked_sub(buf.filled().len() - before) {
                Some(left) => *bytes_left = left,
                None => self.conclude("too many bytes from an unauthenticated connection"),
            }
        }
        Poll::Ready(self.check(cx).inspect_err(|_| buf.set_filled(before)))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.ticket.probation.evictable.lock().by_id.remove(&self.ticket.id);
        *self.ticket.state.lock() = State::Closed;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::task::JoinHandle;

    use super::super::Bounds;
    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);
    const BOUNDS: ProbationBounds = ProbationBounds {
        connections_max: 3,
        grace: Duration::from_millis(100),
        time_max: LONG,
        bytes_max: 100,
    };

    fn one_permit() -> Arc<Permits> {
        Permits::new(Bounds {
            connections_max: 1,
            per_address_max: 1,
            handshake_max: LONG,
            idle_max: LONG,
            control_frames_per_second_max: 1,
        })
    }

    struct Client {
        socket: DuplexStream,
        ticket: Arc<Ticket>,
        /// Reads the server's side to its end.
        server: JoinHandle<io::Result<usize>>,
    }

    async fn connect(probation: &Arc<Probation>, host: u8) -> Client {
        let (socket, server) = tokio::io::duplex(1_024);
        let (mut io, ticket) = probation.admit(Accepted::new(server).from([127, 0, 0, host].into())).await;
        Client { socket, ticket, server: tokio::spawn(async move { io.read_to_end(&mut Vec::new()).await }) }
    }

    impl Client {
        /// Sends `bytes` bytes and closes. Returns the result of the server's read.
        async fn send(mut self, bytes: usize) -> Result<usize, String> {
            // The server may have closed.
            let _ = self.socket.write_all(&vec![7; bytes]).await;
            drop(self.socket);
            self.server.await.expect("no panic").map_err(|error| error.to_string())
        }
    }

    #[tokio::test]
    async fn eviction_takes_the_oldest_connection_of_the_busiest_address_after_its_grace() {
        let (probation, begun) = (Probation::new("test", BOUNDS), Instant::now());
        let lone = connect(&probation, 1).await;
        let (older, newer) = (connect(&probation, 2).await, connect(&probation, 2).await);
        let newest = connect(&probation, 3).await;
        assert!(begun.elapsed() >= BOUNDS.grace);
        assert!(older.send(1).await.expect_err("closed").starts_with("evicted"));
        for kept in [lone, newer, newest] {
            assert_eq!(kept.send(1).await, Ok(1));
        }
        assert!(probation.evictable.lock().by_id.is_empty());
        assert_eq!(probation.slots.available_permits(), BOUNDS.connections_max);
    }

    #[tokio::test]
    async fn authentication_lifts_the_bounds_and_takes_a_permit() {
        let probation = Probation::new("test", ProbationBounds { connections_max: 1, ..BOUNDS });
        let permits = one_permit();
        let first = connect(&probation, 1).await;
        assert!(first.ticket.authenticate(&permits));
        let second = connect(&probation, 1).await;
        assert!(!second.ticket.authenticate(&permits), "the only permit is taken");
        assert!(second.send(101).await.expect_err("closed").starts_with("too many bytes"));
        assert_eq!(first.send(10_000).await, Ok(10_000));
        assert!(connect(&probation, 1).await.ticket.authenticate(&permits), "the permit is free again");
    }

    #[tokio::test]
    async fn deadline_closes_a_connection_that_is_blocked_on_a_write() {
        let probation = Probation::new("test", ProbationBounds { time_max: BOUNDS.grace, ..BOUNDS });
        let (_unread, server) = tokio::io::duplex(16);
        let (mut io, _) = probation.admit(Accepted::new(server)).await;
        let error = io.write_all(&[7; 64]).await.expect_err("closed");
        assert!(error.to_string().contains("did not authenticate in time"), "{error}");
    }
}
