//! `meridian geo status`: the state and lag of each link, aggregated over all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use meridian_sdk::Client;
use meridian_sdk::admin::{GeoStatus, LinkLevels, LinkedLog, NodeLink};
use serde_json::{Value, json};

use crate::table::render;
use crate::{Console, Failure, GlobalArgs, units};

/// Options of `geo status`.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Show each topic and partition
    #[arg(long)]
    partitions: bool,
    /// Refresh at this interval, such as 2s
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    watch: Option<Duration>,
}

/// One link as reported by all nodes.
struct LinkSummary<'a> {
    parts: Vec<(u64, &'a NodeLink)>,
}

impl<'a> LinkSummary<'a> {
    fn logs(&self) -> impl Iterator<Item = (&'a NodeLink, &'a LinkedLog)> {
        self.parts.iter().flat_map(|(_, link)| link.logs.iter().map(move |log| (*link, log)))
    }

    fn lag_messages(&self) -> u64 {
        self.logs().map(|(_, log)| log.lag_messages()).sum()
    }

    fn lag_bytes(&self) -> u64 {
        self.logs().map(|(_, log)| log.lag_bytes).sum()
    }

    fn lag_ms(&self) -> u64 {
        self.logs().map(|(_, log)| log.lag_ms).max().unwrap_or(0)
    }

    fn sum(&self, of: impl Fn(&NodeLink) -> u64) -> u64 {
        self.parts.iter().map(|(_, link)| of(link)).sum()
    }

    /// The worst state on any node, because a node with nothing to send may not notice a problem.
    fn state(&self) -> String {
        let worst = self.parts.iter().map(|(_, link)| *link).max_by_key(|link| match link.state {
            "diverged" => 5,
            "stalled" => 4,
            "connecting" => 3,
            "syncing" => 2,
            "paused" => 1,
            _ => 0,
        });
        worst.map_or_else(String::new, |link| match link.reason.is_empty() {
            true => link.state.into(),
            false => format!("{}: {}", link.state, link.reason),
        })
    }

    fn healthy(&self) -> bool {
        self.parts.iter().all(|(_, link)| link.healthy)
    }
}

fn summaries(status: &GeoStatus) -> BTreeMap<&str, LinkSummary<'_>> {
    let mut summaries: BTreeMap<&str, LinkSummary<'_>> = BTreeMap::new();
    for (node, links) in &status.nodes {
        for link in &links.links {
            let summary =
                summaries.entry(link.region.as_str()).or_insert_with(|| LinkSummary { parts: Vec::new() });
            summary.parts.push((node.0, link));
        }
    }
    summaries
}

fn table(status: &GeoStatus, levels: &LinkLevels, partitions: bool) -> String {
    if status.region.is_empty() && status.silent.is_empty() {
        return "this cluster has no region name: set `region` under `[geo]` on each node".into();
    }
    let summaries = summaries(status);
    let rows = summaries.iter().map(|(region, summary)| {
        vec![
            (*region).to_owned(),
            summary.state(),
            if summary.healthy() { "yes" } else { "no" }.into(),
            summary.lag_messages().to_string(),
            units::human_bytes(summary.lag_bytes()),
            seconds(summary.lag_ms()),
            format!("{}/s", units::human_bytes(summary.sum(|link| link.bytes_per_second))),
            units::human_bytes(summary.sum(|link| link.shipped_bytes)),
            levels.of(region).map_or_else(|| "-".into(), |level| level.to_string()),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let mut text = format!("this region is {}\n", status.region);
    text += &render(&LINK_HEADER, &rows);
    for (region, summary) in &summaries {
        let details = summary.parts.iter().filter(|(_, link)| !link.detail.is_empty());
        details.for_each(|(node, link)| text += &format!("\n{region}, node {node}: {}", link.detail));
    }
    if partitions {
        let rows: Vec<Vec<String>> = summaries
            .iter()
            .flat_map(|(region, summary)| summary.logs().map(|(_, log)| partition_row(region, log)))
            .collect();
        text += "\n\n";
        text += &render(&PARTITION_HEADER, &rows);
    }
    for (node, why) in &status.silent {
        text += &format!("\nnode {} did not respond: {why}", node.0);
    }
    text
}

const LINK_HEADER: [&str; 9] =
    ["TO", "STATE", "HEALTHY", "LAG", "LAG BYTES", "LAG TIME", "RATE", "SHIPPED", "LEVEL"];

const PARTITION_HEADER: [&str; 11] = [
    "TO",
    "NAMESPACE",
    "TOPIC",
    "PARTITION",
    "ORIGIN",
    "WATERMARK",
    "END",
    "LAG",
    "LAG BYTES",
    "LAG TIME",
    "REASON",
];

fn partition_row(region: &str, log: &LinkedLog) -> Vec<String> {
    // tenants/T/namespaces/N/topics/T
    let mut named = log.topic.split('/').skip(1).step_by(2);
    let mut next = || named.next().unwrap_or_default();
    let (tenant, namespace, topic) = (next(), next(), next());
    vec![
        region.to_owned(),
        format!("{tenant}/{namespace}"),
        topic.to_owned(),
        log.partition.to_string(),
        log.origin.clone(),
        log.watermark.0.to_string(),
        log.end.0.to_string(),
        log.lag_messages().to_string(),
        units::human_bytes(log.lag_bytes),
        seconds(log.lag_ms),
        log.reason.clone(),
    ]
}

fn seconds(ms: u64) -> String {
    format!("{:.1}s", ms as f64 / 1_000.0)
}

fn to_json(status: &GeoStatus, levels: &LinkLevels) -> Value {
    let links: Vec<Value> = summaries(status)
        .into_iter()
        .map(|(region, summary)| {
            let logs: Vec<Value> = summary
                .logs()
                .map(|(_, log)| {
                    json!({
                        "topic": log.topic,
                        "partition": log.partition,
                        "origin": log.origin,
                        "watermark": log.watermark.0,
                        "end": log.end.0,
                        "lag_messages": log.lag_messages(),
                        "lag_bytes": log.lag_bytes,
                        "lag_ms": log.lag_ms,
                        "reason": log.reason,
                    })
                })
                .collect();
            json!({
                "region": region,
                "state": summary.state(),
                "healthy": summary.healthy(),
                "lag_messages": summary.lag_messages(),
                "lag_bytes": summary.lag_bytes(),
                "lag_ms": summary.lag_ms(),
                "shipped_bytes": summary.sum(|link| link.shipped_bytes),
                "bytes_per_second": summary.sum(|link| link.bytes_per_second),
                "feature_level": levels.of(region),
                "logs": logs,
            })
        })
        .collect();
    let silent: BTreeMap<String, &String> =
        status.silent.iter().map(|(node, why)| (node.0.to_string(), why)).collect();
    json!({ "region": status.region, "links": links, "silent_nodes": silent })
}

pub(super) async fn run(
    args: StatusArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    loop {
        let (status, levels) = client.admin().geo_status_with_levels().await?;
        console.result(
            global.output,
            &table(&status, &levels, args.partitions),
            &to_json(&status, &levels),
        )?;
        let Some(every) = args.watch else { return Ok(()) };
        console.flush()?;
        tokio::time::sleep(every).await;
    }
}

#[cfg(test)]
mod tests {
    use meridian_sdk::admin::NodeLinks;
    use meridian_sdk::{NodeId, Offset};

    use super::*;

    fn status() -> GeoStatus {
        let log = |partition, watermark, end| LinkedLog {
            topic: "tenants/default/namespaces/default/topics/t".into(),
            partition,
            origin: "eu".into(),
            watermark: Offset(watermark),
            end: Offset(end),
            lag_bytes: 100 * (end - watermark),
            lag_ms: 1_500 * u64::from(end > watermark),
            reason: String::new(),
        };
        let link = |state, reason: &str, logs| NodeLink {
            region: "us".into(),
            state,
            reason: reason.into(),
            healthy: reason.is_empty(),
            shipped_bytes: 1_000,
            logs,
            ..NodeLink::default()
        };
        let node = |link| NodeLinks { links: vec![link], ..NodeLinks::default() };
        let nodes = [
            (NodeId(1), node(link("shipping", "", vec![log(0, 5, 5)]))),
            (NodeId(2), node(link("stalled", "DESTINATION_FULL", vec![log(1, 3, 10)]))),
        ];
        let silent = BTreeMap::from([(NodeId(3), "gone".to_owned())]);
        GeoStatus { region: "eu".into(), nodes: nodes.into(), silent }
    }

    #[test]
    fn link_status_takes_the_worst_state_and_sums_the_lag() {
        let text = table(&status(), &LinkLevels::default(), true);
        assert!(text.contains("stalled: DESTINATION_FULL") && text.contains("1.5s"), "{text}");
        assert!(text.contains("node 3 did not respond: gone"), "{text}");
        let behind = text.lines().find(|line| line.contains("default/default") && line.contains(" 10 "));
        let cells: Vec<&str> = behind.expect("the partition that is behind").split_whitespace().collect();
        assert_eq!(cells, ["us", "default/default", "t", "1", "eu", "3", "10", "7", "700", "B", "1.5s"]);
        let json = to_json(&status(), &LinkLevels::default());
        let link = &json["links"][0];
        assert_eq!(
            (&link["lag_messages"], &link["healthy"], &link["shipped_bytes"]),
            (&json!(7), &json!(false), &json!(2_000))
        );
    }
}
