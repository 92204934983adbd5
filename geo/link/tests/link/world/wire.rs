//! In-memory streams that delay, duplicate and break, and record the frames that they carry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_geo_link::{
    LinkReceiver, LinkStream, LinkTransport, LinkTransportError, PeerCertificate, ReceiverMessage,
    STREAM_MESSAGES, SenderMessage,
};
use meridian_model::Region;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::dice::Dice;

#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    /// A stream breaks at one in this many messages, before or after delivery.
    pub(crate) cut_one_in: u64,
    /// One in this many frames is duplicated.
    pub(crate) repeat_one_in: u64,
    /// The maximum delay per message, in milliseconds.
    pub(crate) delay_ms: u64,
    /// No stream from the first to the second.
    pub(crate) closed: BTreeSet<(Region, Region)>,
    /// No answer from the second to the first.
    pub(crate) mute: BTreeSet<(Region, Region)>,
    /// Probes are lost on the way from the first to the second.
    pub(crate) probeless: BTreeSet<(Region, Region)>,
    /// The certificate of the first is not accepted by the second.
    pub(crate) uncertified: BTreeSet<(Region, Region)>,
}

/// Counts of the events that occurred.
#[derive(Clone, Debug, Default)]
pub(crate) struct Met {
    pub(crate) streams: u64,
    pub(crate) messages: u64,
    pub(crate) frames: u64,
    pub(crate) cuts: u64,
    pub(crate) repeats: u64,
    pub(crate) refused: u64,
    pub(crate) compressed: u64,
}

#[derive(Default)]
pub(crate) struct Wire {
    pub(crate) receivers: Mutex<BTreeMap<Region, Vec<Arc<LinkReceiver>>>>,
    pub(crate) faults: Mutex<Faults>,
    pub(crate) met: Mutex<Met>,
    /// The bytes of every frame, decompressed, by both ends.
    pub(crate) carried: Mutex<BTreeMap<(Region, Region), Vec<bytes::Bytes>>>,
    dice: Mutex<Option<Dice>>,
}

impl Wire {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self { dice: Mutex::new(Some(Dice::new(seed))), ..Self::default() })
    }

    pub(crate) fn faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults.lock());
    }

    fn once_in(&self, times: u64) -> bool {
        self.dice.lock().as_mut().is_some_and(|dice| dice.once_in(times))
    }

    async fn delay(&self) {
        let most = self.faults.lock().delay_ms;
        let ms = self.dice.lock().as_mut().map_or(0, |dice| dice.below(most + 1));
        if ms > 0 {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
    }

    /// Whether the stream breaks here.
    fn breaks(&self) -> bool {
        let one_in = self.faults.lock().cut_one_in;
        let breaks = self.once_in(one_in);
        self.met.lock().cuts += u64::from(breaks);
        breaks
    }

    fn is_closed(&self, way: &(Region, Region)) -> bool {
        self.faults.lock().closed.contains(way)
    }

    async fn there(
        self: Arc<Self>,
        way: (Region, Region),
        mut from: mpsc::Receiver<SenderMessage>,
        to: mpsc::Sender<SenderMessage>,
    ) {
        while let Some(said) = from.recv().await {
            self.delay().await;
            self.met.lock().messages += 1;
            if self.is_closed(&way) || self.breaks() {
                return;
            }
            if matches!(said, SenderMessage::Probe { .. }) && self.faults.lock().probeless.contains(&way) {
                continue;
            }
            let mut again = None;
            if let SenderMessage::Frame { frame, .. } = &said {
                self.met.lock().frames += 1;
                self.met.lock().compressed += u64::from(frame.raw_bytes.is_some());
                let bytes = frame.clone().open().expect("what is sent can be opened");
                self.carried.lock().entry(way.clone()).or_default().push(bytes);
                let one_in = self.faults.lock().repeat_one_in;
                again = self.once_in(one_in).then(|| said.clone());
            }
            self.met.lock().repeats += u64::from(again.is_some());
            for said in [Some(said), again].into_iter().flatten() {
                if to.send(said).await.is_err() {
                    return;
                }
            }
            if self.breaks() {
                return;
            }
        }
    }

    async fn back(
        self: Arc<Self>,
        way: (Region, Region),
        mut from: mpsc::Receiver<ReceiverMessage>,
        to: mpsc::Sender<ReceiverMessage>,
    ) {
        while let Some(heard) = from.recv().await {
            self.delay().await;
            self.met.lock().refused += u64::from(matches!(heard, ReceiverMessage::Refused { .. }));
            if self.is_closed(&way) || self.breaks() {
                return;
            }
            if !self.faults.lock().mute.contains(&way) && to.send(heard).await.is_err() {
                return;
            }
        }
    }
}

/// The transport of one region.
pub(crate) struct TestTransport {
    pub(crate) wire: Arc<Wire>,
    pub(crate) from: Region,
}

#[async_trait]
impl LinkTransport for TestTransport {
    async fn open(&self, region: &Region, endpoint: &str) -> Result<LinkStream, LinkTransportError> {
        let way = (self.from.clone(), region.clone());
        self.wire.delay().await;
        if self.wire.is_closed(&way) {
            return Err(LinkTransportError::Unreachable("nobody answers".into()));
        }
        if self.wire.faults.lock().uncertified.contains(&way) {
            return Err(LinkTransportError::Unauthorized("the certificate is not accepted".into()));
        }
        let node: usize = endpoint.parse().expect("a node's number");
        let receiver = self.wire.receivers.lock()[region][node].clone();
        self.wire.met.lock().streams += 1;
        let (said, sent) = mpsc::channel(STREAM_MESSAGES);
        let (arrives, taken) = mpsc::channel(STREAM_MESSAGES);
        let (responses, answered) = mpsc::channel(STREAM_MESSAGES);
        let (replies, heard) = mpsc::channel(STREAM_MESSAGES);
        let there = self.wire.clone().there(way.clone(), sent, arrives);
        let back = self.wire.clone().back(way, answered, replies);
        tokio::spawn(async move {
            let shown = PeerCertificate { names: Vec::new() };
            let serve = receiver.serve(shown, taken, responses);
            tokio::pin!(back);
            tokio::select! {
                () = there => {}
                () = &mut back => {}
                () = serve => back.await,
            }
        });
        Ok(LinkStream { outgoing: said, incoming: heard })
    }
}
