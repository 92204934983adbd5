//! Measures the storage and backlog of the partitions that this node leads, while the cluster has a quota.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_control::ControlMachine;
use meridian_model::quota::QuotaKind;
use meridian_model::{GroupId, SubscriptionId, TopicName};
use meridian_raft::Group;
use meridian_replica::AsPartition;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::limits::Limits;
use crate::protocol::{PartitionSize, REPORT_EVERY};
use crate::quotas::Quotas;

/// How often a backlog is measured if no quota limits it, which is only to show it.
const UNLIMITED_BACKLOG_EVERY: Duration = Duration::from_secs(5);
/// A pass starts on no further backlog after this time. Measuring one may read index rows from the disk.
const PASS_MAX: Duration = Duration::from_millis(100);

/// The latest sizes of the led partitions.
pub(crate) type Sizes = Mutex<BTreeMap<GroupId, PartitionSize>>;

/// When a partition's backlog was measured, and at which applied index.
type Measured = BTreeMap<GroupId, (Instant, Option<u64>)>;

pub(crate) async fn run(quotas: Arc<Quotas>, cluster: Arc<Cluster>, sizes: Arc<Sizes>) {
    loop {
        quotas.enabled().await;
        let mut measured = Measured::new();
        measure(&quotas.limits(), &cluster, &sizes, &mut measured).await;
        quotas.reporter.notify_one();
        while quotas.is_enabled() {
            sleep(REPORT_EVERY).await;
            measure(&quotas.limits(), &cluster, &sizes, &mut measured).await;
        }
        sizes.lock().clear();
    }
}

/// Measures all storage, then the backlogs that are due, oldest first.
async fn measure(limits: &Limits, cluster: &Cluster, sizes: &Sizes, measured: &mut Measured) {
    let mut led = cluster.registry.all();
    led.retain(|group| !group.id().is_control() && group.is_leader());
    measure_storage(&led, sizes, measured);
    let began = Instant::now();
    led.retain(|group| {
        measured.get(&group.id()).is_none_or(|(_, index)| *index != group.view().applied().index)
    });
    led.sort_by_key(|group| measured.get(&group.id()).map(|(at, _)| *at));
    for group in led {
        if began.elapsed() >= PASS_MAX {
            break;
        }
        let is_recent =
            measured.get(&group.id()).is_some_and(|(at, _)| began < *at + UNLIMITED_BACKLOG_EVERY);
        let due = cluster.control.with_state(|machine| {
            let topic = &machine.group(group.id())?.0.name;
            (!is_recent || limits_backlog(limits, topic)).then(|| durable_subscriptions(machine, topic))
        });
        let Some(subscriptions) = due.flatten() else { continue };
        measured.insert(group.id(), (Instant::now(), group.view().applied().index));
        let backlog = largest_backlog(&group, subscriptions).await;
        sizes.lock().entry(group.id()).or_default().backlog = Some(backlog);
    }
}

/// Also forgets the partitions that are no longer led.
fn measure_storage(led: &[Arc<Group>], sizes: &Sizes, measured: &mut Measured) {
    let mut sizes = sizes.lock();
    let old = std::mem::take(&mut *sizes);
    for group in led {
        let backlog = old.get(&group.id()).and_then(|size| size.backlog);
        sizes.insert(group.id(), PartitionSize { storage: group.view().applied().log_bytes, backlog });
    }
    measured.retain(|group, _| sizes.contains_key(group));
}

fn limits_backlog(limits: &Limits, topic: &TopicName) -> bool {
    let mut resources = limits.tenant(topic.tenant()).into_iter().flatten();
    resources
        .any(|(resource, kinds)| kinds.contains_key(&QuotaKind::Backlog) && resource.contains_topic(topic))
}

fn durable_subscriptions(machine: &ControlMachine, topic: &TopicName) -> Vec<SubscriptionId> {
    machine.subscriptions_of(topic).filter(|known| known.settings.durable).map(|known| known.id).collect()
}

async fn largest_backlog(group: &Group, subscriptions: Vec<SubscriptionId>) -> u64 {
    let mut largest = 0;
    for id in subscriptions {
        let backlog = group.partition().backlog_bytes(id).await;
        largest = largest.max(backlog.map_or(0, |backlog| backlog.bytes));
    }
    largest
}
