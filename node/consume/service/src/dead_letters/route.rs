//! Resolves the destination of an outbox to a topic and a partition.

use meridian_control::{ControlMachine, Subscription};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{Region, TopicName};

use super::Outbox;

/// The source and destination of an outbox, with the settings that apply to its dead letters.
pub(super) struct Route {
    pub(super) source: TopicName,
    pub(super) source_partition: u32,
    pub(super) subscription: String,
    pub(super) to: TopicName,
    pub(super) to_partition: u32,
    /// Number of delivery attempts that each message had in the source.
    pub(super) attempts: u32,
    /// The delivery delay in a retry topic, in milliseconds. `None` for a dead-letter topic.
    pub(super) retry_after_ms: Option<u64>,
    /// Taken from the control state, because a partition learns of a new TTL a moment later.
    pub(super) source_delivery: DeliveryPolicy,
    /// The TTL of the destination, in milliseconds.
    pub(super) to_ttl_ms: Option<u64>,
    /// The source is a retry topic, so its messages already carry their origin.
    pub(super) was_retried: bool,
}

/// Resolves an outbox's destination log, or returns `None` if it no longer exists.
///
/// Dead letters go to the log that they were queued for, even if the settings have changed: some may have arrived there
/// already, and only that partition can deduplicate them.
pub(super) fn route(machine: &ControlMachine, outbox: &Outbox) -> Option<Route> {
    let (topic, source_partition) = machine.group(outbox.group.id())?;
    let subscription = machine.subscriptions_of(&topic.name).find(|known| known.id == outbox.subscription)?;
    let settings = &subscription.settings;
    // Try the configured topic first, which usually avoids the scan.
    let named = settings.letters_to(&topic.name).and_then(|to| machine.topic(to));
    let (to, to_partition) = named.into_iter().chain(machine.topics()).find_map(|to| {
        let found = to.partitions.iter().position(|placement| placement.log == outbox.destination)?;
        (!to.deleting).then_some((to, found))
    })?;
    let attempts = settings.rules.attempts_max.unwrap_or(1);
    let delivery = machine.delivery(&to.name);
    let delay_ms = settings.rules.backoff.after(attempts).min(delivery.delay_ms_max());
    Some(Route {
        source: topic.name.clone(),
        source_partition,
        subscription: subscription.name.clone(),
        to: to.name.clone(),
        to_partition: to_partition as u32,
        attempts,
        retry_after_ms: is_retry_topic(machine, subscription, &to.name).then_some(delay_ms),
        source_delivery: machine.delivery(&topic.name),
        to_ttl_ms: delivery.ttl_ms,
        was_retried: settings.retry.as_ref() == Some(&topic.name),
    })
}

/// An outbox does not record the role of its destination. A topic that the settings no longer name counts as a retry
/// topic if it has what one needs: a subscription of the same name that limits attempts.
fn is_retry_topic(machine: &ControlMachine, subscription: &Subscription, to: &TopicName) -> bool {
    let settings = &subscription.settings;
    if settings.retry.as_ref() == Some(to) {
        return true;
    }
    let there = machine.subscription(to, &subscription.name);
    settings.dead_letter.as_ref() != Some(to)
        && there.is_some_and(|there| there.settings.rules.attempts_max.is_some())
}

/// Returns the regions allowed to store a dead letter whose batch named the regions `named`.
///
/// These are the named regions to which the topic `to` replicates or, failing that, only this region. If none is named,
/// the result is empty and the topic's own regions apply.
pub(super) fn allowed_regions(machine: &ControlMachine, to: &TopicName, named: &[String]) -> Vec<Region> {
    if named.is_empty() {
        return Vec::new();
    }
    let (tenant, namespace) = (to.tenant(), to.namespace());
    let all = machine.namespace_regions(tenant, namespace).map(|said| &said.regions);
    let gets = |region: &Region| all.is_some_and(|all| all.contains(region));
    let mut both: Vec<String> = named.to_vec();
    both.retain(|name| Region::parse(name).as_ref().is_some_and(gets));
    match both.is_empty() || machine.check_named(tenant, namespace, &both).is_err() {
        true => machine.region().cloned().into_iter().collect(),
        false => both.iter().filter_map(|name| Region::parse(name)).collect(),
    }
}
