//! Lists, moves and promotes the home regions of tenants, and resolves orphaned topics.

use meridian_access::Caller;
use meridian_control::{ControlChange, ControlMachine, HomeAction, TenantHome};
use meridian_model::access::Resource;
use meridian_model::feature::Feature;
use meridian_proto::admin as pb;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::{ErrorReason, Failure};

use super::super::or_default;
use super::super::visibility::Visibility;
use super::{GeoAdmin, region};

impl GeoAdmin {
    pub(super) async fn homes(&self, caller: &Caller) -> Result<pb::ListHomesResponse, Failure> {
        let looking = self.admin.look_now(|machine| {
            let region = machine.region().map(ToString::to_string).unwrap_or_default();
            let mut visible = Visibility::new(caller, machine);
            (region, machine.homes().filter_map(|home| visible_part(machine, home, &mut visible)).collect())
        });
        let ((region, homes), control_index) = looking.await?;
        Ok(pb::ListHomesResponse { region, homes, control_index, next_page_token: String::new() })
    }

    pub(super) async fn transfer_home(
        &self,
        request: pb::MoveHomeRequest,
    ) -> Result<pb::MoveHomeResponse, Failure> {
        let heir = region("to_region", &request.to_region)?;
        let tenant = or_default(request.tenant);
        let (home, control_index) =
            self.act_on_home(&tenant, HomeAction::HandTo(heir), request.request_id).await?;
        Ok(pb::MoveHomeResponse { home, control_index })
    }

    pub(super) async fn promote(
        &self,
        request: pb::PromoteHomeRequest,
    ) -> Result<pb::PromoteHomeResponse, Failure> {
        let tenant = or_default(request.tenant);
        let (home, control_index) =
            self.act_on_home(&tenant, HomeAction::Promote, request.request_id).await?;
        Ok(pb::PromoteHomeResponse { home, control_index })
    }

    async fn act_on_home(
        &self,
        tenant: &str,
        act: HomeAction,
        request_id: String,
    ) -> Result<(Option<pb::TenantHome>, u64), Failure> {
        let change = ControlChange::ActOnHome { tenant: tenant.to_owned(), act, request_id };
        let control_index = self.admin.change(change).await?.index;
        let home =
            self.admin.with_state(|machine| machine.home(tenant).map(|home| to_wire(machine, home)))?;
        Ok((home, control_index))
    }

    pub(super) async fn settle(
        &self,
        request: pb::SettleOrphanedTopicRequest,
    ) -> Result<pb::SettleOrphanedTopicResponse, Failure> {
        let (topic, adopt, request_id) = (topic_name(&request.topic)?, request.adopt, request.request_id);
        let finalized = self.admin.control.feature_level().allows(Feature::TopicIds);
        if !finalized && self.admin.with_state(|machine| machine.is_held(&topic))? {
            let why = format!(
                "orphaned topic {topic} can be adopted or dropped only at feature level {}: \
                 run `meridian upgrade finalize`",
                Feature::TopicIds.level()
            );
            return Err(Failure::new(ErrorReason::Conflict, why));
        }
        let changed = self.admin.change(ControlChange::SettleOrphan { topic, adopt, request_id }).await?;
        Ok(pb::SettleOrphanedTopicResponse { control_index: changed.index })
    }
}

/// A home as a caller sees it, or `None` if the caller has no grant in its tenant.
fn visible_part(
    machine: &ControlMachine,
    known: &TenantHome,
    visible: &mut Visibility<'_>,
) -> Option<pb::TenantHome> {
    let tenant = [known.tenant.as_str()];
    let mut home = visible.sees(&tenant).then(|| to_wire(machine, known))?;
    if !Resource::new(&tenant).is_ok_and(|tenant| visible.sees_all_of(&tenant)) {
        // A misfit can name any namespace or topic of the tenant.
        home.misfits.clear();
        home.orphaned_topics.retain(|name| topic_name(name).is_ok_and(|topic| visible.sees_topic(&topic)));
    }
    Some(home)
}

fn to_wire(machine: &ControlMachine, known: &TenantHome) -> pb::TenantHome {
    pb::TenantHome {
        tenant: known.tenant.clone(),
        home: known.at.home.to_string(),
        epoch: known.at.epoch,
        version: known.at.version,
        heir: known.heir.as_ref().map(ToString::to_string).unwrap_or_default(),
        misfits: known.misfit_messages(),
        orphaned_topics: machine.orphans(&known.tenant).map(|name| name.resource()).collect(),
    }
}
