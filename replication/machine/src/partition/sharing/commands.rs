//! Applies the commands of replicated subscriptions.

use meridian_geo_protocol::{AckSet, AckState, AckUpdate, Joined};
use meridian_model::{Region, SubscriptionId};

use super::JoinOutcome;
use crate::command::{SharingCommand, StartAt, SubscriptionCommand};
use crate::partition::{PartitionMachine, PartitionReply, SettleOutcome, SubscriptionRefusal};
use crate::{Effect, EntryId};

impl PartitionMachine {
    pub(in crate::partition) fn apply_sharing(
        &mut self,
        at: EntryId,
        command: &SharingCommand,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        let done = match command {
            SharingCommand::SetShared { here, born, set } => {
                Ok(self.set_shared(at, here, born.as_ref(), set, effects))
            }
            SharingCommand::Acked { acks, of } => Ok(self.acked(at, acks, of, effects)),
            SharingCommand::BeginEpoch { id, above, seek, .. } => {
                self.begin_epoch(at, *id, *above, seek.as_ref())
            }
            SharingCommand::JoinAcks { id, told, .. } => self.join_acks(at, *id, told),
        };
        done.unwrap_or_else(PartitionReply::SubscriptionRefused)
    }

    /// A new subscription is replicated from its creation, so that no ack can be missed.
    fn set_shared(
        &mut self,
        at: EntryId,
        here: &Region,
        born: Option<&AckSet>,
        set: &SubscriptionCommand,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        // The initially settled set is derived from the current log.
        let base = match set {
            SubscriptionCommand::SetSubscription { start, .. } => {
                born.map(|told| self.settled_below(*start, told))
            }
            _ => None,
        };
        let reply = self.apply_subscription(at, set, effects);
        if let (
            PartitionReply::SubscriptionSet { created: true },
            SubscriptionCommand::SetSubscription { id, .. },
        ) = (&reply, set)
        {
            let mut state = AckState::unknown(here.clone());
            if let Some(base) = base {
                // This cannot fail: the state is new, and there is one range per log.
                let _ = state.create(base);
            }
            self.sharing.insert(*id, state);
        }
        reply
    }

    /// Everything below a start position, in origin offsets. `told` is the proposer's translation of an explicit
    /// offset.
    fn settled_below(&self, place: StartAt, told: &AckSet) -> AckSet {
        match place {
            StartAt::Latest => {
                let logs = self.origins().map(|origin| (origin.log, origin.coverage.watermark));
                AckSet::below(self.own_below(self.core.end).chain(logs))
            }
            StartAt::Offset { offset, .. } if offset > self.start() => told.clone(),
            StartAt::Offset { .. } | StartAt::Earliest => {
                let logs = self.origins().map(|origin| (origin.log, origin.start));
                AckSet::below(self.own_below(self.start()).chain(logs))
            }
        }
    }

    fn acked(
        &mut self,
        at: EntryId,
        acks: &[AckSet],
        of: &SubscriptionCommand,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        let reply = self.apply_subscription(at, of, effects);
        match (&reply, of) {
            (PartitionReply::Settled(outcomes), SubscriptionCommand::Settle { parts, .. }) => {
                for ((outcome, part), acks) in outcomes.iter().zip(parts).zip(acks) {
                    if *outcome == SettleOutcome::Applied || planted!(TellsRefusedAcks) {
                        self.sharing.ack(part.id, acks);
                    }
                }
            }
            (PartitionReply::DeadLettersMoved { .. }, SubscriptionCommand::Moved { id, .. }) => {
                acks.iter().for_each(|acks| self.sharing.ack(*id, acks));
            }
            _ => {}
        }
        reply
    }

    fn begin_epoch(
        &mut self,
        at: EntryId,
        id: SubscriptionId,
        above: u64,
        seek: Option<&(StartAt, AckSet)>,
    ) -> Result<PartitionReply, SubscriptionRefusal> {
        let shared = self.shared(id).ok_or(SubscriptionRefusal::NotShared)?;
        let mut base = None;
        if let Some((to, told)) = seek {
            if !shared.is_active() {
                return Err(SubscriptionRefusal::ActiveElsewhere);
            }
            base = Some(self.settled_below(*to, told)).filter(|_| !planted!(SeekKeepsAcks));
            self.seek(at, id, *to)?;
        }
        self.sharing.begin(id, above, base).map_err(|_| SubscriptionRefusal::NotShared)?;
        let counter = self.shared(id).and_then(AckState::epoch).map_or(0, |epoch| epoch.counter);
        let view = self.subscription(id).ok_or(SubscriptionRefusal::Unknown)?;
        Ok(PartitionReply::EpochBegun { counter, floor: view.floor(), seek_epoch: view.seek_epoch() })
    }

    /// A higher epoch restarts the cursor at the oldest message, because its acks differ from what was settled here
    /// before. The leader then reads the log and settles what is acked, so nothing carries over from an older epoch.
    fn join_acks(
        &mut self,
        at: EntryId,
        id: SubscriptionId,
        told: &AckUpdate,
    ) -> Result<PartitionReply, SubscriptionRefusal> {
        let joined = self.sharing.join(id, told).ok_or(SubscriptionRefusal::NotShared)?;
        if joined == Joined::Adopted && !planted!(AdoptsWithoutMoving) {
            self.seek(at, id, StartAt::Earliest)?;
        }
        Ok(PartitionReply::AcksJoined(match joined {
            Joined::Dropped => JoinOutcome::Dropped,
            Joined::United(offsets) => JoinOutcome::United(offsets),
            Joined::Adopted => JoinOutcome::Adopted,
            Joined::AskWhole => JoinOutcome::AskWhole,
        }))
    }
}
