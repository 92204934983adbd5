//! Formats subscriptions as text and as JSON.

use meridian_sdk::admin::{
    MovedPartition, Standing, StandingInfo, SubscriptionCreated, SubscriptionInfo, SubscriptionStandings,
};
use meridian_sdk::{Backoff, Start, SubscriptionKind};
use serde_json::{Value, json};

use crate::table::render;
use crate::units::{human_age, human_bytes};

fn kind(kind: SubscriptionKind) -> &'static str {
    match kind {
        SubscriptionKind::Exclusive => "exclusive",
        SubscriptionKind::Failover => "failover",
        SubscriptionKind::Shared => "shared",
        SubscriptionKind::KeyShared => "key-shared",
    }
}

/// Describes the attempt limit and the dead-letter topic.
fn attempts(found: &SubscriptionInfo) -> String {
    match (found.settings.rules.attempts_max, &found.settings.dead_letter_topic) {
        (Some(most), Some(topic)) => format!("{most}, then dead-letter to {topic}"),
        (Some(most), None) => most.to_string(),
        (None, _) => "unlimited".into(),
    }
}

pub(super) fn created(created: &SubscriptionCreated) -> String {
    let found = &created.subscription;
    let rules = &found.settings.rules;
    format!(
        "created subscription {} of {}: {}, lease {}, attempts {}",
        found.name,
        found.topic,
        kind(rules.kind),
        human_age(rules.lease_ms),
        attempts(found)
    )
}

/// Renders one row per subscription.
pub(super) fn table(topic: &str, found: &[SubscriptionInfo]) -> String {
    let rows = found.iter().map(|found| {
        let rules = &found.settings.rules;
        let durable = if found.settings.durable { "yes" } else { "no" };
        let (id, kind) = (found.id.0.to_string(), kind(rules.kind).to_string());
        vec![found.name.clone(), kind, human_age(rules.lease_ms), attempts(found), durable.into(), id]
    });
    match found.is_empty() {
        true => format!("no subscriptions; create one with `meridian subscription create {topic} NAME`"),
        false => {
            render(&["SUBSCRIPTION", "KIND", "LEASE", "ATTEMPTS", "DURABLE", "ID"], &rows.collect::<Vec<_>>())
        }
    }
}

/// Describes the settings in one line.
pub(super) fn settings(found: &SubscriptionInfo) -> String {
    let (rules, settings) = (&found.settings.rules, &found.settings);
    let backoff = match rules.backoff {
        Backoff::Linear { step_ms, max_ms } => {
            format!("linear from {} to {}", human_age(step_ms), human_age(max_ms))
        }
        Backoff::Exponential { first_ms, max_ms } => {
            format!("exponential from {} to {}", human_age(first_ms), human_age(max_ms))
        }
    };
    let retry =
        settings.retry_topic.as_ref().map(|topic| format!(", retry topic {topic}")).unwrap_or_default();
    let lifetime = if settings.durable {
        ""
    } else {
        ", not durable (does not hold back retention; deleted after its last consumer leaves)"
    };
    let idle =
        settings.idle_ms_max.map(|idle| format!(", deleted after {} without a consumer", human_age(idle)));
    let lifetime = if settings.replicated { ", replicated" } else { lifetime };
    format!(
        "subscription {} of {}: {}, lease {}, attempts {}, backoff {backoff}{retry}{lifetime}{}",
        found.name,
        found.topic,
        kind(rules.kind),
        human_age(rules.lease_ms),
        attempts(found),
        idle.unwrap_or_default()
    )
}

pub(super) fn describe(found: &SubscriptionStandings) -> String {
    let rows: Vec<_> = found.partitions.iter().map(row).collect();
    let header = [
        "PARTITION",
        "LEADER",
        "CONSUMERS",
        "BACKLOG",
        "BYTES",
        "DELAYED",
        "FLOOR",
        "END",
        "ACKED RANGES",
        "FAILED",
        "SEEKS",
    ];
    let shared = found.partitions.iter().filter_map(shared).collect::<String>();
    let (held, dropped) = (held(&found.partitions), dropped(&found.partitions));
    format!("{}\n{}{shared}{held}{dropped}", settings(&found.subscription), render(&header, &rows))
}

/// Names the region where a partition of a replicated subscription is active.
fn shared(found: &StandingInfo) -> Option<String> {
    let shared = found.standing.as_ref().ok()?.as_ref()?.shared.as_ref()?;
    let partition = found.partition;
    let active = match &shared.active_region {
        Some(region) => format!("active in region {region}, epoch {}", shared.epoch),
        None => "the active region is not known yet".into(),
    };
    let unreplicated = match shared.untold_messages {
        0 => String::new(),
        messages => format!("; {messages} acks are not replicated: too many individually acked ranges"),
    };
    Some(format!("\npartition {partition}: {active}{unreplicated}"))
}

/// Lists the partitions where subscriptions hold back retention.
fn held(partitions: &[StandingInfo]) -> String {
    let known = partitions
        .iter()
        .filter_map(|found| Some((found.partition, found.standing.as_ref().ok()?.as_ref()?)));
    let held = known.filter(|(_, state)| state.retention_held_bytes > 0);
    let line = |(partition, state): (u32, &Standing)| {
        let bytes = human_bytes(state.retention_held_bytes);
        format!(
            "\npartition {partition}: {bytes} past the retention limit are kept for subscription backlogs"
        )
    };
    held.map(line).collect()
}

/// Lists the partitions where retention dropped unsettled messages.
fn dropped(partitions: &[StandingInfo]) -> String {
    let line = |found: &StandingInfo| {
        let state = found.standing.as_ref().ok()?.as_ref()?;
        let ((from, to), messages) = (state.dropped?, state.dropped_messages);
        let partition = found.partition;
        Some(format!(
            "\npartition {partition}: retention dropped {messages} unsettled messages, \
             most recently from offset {from} up to but excluding {to}"
        ))
    };
    partitions.iter().filter_map(line).collect()
}

/// Formats the size of the backlog.
pub(super) fn bytes(state: &Standing) -> String {
    let at_most = if state.backlog_bytes_at_most { "at most " } else { "" };
    state.backlog_bytes.map_or_else(|| "-".into(), |bytes| format!("{at_most}{}", human_bytes(bytes)))
}

fn row(found: &StandingInfo) -> Vec<String> {
    let partition = found.partition.to_string();
    match &found.standing {
        Ok(Some(state)) => {
            let at_most = if state.delayed_at_most { "at most " } else { "" };
            vec![
                partition,
                state.leader.0.to_string(),
                state.consumers.to_string(),
                state.backlog_messages.to_string(),
                bytes(state),
                format!("{at_most}{}", state.delayed_messages),
                state.floor.0.to_string(),
                state.log_end.0.to_string(),
                state.settled_ranges.to_string(),
                state.failed_messages.to_string(),
                state.seek_epoch.to_string(),
            ]
        }
        Ok(None) => vec![partition, "-".into(), "not created yet".into()],
        Err(why) => vec![partition, "-".into(), why.clone()],
    }
}

pub(super) fn moved(moved: &[MovedPartition]) -> String {
    let rows = moved.iter().map(|moved| {
        let (partition, floor) = (moved.partition.to_string(), moved.floor.0.to_string());
        vec![partition, floor, moved.skipped_messages.to_string(), moved.seek_epoch.to_string()]
    });
    render(&["PARTITION", "FLOOR", "SKIPPED", "SEEKS"], &rows.collect::<Vec<_>>())
}

/// A subscription as JSON.
pub(super) fn to_json(found: &SubscriptionInfo) -> Value {
    let rules = &found.settings.rules;
    let (growth, first_ms, max_ms) = match rules.backoff {
        Backoff::Linear { step_ms, max_ms } => ("linear", step_ms, max_ms),
        Backoff::Exponential { first_ms, max_ms } => ("exponential", first_ms, max_ms),
    };
    let start = match found.start {
        Start::Earliest => json!("earliest"),
        Start::Latest => json!("latest"),
        Start::Time(time) => json!({ "time_ms": time.0 }),
        Start::Offset(offset) => json!({ "offset": offset.0 }),
    };
    json!({
        "topic": found.topic.to_string(),
        "subscription": found.name,
        "id": found.id.0,
        "kind": kind(rules.kind),
        "lease_ms": rules.lease_ms,
        "backoff": { "growth": growth, "first_ms": first_ms, "max_ms": max_ms },
        "attempts_max": rules.attempts_max,
        "dead_letter_topic": found.settings.dead_letter_topic,
        "retry_topic": found.settings.retry_topic,
        "durable": found.settings.durable,
        "idle_ms_max": found.settings.idle_ms_max,
        "start": start,
        "etag": found.etag,
    })
}

pub(super) fn changed_json(changed: &SubscriptionCreated) -> Value {
    let mut json = to_json(&changed.subscription);
    json["control_index"] = changed.control_index.into();
    json["pending_partitions"] = json!(changed.pending_partitions);
    json
}

pub(super) fn describe_json(found: &SubscriptionStandings) -> Value {
    let mut json = to_json(&found.subscription);
    let partition = |found: &StandingInfo| match &found.standing {
        Ok(Some(state)) => partition_json(found.partition, state),
        Ok(None) => json!({ "partition": found.partition, "known": false }),
        Err(why) => json!({ "partition": found.partition, "error": why }),
    };
    json["partitions"] = found.partitions.iter().map(partition).collect();
    json
}

fn partition_json(partition: u32, state: &Standing) -> Value {
    let settled: Vec<_> = state.settled.iter().map(|(from, to)| json!([from.0, to.0])).collect();
    let hex = |byte: &u8| format!("{byte:02x}");
    json!({
        "partition": partition,
        "known": true,
        "leader": state.leader.0,
        "control_index": state.control_index,
        "floor": state.floor.0,
        "settled": settled,
        "settled_ranges": state.settled_ranges,
        "log_start": state.log_start.0,
        "log_end": state.log_end.0,
        "backlog_messages": state.backlog_messages,
        "backlog_bytes": state.backlog_bytes,
        "backlog_bytes_at_most": state.backlog_bytes_at_most,
        "retention_held_bytes": state.retention_held_bytes,
        "relocated_bytes": state.relocated_bytes,
        "delayed_messages": state.delayed_messages,
        "delayed_at_most": state.delayed_at_most,
        "seek_epoch": state.seek_epoch,
        "failed_messages": state.failed_messages,
        "dead_letters": state.dead_letters,
        "expired_messages": state.expired_messages,
        "dropped_messages": state.dropped_messages,
        "dropped": state.dropped.map(|(from, to)| [from.0, to.0]),
        "consumers": state.consumers,
        "unused_ms": state.unused.as_millis() as u64,
        "active_region": state.shared.as_ref().map(|shared| shared.active_region.as_ref().map(|r| r.name())),
        "epoch": state.shared.as_ref().map(|shared| shared.epoch),
        "digest": state.shared.as_ref().map(|shared| shared.digest.iter().map(hex).collect::<String>()),
    })
}

pub(super) fn moved_json(moved: &[MovedPartition]) -> Value {
    let partition = |moved: &MovedPartition| {
        json!({
            "partition": moved.partition,
            "floor": moved.floor.0,
            "seek_epoch": moved.seek_epoch,
            "skipped_messages": moved.skipped_messages,
        })
    };
    json!({ "partitions": moved.iter().map(partition).collect::<Vec<_>>() })
}
