//! Creates, describes, lists, updates and deletes topics, and adds partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_access::Caller;
use meridian_cluster::control_plane::Changed;
use meridian_cluster::routing::Leader;
use meridian_control::{ControlChange, ControlMachine};
use meridian_model::limits::{DELAY_MS_MAX, NAME_BYTES_MAX};
use meridian_model::topology::{DeliveryPolicy, Topic};
use meridian_model::{NodeId, TopicName};
use meridian_proto::admin as pb;
use meridian_proto::requests::{self, topic_name};
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::time::Instant;

use super::visibility::Visibility;
use super::{Admin, or_default, page_of};

/// How long a call waits for partitions to elect leaders or apply a change before it reports them as pending.
const LEADERS_MAX: Duration = Duration::from_secs(10);
/// How long to wait for the nodes of a newly formed cluster to register.
const NODES_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REPLICATION_DEFAULT: u32 = 3;
/// How often an update of the delivery policy alone is tried while other changes of the topic overtake it.
const UPDATE_ATTEMPTS_MAX: u32 = 5;

/// Suffix of the request id for the second step of a creation, which sets the delivery policy. A retry repeats both
/// steps, and each is deduplicated by its own id.
const SECOND_STEP: &str = "+delivery";

/// Validates the second step of a creation before the first is taken.
fn check_delivery(delivery: DeliveryPolicy, request_id: &str) -> Result<(), Failure> {
    if let Some(field) = delivery.wrong_field() {
        let why = format!("must be between 1 and {DELAY_MS_MAX} ms; omit it to use the default");
        return Err(Failure::invalid(field, why));
    }
    let max = NAME_BYTES_MAX - SECOND_STEP.len();
    match delivery != DeliveryPolicy::default() && request_id.len() > max {
        true => Err(Failure::invalid("request_id", format!("the limit is {max} bytes"))),
        false => Ok(()),
    }
}

/// A topic with its own delivery policy and the effective one.
struct TopicView {
    topic: Topic,
    own: DeliveryPolicy,
    in_force: DeliveryPolicy,
}

impl TopicView {
    fn of(machine: &ControlMachine, name: &TopicName) -> Option<Self> {
        let (own, in_force) = (machine.own_delivery(name), machine.delivery(name));
        machine.topic(name).cloned().map(|topic| Self { topic, own, in_force })
    }
}

pub(super) fn missing(name: &TopicName) -> Failure {
    Failure::new(ErrorReason::NotFound, format!("topic {name} does not exist")).with("field", "topic")
}

fn seed() -> u128 {
    let draw = || u128::from(meridian_raft::runtime::next_random());
    draw() << 64 | draw()
}

impl Admin {
    pub(super) async fn create(
        &self,
        request: pb::CreateTopicRequest,
    ) -> Result<pb::CreateTopicResponse, Failure> {
        let name = topic_name(&request.topic)?;
        let replication = match request.replication {
            0 => self.default_replication().await?,
            given => given,
        };
        let (retention, delivery) =
            (requests::retention(request.retention), requests::delivery(request.delivery));
        check_delivery(delivery, &request.request_id)?;
        let change = ControlChange::CreateTopic {
            name: name.clone(),
            partitions: request.partitions.max(1),
            replication,
            retention,
            seed: seed(),
            request_id: request.request_id.clone(),
        };
        let mut changed = self.change(change).await?;
        if delivery != DeliveryPolicy::default() {
            let request_id = match request.request_id.as_str() {
                "" => String::new(),
                id => format!("{id}{SECOND_STEP}"),
            };
            changed = self.update_delivery(&name, delivery, None, &request_id).await?;
        }
        let pending_partitions = self.await_leaders(&name).await;
        let topic = self.changed_topic(&name)?;
        Ok(pb::CreateTopicResponse { topic: Some(topic), control_index: changed.index, pending_partitions })
    }

    /// The default replication factor, limited to the number of nodes. In a newly formed cluster this waits for the
    /// nodes to register, so that the first topic does not get fewer replicas. If they do not register in time, the
    /// creation is refused later.
    async fn default_replication(&self) -> Result<u32, Failure> {
        let deadline = Instant::now() + NODES_MAX;
        loop {
            let (registered, _) = self.look_now(|machine| machine.nodes().count()).await?;
            let usual = REPLICATION_DEFAULT.min(self.control.member_count().max(registered).max(1) as u32);
            if registered as u32 >= usual || Instant::now() >= deadline {
                return Ok(usual);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until every partition has a leader. Returns the partitions that have none at the deadline.
    async fn await_leaders(&self, name: &TopicName) -> Vec<u32> {
        let deadline = Instant::now() + LEADERS_MAX;
        loop {
            let placements =
                self.with_state(|machine| machine.topic(name).map(|topic| topic.partitions.clone()));
            let placements = placements.ok().flatten().unwrap_or_default();
            let without = (0u32..).zip(&placements).filter(|(_, placement)| {
                self.routing.registry.get(placement.group).is_none_or(|group| group.leader().is_none())
                    && self.routing.leader_of(placement) == Leader::Unknown
                    || placement.replicas.iter().any(|replica| replica.node == self.routing.own)
                        && self.routing.registry.get(placement.group).is_none()
            });
            let pending: Vec<u32> = without.map(|(number, _)| number).collect();
            if pending.is_empty() && !placements.is_empty() || Instant::now() >= deadline {
                return pending;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn describe(&self, name: &str) -> Result<pb::GetTopicResponse, Failure> {
        let name = topic_name(name)?;
        let looking = self.look_now(|machine| TopicView::of(machine, &name));
        let (found, control_index) = looking.await?;
        let view = found.ok_or_else(|| missing(&name).with("control_index", control_index))?;
        Ok(pb::GetTopicResponse { topic: Some(self.topic_to_wire(&view)), control_index })
    }

    pub(super) async fn list(
        &self,
        caller: &Caller,
        request: pb::ListTopicsRequest,
    ) -> Result<pb::ListTopicsResponse, Failure> {
        let tenant = or_default(request.tenant);
        let looking = self.look_now(|machine| {
            let mut visible = Visibility::new(caller, machine);
            let fits = |topic: &&Topic| {
                topic.name.tenant() == tenant
                    && (request.namespace.is_empty() || topic.name.namespace() == request.namespace)
                    && visible.sees_topic(&topic.name)
            };
            let found = machine.topics().filter(fits).filter_map(|topic| TopicView::of(machine, &topic.name));
            found.map(|view| (view.topic.name.resource(), view)).collect::<BTreeMap<_, _>>()
        });
        let (found, control_index) = looking.await?;
        let (views, next_page_token) = page_of(found, request.page_size, &request.page_token);
        let topics = views.iter().map(|view| self.topic_to_wire(view)).collect();
        Ok(pb::ListTopicsResponse { topics, next_page_token, control_index })
    }

    pub(super) async fn update(
        &self,
        request: pb::UpdateTopicRequest,
    ) -> Result<pb::UpdateTopicResponse, Failure> {
        let name = topic_name(&request.topic)?;
        let expected_version = requests::expected_version(&request.etag)?;
        let request_id = request.request_id;
        let (retention, delivery) =
            (requests::retention(request.retention), requests::delivery(request.delivery));
        let changed = if request.delivery.is_none() {
            let name = name.clone();
            self.change(ControlChange::UpdateTopic { name, retention, expected_version, request_id }).await?
        } else if request.retention.is_none() {
            self.update_delivery(&name, delivery, expected_version, &request_id).await?
        } else {
            let name = name.clone();
            let change =
                ControlChange::ConfigureTopic { name, retention, delivery, expected_version, request_id };
            self.change(change).await?
        };
        let pending_partitions = self.await_policy(&name, changed.index).await;
        let topic = Some(self.changed_topic(&name)?);
        Ok(pb::UpdateTopicResponse { topic, control_index: changed.index, pending_partitions })
    }

    /// Changes the delivery policy and keeps the retention. The command sets both, so it is conditional on the version
    /// whose retention it carries. Without an `etag` from the caller, a conflict leads to another attempt.
    async fn update_delivery(
        &self,
        name: &TopicName,
        delivery: DeliveryPolicy,
        etag: Option<u64>,
        first_id: &str,
    ) -> Result<Changed, Failure> {
        let (mut attempt, mut request_id) = (1, first_id.to_owned());
        loop {
            let looking =
                self.look_now(|machine| machine.topic(name).map(|topic| (topic.retention, topic.version)));
            let (retention, version) = looking.await?.0.unwrap_or_default();
            let (name, expected_version) = (name.clone(), etag.or(Some(version)));
            let change =
                ControlChange::ConfigureTopic { name, retention, delivery, expected_version, request_id };
            let outcome = self.change(change).await;
            // A refusal is remembered under its request id, so each attempt has its own, which a retry repeats.
            attempt += 1;
            request_id = if first_id.is_empty() { String::new() } else { format!("{first_id}+{attempt}") };
            let is_conflict =
                outcome.as_ref().is_err_and(|failure| failure.reason() == ErrorReason::Conflict);
            let may_repeat =
                etag.is_none() && attempt <= UPDATE_ATTEMPTS_MAX && request_id.len() <= NAME_BYTES_MAX;
            if !(is_conflict && may_repeat) {
                return outcome;
            }
        }
    }

    /// Waits until the partitions with a local replica have applied the change. Returns those that have not at the
    /// deadline.
    async fn await_policy(&self, name: &TopicName, index: u64) -> Vec<u32> {
        let deadline = Instant::now() + LEADERS_MAX;
        loop {
            let current = self.with_state(|machine| {
                machine.topic(name).cloned().map(|topic| (topic, machine.delivery(name)))
            });
            let Some((topic, delivery)) = current.ok().flatten() else { return Vec::new() };
            let pending = (0u32..).zip(&topic.partitions).filter(|(_, placement)| {
                let group = self.routing.registry.get(placement.group);
                let follows = group.and_then(|group| {
                    group.view().partition(|machine| {
                        let (has, wanted) = (machine.policy(), (topic.retention, delivery));
                        machine.control_index() >= index || (has.retention, has.delivery) == wanted
                    })
                });
                follows == Some(false)
            });
            let pending: Vec<u32> = pending.map(|(number, _)| number).collect();
            if pending.is_empty() || Instant::now() >= deadline {
                return pending;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn grow(
        &self,
        request: pb::AddPartitionsRequest,
    ) -> Result<pb::AddPartitionsResponse, Failure> {
        let name = topic_name(&request.topic)?;
        let (total, request_id) = (request.total, request.request_id);
        let change = ControlChange::AddPartitions { name: name.clone(), total, seed: seed(), request_id };
        let changed = self.change(change).await?;
        self.await_leaders(&name).await;
        let warning = "keys re-route: new messages with a given key may go to a different partition than before, \
                       and order is guaranteed only within a partition";
        let topic = Some(self.changed_topic(&name)?);
        Ok(pb::AddPartitionsResponse { topic, control_index: changed.index, warning: warning.into() })
    }

    pub(super) async fn delete(
        &self,
        request: pb::DeleteTopicRequest,
    ) -> Result<pb::DeleteTopicResponse, Failure> {
        let name = topic_name(&request.topic)?;
        let change = ControlChange::DeleteTopic { name: name.clone(), request_id: request.request_id };
        let changed = self.change(change).await?;
        let deadline = Instant::now() + LEADERS_MAX;
        loop {
            let pending = self.with_state(|machine| {
                machine.topic(&name).is_some_and(|topic| topic.deleting && topic.version == changed.index)
            })?;
            if !pending || Instant::now() >= deadline {
                return Ok(pb::DeleteTopicResponse { control_index: changed.index, pending });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes a topic after a change. If it has been deleted since, the change still succeeded.
    fn changed_topic(&self, name: &TopicName) -> Result<pb::Topic, Failure> {
        let found = self.with_state(|machine| TopicView::of(machine, name))?;
        let gone = || pb::Topic { topic: name.resource(), deleting: true, ..Default::default() };
        Ok(found.map_or_else(gone, |view| self.topic_to_wire(&view)))
    }

    fn topic_to_wire(&self, TopicView { topic, own, in_force }: &TopicView) -> pb::Topic {
        let partitions = (0u32..).zip(&topic.partitions).map(|(partition, placement)| pb::Partition {
            partition,
            group: placement.group.0,
            log_id: placement.log.0.to_vec().into(),
            replica_nodes: placement.replicas.iter().map(|replica| replica.node.0).collect(),
            leader_node: match self.routing.leader_for_clients(placement) {
                Leader::Here => Some(self.routing.own.0),
                Leader::Elsewhere(NodeId(node)) => Some(node),
                Leader::Unknown => None,
            },
        });
        pb::Topic {
            topic: topic.name.resource(),
            replication: topic.replication,
            retention: Some(pb::Retention { age_ms: topic.retention.age_ms, bytes: topic.retention.bytes }),
            partitions: partitions.collect(),
            etag: topic.version.to_string(),
            deleting: topic.deleting,
            delivery: Some(requests::delivery_to_wire(*own)),
            delivery_in_force: Some(requests::delivery_to_wire(*in_force)),
        }
    }
}
