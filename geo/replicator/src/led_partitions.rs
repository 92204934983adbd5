//! Tracks the partitions that this node leads, for the link senders.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_api::OriginsError;
use meridian_cluster::control_plane::ControlPlane;
use meridian_geo_link::{LeaderView, LedPartition, PartitionName};
use meridian_machine::partition::PartitionMachine;
use meridian_model::{GroupId, LogId, Offset, UnixMs};
use meridian_raft::{Group, ProposeError};
use meridian_replica::Replicas;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// How often leadership is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a quorum may take to confirm a partition's end offset.
const CONFIRM_MAX: Duration = Duration::from_secs(2);

/// The link senders' view of the partitions that this node leads.
pub(crate) struct LedPartitions {
    registry: Arc<Replicas>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
}

impl LedPartitions {
    /// The view is empty until [`track`] first publishes to the returned sender.
    pub(crate) fn new(registry: Arc<Replicas>) -> (Self, watch::Sender<Arc<Vec<LedPartition>>>) {
        let (sender, led) = watch::channel(Arc::default());
        (Self { registry, led }, sender)
    }
}

/// Publishes the partitions that this node leads whenever they change, until all receivers are dropped.
pub(crate) async fn track(
    registry: Arc<Replicas>,
    control: Arc<ControlPlane>,
    sender: watch::Sender<Arc<Vec<LedPartition>>>,
) {
    let mut look = tokio::time::interval(POLL_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !sender.is_closed() {
        look.tick().await;
        let groups = registry.all();
        let led: Vec<_> = groups.iter().filter(|group| group.is_leader()).filter_map(own_logs).collect();
        let found = control.with_state(|machine| {
            let partition = |OwnLogs { group, log, sealed }: &OwnLogs| {
                let (topic, partition) = machine.group(*group).filter(|(topic, _)| !topic.deleting)?;
                let place = PartitionName { topic: topic.name.clone(), partition };
                Some(LedPartition {
                    place,
                    claim: machine.claim(topic),
                    group: *group,
                    log: *log,
                    sealed: sealed.clone(),
                })
            };
            led.iter().filter_map(partition).collect::<Vec<_>>()
        });
        let found = found.unwrap_or_default();
        sender.send_if_modified(|known| {
            let changed = **known != found;
            if changed {
                *known = Arc::new(found);
            }
            changed
        });
    }
}

/// The log that a partition publishes to, and its sealed predecessors with their end offsets.
struct OwnLogs {
    group: GroupId,
    log: LogId,
    sealed: Vec<(LogId, Offset)>,
}

fn own_logs(group: &Arc<Group>) -> Option<OwnLogs> {
    let logs = |machine: &PartitionMachine| {
        let sealed = machine.own_logs().filter(|own| own.sealed).map(|own| (own.log, own.end));
        OwnLogs { group: group.id(), log: machine.log(), sealed: sealed.collect() }
    };
    group.view().partition(logs)
}

#[async_trait]
impl LeaderView for LedPartitions {
    fn led(&self) -> watch::Receiver<Arc<Vec<LedPartition>>> {
        self.led.clone()
    }

    async fn confirm(&self, group: GroupId) -> Result<Offset, OriginsError> {
        let group = self.registry.get(group).ok_or(OriginsError::NotLeader { leader: None })?;
        let applied = group.linearizable(CONFIRM_MAX).await.map_err(|error| match error {
            ProposeError::NotLeader { leader } => OriginsError::NotLeader { leader },
            ProposeError::Unavailable(why) | ProposeError::Indeterminate(why) => {
                OriginsError::Unavailable(why)
            }
        })?;
        Ok(applied.end)
    }

    async fn moved(&self, group: GroupId, mark: u64) -> u64 {
        loop {
            if let Some(group) = self.registry.get(group) {
                let mut applied = group.view().watch();
                let beyond = applied.wait_for(|applied| mark_of(applied.index) > mark).await;
                if let Ok(applied) = beyond {
                    return mark_of(applied.index);
                }
            }
            // This node has no running replica of the group at the moment.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn expired_before(&self, group: GroupId) -> Option<UnixMs> {
        self.registry.get(group)?.destructive_time()
    }

    fn bytes_from(&self, group: GroupId, from: Offset) -> u64 {
        let group = self.registry.get(group);
        group.and_then(|group| group.view().partition(|machine| machine.bytes_from(from))).unwrap_or(0)
    }
}

fn mark_of(applied: Option<u64>) -> u64 {
    applied.map_or(0, |index| index + 1)
}
