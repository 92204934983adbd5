//! `meridian geo audit`: compares logs between regions and checks local replicas for corruption.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use meridian_sdk::admin::{Admin, ComparedLog, TopicInfo};
use meridian_sdk::{Client, Error, LogId, NodeId, Offset, Region};
use serde_json::{Value, json};

use super::region;
use crate::table::render;
use crate::{Console, Failure, GlobalArgs, units};

/// Options of `geo audit`.
#[derive(Clone, Debug, Args)]
pub struct AuditArgs {
    /// Topics to audit [default: all topics of replicated namespaces]
    topics: Vec<String>,
    /// Region to compare with; repeatable [default: all linked regions that the namespace replicates to]
    #[arg(long, value_name = "REGION", value_parser = region)]
    region: Vec<Region>,
    /// Also read every local replica from disk and check it for corruption
    #[arg(long)]
    scrub: bool,
}

/// One row of the result.
struct Finding {
    topic: String,
    partition: u32,
    origin: String,
    compared_with: String,
    verdict: String,
    /// Whether the log differs or is corrupt. `None` if it could not be compared.
    wrong: Option<bool>,
    json: Value,
}

/// Totals of the data that `--scrub` read.
#[derive(Default)]
struct ScrubTotals {
    batches: u64,
    bytes: u64,
}

pub(super) async fn run(
    args: AuditArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let linked: Vec<Region> = admin.list_links().await?.links.into_iter().map(|link| link.region).collect();
    let topics = topics(&admin, &args.topics).await?;
    let bar = progress(&topics, console);
    let (mut findings, mut read, mut unavailable) = (Vec::new(), ScrubTotals::default(), BTreeSet::new());
    for topic in &topics {
        let name = &topic.name;
        let replicates_to = admin.get_namespace_regions(name.tenant(), name.namespace()).await?.regions;
        let wanted = |region: &&Region| match args.region.is_empty() {
            true => replicates_to.contains(region),
            false => args.region.contains(region),
        };
        let with: Vec<&Region> = linked.iter().filter(wanted).collect();
        for partition in &topic.partitions {
            let (resource, number) = (name.resource(), partition.partition);
            let mut logs = BTreeSet::from([partition.log]);
            for region in with.iter().filter(|region| !unavailable.contains(*region)).collect::<Vec<_>>() {
                match admin.compare_logs(&resource, number, region).await {
                    Ok(found) => {
                        logs.extend(found.iter().map(|log| log.log));
                        findings.extend(found.iter().map(|log| compared(name.topic(), number, region, log)));
                    }
                    Err(error) => {
                        findings.push(not_compared(name.topic(), number, region, &error));
                        // Skip this region from now on: each call to an unavailable region takes long.
                        unavailable.extend(error.is_unavailable().then_some(*region));
                    }
                }
            }
            for node in partition.replicas.iter().filter(|_| args.scrub) {
                for log in &logs {
                    let damage = scrub(&admin, (&resource, number), *log, *node, &mut read).await?;
                    findings.extend(damage.map(|why| damaged((name.topic(), number), (*log, *node), why)));
                }
            }
            bar.inc(1);
        }
    }
    bar.finish_and_clear();
    report(&findings, args.scrub.then_some(&read), global, console)
}

/// The named topics or, if none is named, all topics of replicated namespaces.
async fn topics(admin: &Admin, named: &[String]) -> Result<Vec<TopicInfo>, Failure> {
    let mut topics = Vec::new();
    for topic in named {
        topics.push(admin.get_topic(topic).await?);
    }
    if named.is_empty() {
        for tenant in admin.list_tenants().await? {
            for namespace in admin.list_namespaces(&tenant).await? {
                if admin.get_namespace_regions(&tenant, &namespace).await?.regions.len() > 1 {
                    topics.extend(admin.list_topics(&tenant, &namespace).await?);
                }
            }
        }
    }
    Ok(topics)
}

fn progress(topics: &[TopicInfo], console: &Console) -> ProgressBar {
    if !console.is_terminal {
        return ProgressBar::hidden();
    }
    let partitions = topics.iter().map(|topic| topic.partitions.len() as u64).sum();
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} partitions {elapsed}");
    let bar = ProgressBar::new(partitions);
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Scrubs one replica of a log from start to end. Returns a description of the corruption, if any.
async fn scrub(
    admin: &Admin,
    (topic, partition): (&str, u32),
    log: LogId,
    node: NodeId,
    read: &mut ScrubTotals,
) -> Result<Option<String>, Failure> {
    let mut from = Offset(0);
    loop {
        let part = admin.scrub_log(topic, partition, Some(log), node, from).await?;
        read.batches += part.batches;
        read.bytes += part.bytes;
        if part.damage.is_some() || part.to >= part.end || part.to <= from {
            return Ok(part.damage);
        }
        from = part.to;
    }
}

fn compared(topic: &str, partition: u32, compared_with: &Region, log: &ComparedLog) -> Finding {
    let (verdict, word) = match (log.end_there, log.differs_at) {
        (_, Some(at)) => {
            let after = log.same_to.unwrap_or(Offset(0));
            (format!("DIFFERS between offset {} and {}", after.0, at.0), "differs")
        }
        (None, None) => ("absent in that region".into(), "absent"),
        (Some(there), None) if there < log.end_here => {
            (format!("same, {} behind", log.end_here.0 - there.0), "same")
        }
        (Some(there), None) if there > log.end_here => {
            (format!("same, {} ahead", there.0 - log.end_here.0), "same")
        }
        (Some(_), None) => (format!("same through offset {}", log.end_here.0), "same"),
    };
    let unverified = match log.unverified {
        0 => String::new(),
        count => format!(", {count} offsets not verified"),
    };
    Finding {
        topic: topic.into(),
        partition,
        origin: log.origin.clone(),
        compared_with: compared_with.to_string(),
        verdict: verdict + &unverified,
        wrong: Some(log.differs_at.is_some()),
        json: json!({
            "topic": topic,
            "partition": partition,
            "origin": log.origin,
            "region": compared_with.name(),
            "verdict": word,
            "end_here": log.end_here.0,
            "end_there": log.end_there.map(|end| end.0),
            "same_to": log.same_to.map(|to| to.0),
            "differs_at": log.differs_at.map(|at| at.0),
            "unverified": log.unverified,
        }),
    }
}

fn not_compared(topic: &str, partition: u32, compared_with: &Region, error: &Error) -> Finding {
    let rest = if error.is_unavailable() { "; this region is skipped from here on" } else { "" };
    let json = json!({
        "topic": topic,
        "partition": partition,
        "region": compared_with.name(),
        "verdict": "not_compared",
        "detail": error.to_string(),
    });
    Finding {
        topic: topic.into(),
        partition,
        origin: "-".into(),
        compared_with: compared_with.to_string(),
        verdict: format!("NOT COMPARED: {error}{rest}"),
        wrong: None,
        json,
    }
}

fn damaged((topic, partition): (&str, u32), (log, node): (LogId, NodeId), why: String) -> Finding {
    let json = json!({
        "topic": topic,
        "partition": partition,
        "log": log.to_string(),
        "node": node.0,
        "verdict": "damaged",
        "detail": why,
    });
    let compared_with = format!("disk of node {}", node.0);
    let verdict = format!("DAMAGED: {why}");
    let (topic, origin, wrong) = (topic.into(), log.to_string(), Some(true));
    Finding { topic, partition, origin, compared_with, verdict, wrong, json }
}

fn report(
    findings: &[Finding],
    read: Option<&ScrubTotals>,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let topics_with = |wrong: Option<bool>| {
        let matching = findings.iter().filter(|finding| finding.wrong == wrong);
        let topics: BTreeSet<&str> = matching.map(|finding| finding.topic.as_str()).collect();
        Vec::from_iter(topics).join(", ")
    };
    let count = |wrong| findings.iter().filter(|finding| finding.wrong == wrong).count();
    let (wrong, unknown) = (count(Some(true)), count(None));
    let row = |finding: &Finding| {
        let Finding { topic, partition, origin, compared_with, verdict, .. } = finding;
        vec![topic.clone(), partition.to_string(), origin.clone(), compared_with.clone(), verdict.clone()]
    };
    let rows: Vec<_> = findings.iter().map(row).collect();
    let mut human = match rows.is_empty() {
        true => "nothing to compare: no topic is replicated to another region".to_owned(),
        false => render(&["TOPIC", "PARTITION", "ORIGIN", "COMPARED WITH", "RESULT"], &rows),
    };
    let mut json = json!({
        "wrong": wrong,
        "not_compared": unknown,
        "findings": findings.iter().map(|finding| &finding.json).collect::<Vec<_>>(),
    });
    if let Some(ScrubTotals { batches, bytes }) = read {
        human += &format!("\nscrubbed {} in {batches} batches", units::human_bytes(*bytes));
        json["scrubbed"] = json!({ "batches": batches, "bytes": bytes });
    }
    console.result(global.output, &human, &json)?;
    console.flush()?;
    match (wrong, unknown) {
        (0, 0) => Ok(()),
        (0, _) => Err(Failure::local(
            format!("could not compare with every region (topics: {})", topics_with(None)),
            "retry when the regions in the report are reachable, or select the others with --region",
        )),
        _ => Err(Failure::local(
            format!("{wrong} logs differ or are corrupt (topics: {})", topics_with(Some(true))),
            "see \"When regions differ\" in docs/regions.md",
        )),
    }
}
