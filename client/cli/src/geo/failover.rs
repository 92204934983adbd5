//! `meridian geo failover` and `meridian geo failback`.

use clap::Args;
use meridian_sdk::admin::{FailedOver, LostTail};
use meridian_sdk::{Client, Region};
use serde_json::{Value, json};

use super::region;
use crate::table::render;
use crate::{Console, Failure, GlobalArgs, units};

/// Options of `geo failover` and `geo failback`.
#[derive(Clone, Debug, Args)]
pub struct OtherRegion {
    /// Name of the remote region
    #[arg(value_parser = region)]
    region: Region,
}

pub(super) async fn over(
    args: OtherRegion,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let done = client.admin().fail_over(&args.region).await?;
    Ok(console.result(global.output, &describe(&args.region, &done), &to_json(&args.region, &done))?)
}

pub(super) async fn back(
    args: OtherRegion,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let region = args.region;
    client.admin().fail_back(&region).await?;
    let text = format!(
        "waiting for region {region} again. Subscriptions and tenant homes stay here; move them with \
         `meridian subscription takeover` and `meridian geo home move`"
    );
    Ok(console.result(global.output, &text, &json!({ "region": region.name(), "lost": false }))?)
}

fn describe(region: &Region, done: &FailedOver) -> String {
    let missing: u64 = done.tail.iter().map(LostTail::messages).sum();
    let bytes: u64 = done.tail.iter().map(|tail| tail.bytes).sum();
    let mut text = format!("no longer waiting for region {region}\n");
    text += &match done.tail.iter().map(|tail| tail.silent).max() {
        None => format!(
            "no local node has had a report from {region} since it started, \
             so the number of missing messages is unknown until {region} returns"
        ),
        Some(silent) => format!(
            "{missing} messages (about {}) published in {region} are known to be missing here, and anything \
             published in the last {} is unknown. They will be replicated when {region} returns",
            units::human_bytes(bytes),
            units::human_age(silent.as_secs() * 1_000),
        ),
    };
    if !done.tail.is_empty() && !done.unheard.is_empty() {
        text += &format!(
            "\nthe lag of {} more partitions is unknown: no local node has had a report on them since it started",
            done.unheard.len()
        );
    }
    let row = |tail: &LostTail| {
        let topic = tail.topic.rsplit('/').next().unwrap_or_default().to_owned();
        let (messages, behind) = (tail.messages().to_string(), format!("{:.1}s", tail.ms as f64 / 1_000.0));
        let silent = format!("{}s", tail.silent.as_secs());
        vec![topic, tail.partition.to_string(), messages, units::human_bytes(tail.bytes), behind, silent]
    };
    let rows: Vec<_> = done.tail.iter().filter(|tail| tail.messages() > 0).map(row).collect();
    if !rows.is_empty() {
        text += "\n";
        text += &render(&["TOPIC", "PARTITION", "MISSING", "BYTES", "LAG TIME", "LAST REPORT"], &rows);
    }
    for home in &done.homes {
        text += &format!("\nthis region is the home of tenant {}", home.tenant);
    }
    for (topic, subscription, taken) in &done.subscriptions {
        let topic = topic.rsplit('/').next().unwrap_or_default();
        text += &format!("\nsubscription {subscription} of {topic} is active in this region");
        if !taken.pending_partitions.is_empty() {
            text += &format!(
                ", except in partitions {:?}, which have no leader: repeat the command",
                taken.pending_partitions
            );
        }
    }
    text
}

fn to_json(region: &Region, done: &FailedOver) -> Value {
    let tail = done.tail.iter().map(|tail| {
        json!({
            "topic": tail.topic,
            "partition": tail.partition,
            "watermark": tail.watermark.0,
            "end": tail.end.0,
            "messages": tail.messages(),
            "bytes": tail.bytes,
            "ms": tail.ms,
            "unknown_ms": tail.silent.as_millis() as u64,
        })
    });
    let unheard =
        done.unheard.iter().map(|(topic, partition)| json!({ "topic": topic, "partition": partition }));
    let subscriptions = done.subscriptions.iter().map(|(topic, subscription, taken)| {
        json!({
            "topic": topic,
            "subscription": subscription,
            "epoch": taken.epoch,
            "pending_partitions": taken.pending_partitions,
        })
    });
    json!({
        "region": region.name(),
        "lost": true,
        "tail": tail.collect::<Vec<_>>(),
        "unheard": unheard.collect::<Vec<_>>(),
        "homes": done.homes.iter().map(|home| home.tenant.as_str()).collect::<Vec<_>>(),
        "subscriptions": subscriptions.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meridian_sdk::Offset;

    use super::*;

    /// GEO-7: partitions with unknown lag are reported, even if the lag of others is known.
    #[test]
    fn failover_reports_partitions_with_unknown_lag() {
        let topic = || "tenants/default/namespaces/default/topics/orders".to_owned();
        let (watermark, end, silent) = (Offset(4), Offset(9), Duration::from_secs(3));
        let tail = LostTail { topic: topic(), partition: 0, watermark, end, bytes: 500, ms: 40, silent };
        let unheard = vec![(topic(), 1), (topic(), 2)];
        let done = FailedOver { tail: vec![tail], unheard, homes: Vec::new(), subscriptions: Vec::new() };
        let us = Region::parse("us").expect("a region");
        let text = describe(&us, &done);
        assert!(
            text.contains("5 messages") && text.contains("the lag of 2 more partitions is unknown"),
            "{text}"
        );
        assert_eq!(to_json(&us, &done)["unheard"][1]["partition"], 2);
        let nothing = describe(&us, &FailedOver { tail: Vec::new(), ..done });
        assert!(nothing.contains("unknown until us returns"), "{nothing}");
    }
}
