//! Serves one `Acknowledge` or `ModifyDeadline` call.
//!
//! It validates the ack ids, routes each to the node that issued it, and reports an outcome for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_cluster::failures::catch_up;
use meridian_cluster::resource::Resource;
use meridian_model::{NodeId, TopicName};
use meridian_net::call_outcome::never_sent;
use meridian_proto::internal::SettledMessages;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;
use meridian_proto::v1::{AcknowledgeRequest, DeliveredRange, ErrorReason, Failure, ModifyDeadlineRequest};

use super::ack_id::{AckId, Scope};
use super::owner::forwarded_for;
use super::puller::Verdict;
use crate::failures::{labelled, partition_label, subscription_label};
use crate::service::Subscribe;

/// Maximum number of ack ids per call.
const ACK_IDS_MAX: usize = 4_096;
/// Timeout for a call forwarded to the node that issued an id.
const FORWARD_MAX: Duration = Duration::from_secs(10);

/// The ids that are refused. All others took effect.
type Refused = BTreeMap<AckId, Failure>;

/// The topic and the subscription that a call names.
type Named = (TopicName, Scope);

/// One `Acknowledge` or `ModifyDeadline` call.
pub(crate) struct SettleCall<'a> {
    pub(crate) service: &'a Subscribe,
    pub(crate) verdict: Verdict,
    /// The request's topic. If it or `subscription` is empty, ids are not checked against them, because release 0.1
    /// ignored both.
    pub(crate) topic: String,
    pub(crate) subscription: String,
    pub(crate) may_forward: bool,
    /// The caller. `None` without authentication.
    pub(crate) principal: Option<Arc<str>>,
}

impl SettleCall<'_> {
    /// Returns the refused ids by their index in `ack_ids`. After an error no id took effect.
    pub(crate) async fn run(self, ack_ids: &[Bytes]) -> Result<BTreeMap<u32, Failure>, Failure> {
        let resource = Resource::topic(&self.topic).subscription(&self.subscription);
        if ack_ids.len() > ACK_IDS_MAX {
            let why = format!("{} ack ids exceed the limit of {ACK_IDS_MAX} per call", ack_ids.len());
            return Err(resource.label(Failure::invalid("ack_ids", why)));
        }
        let ids: Vec<Option<AckId>> = ack_ids.iter().map(|id| AckId::decode(id)).collect();
        let scope = self.scope(&ids).await.map_err(|failure| resource.label(failure))?;
        let (mut by_node, mut refused) = (BTreeMap::<NodeId, Vec<AckId>>::new(), Refused::new());
        // A duplicated id takes effect once.
        for id in ids.iter().flatten().copied().collect::<BTreeSet<_>>() {
            if let Some((topic, _)) = scope.as_ref().filter(|(_, scope)| id.is_outside(*scope)) {
                let name = &self.subscription;
                let why = format!("not an id issued by Pull for subscription {name:?} of topic {topic}");
                refused.insert(id, Failure::invalid("ack_ids", why));
            } else {
                by_node.entry(id.node).or_default().push(id);
            }
        }
        let at_nodes = by_node.into_iter().map(|(node, ids)| self.at_node(node, scope.as_ref(), ids));
        refused.extend(join_all(at_nodes).await.into_iter().flatten());
        let outcome = |id: &Option<AckId>| match id {
            Some(id) => refused.get(id).cloned(),
            None => Some(Failure::invalid("ack_ids", "not an id issued by Pull")),
        };
        Ok((0..).zip(&ids).filter_map(|(index, id)| Some((index, resource.label(outcome(id)?)))).collect())
    }

    /// Resolves the subscription that the call names. An id outside its scope may belong to a newer incarnation, so
    /// this node then refreshes its metadata.
    async fn scope(&self, ids: &[Option<AckId>]) -> Result<Option<Named>, Failure> {
        if self.topic.is_empty() || self.subscription.is_empty() {
            return Ok(None);
        }
        let topic = topic_name(&self.topic)?;
        let (scope, _) = self.service.find(&topic, &self.subscription).await?;
        if !ids.iter().flatten().any(|id| id.is_outside(scope)) {
            return Ok(Some((topic, scope)));
        }
        catch_up(&self.service.channels.routing.control).await?;
        let (scope, _) = self.service.find(&topic, &self.subscription).await?;
        Ok(Some((topic, scope)))
    }

    async fn at_node(&self, node: NodeId, named: Option<&Named>, ids: Vec<AckId>) -> Refused {
        let refused: Refused = if node == self.service.channels.links.own() {
            let principal = self.principal.as_deref();
            let operations = ids.iter().map(|id| self.service.pullers.apply(self.verdict, *id, principal));
            let outcomes = join_all(operations).await;
            ids.into_iter().zip(outcomes).filter_map(|(id, outcome)| Some((id, outcome.err()?))).collect()
        } else {
            match self.forward(node, &ids).await {
                Ok(refused) => return refused,
                Err(failure) => ids.into_iter().map(|id| (id, failure.clone())).collect(),
            }
        };
        match (self.verdict, named) {
            (Verdict::Ack, Some(named)) => self.verify(named, refused).await,
            (Verdict::Ack, None) => {
                let recent = self.service.pullers.acked.lock();
                refused.into_iter().filter(|(id, _)| !recent.contains(id)).collect()
            }
            (Verdict::Nack | Verdict::Extend, _) => refused,
        }
    }

    /// Forwards ids to the node that issued them. An error applies to every id.
    async fn forward(&self, node: NodeId, ids: &[AckId]) -> Result<Refused, Failure> {
        let unreachable = || {
            let why = format!("the message was pulled from {node}, which is unreachable; try again");
            let why = match self.topic.is_empty() || self.subscription.is_empty() {
                true => why,
                false => format!("{why} ({})", subscription_label(&self.topic, &self.subscription)),
            };
            Failure::new(ErrorReason::Unavailable, why)
        };
        let channel = self.service.channels.links.channel(node).ok().filter(|_| self.may_forward);
        let mut client = SubscribeServiceClient::new(channel.ok_or_else(unreachable)?);
        let (topic, subscription) = (self.topic.clone(), self.subscription.clone());
        let (verdict, ack_ids) = (self.verdict, ids.iter().map(AckId::encode).collect());
        let principal = self.principal.as_deref();
        let call = async move {
            if verdict == Verdict::Ack {
                let request = AcknowledgeRequest { topic, subscription, ack_ids };
                return client
                    .acknowledge(forwarded_for(request, principal))
                    .await
                    .map(|answer| answer.into_inner().refused);
            }
            let request =
                ModifyDeadlineRequest { topic, subscription, ack_ids, nack: verdict == Verdict::Nack };
            client
                .modify_deadline(forwarded_for(request, principal))
                .await
                .map(|answer| answer.into_inner().refused)
        };
        match tokio::time::timeout(FORWARD_MAX, call).await {
            Ok(Ok(refused)) => {
                let by_id = |(index, failure): (u32, Failure)| Some((*ids.get(index as usize)?, failure));
                Ok(refused.into_iter().filter_map(by_id).collect())
            }
            Ok(Err(status)) if never_sent(&status) => Err(unreachable()),
            Ok(Err(status)) => Err(Failure::told_by(&status).unwrap_or_else(|| verdict.unanswered())),
            Err(_) => Err(verdict.unanswered()),
        }
    }

    /// Checks refused acks against the partitions' state: they may be repetitions, or their response was lost.
    async fn verify(&self, named: &Named, refused: Refused) -> Refused {
        let (checked, mut left): (Refused, Refused) =
            refused.into_iter().partition(|(id, _)| id.has_checksum());
        let mut by_partition = BTreeMap::<u32, Vec<(AckId, Failure)>>::new();
        for (id, failure) in checked {
            by_partition.entry(id.partition).or_default().push((id, failure));
        }
        let partitions =
            by_partition.into_iter().map(|(partition, acks)| self.verify_in(named, partition, acks));
        left.extend(join_all(partitions).await.into_iter().flatten());
        left
    }

    async fn verify_in(
        &self,
        (topic, scope): &Named,
        partition: u32,
        acks: Vec<(AckId, Failure)>,
    ) -> Refused {
        let messages: Vec<DeliveredRange> = acks.iter().map(|(id, _)| id.range()).collect();
        let stored = self.service.cursors.settled(topic, partition, scope.subscription, &messages).await;
        let recent = self.service.pullers.acked.lock();
        let outcomes = acks.into_iter().enumerate().filter_map(|(index, (id, refusal))| {
            let was_acked = recent.contains(&id);
            let outcome = match &stored {
                Ok(Some(stored)) => by_stored(stored, index, &id, was_acked, refusal).map_err(|failure| {
                    labelled(failure, &partition_label(topic, partition, &self.subscription))
                }),
                _ if was_acked => Ok(()),
                Ok(None) => Err(refusal),
                Err(_) if refusal.retryable => Err(Verdict::Ack.unanswered()),
                Err(unasked) => Err(unasked.clone()),
            };
            Some((id, outcome.err()?))
        });
        outcomes.collect()
    }
}

/// The outcome of a refused ack, which is the `index`th message of `stored`.
fn by_stored(
    stored: &SettledMessages,
    index: usize,
    id: &AckId,
    was_acked: bool,
    refusal: Failure,
) -> Result<(), Failure> {
    if stored.seek_epoch != id.seek_epoch {
        let why = format!("a seek moved the subscription after message {} was pulled", id.offset);
        return Err(Failure::new(ErrorReason::StaleDelivery, why).with("current", stored.seek_epoch));
    }
    if stored.settled.get(index) != Some(&true) {
        return Err(refusal);
    }
    if was_acked || stored.only_acks {
        return Ok(());
    }
    let why = format!(
        "message {} will not be redelivered, but no ack with this id is known: it may have expired or been \
         dead-lettered",
        id.offset
    );
    Err(Failure::new(if refusal.retryable { ErrorReason::Indeterminate } else { refusal.reason() }, why))
}
