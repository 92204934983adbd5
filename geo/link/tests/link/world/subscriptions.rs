//! In-memory replicated subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_geo_link::{
    AckMessage, AckPayload, AckReplyKind, AckSource, LedPartition, SharedSubscriptionKey,
    SharedSubscriptionState,
};
use meridian_geo_protocol::{AckSet, AckState, Joined};
use meridian_model::subscription::Birth;
use meridian_model::{LogId, Offset, OffsetRange, Region, UnixMs};
use parking_lot::Mutex;

use super::region::place;

/// The subscriptions of one region.
pub(crate) struct Subscriptions {
    here: Region,
    known: Mutex<BTreeMap<SharedSubscriptionKey, AckState>>,
    ended: Mutex<BTreeSet<SharedSubscriptionKey>>,
}

/// The subscription `s` of the first partition, born in this region.
pub(crate) fn born_in(region: &str) -> SharedSubscriptionKey {
    let region = Region::parse(region).expect("a name");
    SharedSubscriptionKey {
        place: place(0),
        subscription: "s".into(),
        birth: Birth { at: UnixMs(5), region, index: 1 },
    }
}

impl Subscriptions {
    pub(crate) fn new(here: Region) -> Self {
        Self { here, known: Mutex::default(), ended: Mutex::default() }
    }

    pub(crate) fn create(&self, of: &SharedSubscriptionKey) {
        let mut state = AckState::unknown(self.here.clone());
        state.create(AckSet::default()).expect("new");
        self.known.lock().insert(of.clone(), state);
    }

    pub(crate) fn delete(&self, of: &SharedSubscriptionKey) {
        self.known.lock().remove(of);
        self.ended.lock().insert(of.clone());
    }

    pub(crate) fn ack(&self, of: &SharedSubscriptionKey, from: u64, to: u64) {
        let range = OffsetRange::new(Offset(from), Offset(to));
        let mut known = self.known.lock();
        known.get_mut(of).expect("here").ack(LogId([9; 16]), &[range]).expect("the active region");
    }

    pub(crate) fn take_over(&self, of: &SharedSubscriptionKey) {
        self.known.lock().get_mut(of).expect("here").take_over().expect("it exists");
    }

    /// `None`: it is not here.
    pub(crate) fn state(&self, of: &SharedSubscriptionKey) -> Option<AckState> {
        self.known.lock().get(of).cloned()
    }

    pub(crate) fn join(&self, acks: &AckMessage) -> Option<AckReplyKind> {
        if self.ended.lock().contains(&acks.of) {
            return Some(AckReplyKind::Deleted);
        }
        let mut known = self.known.lock();
        let new = || AckState::unknown(self.here.clone());
        let state = known.entry(acks.of.clone()).or_insert_with(new);
        let wants_whole = match &acks.about {
            AckPayload::Digest(digest) => state.digest() != *digest,
            AckPayload::Update(told) => state.join(told) == Joined::AskWhole,
        };
        wants_whole.then_some(AckReplyKind::NeedFullState)
    }
}

impl AckSource for Subscriptions {
    fn shared(&self, partition: &LedPartition) -> Vec<SharedSubscriptionState> {
        let known = self.known.lock();
        let here = known.iter().filter(|(of, _)| of.place == partition.place);
        let state = |(of, state): (&SharedSubscriptionKey, &AckState)| SharedSubscriptionState {
            subscription: of.subscription.clone(),
            birth: of.birth.clone(),
            settings: Bytes::new(),
            state: state.clone(),
            covered: Vec::new(),
        };
        here.map(state).collect()
    }

    fn ended(&self, of: &SharedSubscriptionKey) {
        self.delete(of);
    }
}
