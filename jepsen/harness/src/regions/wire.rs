//! A TCP proxy between two regions that can delay, stall or block traffic.
//!
//! A cut is silent, like a router that drops packets: connections stay open and nothing arrives. TCP would retransmit
//! in-flight data after the cut heals, so the proxy holds back the data it has accepted instead of dropping it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::chance::Chance;

/// Bytes that there is room for whenever something is read, and after it was made anew.
const CHUNK_BYTES: usize = 64 * 1024;
const BUFFER_BYTES: usize = 4 * CHUNK_BYTES;
/// Chunks under way in one direction of one connection.
const CHUNKS: usize = 1_024;
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// What a packet carries between regions, and how long Linux waits at least before it sends one again.
const SEGMENT_BYTES: usize = 1_448;
const SENT_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// How a wire is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Condition {
    /// Nothing arrives.
    pub cut: bool,
    /// How long each byte takes, in each direction.
    pub delay: Duration,
    /// Of a hundred packets so many are lost. TCP sends them again, and all that is behind them waits for that.
    pub lost_percent: u8,
}

/// Most bytes of one direction of a connection that are recorded.
const RECORDED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What passed a wire, one entry for each direction of each connection, if anybody wants to know.
#[derive(Debug, Default)]
struct Recording {
    on: AtomicBool,
    passed: Mutex<Vec<Vec<u8>>>,
}

impl Recording {
    fn begin(&self) -> usize {
        let mut passed = self.passed.lock().unwrap_or_else(PoisonError::into_inner);
        passed.push(Vec::new());
        passed.len() - 1
    }

    fn add(&self, number: usize, chunk: &[u8]) {
        if self.on.load(Ordering::Relaxed) {
            let mut passed = self.passed.lock().unwrap_or_else(PoisonError::into_inner);
            let room = RECORDED_BYTES_MAX.saturating_sub(passed[number].len()).min(chunk.len());
            passed[number].extend_from_slice(&chunk[..room]);
        }
    }
}

/// One wire: to one node of a region, from another region. Dropping it closes all of its connections.
#[derive(Debug)]
pub struct Wire {
    address: SocketAddr,
    condition: watch::Sender<Condition>,
    /// Counts how often its connections were broken.
    breaks: watch::Sender<u64>,
    carried: Arc<AtomicU64>,
    lost: Arc<AtomicU64>,
    recording: Arc<Recording>,
    task: JoinHandle<()>,
}

impl Wire {
    /// Listens on a port of its own on loopback and passes on to `to`.
    ///
    /// # Errors
    /// If there is no port.
    pub async fn to(to: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("bind a port for the link proxy")?;
        let address = listener.local_addr()?;
        let condition = watch::Sender::new(Condition::default());
        let (carried, lost) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
        let (recording, breaks) = (Arc::<Recording>::default(), watch::Sender::new(0));
        let end = End {
            to,
            condition: condition.subscribe(),
            breaks: breaks.subscribe(),
            carried: Arc::clone(&carried),
            lost: Arc::clone(&lost),
            recording: Arc::clone(&recording),
        };
        let task = tokio::spawn(end.accept(listener));
        Ok(Self { address, condition, breaks, carried, lost, recording, task })
    }

    /// Where to connect instead.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes it otherwise from now on.
    pub fn set(&self, condition: Condition) {
        self.condition.send_replace(condition);
    }

    /// Cuts it or mends it, and leaves it otherwise as it is.
    pub fn cut(&self, cut: bool) {
        self.condition.send_modify(|condition| condition.cut = cut);
    }

    /// Breaks every connection, at whatever byte it is. New ones pass.
    pub fn reset(&self) {
        self.breaks.send_modify(|breaks| *breaks += 1);
    }

    /// Keeps what passes from now on, 64 MiB of each direction of each connection at most.
    pub fn record(&self) {
        self.recording.on.store(true, Ordering::Relaxed);
    }

    /// What was kept, one entry for each direction of each connection.
    pub fn recorded(&self) -> Vec<Vec<u8>> {
        self.recording.passed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Bytes that have arrived, in both directions.
    pub fn carried_bytes(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }

    /// Packets that were lost, in both directions.
    pub fn lost_packets(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Clone)]
struct End {
    to: SocketAddr,
    condition: watch::Receiver<Condition>,
    breaks: watch::Receiver<u64>,
    carried: Arc<AtomicU64>,
    lost: Arc<AtomicU64>,
    recording: Arc<Recording>,
}

impl End {
    async fn accept(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    if let Ok((near, _)) = accepted {
                        connections.spawn(self.clone().connect(near));
                    }
                }
                Some(_) = connections.join_next(), if !connections.is_empty() => {}
            }
        }
    }

    async fn connect(mut self, near: TcpStream) {
        self.breaks.mark_unchanged();
        self.whole().await;
        // Nobody listens there: the other side hears that the connection ends.
        let Ok(Ok(far)) = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(self.to)).await else {
            return;
        };
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
        let (there, back) = (self.clone().pass(near_in, far_out), self.clone().pass(far_in, near_out));
        tokio::select! {
            () = there => {}
            () = back => {}
            _ = self.breaks.changed() => {}
        }
    }

    async fn whole(&mut self) {
        // The sender lives as long as the wire does.
        let _ = self.condition.wait_for(|now| !now.cut).await;
    }

    /// One direction, until it ends.
    async fn pass(self, mut from: tokio::net::tcp::OwnedReadHalf, mut to: tokio::net::tcp::OwnedWriteHalf) {
        let (chunks, mut waiting) = mpsc::channel::<(Instant, Bytes)>(CHUNKS);
        let taking = async move {
            // Chunks that have arrived make room in it for others: nothing is copied here.
            let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
            while let Ok(1..) = from.read_buf(&mut buffer).await {
                let chunk = buffer.split().freeze();
                if chunks.send((Instant::now(), chunk)).await.is_err() {
                    return;
                }
                if buffer.capacity() < CHUNK_BYTES {
                    buffer.reserve(BUFFER_BYTES);
                }
            }
        };
        let mut end = self;
        let number = end.recording.begin();
        let mut chance = Chance::new(number as u64);
        let giving = async move {
            while let Some((taken, chunk)) = waiting.recv().await {
                let Condition { delay, lost_percent, .. } = *end.condition.borrow();
                tokio::time::sleep_until(taken + delay).await;
                let packets = 0..chunk.len().div_ceil(SEGMENT_BYTES);
                let lost = packets.filter(|_| chance.percent(lost_percent.into())).count();
                if lost > 0 {
                    end.lost.fetch_add(lost as u64, Ordering::Relaxed);
                    tokio::time::sleep(SENT_AGAIN_AFTER).await;
                }
                end.whole().await;
                if to.write_all(&chunk).await.is_err() {
                    return;
                }
                end.recording.add(number, &chunk);
                end.carried.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            }
            let _ = to.shutdown().await;
        };
        tokio::join!(taking, giving);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut from, mut to) = stream.split();
                    let _ = tokio::io::copy(&mut from, &mut to).await;
                });
            }
        });
        address
    }

    async fn round(stream: &mut TcpStream) -> Duration {
        let begun = Instant::now();
        stream.write_all(b"hello").await.expect("written");
        let mut back = [0; 5];
        stream.read_exact(&mut back).await.expect("back");
        assert_eq!(&back, b"hello");
        begun.elapsed()
    }

    #[tokio::test]
    async fn bytes_pass_later_or_not_until_it_is_mended() {
        let wire = Wire::to(echo().await).await.expect("a wire");
        let mut stream = TcpStream::connect(wire.address()).await.expect("connects");
        round(&mut stream).await;
        let delay = Duration::from_millis(30);
        wire.set(Condition { delay, ..Condition::default() });
        assert!(round(&mut stream).await >= 2 * delay);
        wire.set(Condition { lost_percent: 100, ..Condition::default() });
        assert!(round(&mut stream).await >= 2 * SENT_AGAIN_AFTER && wire.lost_packets() == 2);
        wire.set(Condition { cut: true, ..Condition::default() });
        let (carried, mut back) = (wire.carried_bytes(), [0; 5]);
        stream.write_all(b"hello").await.expect("written");
        let heard = tokio::time::timeout(Duration::from_millis(100), stream.read_exact(&mut back)).await;
        assert!(heard.is_err() && wire.carried_bytes() == carried, "it is cut");
        wire.set(Condition::default());
        stream.read_exact(&mut back).await.expect("back");
        assert_eq!((&back, wire.carried_bytes()), (b"hello", carried + 10));
    }

    #[tokio::test]
    async fn a_reset_breaks_the_connections_that_there_are_and_no_later_one() {
        let wire = Wire::to(echo().await).await.expect("a wire");
        let mut stream = TcpStream::connect(wire.address()).await.expect("connects");
        round(&mut stream).await;
        wire.reset();
        assert!(matches!(stream.read(&mut [0; 5]).await, Ok(0) | Err(_)), "it ends");
        round(&mut TcpStream::connect(wire.address()).await.expect("connects")).await;
    }
}
