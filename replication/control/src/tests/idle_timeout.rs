//! Idle timeouts of subscriptions.

use super::subscribing::subscribe;
use super::{Cluster, create, topic};
use crate::{ControlChange, SubscriptionSettings};

pub(super) fn idle_timeout(idle_ms_max: Option<u64>) -> ControlChange {
    ControlChange::SetNamespaceIdling { tenant: "default".into(), namespace: "default".into(), idle_ms_max }
}

#[test]
fn subscription_idle_timeout_overrides_the_namespace_default() {
    let mut cluster = Cluster::formed();
    cluster.ok(create("t", 1, 1, ""));
    cluster.ok(subscribe("t", "silent", ""));
    cluster.ok(subscribe("t", "own", ""));
    let settings = SubscriptionSettings { idle_ms_max: Some(7), ..SubscriptionSettings::default() };
    cluster.ok(ControlChange::UpdateSubscription {
        topic: topic("t"),
        name: "own".into(),
        settings: Box::new(settings),
        expected_version: None,
        request_id: String::new(),
    });
    let idle = |cluster: &Cluster| {
        ["silent", "own"].map(|name| {
            let known = cluster.machine.subscription(&topic("t"), name).expect("is there");
            cluster.machine.idle_ms_max(known)
        })
    };
    assert_eq!(idle(&cluster), [None, Some(7)]);
    cluster.ok(idle_timeout(Some(300)));
    cluster.ok(idle_timeout(Some(300)));
    assert_eq!(idle(&cluster), [Some(300), Some(7)]);
    assert_eq!(cluster.reason(idle_timeout(Some(0))), "INVALID_ARGUMENT");
    assert_eq!(cluster.restored(), cluster.machine);
    cluster.ok(idle_timeout(None));
    assert_eq!(idle(&cluster), [None, Some(7)]);
}

#[test]
fn idle_timeout_is_deleted_with_its_namespace() {
    let mut cluster = Cluster::formed();
    let (tenant, name, request_id) = ("default".to_owned(), "air".to_owned(), String::new());
    let create = ControlChange::CreateNamespace {
        tenant: tenant.clone(),
        name: name.clone(),
        request_id: request_id.clone(),
    };
    let idle_timeout = ControlChange::SetNamespaceIdling {
        tenant: tenant.clone(),
        namespace: name.clone(),
        idle_ms_max: Some(9),
    };
    assert_eq!(cluster.reason(idle_timeout.clone()), "NOT_FOUND");
    cluster.ok(create.clone());
    cluster.ok(idle_timeout);
    assert_eq!(cluster.machine.namespace_idle_ms_max("default", "air"), Some(9));
    cluster.ok(ControlChange::DeleteNamespace { tenant, name, request_id });
    cluster.ok(create);
    assert_eq!(cluster.machine.namespace_idle_ms_max("default", "air"), None);
    assert_eq!(cluster.restored(), cluster.machine);
}
