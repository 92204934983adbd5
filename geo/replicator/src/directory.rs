//! Publishes the region configuration from the control group to the links.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_control::ControlMachine;
use meridian_geo_link::Regions;
use meridian_model::{Region, RegionSet, TopicName};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::link_tokens::TokenFiles;

/// How often the control state and the token files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The current region configuration. `None`: the cluster does not belong to a region.
pub(crate) type Directory = watch::Receiver<Option<Arc<Regions>>>;

/// Extracts the region configuration from the control state.
fn regions(machine: &ControlMachine, nodes: u32) -> Option<Regions> {
    let here = machine.region()?.clone();
    let cluster = machine.cluster_id()?;
    let links = machine.links().map(|link| (link.region.clone(), link.clone())).collect();
    let namespaces = machine
        .all_namespace_regions()
        .map(|(tenant, namespace, config)| ((tenant.to_owned(), namespace.to_owned()), config.clone()));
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

/// Counts the partitions of namespaces that are replicated to another region. One node at a time sends each.
fn partitions_that_leave(machine: &ControlMachine, here: &Region) -> u32 {
    let leaves = |name: &TopicName| {
        let config = machine.namespace_regions(name.tenant(), name.namespace());
        config.is_some_and(|config| config.regions != RegionSet::only([here]))
    };
    let topics = machine.topics().filter(|topic| leaves(&topic.name));
    topics.map(|topic| topic.partitions.len() as u32).fold(0, u32::saturating_add)
}

/// Publishes the region configuration whenever it changes, until all receivers are dropped.
pub(crate) async fn track(
    control: Arc<ControlPlane>,
    mut tokens: TokenFiles,
    sender: watch::Sender<Option<Arc<Regions>>>,
) {
    let mut look = tokio::time::interval(POLL_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = None;
    while !sender.is_closed() {
        look.tick().await;
        let new_tokens = tokens.reload().await;
        let applied = control.group().and_then(|group| group.view().applied().index);
        if applied == seen && !new_tokens {
            continue;
        }
        seen = applied;
        let nodes = u32::try_from(control.member_count()).unwrap_or(u32::MAX).max(1);
        let mut found = control.with_state(|machine| regions(machine, nodes)).flatten();
        for link in found.iter_mut().flat_map(|regions| regions.links.values_mut()) {
            tokens.supply(&link.region, &mut link.tokens);
        }
        sender.send_if_modified(|known| {
            let changed = known.as_deref() != found.as_ref();
            if changed {
                *known = found.map(Arc::new);
            }
            changed
        });
    }
}
