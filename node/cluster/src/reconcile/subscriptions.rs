//! Creates, updates and drops subscriptions in the partitions led here, to match the control state.
//!
//! A subscription's id is the control index of its creation. A subscription that a partition has and the control state
//! lacks was deleted only if that state has reached this index. An older state says nothing about it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_api::ReadError;
use meridian_control::{BeginAt, ControlMachine};
use meridian_geo_protocol::AckSet;
use meridian_machine::command::{PartitionCommand, SharingCommand, StartAt, SubscriptionCommand};
use meridian_machine::partition::{PartitionMachine, PartitionReply, SubscriptionRefusal};
use meridian_model::subscription::SubscriptionRules;
use meridian_model::{Offset, Region, SubscriptionId};
use meridian_raft::{Group, Reply};
use meridian_replica::AsPartition;

use super::Reconciler;

const PROPOSE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of partitions updated concurrently.
const AT_ONCE: usize = 16;

pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = None;
    loop {
        seen = reconciler.control_moved(seen).await;
        let led = futures::stream::iter(reconciler.subscribed());
        led.for_each_concurrent(AT_ONCE, |(group, desired)| async move {
            reconcile_partition(&group, &desired).await
        })
        .await;
    }
}

/// The subscriptions that a partition should have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Desired {
    /// The control index of the state that this was read from.
    as_of: u64,
    subscriptions: BTreeMap<SubscriptionId, DesiredSubscription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct DesiredSubscription {
    version: u64,
    rules: SubscriptionRules,
    begin: BeginAt,
    shared: Option<Shared>,
}

/// The additional settings of a replicated subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Shared {
    here: Region,
    /// Whether it was created in this region, which makes it active here first.
    born: bool,
}

/// A change to one subscription of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Drop { id: SubscriptionId, control_index: u64 },
    Set { id: SubscriptionId, wanted: DesiredSubscription, exists: bool },
}

impl Desired {
    /// The desired subscriptions of `group`. `None` if the group is unknown or its topic is being deleted.
    fn of(machine: &ControlMachine, group: meridian_model::GroupId) -> Option<Self> {
        let (topic, partition) = machine.group(group).filter(|(topic, _)| !topic.deleting)?;
        let wanted = machine.subscriptions_of(&topic.name).map(|subscription| {
            // A partition that was added later holds no messages from before the subscription.
            let begin =
                if partition < subscription.partitions { subscription.begin } else { BeginAt::Earliest };
            let (version, rules) = (subscription.version, subscription.settings.rules.clone());
            let birth = machine.subscription_birth(&topic.name, &subscription.name).zip(machine.region());
            let shared =
                birth.map(|(birth, here)| Shared { here: here.clone(), born: birth.region == *here });
            (subscription.id, DesiredSubscription { version, rules, begin, shared })
        });
        Some(Self { as_of: machine.last_applied().index, subscriptions: wanted.collect() })
    }

    /// The changes that the partition needs. Drops come first, to free capacity for new subscriptions.
    fn steps(&self, partition: &PartitionMachine) -> Vec<Step> {
        let ended = partition.subscriptions().map(|view| view.id());
        let ended = ended.filter(|id| id.0 <= self.as_of && !self.subscriptions.contains_key(id));
        let drops = ended.map(|id| Step::Drop { id, control_index: self.as_of });
        let sets = self.subscriptions.iter().filter_map(|(id, wanted)| {
            let known = partition.subscription(*id).map(|view| view.control_index());
            let behind = known.is_none_or(|known| known < wanted.version);
            behind.then(|| Step::Set { id: *id, wanted: wanted.clone(), exists: known.is_some() })
        });
        drops.chain(sets).collect()
    }
}

impl Reconciler {
    /// The partitions led here that have subscriptions, or should have some.
    fn subscribed(&self) -> Vec<(Arc<Group>, Desired)> {
        let led: Vec<_> = self.registry.all().into_iter().filter(|group| group.is_leader()).collect();
        let found = self.control.with_state(|machine| {
            let desired =
                led.into_iter().filter_map(|group| Desired::of(machine, group.id()).map(|of| (group, of)));
            desired.collect::<Vec<_>>()
        });
        let has_any = |group: &Group| {
            group.view().partition(|machine| machine.subscriptions().next().is_some()) == Some(true)
        };
        let found = found.unwrap_or_default().into_iter();
        found.filter(|(group, desired)| !desired.subscriptions.is_empty() || has_any(group)).collect()
    }
}

async fn reconcile_partition(group: &Arc<Group>, desired: &Desired) {
    for step in group.view().partition(|machine| desired.steps(machine)).unwrap_or_default() {
        let command = match command(group, &step).await {
            Ok(command) => command,
            Err(error) => {
                tracing::debug!(group = %group.id(), ?step, %error, "cannot read the start position");
                continue;
            }
        };
        let proposed = group.propose(&command.into(), PROPOSE_MAX).await.map(|(_, reply)| match reply {
            Reply::Partition(reply) => Some(reply),
            _ => None,
        });
        match proposed.map(|reply| reply.unwrap_or(PartitionReply::SubscriptionSet { created: false })) {
            // The previous leader had newer control state, which this node will apply soon.
            Ok(PartitionReply::SubscriptionRefused(SubscriptionRefusal::StaleControl { .. })) => {}
            Ok(PartitionReply::SubscriptionRefused(refusal)) => {
                tracing::warn!(group = %group.id(), ?step, %refusal, "partition refused a subscription change");
            }
            Ok(PartitionReply::SubscriptionDropped { dead_letters }) if dead_letters > 0 => {
                tracing::warn!(group = %group.id(), ?step, dead_letters, "dead letters dropped with the subscription");
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(group = %group.id(), ?step, %error, "cannot change the subscription yet");
                return;
            }
        }
    }
}

async fn command(group: &Group, step: &Step) -> Result<PartitionCommand, ReadError> {
    let stamp = group.stamp();
    match step {
        Step::Drop { id, control_index } => {
            let drop =
                SubscriptionCommand::DropSubscription { stamp, control_index: *control_index, id: *id };
            Ok(PartitionCommand::Subscription(drop))
        }
        Step::Set { id, wanted, exists } => {
            // The start position is ignored for an existing subscription.
            let start = if *exists { StartAt::Latest } else { start(group, wanted.begin).await? };
            let (control_index, rules) = (wanted.version, wanted.rules.clone());
            let set = SubscriptionCommand::SetSubscription { stamp, control_index, id: *id, rules, start };
            let Some(shared) = wanted.shared.as_ref().filter(|_| !exists) else {
                return Ok(PartitionCommand::Subscription(set));
            };
            let settled = match start {
                StartAt::Offset { offset, .. } if shared.born => group.partition().acks_below(offset).await?,
                _ => AckSet::default(),
            };
            let born = shared.born.then_some(settled);
            Ok(SharingCommand::SetShared { here: shared.here.clone(), born, set }.into())
        }
    }
}

async fn start(group: &Group, begin: BeginAt) -> Result<StartAt, ReadError> {
    match begin {
        BeginAt::Earliest => Ok(StartAt::Earliest),
        BeginAt::Latest => Ok(StartAt::Latest),
        BeginAt::Time(time) => group.partition().start_at_time(time).await,
        BeginAt::Offset(Offset(offset)) => {
            let applied = group.view().applied();
            match offset {
                _ if offset >= applied.end.0 => Ok(StartAt::Latest),
                _ if offset <= applied.start.0 => Ok(StartAt::Earliest),
                _ => group.partition().start_at(Offset(offset)).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_machine::{Effect, EntryId};
    use meridian_model::{LogId, UnixMs};

    use super::*;

    const A: SubscriptionId = SubscriptionId(5);
    const B: SubscriptionId = SubscriptionId(7);

    fn wanted(version: u64) -> DesiredSubscription {
        DesiredSubscription {
            version,
            rules: SubscriptionRules::default(),
            begin: BeginAt::Earliest,
            shared: None,
        }
    }

    fn desired(as_of: u64, of: &[(SubscriptionId, u64)]) -> Desired {
        Desired { as_of, subscriptions: of.iter().map(|(id, version)| (*id, wanted(*version))).collect() }
    }

    /// A partition that has these subscriptions, with rules of these control indexes.
    fn partition(of: &[(SubscriptionId, u64)]) -> PartitionMachine {
        let mut machine = PartitionMachine::new(LogId::from_u128(1));
        for ((id, control_index), index) in of.iter().zip(1..) {
            let set = SubscriptionCommand::SetSubscription {
                stamp: UnixMs(1),
                control_index: *control_index,
                id: *id,
                rules: SubscriptionRules::default(),
                start: StartAt::Earliest,
            };
            let mut effects: Vec<Effect> = Vec::new();
            machine.apply(
                EntryId { term: 1, index },
                100,
                &PartitionCommand::Subscription(set),
                &mut effects,
            );
        }
        machine
    }

    #[test]
    fn missing_subscription_is_created_and_current_one_is_unchanged() {
        let steps = desired(9, &[(A, 5), (B, 7)]).steps(&partition(&[(A, 5)]));
        assert_eq!(steps, [Step::Set { id: B, wanted: wanted(7), exists: false }]);
    }

    #[test]
    fn changed_rules_are_set_again() {
        let steps = desired(9, &[(A, 8)]).steps(&partition(&[(A, 5)]));
        assert_eq!(steps, [Step::Set { id: A, wanted: wanted(8), exists: true }]);
    }

    #[test]
    fn deleted_subscription_is_dropped_before_others_are_set() {
        let steps = desired(9, &[(B, 7)]).steps(&partition(&[(A, 5)]));
        let set = Step::Set { id: B, wanted: wanted(7), exists: false };
        assert_eq!(steps, [Step::Drop { id: A, control_index: 9 }, set]);
    }

    #[test]
    fn stale_control_state_does_not_drop_a_newer_subscription() {
        assert_eq!(desired(6, &[(A, 5)]).steps(&partition(&[(A, 5), (B, 7)])), []);
    }
}
