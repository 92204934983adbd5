//! What one region was told of acks, and what it is to be told next. Pure.
//!
//! The active region tells what is new soon. Every region tells a digest now and then, whatever it is, and all that it knows
//! where that is wanted: so what got lost, and what only a third one knows, arrives all the same.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_geo_protocol::{AckEpoch, AckSet, Told};

use crate::{
    About, Acks, AcksAnswer, Covered, LedPartition, Place, SharedHere, SharedIn, SharedState, Wanted,
};

/// How often a digest is told, in milliseconds.
const DIGEST_MS: u64 = 2_000;

/// What was told last.
#[derive(Debug)]
struct Last {
    epoch: Option<AckEpoch>,
    acked: AckSet,
    /// The next digest.
    digest_at: u64,
    wants_whole: bool,
}

fn tell(of: SharedIn, told: Told, covered: &[Covered], settings: Bytes) -> Acks {
    let covered = covered.iter().filter(|covered| told.acked.of(covered.log).is_some()).cloned().collect();
    Acks { of, claim: None, about: About::Told(told), covered, settings }
}

/// What was told to one region on one stream.
#[derive(Debug, Default)]
pub(super) struct ToldAcks {
    told: BTreeMap<SharedIn, Last>,
}

impl ToldAcks {
    /// What is to be told now of a partition. Nothing is told again of subscriptions that are gone.
    pub(super) fn round(
        &mut self,
        now_ms: u64,
        partition: &LedPartition,
        states: Vec<SharedState>,
    ) -> Vec<Acks> {
        let place = &partition.place;
        let there = |of: &SharedIn| {
            of.place != *place
                || states.iter().any(|s| (&s.subscription, &s.birth) == (&of.subscription, &of.birth))
        };
        self.told.retain(|of, _| there(of));
        let due = states.into_iter().filter_map(|state| self.next(now_ms, place, state));
        due.map(|acks| Acks { claim: partition.claim.clone(), ..acks }).collect()
    }

    fn next(&mut self, now_ms: u64, place: &Place, shared: SharedState) -> Option<Acks> {
        let SharedState { subscription, birth, settings, state, covered } = shared;
        let of = SharedIn { place: place.clone(), subscription, birth };
        let new = || Last { epoch: None, acked: AckSet::default(), digest_at: now_ms, wants_whole: false };
        let last = self.told.entry(of.clone()).or_insert_with(new);
        // Whoever has consumers tells at once that it has them.
        let begun = state.is_active() && last.epoch.as_ref() != state.epoch();
        if last.wants_whole || begun {
            let told = state.whole()?;
            (last.epoch, last.acked) = (state.epoch().cloned(), state.acked().clone());
            (last.wants_whole, last.digest_at) = (false, now_ms + DIGEST_MS);
            return Some(tell(of, told, &covered, settings));
        }
        if now_ms >= last.digest_at {
            last.digest_at = now_ms + DIGEST_MS;
            state.epoch()?;
            let about = About::Digest(state.digest());
            return Some(Acks { of, claim: None, about, covered: Vec::new(), settings: Bytes::new() });
        }
        if !state.is_active() || last.acked == *state.acked() {
            return None;
        }
        let acked = state.acked().without(&last.acked);
        last.acked = state.acked().clone();
        let told = Told { epoch: state.epoch()?.clone(), deleted: false, whole: false, acked };
        Some(tell(of, told, &covered, Bytes::new()))
    }

    /// The other region wants something.
    pub(super) fn heard(&mut self, answer: &AcksAnswer, here: &dyn SharedHere) {
        match answer.wanted {
            Wanted::Ended => here.ended(&answer.of),
            Wanted::Whole => {
                if let Some(last) = self.told.get_mut(&answer.of) {
                    last.wants_whole = true;
                }
            }
        }
    }
}
