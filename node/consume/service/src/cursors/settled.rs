//! Asks the leader of a partition which messages of a subscription are settled.

use std::time::Duration;

use meridian_model::{GroupId, NodeId, Offset, Place, SubscriptionId, TopicName, UnixMs};
use meridian_proto::internal as pb;
use meridian_proto::v1::{DeliveredRange, ErrorReason, Failure};

use super::{LeaderError, PartitionCursors};

/// Timeout of the query. It is short because the outcomes of acks in other partitions wait for it.
const SETTLED_MAX: Duration = Duration::from_secs(2);

impl PartitionCursors {
    /// Checks with a linearizable read whether the first message of each range is settled. Returns `None` if the leader
    /// does not know the subscription or runs a release without this query.
    pub(crate) async fn settled(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
        messages: &[DeliveredRange],
    ) -> Result<Option<pb::SettledMessages>, Failure> {
        let ask = |leader, group| self.ask_settled(leader, group, id, messages);
        let answer =
            tokio::time::timeout(SETTLED_MAX, self.at_leader(topic, partition, id, SETTLED_MAX, ask)).await;
        answer.unwrap_or_else(|_| {
            let label = self.label(topic, partition, id);
            let why = format!("no leader of the partition answered in time; try again ({label})");
            Err(Failure::new(ErrorReason::Unavailable, why))
        })
    }

    async fn ask_settled(
        &self,
        leader: NodeId,
        group: GroupId,
        id: SubscriptionId,
        messages: &[DeliveredRange],
    ) -> Result<Option<pb::SettledMessages>, LeaderError> {
        if leader == self.routing.own {
            return self.settled_here(group, id, messages).await;
        }
        let request = pb::GetStandingRequest {
            from_node: self.routing.own.0,
            group: group.0,
            subscription: id.0,
            with_bytes: false,
            messages: messages.to_vec(),
        };
        Ok(self.ask_there(leader, request).await?.settled)
    }

    pub(super) async fn settled_here(
        &self,
        group: GroupId,
        id: SubscriptionId,
        messages: &[DeliveredRange],
    ) -> Result<Option<pb::SettledMessages>, LeaderError> {
        let group = self.led(group)?;
        group.linearizable(SETTLED_MAX).await.map_err(|_| LeaderError::NotLeader(None))?;
        let place = |range: &DeliveredRange| Place {
            deliver_at: UnixMs(range.deliver_at_ms),
            offset: Offset(range.from),
        };
        let found = group.view().partition(|machine| {
            machine.subscription(id).map(|view| pb::SettledMessages {
                seek_epoch: view.seek_epoch(),
                settled: messages.iter().map(|range| view.is_settled(place(range))).collect(),
                only_acks: view.outbox().next().is_none() && view.expired() == 0 && view.dropped().is_none(),
            })
        });
        Ok(found.flatten())
    }
}
