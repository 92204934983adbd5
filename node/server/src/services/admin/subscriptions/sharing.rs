//! Replicated subscriptions: changes the active region, in which consumers receive messages.

use futures::StreamExt;
use meridian_model::TopicName;
use meridian_proto::admin as pb;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::{ErrorReason, Failure};

use super::{CONCURRENCY_MAX, FoundSubscription, Subscriptions};

impl Subscriptions {
    /// Makes this region the active one in every partition that has a leader. All partitions get the same epoch, so if
    /// two regions take over concurrently, the same one wins in all of them.
    pub(super) async fn take_over(
        &self,
        request: pb::TakeOverSubscriptionRequest,
    ) -> Result<pb::TakeOverSubscriptionResponse, Failure> {
        let topic = topic_name(&request.topic)?;
        let FoundSubscription { subscription, is_shared, partitions, .. } =
            self.known(&topic, &request.subscription).await?;
        if !is_shared {
            let why = format!(
                "subscription {:?} of topic {topic} is not replicated between regions",
                subscription.name
            );
            return Err(Failure::new(ErrorReason::Conflict, why));
        }
        let (topic, id) = (&topic, subscription.id);
        let cursors = futures::stream::iter(0..partitions)
            .map(|partition| async move { self.cursors.of_now(topic, partition, id).await });
        let epochs = cursors.buffered(CONCURRENCY_MAX).filter_map(|status| async move {
            status.ok().flatten().and_then(|status| status.shared).map(|shared| shared.epoch)
        });
        let above = epochs.fold(0, |highest, epoch| async move { highest.max(epoch) }).await;
        let taken = futures::stream::iter(0..partitions).map(|partition| async move {
            (partition, self.cursors.take_over(topic, partition, id, above).await)
        });
        let taken: Vec<(u32, Result<u64, Failure>)> = taken.buffered(CONCURRENCY_MAX).collect().await;
        let begun = taken.iter().filter_map(|(_, taken)| taken.as_ref().ok()).max().copied();
        match (begun, taken.first()) {
            (None, Some((_, Err(failure)))) => Err(failure.clone()),
            (epoch, _) => Ok(pb::TakeOverSubscriptionResponse {
                epoch: epoch.unwrap_or(above),
                pending_partitions: taken
                    .iter()
                    .filter(|(_, taken)| taken.is_err())
                    .map(|(of, _)| *of)
                    .collect(),
            }),
        }
    }

    /// Rejects an update that changes `replicated`, which is fixed at creation.
    pub(super) fn check_shared(
        &self,
        topic: &TopicName,
        name: &str,
        requested: Option<bool>,
    ) -> Result<(), Failure> {
        let is_shared = self.admin.with_state(|machine| {
            machine.subscription(topic, name).map(|_| machine.subscription_birth(topic, name).is_some())
        })?;
        match requested.zip(is_shared) {
            Some((requested, is_shared)) if requested != is_shared => {
                let why =
                    format!("cannot be changed after subscription {name:?} of topic {topic} is created");
                Err(Failure::invalid("replicated", why))
            }
            _ => Ok(()),
        }
    }
}
