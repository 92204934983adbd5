//! What the control group says of regions, as links need it.

use std::sync::Arc;
use std::time::Duration;

use meridian_geo_link::Regions;
use meridian_machine::control::ControlMachine;
use meridian_model::{Region, RegionSet, TopicName};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::control_plane::ControlPlane;

/// How often it is looked what the control group says.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// `None`: the cluster is in no region.
pub(crate) type Directory = watch::Receiver<Option<Arc<Regions>>>;

/// What the control state says.
fn regions(machine: &ControlMachine, nodes: u32) -> Option<Regions> {
    let here = machine.region()?.clone();
    let cluster = machine.cluster_id()?;
    let links = machine.links().map(|link| (link.region.clone(), link.clone())).collect();
    let namespaces = machine
        .all_namespace_regions()
        .map(|(tenant, namespace, said)| ((tenant.to_owned(), namespace.to_owned()), said.clone()));
    let (epoch, routes) = machine.routes();
    let routes = routes.map(|routes| (epoch, routes.clone()));
    let nodes = nodes.min(partitions_that_leave(machine, &here)).max(1);
    let level = machine.feature_level();
    let replicated = machine.topics().filter(|topic| {
        !topic.deleting && machine.namespace_regions(topic.name.tenant(), topic.name.namespace()).is_some()
    });
    let topics =
        replicated.filter_map(|topic| Some((topic.name.clone(), topic.partitions.first()?.group))).collect();
    Some(Regions { here, cluster, level, nodes, links, namespaces: namespaces.collect(), topics, routes })
}

/// Partitions of namespaces that another region has too. Each is shipped by one node at a time.
fn partitions_that_leave(machine: &ControlMachine, here: &Region) -> u32 {
    let leaves = |name: &TopicName| {
        let said = machine.namespace_regions(name.tenant(), name.namespace());
        said.is_some_and(|said| said.regions != RegionSet::only([here]))
    };
    let topics = machine.topics().filter(|topic| leaves(&topic.name));
    topics.map(|topic| topic.partitions.len() as u32).fold(0, u32::saturating_add)
}

/// Says what the control group says of regions whenever that changes, until nobody listens.
pub(crate) async fn keep(control: Arc<ControlPlane>, told: watch::Sender<Option<Arc<Regions>>>) {
    let mut look = tokio::time::interval(LOOK_EVERY);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = None;
    while !told.is_closed() {
        look.tick().await;
        let applied = control.group().and_then(|group| group.view().applied().index);
        if applied == seen {
            continue;
        }
        seen = applied;
        let nodes = u32::try_from(control.member_count()).unwrap_or(u32::MAX).max(1);
        let found = control.look(|machine| regions(machine, nodes)).flatten();
        told.send_if_modified(|known| {
            let changed = known.as_deref() != found.as_ref();
            if changed {
                *known = found.map(Arc::new);
            }
            changed
        });
    }
}
