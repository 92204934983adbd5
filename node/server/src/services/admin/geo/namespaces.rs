//! Sets and reads the regions that a namespace is replicated to, and the regions where its data is allowed.

use std::time::Duration;

use meridian_control::{ControlChange, ControlMachine};
use meridian_model::link::NamespaceRegions;
use meridian_model::{GroupId, RegionSet};
use meridian_proto::admin as pb;
use meridian_proto::requests::expected_version;
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::time::Instant;

use super::super::or_default;
use super::{GeoAdmin, names, region_set};

/// How long a call waits for partitions to apply a change before it reports them as pending.
const APPLY_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl GeoAdmin {
    pub(super) async fn replicate(
        &self,
        request: pb::SetNamespaceRegionsRequest,
    ) -> Result<pb::SetNamespaceRegionsResponse, Failure> {
        let (tenant, namespace) = (or_default(request.tenant), or_default(request.namespace));
        let regions = region_set("regions", &request.regions)?;
        let read = |machine: &ControlMachine| machine.namespace_regions(&tenant, &namespace).cloned();
        let (known, _) = self.admin.look_now(read).await?;
        // Omitted fields keep the values that were read; the version check protects a concurrent change.
        let version_read = known.as_ref().map_or(0, |known| known.version);
        let expected_version = expected_version(&request.etag)?.or(Some(version_read));
        let allowed = match request.allowed {
            None => known.map_or(RegionSet::Everywhere, |known| known.allowed),
            Some(pb::AllowedRegions { everywhere: true, .. }) => RegionSet::Everywhere,
            Some(pb::AllowedRegions { regions, .. }) => region_set("allowed", &regions)?,
        };
        let change = ControlChange::SetNamespaceRegions {
            tenant: tenant.clone(),
            namespace: namespace.clone(),
            regions,
            allowed,
            expected_version,
            request_id: request.request_id,
        };
        let control_index = self.admin.change(change).await?.index;
        let pending_partitions = self.await_applied(&tenant, &namespace, control_index).await;
        let regions = Some(self.admin.with_state(|machine| to_wire(machine, &tenant, &namespace))?);
        Ok(pb::SetNamespaceRegionsResponse { regions, control_index, pending_partitions })
    }

    pub(super) async fn replicated(
        &self,
        request: pb::GetNamespaceRegionsRequest,
    ) -> Result<pb::GetNamespaceRegionsResponse, Failure> {
        let (tenant, namespace) = (or_default(request.tenant), or_default(request.namespace));
        let looking = self.admin.look_now(|machine| {
            let exists = machine.namespaces(&tenant).any(|known| known.name == namespace);
            exists.then(|| to_wire(machine, &tenant, &namespace))
        });
        let (found, control_index) = looking.await?;
        let missing = || {
            let why = format!("namespace {tenant}/{namespace} does not exist");
            Failure::new(ErrorReason::NotFound, why).with("field", "namespace")
        };
        Ok(pb::GetNamespaceRegionsResponse { regions: Some(found.ok_or_else(missing)?), control_index })
    }

    /// Waits until the local replicas have applied the change. Returns how many have not at the deadline.
    async fn await_applied(&self, tenant: &str, namespace: &str, index: u64) -> u32 {
        let deadline = Instant::now() + APPLY_MAX;
        loop {
            let groups =
                self.admin.with_state(|machine| groups_of(machine, tenant, namespace)).unwrap_or_default();
            let follows = |group: &GroupId| {
                let group = self.admin.routing.registry.get(*group)?;
                group.view().partition(|machine| machine.regions_control_index() >= index)
            };
            let pending = groups.iter().filter(|group| follows(group) == Some(false)).count() as u32;
            if pending == 0 || Instant::now() >= deadline {
                return pending;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The Raft groups of all partitions in a namespace.
fn groups_of(machine: &ControlMachine, tenant: &str, namespace: &str) -> Vec<GroupId> {
    let in_namespace = |topic: &&meridian_model::topology::Topic| {
        !topic.deleting && topic.name.tenant() == tenant && topic.name.namespace() == namespace
    };
    let topics = machine.topics().filter(in_namespace);
    topics.flat_map(|topic| &topic.partitions).map(|placement| placement.group).collect()
}

fn to_wire(machine: &ControlMachine, tenant: &str, namespace: &str) -> pb::NamespaceRegions {
    let configured = machine.namespace_regions(tenant, namespace);
    let nothing =
        NamespaceRegions { regions: RegionSet::only([]), allowed: RegionSet::Everywhere, version: 0 };
    let NamespaceRegions { regions, allowed, version } = configured.unwrap_or(&nothing);
    let allowed = names(allowed);
    pb::NamespaceRegions {
        tenant: tenant.to_owned(),
        namespace: namespace.to_owned(),
        regions: names(regions).unwrap_or_default(),
        allowed: Some(pb::AllowedRegions {
            everywhere: allowed.is_none(),
            regions: allowed.unwrap_or_default(),
        }),
        etag: version.to_string(),
    }
}
