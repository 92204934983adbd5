//! The entry of a region: streams that other regions opened, and what they may say.
//!
//! Nothing is believed that the link may not assert: which region speaks, in which namespaces it may, whose messages
//! come by it under the present route. What passes goes to the leader of its partition, wherever it is, which hashes
//! it, admits it and proposes it. What does not pass is refused, counted and logged, and nothing is written.

mod door;
mod hello;
mod judge;
mod lane;
mod refusing;
mod session;
mod succession;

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

pub use self::door::{Answer, Door, DoorParts, Knock, open_door};
pub use self::hello::Shown;
use self::refusing::Warned;
use self::session::Session;
pub use self::succession::Succession;
use crate::status::{EntryCounts, EntryLog, EntrySession};
use crate::{Acks, Dismissal, Heard, Place, Refusal, Regions, Said, Tidings, Wanted};

/// Logs of ended streams that are remembered.
const LAST_HEARD_MAX: usize = 65_536;

/// Where asks, frames and probes go inside this region.
#[async_trait]
pub trait Ingress: Send + Sync + 'static {
    /// A door to the leader of a partition, for what a region ships. It leads to the incarnation of the topic that
    /// `claim` names, and never to a later one. Cancel safe.
    async fn door(
        &self,
        place: &Place,
        claim: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<Door, Refusal>;

    /// Takes in what another region tells of a subscription that both have. `None`: nothing more is wanted. By default
    /// nothing is shared. Cancel safe: what is told is told again.
    async fn join(&self, acks: Acks) -> Option<Wanted> {
        let _ = acks;
        None
    }

    /// Whether this region can tell what it has applied: a quorum confirmed something, and it was applied here.
    async fn probe(&self) -> bool;

    /// Takes what a region's control group says of tenants over a link at this level. Returns of which it should say more. What is not believed
    /// is left. By default nothing is. Cancel safe: a change that was proposed may be made nevertheless.
    async fn hear(&self, _from: &Region, _level: FeatureLevel, _tidings: Tidings) -> Vec<TenantAsk> {
        Vec::new()
    }
}

/// Bounds of what other regions may occupy.
#[derive(Clone, Copy, Debug)]
pub struct EntryConfig {
    /// Streams at once whose hello was accepted.
    pub sessions_max: usize,
    /// Logs on one stream.
    pub lanes_max: usize,
    /// Bytes of frames of one stream that are not answered. One frame may always be.
    pub session_bytes: usize,
    /// Time for the hello.
    pub hello_ms: u64,
}

impl Default for EntryConfig {
    fn default() -> Self {
        Self { sessions_max: 256, lanes_max: 65_536, session_bytes: 64 * 1024 * 1024, hello_ms: 5_000 }
    }
}

/// Takes in what other regions ship.
pub struct Entry {
    config: EntryConfig,
    directory: watch::Receiver<Arc<Regions>>,
    ingress: Arc<dyn Ingress>,
    next: AtomicU64,
    counts: Mutex<EntryCounts>,
    warned: Mutex<Warned>,
    sessions: Mutex<BTreeMap<u64, (Instant, EntrySession)>>,
    /// Of logs whose stream ended, and when that was written down.
    last_heard: Mutex<BTreeMap<LogId, (Instant, EntryLog)>>,
}

impl Entry {
    /// One for a node.
    pub fn new(
        config: EntryConfig,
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

    /// Serves a stream until it ends. Dropped, it ends, and what was proposed is applied nevertheless.
    pub async fn serve(&self, shown: Shown, mut said: mpsc::Receiver<Said>, heard: mpsc::Sender<Heard>) {
        let greeted = self.greet(&shown, &mut said).await;
        let hello = match greeted {
            Ok(hello) => hello,
            Err((from, why)) => return self.dismiss(from, why, &heard).await,
        };
        let peer = hello.from.clone();
        // Only now: streams of strangers must not use up the sessions.
        let Some(place) = self.place() else {
            return self.dismiss(Some(peer), Dismissal::TooMany, &heard).await;
        };
        tracing::info!(region = %peer, "another region opened a stream");
        let mut session = Session::new(self, place.id, shown, hello, said, heard.clone());
        let ended = session.run().await;
        session.publish();
        match ended {
            Ok(()) => tracing::info!(region = %peer, "the stream of another region ended"),
            Err(why) => self.dismiss(Some(peer), why, &heard).await,
        }
    }

    /// What was counted since the node started.
    pub fn counts(&self) -> EntryCounts {
        self.counts.lock().clone()
    }

    /// The streams that stand, and how far the logs on them are.
    pub fn sessions(&self) -> Vec<EntrySession> {
        let session = |(at, session): &(Instant, EntrySession)| EntrySession {
            region: session.region.clone(),
            logs: session.logs.iter().map(|log| as_of_now(*at, log)).collect(),
        };
        self.sessions.lock().values().map(session).collect()
    }

    /// Logs whose stream ended, as they were last heard of: what a region that is lost had more than this one, and since
    /// when that is not known (GEO-7).
    pub fn last_heard(&self) -> Vec<EntryLog> {
        let live: BTreeSet<LogId> =
            self.sessions.lock().values().flat_map(|(_, session)| &session.logs).map(|log| log.log).collect();
        let heard = self.last_heard.lock();
        let ended = heard.values().filter(|(_, log)| !live.contains(&log.log));
        ended.map(|(at, log)| as_of_now(*at, log)).collect()
    }

    /// Every log that was heard of, whether its stream stands or has ended.
    pub fn heard(&self) -> Vec<EntryLog> {
        let live = self.sessions().into_iter().flat_map(|session| session.logs);
        live.filter(|log| log.silent_ms.is_some()).chain(self.last_heard()).collect()
    }

    /// Takes up what was heard before this node started.
    pub fn remember(&self, logs: Vec<EntryLog>) {
        let mut heard = self.last_heard.lock();
        for log in logs.into_iter().take(LAST_HEARD_MAX) {
            heard.entry(log.log).or_insert((Instant::now(), log));
        }
    }

    async fn dismiss(&self, from: Option<Region>, why: Dismissal, heard: &mpsc::Sender<Heard>) {
        *self.counts.lock().dismissed.entry(why.reason()).or_default() += 1;
        let from = from.map_or_else(|| "unknown".to_owned(), |region| region.to_string());
        tracing::warn!(
            region = from,
            reason = why.reason(),
            "the stream of another region was refused: {why}"
        );
        // Whoever does not listen learns it from the end of the stream.
        let _ = heard.try_send(Heard::Dismissed(why));
    }

    fn count(&self, count: impl FnOnce(&mut EntryCounts)) {
        count(&mut self.counts.lock());
    }

    fn place(&self) -> Option<SessionPlace<'_>> {
        let mut sessions = self.sessions.lock();
        if sessions.len() >= self.config.sessions_max {
            return None;
        }
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        sessions.insert(id, (Instant::now(), EntrySession::default()));
        Some(SessionPlace { entry: self, id })
    }
}

/// What was written down then, with the silence that has passed since.
fn as_of_now(at: Instant, log: &EntryLog) -> EntryLog {
    let silent_ms = log.silent_ms.map(|ms| ms + at.elapsed().as_millis() as u64);
    EntryLog { silent_ms, ..log.clone() }
}

/// One of the streams that may stand at once.
struct SessionPlace<'a> {
    entry: &'a Entry,
    id: u64,
}

impl Drop for SessionPlace<'_> {
    fn drop(&mut self) {
        let Some((at, ended)) = self.entry.sessions.lock().remove(&self.id) else { return };
        let mut heard = self.entry.last_heard.lock();
        for log in ended.logs.into_iter().filter(|log| log.silent_ms.is_some()) {
            if heard.len() >= LAST_HEARD_MAX && !heard.contains_key(&log.log) {
                heard.pop_first();
            }
            heard.insert(log.log, (at, log));
        }
    }
}
