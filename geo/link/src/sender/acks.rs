//! Decides which ack state to send to one region, without doing any I/O.
//!
//! The active region sends deltas promptly. Every region, active or not, sends a periodic digest, and its full state on
//! request. That repairs lost messages and spreads acks that only a third region has.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_geo_protocol::{AckEpoch, AckSet, AckUpdate};

use crate::{
    AckMessage, AckPayload, AckReply, AckReplyKind, AckSource, LedPartition, LogCoverage, PartitionName,
    SharedSubscriptionKey, SharedSubscriptionState,
};

/// The interval between digests, in milliseconds.
const DIGEST_MS: u64 = 2_000;

/// The state last sent for one subscription.
#[derive(Debug)]
struct LastSent {
    epoch: Option<AckEpoch>,
    acked: AckSet,
    /// When the next digest is due, in milliseconds.
    digest_at: u64,
    wants_whole: bool,
}

fn update_message(
    of: SharedSubscriptionKey,
    update: AckUpdate,
    covered: &[LogCoverage],
    settings: Bytes,
) -> AckMessage {
    let covered = covered.iter().filter(|covered| update.acked.of(covered.log).is_some()).cloned().collect();
    AckMessage { of, claim: None, about: AckPayload::Update(update), covered, settings }
}

/// The ack state sent to one region on one stream.
#[derive(Debug, Default)]
pub(super) struct AckSync {
    sent: BTreeMap<SharedSubscriptionKey, LastSent>,
}

impl AckSync {
    /// Returns the messages that are due for a partition, and forgets its subscriptions that no longer exist.
    pub(super) fn round(
        &mut self,
        now_ms: u64,
        partition: &LedPartition,
        states: Vec<SharedSubscriptionState>,
    ) -> Vec<AckMessage> {
        let place = &partition.place;
        let there = |of: &SharedSubscriptionKey| {
            of.place != *place
                || states.iter().any(|s| (&s.subscription, &s.birth) == (&of.subscription, &of.birth))
        };
        self.sent.retain(|of, _| there(of));
        let due = states.into_iter().filter_map(|state| self.next(now_ms, place, state));
        due.map(|acks| AckMessage { claim: partition.claim.clone(), ..acks }).collect()
    }

    fn next(
        &mut self,
        now_ms: u64,
        place: &PartitionName,
        shared: SharedSubscriptionState,
    ) -> Option<AckMessage> {
        let SharedSubscriptionState { subscription, birth, settings, state, covered } = shared;
        let of = SharedSubscriptionKey { place: place.clone(), subscription, birth };
        let new =
            || LastSent { epoch: None, acked: AckSet::default(), digest_at: now_ms, wants_whole: false };
        let last = self.sent.entry(of.clone()).or_insert_with(new);
        // A region that has become active announces its epoch at once.
        let begun = state.is_active() && last.epoch.as_ref() != state.epoch();
        if last.wants_whole || begun {
            let update = state.whole()?;
            (last.epoch, last.acked) = (state.epoch().cloned(), state.acked().clone());
            (last.wants_whole, last.digest_at) = (false, now_ms + DIGEST_MS);
            return Some(update_message(of, update, &covered, settings));
        }
        if now_ms >= last.digest_at {
            last.digest_at = now_ms + DIGEST_MS;
            state.epoch()?;
            let about = AckPayload::Digest(state.digest());
            return Some(AckMessage { of, claim: None, about, covered: Vec::new(), settings: Bytes::new() });
        }
        if !state.is_active() || last.acked == *state.acked() {
            return None;
        }
        let acked = state.acked().without(&last.acked);
        last.acked = state.acked().clone();
        let update = AckUpdate { epoch: state.epoch()?.clone(), deleted: false, whole: false, acked };
        Some(update_message(of, update, &covered, Bytes::new()))
    }

    /// Handles a reply from the other region.
    pub(super) fn on_reply(&mut self, answer: &AckReply, here: &dyn AckSource) {
        match answer.wanted {
            AckReplyKind::Deleted => here.ended(&answer.of),
            AckReplyKind::NeedFullState => {
                if let Some(last) = self.sent.get_mut(&answer.of) {
                    last.wants_whole = true;
                }
            }
        }
    }
}
