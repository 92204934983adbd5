//! Publishes the gate's audit events, and creates their topic when it is missing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_access::Gate;
use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::failures::of_control;
use meridian_control::{ControlChange, ControlMachine};
use meridian_model::TopicName;
use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind};
use meridian_model::topology::Retention;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::publish_service_server::PublishService;
use meridian_proto::v1::{
    ErrorReason, Failure, PlainMessage, PlainMessages, PublishRequest, publish_request,
};
use meridian_publish::SystemPublisher;
use meridian_publish::service::Publish;
use meridian_raft::runtime::next_random;

/// The retention with which the topic is created: 30 days, and at most 1 GiB.
const RETENTION: Retention = Retention { age_ms: Some(30 * 24 * 3_600_000), bytes: Some(1 << 30) };
/// The topic's replication factor, if the cluster has that many nodes.
const REPLICATION: usize = 3;
/// Timeout of one change of the control state, and of one publish.
const STEP_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// Moves audit events from the gate's queues to the audit topic.
pub(crate) struct AuditPublisher {
    pub(crate) gate: Arc<Gate>,
    /// The value of `auth.audit_topic`.
    pub(crate) topic: String,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) publish: Publish,
}

/// The changes that create what is missing of the topic, its namespace and its tenant.
fn creations(machine: &ControlMachine, topic: &TopicName, members: usize) -> Vec<ControlChange> {
    let mut changes = Vec::new();
    if machine.topic(topic).is_some() {
        return changes;
    }
    let (tenant, namespace) = (topic.tenant(), topic.namespace());
    if !machine.tenants().any(|known| known.name == tenant) {
        changes.push(ControlChange::CreateTenant { name: tenant.into(), request_id: String::new() });
        changes.extend(removal_of_defaults(machine, tenant));
    }
    if !machine.namespaces(tenant).any(|known| known.name == namespace) {
        let (tenant, name) = (tenant.into(), namespace.into());
        changes.push(ControlChange::CreateNamespace { tenant, name, request_id: String::new() });
    }
    changes.push(ControlChange::CreateTopic {
        name: topic.clone(),
        partitions: 1,
        // Members that have not registered yet count, so that a new cluster does not settle for fewer replicas.
        replication: machine.nodes().count().max(members).clamp(1, REPLICATION) as u32,
        retention: RETENTION,
        seed: u128::from(next_random()) << 64 | u128::from(next_random()),
        request_id: String::new(),
    });
    changes
}

/// The change that removes the default quotas from a tenant that is created for the audit topic. They are meant for
/// users' tenants, and could stop the audit. `None` if there are no defaults.
fn removal_of_defaults(machine: &ControlMachine, tenant: &str) -> Option<ControlChange> {
    let has_default =
        |kind: &QuotaKind| machine.quota(&QuotaKey { resource: Resource::CLUSTER, kind: *kind }).is_some();
    let changes: Vec<_> = QuotaKind::ALL.into_iter().filter(has_default).map(|kind| (kind, None)).collect();
    let resource = Resource::new(&[tenant]).ok()?;
    (!changes.is_empty()).then(|| ControlChange::SetQuotas { resource, changes, request_id: String::new() })
}

impl AuditPublisher {
    /// Publishes forever. A batch is retried until it is stored; meanwhile the queues fill and then drop new events.
    pub(crate) async fn run(self) {
        loop {
            let events = self.gate.audit().take().await;
            let (mut pause, mut has_warned) = (RETRY_AFTER_MIN, false);
            while let Err(failure) = self.store(&events).await {
                // Failures are normal while a cluster forms or elects leaders, so only one that lasts is reported.
                if pause == RETRY_AFTER_MAX {
                    self.gate.audit().count_publish_failure();
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(topic = %self.topic, why = %failure.message, "cannot publish audit events");
                    }
                }
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(RETRY_AFTER_MAX);
            }
            if has_warned {
                tracing::info!(topic = %self.topic, "audit events are published again");
            }
        }
    }

    async fn store(&self, events: &[Bytes]) -> Result<(), Failure> {
        self.create_topic().await?;
        let message = |body: &Bytes| PlainMessage { body: body.clone(), ..Default::default() };
        let messages = PlainMessages { messages: events.iter().map(message).collect(), ..Default::default() };
        let mut request = tonic::Request::new(PublishRequest {
            topic: self.topic.clone(),
            partition: Some(0),
            payload: Some(publish_request::Payload::Messages(messages)),
            ..Default::default()
        });
        request.extensions_mut().insert(SystemPublisher);
        match tokio::time::timeout(STEP_MAX, self.publish.publish(request)).await {
            Ok(published) => published.map(drop).map_err(|status| Failure::from_status(&status)),
            Err(_) => Err(Failure::new(ErrorReason::Indeterminate, "the publish timed out")),
        }
    }

    async fn create_topic(&self) -> Result<(), Failure> {
        let (topic, members) = (topic_name(&self.topic)?, self.control.member_count());
        let missing = self.control.with_state(|machine| creations(machine, &topic, members));
        let not_ready = || Failure::new(ErrorReason::Unavailable, "this node does not know the cluster yet");
        for change in missing.ok_or_else(not_ready)? {
            // Another node may have been first.
            if let Err(error) = self.control.change(change, STEP_MAX).await
                && of_control(&error).reason() != ErrorReason::AlreadyExists
            {
                return Err(of_control(&error));
            }
        }
        Ok(())
    }
}
