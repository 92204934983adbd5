//! Deletes subscriptions that have had no consumer for longer than their idle limit.
//!
//! The control group's leader queries the leaders of all partitions on every check. Each reports a lower bound on the
//! idle time: a new leader starts from zero. A partition whose leader is unreachable counts as in use. A subscription
//! may therefore outlive its limit, but is never deleted early.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_cluster::control_plane::ControlPlane;
use meridian_control::{ControlChange, ControlMachine, Subscription, SubscriptionSettings};
use meridian_model::SubscriptionId;
use meridian_model::limits::FLEETING_IDLE_MS;
use meridian_proto::admin::SubscriptionStanding;
use meridian_proto::v1::Failure;

use crate::cursors::PartitionCursors;

/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of partitions queried per check. Later checks cover the rest.
const QUERIES_MAX: u32 = 1_024;
/// Maximum number of concurrent queries.
const CONCURRENCY: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The background task that deletes idle subscriptions.
pub struct IdleSubscriptions {
    /// The control plane, which lists and deletes subscriptions.
    pub control: Arc<ControlPlane>,
    /// Queries idle times at partition leaders.
    pub cursors: Arc<PartitionCursors>,
}

/// A subscription with an idle limit.
struct Candidate {
    subscription: Subscription,
    partitions: u32,
    idle_ms_max: u64,
    /// This region's name, or empty if the cluster has none.
    here: String,
}

/// Returns the effective idle limit, or `None` for no limit. `configured` comes from the subscription or its namespace.
/// A non-durable subscription ends at most a short grace period after its last consumer leaves.
fn idle_ms_max(settings: &SubscriptionSettings, configured: Option<u64>) -> Option<u64> {
    let grace = (!settings.durable).then_some(FLEETING_IDLE_MS);
    configured.into_iter().chain(grace).min()
}

/// Whether every partition has had no consumer for `idle_ms_max`. For a replicated subscription, only the active region
/// can tell.
fn is_idle(idle_ms_max: u64, here: &str, status: &[Result<Option<SubscriptionStanding>, Failure>]) -> bool {
    let unused = |status: &Result<Option<SubscriptionStanding>, Failure>| match status {
        Ok(Some(standing)) => {
            let knows = standing.shared.as_ref().is_none_or(|shared| shared.active_region == here);
            knows && standing.consumers == 0 && standing.unused_ms >= idle_ms_max
        }
        // The partition does not know the subscription yet, or its leader is unreachable.
        Ok(None) | Err(_) => false,
    };
    !status.is_empty() && status.iter().all(unused)
}

/// Selects the candidates of one check, round-robin by id, starting after the id `after`.
fn next_round(mut candidates: Vec<Candidate>, after: SubscriptionId) -> Vec<Candidate> {
    candidates.sort_by_key(|candidate| {
        let id = candidate.subscription.id;
        (id <= after, id)
    });
    let mut asked = 0;
    let fits = candidates.iter().take_while(|candidate| {
        let fits = asked == 0 || asked + candidate.partitions <= QUERIES_MAX;
        asked += candidate.partitions;
        fits
    });
    let fits = fits.count();
    candidates.truncate(fits);
    candidates
}

fn candidates(machine: &ControlMachine) -> Vec<Candidate> {
    let all = machine.subscriptions().filter_map(|subscription| {
        let topic = machine.topic(&subscription.topic).filter(|topic| !topic.deleting)?;
        let idle_ms_max = idle_ms_max(&subscription.settings, machine.idle_ms_max(subscription))?;
        let partitions = topic.partitions.len() as u32;
        let here = machine.region().map_or_else(String::new, |here| here.name().to_owned());
        Some(Candidate { subscription: subscription.clone(), partitions, idle_ms_max, here })
    });
    all.collect()
}

impl IdleSubscriptions {
    /// Runs the task forever.
    pub async fn run(self) {
        let mut after = SubscriptionId(0);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if !self.control.is_leader() {
                continue;
            }
            let found = self.control.with_state(candidates).unwrap_or_default();
            for candidate in next_round(found, after) {
                after = candidate.subscription.id;
                self.check(candidate).await;
            }
        }
    }

    async fn check(&self, candidate: Candidate) {
        let Candidate { subscription, partitions, idle_ms_max, here } = candidate;
        let (topic, id) = (&subscription.topic, subscription.id);
        let status = futures::stream::iter(0..partitions);
        let status = status.map(|partition| self.cursors.of_now(topic, partition, id)).buffered(CONCURRENCY);
        if !is_idle(idle_ms_max, &here, &status.collect::<Vec<_>>().await) {
            return;
        }
        // The version check spares a subscription that was updated in the meantime.
        let change = ControlChange::DeleteSubscription {
            topic: topic.clone(),
            name: subscription.name.clone(),
            expected_version: Some(subscription.version),
            request_id: String::new(),
        };
        let name = &subscription.name;
        match self.control.change(change, TIMEOUT).await {
            Ok(_) => {
                tracing::warn!(%topic, subscription = name, %id, idle_ms_max, "deleted an idle subscription");
            }
            Err(error) => {
                tracing::debug!(%topic, subscription = name, %error, "failed to delete an idle subscription");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_control::BeginAt;
    use meridian_model::TopicName;
    use meridian_proto::admin::SharedStanding;
    use meridian_proto::v1::ErrorReason;

    use super::*;

    fn status(consumers: u64, unused_ms: u64) -> Result<Option<SubscriptionStanding>, Failure> {
        Ok(Some(SubscriptionStanding { consumers, unused_ms, ..Default::default() }))
    }

    fn candidate(id: u64, partitions: u32) -> Candidate {
        let subscription = Subscription {
            topic: TopicName::parse("t").expect("a name"),
            name: format!("s-{id}"),
            id: SubscriptionId(id),
            begin: BeginAt::Latest,
            settings: SubscriptionSettings::default(),
            partitions,
            version: id,
        };
        Candidate { subscription, partitions, idle_ms_max: 1, here: String::new() }
    }

    #[test]
    fn subscription_is_idle_only_if_all_partitions_are() {
        assert!(is_idle(500, "eu", &[status(0, 500), status(0, 9_000)]));
        assert!(!is_idle(500, "eu", &[status(0, 499), status(0, 9_000)]), "one partition was used lately");
        assert!(!is_idle(500, "eu", &[status(1, 0), status(0, 9_000)]), "one is used now");
    }

    #[test]
    fn unreachable_partition_counts_as_in_use() {
        let silent = || Err(Failure::new(ErrorReason::Unavailable, "no leader"));
        assert!(!is_idle(500, "eu", &[status(0, 9_000), silent()]));
        assert!(
            !is_idle(500, "eu", &[status(0, 9_000), Ok(None)]),
            "the partition does not know the subscription yet"
        );
        assert!(!is_idle(500, "eu", &[]));
    }

    #[test]
    fn replicated_subscription_is_idle_only_in_its_active_region() {
        let active_in = |region: &str| {
            let shared = SharedStanding { active_region: region.into(), ..Default::default() };
            status(0, 9_000)
                .map(|status| status.map(|status| SubscriptionStanding { shared: Some(shared), ..status }))
        };
        assert!(is_idle(500, "eu", &[active_in("eu")]));
        assert!(!is_idle(500, "eu", &[active_in("eu"), active_in("us")]));
        assert!(!is_idle(500, "eu", &[active_in("")]), "the active region is unknown");
    }

    #[test]
    fn idle_limit_of_non_durable_subscription_is_capped_by_grace_period() {
        let of = |durable, status: Option<u64>| {
            idle_ms_max(&SubscriptionSettings { durable, ..Default::default() }, status)
        };
        assert_eq!((of(true, None), of(true, Some(70_000))), (None, Some(70_000)));
        assert_eq!((of(false, None), of(false, Some(70_000))), (Some(10_000), Some(10_000)));
        assert_eq!(of(false, Some(500)), Some(500));
    }

    #[test]
    fn candidates_are_checked_round_robin() {
        let all =
            || [(1, 1_000), (2, 24), (3, 1), (4, 2_000), (5, 1)].map(|(id, of)| candidate(id, of)).into();
        let ids = |after| {
            let next_round: Vec<_> = next_round(all(), SubscriptionId(after));
            next_round.into_iter().map(|candidate| candidate.subscription.id.0).collect::<Vec<_>>()
        };
        assert_eq!(ids(0), [1, 2]);
        assert_eq!(ids(2), [3]);
        assert_eq!(ids(3), [4], "a topic over the limit is checked alone");
        assert_eq!(ids(4), [5, 1]);
    }
}
