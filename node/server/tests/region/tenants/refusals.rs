//! Produces the error reasons of permissions and quotas.

use meridian_proto::admin::Action;
use meridian_proto::v1::{ErrorReason, Failure};

use super::requests::{create_topic, set_quota};
use super::secured::Secured;

/// Each reason, how it was produced, and the failure.
pub(crate) async fn refusals() -> Vec<(ErrorReason, &'static str, Failure)> {
    let cluster = Box::pin(Secured::start()).await;
    let root = &cluster.root;
    root.tenant("acme", &[]).await;
    root.run(set_quota("acme", "topics", Some(0))).await;
    let admin = root.user("acme/admin", &[(Action::Administer, "acme")]).await;
    let (denied, exceeded) = (ErrorReason::PermissionDenied, ErrorReason::QuotaExceeded);
    vec![
        (denied, "a topic of another tenant", admin.refused(denied, create_topic("umbrella/prod/a")).await),
        (exceeded, "a topic beyond the quota", admin.refused(exceeded, create_topic("acme/prod/a")).await),
    ]
}
