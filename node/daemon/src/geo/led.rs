//! What this node leads, for the exits.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_commitlog::OriginsError;
use meridian_geo_link::{Led, LedPartition, Place};
use meridian_machine::partition::PartitionMachine;
use meridian_model::{GroupId, LogId, Offset, UnixMs};
use meridian_raft::{Group, ProposeError, Registry};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::control_plane::ControlPlane;

/// How often it is looked which groups are led here.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a quorum may take to confirm an end.
const CONFIRM_MAX: Duration = Duration::from_secs(2);

/// The groups of this node, for exits.
pub(crate) struct LedHere {
    registry: Arc<Registry>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
}

impl LedHere {
    /// Nothing is led before [`keep`] has looked.
    pub(crate) fn new(registry: Arc<Registry>) -> (Self, watch::Sender<Arc<Vec<LedPartition>>>) {
        let (told, led) = watch::channel(Arc::default());
        (Self { registry, led }, told)
    }
}

/// Says what is led here whenever it changes, until nobody listens.
pub(crate) async fn keep(
    registry: Arc<Registry>,
    control: Arc<ControlPlane>,
    told: watch::Sender<Arc<Vec<LedPartition>>>,
) {
    let mut look = tokio::time::interval(LOOK_EVERY);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !told.is_closed() {
        look.tick().await;
        let groups = registry.all();
        let led: Vec<_> = groups.iter().filter(|group| group.is_leader()).filter_map(own_logs).collect();
        let found = control.look(|machine| {
            let partition = |OwnLogs { group, log, sealed }: &OwnLogs| {
                let (topic, partition) = machine.group(*group).filter(|(topic, _)| !topic.deleting)?;
                let place = Place { topic: topic.name.clone(), partition };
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
        told.send_if_modified(|known| {
            let changed = **known != found;
            if changed {
                *known = Arc::new(found);
            }
            changed
        });
    }
}

/// The log that a partition publishes to, and those before it with their ends.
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
impl Led for LedHere {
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
            // It is not here any more, or not yet.
            tokio::time::sleep(LOOK_EVERY).await;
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
