//! Enforces retention on the partitions that this node leads.
//!
//! It applies the topic's policy, seals the partitions of deleted topics, and proposes trims. What a trim removes is
//! decided when it is applied, identically on every replica. Retention waits for subscriptions and for other regions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_control::ControlMachine;
use meridian_machine::Command;
use meridian_machine::command::{PartitionCommand, PartitionPolicy, SubscriptionCommand};
use meridian_machine::partition::PartitionReply;
use meridian_model::limits::{DEDUP_HORIZON_MS, DELAYED_SWEPT_MAX};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention, Topic};
use meridian_model::{GroupId, Offset, OffsetRange, SubscriptionId, UnixMs};
use meridian_raft::{Group, Reply};
use meridian_replica::AsPartition;

use super::Reconciler;
use super::backlog::Backlog;
use super::geo_hold::{self, Due};
use super::relocation::{self, DueSegment};

const EVERY: Duration = Duration::from_millis(1_000);
const PROPOSE_MAX: Duration = Duration::from_secs(5);

pub(super) async fn run(reconciler: Reconciler) {
    loop {
        tokio::time::sleep(EVERY).await;
        let led = reconciler.led();
        reconciler.retention_holds.release(|group| led.iter().any(|(led, _)| *led == group));
        for (id, topic) in led {
            if let Some(group) = reconciler.registry.get(id) {
                reconciler.enforce_retention(&group, &topic).await;
                sweep(&group).await;
            }
        }
    }
}

/// The topic settings that apply to its partitions.
#[derive(Clone)]
struct TopicSettings {
    version: u64,
    retention: Retention,
    delivery: DeliveryPolicy,
    deleting: bool,
    /// Subscriptions that retention does not wait for.
    non_durable: Arc<BTreeSet<SubscriptionId>>,
    /// Whether retention ignores all subscriptions.
    drops_backlog: bool,
}

impl TopicSettings {
    fn of(machine: &ControlMachine, topic: &Topic) -> Self {
        let non_durable = machine.subscriptions_of(&topic.name).filter(|known| !known.settings.durable);
        Self {
            version: machine.settings_version(topic),
            retention: topic.retention,
            delivery: machine.delivery(&topic.name),
            deleting: topic.deleting,
            non_durable: Arc::new(non_durable.map(|known| known.id).collect()),
            drops_backlog: machine.backlog_policy(&topic.name) == BacklogPolicy::Drop,
        }
    }
}

impl Reconciler {
    fn led(&self) -> Vec<(GroupId, TopicSettings)> {
        let all = self.control.with_state(|machine| {
            let partitions = machine.topics().flat_map(|topic| {
                let settings = TopicSettings::of(machine, topic);
                topic.partitions.iter().map(move |placement| (placement.group, settings.clone()))
            });
            partitions.collect::<Vec<_>>()
        });
        let leads = |group: &GroupId| self.registry.get(*group).is_some_and(|group| group.is_leader());
        all.unwrap_or_default().into_iter().filter(|(group, _)| leads(group)).collect()
    }
}

impl Reconciler {
    async fn enforce_retention(&self, group: &Arc<Group>, settings: &TopicSettings) {
        let Some((control_index, policy, sealed)) =
            group.view().partition(|machine| (machine.control_index(), *machine.policy(), machine.sealed()))
        else {
            return;
        };
        let stamp = group.stamp();
        if settings.deleting && !sealed {
            propose(group, PartitionCommand::Seal { stamp, control_index: settings.version }).await;
        } else if control_index < settings.version
            && (policy.retention, policy.delivery) != (settings.retention, settings.delivery)
        {
            let policy =
                PartitionPolicy { retention: settings.retention, delivery: settings.delivery, ..policy };
            propose(group, PartitionCommand::SetPolicy { stamp, control_index: settings.version, policy })
                .await;
        }
        let covered = self.destinations.covered(group.id()).await;
        let start = group.view().applied().start;
        if let Some(trim) = self.due_trim(group, settings, stamp, covered).await {
            let reply = propose(group, trim).await;
            self.note_dropped(group.id(), reply.as_ref());
            self.note_given_up(group.id(), start, covered, reply);
        }
    }

    /// Builds a trim command, if a trim would remove something.
    async fn due_trim(
        &self,
        group: &Group,
        settings: &TopicSettings,
        stamp: UnixMs,
        covered: Option<Offset>,
    ) -> Option<PartitionCommand> {
        // Nothing is removed by age while the voters' clocks disagree.
        let now = group.destructive_time();
        let before = settings.retention.age_ms.zip(now).map(|(age, now)| now.minus_ms(age));
        let due = Due { before, keep_bytes: settings.retention.bytes };
        let forget_producers_before = now.map(|now| now.minus_ms(DEDUP_HORIZON_MS));
        let subscribed = group.view().partition(|machine| machine.subscriptions().next().is_some())?;
        let due = self.limit_to_replicated(group, due, covered)?;
        let oldest = group.view().partition(|machine| relocation::oldest(machine, due))?;
        if oldest.is_empty() {
            self.retention_holds.hold_for_subscriptions(group.id(), 0);
            return None;
        }
        let Due { before, keep_bytes } = due;
        if !subscribed {
            return Some(PartitionCommand::Trim { stamp, before, keep_bytes, forget_producers_before });
        }
        let backlog = self.relocate_backlog(group, settings, &oldest).await?;
        Some(PartitionCommand::Subscription(SubscriptionCommand::TrimBacklog {
            stamp,
            before,
            keep_bytes,
            forget_producers_before,
            live_delayed: Some(backlog.live_delayed),
            drop_backlog: settings.drops_backlog,
            fleeting: backlog.non_durable,
        }))
    }

    /// Relocates the batches that subscriptions need from the oldest segments, if they are few. Returns `None` if a
    /// trim would remove nothing.
    async fn relocate_backlog(
        &self,
        group: &Group,
        settings: &TopicSettings,
        oldest: &[DueSegment],
    ) -> Option<Backlog> {
        let look = || Backlog::read(group, &settings.non_durable, settings.drops_backlog);
        let (mut backlog, mut closes) = (look().await?, false);
        if oldest.iter().any(|segment| backlog.holds(segment).is_some()) {
            let plan = relocation::plan(group, oldest, &settings.non_durable).await;
            if !plan.batches.is_empty() {
                match group.partition().relocate(&plan.batches, PROPOSE_MAX).await {
                    Ok(()) => backlog = look().await?,
                    Err(error) => {
                        tracing::debug!(group = %group.id(), %error, "cannot relocate batches");
                    }
                }
            }
            closes = plan.closes;
        }
        let removable = oldest.iter().take_while(|segment| backlog.holds(segment).is_none()).count();
        let held_bytes = oldest[removable..].iter().map(|segment| segment.bytes).sum();
        if self.retention_holds.hold_for_subscriptions(group.id(), held_bytes)
            && let Some(hold) = oldest.get(removable).and_then(|segment| backlog.holds(segment))
        {
            let (bytes, offset) = (held_bytes, hold.offset);
            tracing::warn!(group = %group.id(), bytes, %offset, by = ?hold.by, "retention waits for a subscription");
        }
        (removable > 0 || closes).then_some(backlog)
    }

    /// Restricts `due` to data that every region has or that is no longer held for them. `None` if nothing may be
    /// removed.
    fn limit_to_replicated(&self, group: &Group, due: Due, covered: Option<Offset>) -> Option<Due> {
        let Some(covered) = covered else {
            self.retention_holds.hold(group.id(), 0);
            return Some(due);
        };
        let is_full = self.parts.clocks.any_disk_full(group.members().0.into_values());
        let decision = group.view().partition(|machine| {
            let wait_bytes_max = geo_hold::hold_limit(machine, self.storage.unshipped_bytes_max, is_full);
            geo_hold::decide(machine, due, covered, wait_bytes_max)
        })?;
        if self.retention_holds.hold(group.id(), decision.held_bytes) {
            let bytes = decision.held_bytes;
            tracing::warn!(group = %group.id(), bytes, %covered, "retention waits for another region");
        }
        decision.before.map(|before| Due { before: Some(before), keep_bytes: None })
    }

    fn note_dropped(&self, group: GroupId, reply: Option<&PartitionReply>) {
        let Some(PartitionReply::BacklogTrimmed { dropped, .. }) = reply else { return };
        for lost in dropped {
            let (subscription, messages, ranges) = (lost.id, lost.messages, lost.ranges.as_slice());
            self.retention_holds.drop_backlog(group, messages);
            tracing::warn!(%group, %subscription, messages, ?ranges, "backlog policy dropped unsettled messages");
        }
    }

    fn note_given_up(
        &self,
        group: GroupId,
        start: Offset,
        covered: Option<Offset>,
        reply: Option<PartitionReply>,
    ) {
        let (Some(covered), Some(reply)) = (covered, reply) else { return };
        let (PartitionReply::Trimmed { start: now, .. } | PartitionReply::BacklogTrimmed { start: now, .. }) =
            reply
        else {
            return;
        };
        let from = covered.max(start);
        if from < now {
            self.retention_holds.give_up(group, OffsetRange::new(from, now));
            tracing::error!(%group, %from, to = %now, "retention removed messages that another region lacks");
        }
    }
}

/// Removes the rows of delayed batches that trims have left behind.
async fn sweep(group: &Group) {
    if group.view().partition(|machine| machine.delayed_messages()).unwrap_or(0) == 0 {
        return;
    }
    match group.partition().delayed_left_behind(DELAYED_SWEPT_MAX).await {
        Ok(left) if !left.is_empty() => {
            let batches = left.iter().map(|batch| batch.first).collect();
            let command = SubscriptionCommand::SweepDelayed { stamp: group.stamp(), batches };
            propose(group, PartitionCommand::Subscription(command)).await;
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(group = %group.id(), %error, "cannot read delayed batches"),
    }
}

/// Proposes a command and returns the partition's reply, or `None` on failure.
async fn propose(group: &Group, command: PartitionCommand) -> Option<PartitionReply> {
    match group.propose(&Command::Partition(command), PROPOSE_MAX).await {
        Ok((_, Reply::Partition(reply))) => Some(reply),
        Ok(_) => None,
        Err(error) => {
            tracing::debug!(group = %group.id(), %error, "cannot propose a retention command");
            None
        }
    }
}
