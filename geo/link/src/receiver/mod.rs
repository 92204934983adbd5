//! The receiving side of a link, which serves the streams that other regions open.
//!
//! The receiver checks everything that a sender asserts: its region, the namespaces that it shares, and the origins for
//! which it is the upstream under the current route. A request that passes is forwarded to the partition's leader, on
//! any node, which hashes, admits and proposes the frame. A request that fails is refused, counted and logged, and
//! writes nothing.

mod admission;
mod handover;
mod handshake;
mod ingest;
mod lane;
mod refusal_log;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{TenantAsk, TopicClaim};
use meridian_model::{LogId, Region};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::handover::RouteHandover;
pub use self::handshake::PeerCertificate;
pub use self::ingest::{IngestContext, IngestHandle, IngestRequest, IngestResponse, open_ingest};
use self::refusal_log::Warned;
use self::session::Session;
use crate::status::{InboundLog, InboundSession, ReceiverCounts};
use crate::{
    AckMessage, AckReplyKind, MetadataMessage, PartitionName, ReceiverMessage, Refusal, Regions,
    SenderMessage, StreamRejection,
};

/// The maximum number of logs whose status is kept after their stream ended.
const LAST_HEARD_MAX: usize = 65_536;

/// Routes the receiver's requests, frames and probes within this region.
#[async_trait]
pub trait Ingress: Send + Sync + 'static {
    /// Opens an ingest handle to a partition's leader, for a log that `upstream` sends. The handle is bound to the
    /// topic incarnation that `claim` names, and never reaches a later one. Cancel safe.
    async fn open_handle(
        &self,
        place: &PartitionName,
        claim: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<IngestHandle, Refusal>;

    /// Merges another region's acks of a replicated subscription. Returns `None` if no reply is needed. The default
    /// ignores them. Cancel safe, because the sender repeats its state.
    async fn join(&self, acks: AckMessage) -> Option<AckReplyKind> {
        let _ = acks;
        None
    }

    /// Returns whether this region is making progress: a quorum confirmed an index, and this node has applied it.
    async fn probe(&self) -> bool;

    /// Handles tenant metadata from region `from`, on a link at `level`, and returns the tenants to request in full.
    /// Metadata that fails validation is ignored; the default ignores all of it. Cancel safe, although a change that
    /// was already proposed may still be applied.
    async fn receive_metadata(
        &self,
        _from: &Region,
        _level: FeatureLevel,
        _metadata: MetadataMessage,
    ) -> Vec<TenantAsk> {
        Vec::new()
    }
}

/// Limits on the resources that other regions can use.
#[derive(Clone, Copy, Debug)]
pub struct ReceiverConfig {
    /// The maximum number of concurrent authenticated streams.
    pub sessions_max: usize,
    /// The maximum number of logs per stream.
    pub lanes_max: usize,
    /// The maximum bytes of unanswered frames per stream. One frame is always allowed.
    pub session_bytes: usize,
    /// The handshake timeout, in milliseconds.
    pub hello_ms: u64,
}

impl Default for ReceiverConfig {
    fn default() -> Self {
        Self { sessions_max: 256, lanes_max: 65_536, session_bytes: 64 * 1024 * 1024, hello_ms: 5_000 }
    }
}

/// Receives the logs that other regions send to this node.
pub struct LinkReceiver {
    config: ReceiverConfig,
    directory: watch::Receiver<Arc<Regions>>,
    ingress: Arc<dyn Ingress>,
    next: AtomicU64,
    counts: Mutex<ReceiverCounts>,
    warned: Mutex<Warned>,
    sessions: Mutex<BTreeMap<u64, (Instant, InboundSession)>>,
    /// The last status of each log whose stream ended, with the time when it was recorded.
    last_heard: Mutex<BTreeMap<LogId, (Instant, InboundLog)>>,
}

impl LinkReceiver {
    /// Creates the receiver. A node has one.
    pub fn new(
        config: ReceiverConfig,
        directory: watch::Receiver<Arc<Regions>>,
        ingress: Arc<dyn Ingress>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            directory,
            ingress,
            next: AtomicU64::new(0),
            counts: Mutex::default(),
            warned: Mutex::default(),
            sessions: Mutex::default(),
            last_heard: Mutex::default(),
        })
    }

    /// Serves a stream until it ends. Dropping the future ends the stream; frames already proposed are still applied.
    pub async fn serve(
        &self,
        certificate: PeerCertificate,
        mut incoming: mpsc::Receiver<SenderMessage>,
        outgoing: mpsc::Sender<ReceiverMessage>,
    ) {
        let handshake = self.handshake(&certificate, &mut incoming).await;
        let hello = match handshake {
            Ok(hello) => hello,
            Err((from, why)) => return self.reject(from, why, &outgoing).await,
        };
        let peer = hello.from.clone();
        // Reserved only after the handshake, so that unauthenticated streams cannot use up the sessions.
        let Some(slot) = self.reserve_slot() else {
            return self.reject(Some(peer), StreamRejection::TooMany, &outgoing).await;
        };
        tracing::info!(region = %peer, "accepted an inbound link stream");
        let mut session = Session::new(self, slot.id, certificate, hello, incoming, outgoing.clone());
        let ended = session.run().await;
        session.publish();
        match ended {
            Ok(()) => tracing::info!(region = %peer, "inbound link stream ended"),
            Err(why) => self.reject(Some(peer), why, &outgoing).await,
        }
    }

    /// Returns the counters since the node started.
    pub fn counts(&self) -> ReceiverCounts {
        self.counts.lock().clone()
    }

    /// Returns the open streams and the progress of their logs.
    pub fn sessions(&self) -> Vec<InboundSession> {
        let session = |(at, session): &(Instant, InboundSession)| InboundSession {
            region: session.region.clone(),
            logs: session.logs.iter().map(|log| as_of_now(*at, log)).collect(),
        };
        self.sessions.lock().values().map(session).collect()
    }

    /// Returns the last known status of the logs whose stream ended. After a region is lost, this shows how far it was
    /// ahead of this one, and the age of that information (GEO-7).
    pub fn last_heard(&self) -> Vec<InboundLog> {
        let live: BTreeSet<LogId> =
            self.sessions.lock().values().flat_map(|(_, session)| &session.logs).map(|log| log.log).collect();
        let heard = self.last_heard.lock();
        let ended = heard.values().filter(|(_, log)| !live.contains(&log.log));
        ended.map(|(at, log)| as_of_now(*at, log)).collect()
    }

    /// Returns every log for which a heartbeat was received, whether its stream is open or has ended.
    pub fn heard(&self) -> Vec<InboundLog> {
        let live = self.sessions().into_iter().flat_map(|session| session.logs);
        live.filter(|log| log.silent_ms.is_some()).chain(self.last_heard()).collect()
    }

    /// Restores the log statuses that were saved before this node restarted.
    pub fn remember(&self, logs: Vec<InboundLog>) {
        let mut heard = self.last_heard.lock();
        for log in logs.into_iter().take(LAST_HEARD_MAX) {
            heard.entry(log.log).or_insert((Instant::now(), log));
        }
    }

    async fn reject(
        &self,
        from: Option<Region>,
        why: StreamRejection,
        outgoing: &mpsc::Sender<ReceiverMessage>,
    ) {
        *self.counts.lock().dismissed.entry(why.reason()).or_default() += 1;
        let from = from.map_or_else(|| "unknown".to_owned(), |region| region.to_string());
        tracing::warn!(region = from, reason = why.reason(), "rejected an inbound link stream: {why}");
        // If the channel is full, the peer sees only the end of the stream.
        let _ = outgoing.try_send(ReceiverMessage::Rejected(why));
    }

    fn count(&self, count: impl FnOnce(&mut ReceiverCounts)) {
        count(&mut self.counts.lock());
    }

    fn reserve_slot(&self) -> Option<SessionSlot<'_>> {
        let mut sessions = self.sessions.lock();
        if sessions.len() >= self.config.sessions_max {
            return None;
        }
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        sessions.insert(id, (Instant::now(), InboundSession::default()));
        Some(SessionSlot { receiver: self, id })
    }
}

/// Returns a status recorded at `at`, with the time since then added to `silent_ms`.
fn as_of_now(at: Instant, log: &InboundLog) -> InboundLog {
    let silent_ms = log.silent_ms.map(|ms| ms + at.elapsed().as_millis() as u64);
    InboundLog { silent_ms, ..log.clone() }
}

/// One of the limited session slots. Dropping it frees the slot and keeps the last status of the session's logs.
struct SessionSlot<'a> {
    receiver: &'a LinkReceiver,
    id: u64,
}

impl Drop for SessionSlot<'_> {
    fn drop(&mut self) {
        let Some((at, ended)) = self.receiver.sessions.lock().remove(&self.id) else { return };
        let mut heard = self.receiver.last_heard.lock();
        for log in ended.logs.into_iter().filter(|log| log.silent_ms.is_some()) {
            if heard.len() >= LAST_HEARD_MAX && !heard.contains_key(&log.log) {
                heard.pop_first();
            }
            heard.insert(log.log, (at, log));
        }
    }
}
