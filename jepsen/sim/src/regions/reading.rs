//! Waits until replication completes, then reads every replica of every region.

use std::time::Duration;

use meridian_checker::Record;
use meridian_sdk::admin::ComparedLog;
use meridian_sdk::{Client, Error, Item, NodeId, Region as Name, Start};
use meridian_workload::{Region, Whose, log};
use tokio::time::Instant;

use super::scene::{Scene, TOPIC};
use crate::workload::Wires;

/// How long everything may take to be everywhere once nothing is in its way.
const CONVERGED_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What goes wrong is noted.
pub(super) async fn read_everything(scene: &Scene, regions: &[Wires], clients: &[Client]) {
    let acked = scene.acked().len() as u64;
    let deadline = Instant::now() + CONVERGED_WITHIN;
    loop {
        let ends = ends(scene, regions).await;
        if ends.iter().all(|(_, end)| *end == Some(acked)) {
            break;
        }
        if Instant::now() > deadline {
            scene.course.problem(format!("{acked} acked, after {CONVERGED_WITHIN:?} replicas have {ends:?}"));
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    for (region, (wires, client)) in regions.iter().zip(clients).enumerate() {
        for node in wires.nodes() {
            for partition in 0..scene.plan.partitions {
                match read(client, partition, node).await {
                    Ok(records) => scene.add_read(wires.name(node), records),
                    Err(error) => {
                        let replica = wires.name(node);
                        scene
                            .course
                            .problem(format!("{replica}, partition {partition}, cannot be read: {error}"));
                    }
                }
            }
        }
        compare(scene, region, client).await;
    }
}

/// How many messages each replica has, over all partitions. `None`: it does not say.
async fn ends(scene: &Scene, regions: &[Wires]) -> Vec<(String, Option<u64>)> {
    let mut ends = Vec::new();
    for wires in regions {
        for node in wires.nodes() {
            let mut sum = Some(0);
            for partition in 0..scene.plan.partitions {
                let log = log(wires, node, TOPIC, partition, Whose::Replica(node)).await;
                sum = sum.zip(log.ok()).map(|(sum, log)| sum + log.log_end);
            }
            ends.push((wires.name(node), sum));
        }
    }
    ends
}

async fn read(client: &Client, partition: u32, node: u64) -> Result<Vec<Record>, Error> {
    let reader = client.reader(TOPIC).partition(partition).start(Start::Earliest);
    let mut reader = reader.replica(NodeId(node)).open().await?;
    let mut records = Vec::new();
    while let Some(item) = reader.next().await {
        if let Item::Record(record) = item? {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            records.push(Record::new(text(&record.body), text(record.key.as_deref().unwrap_or_default())));
        }
    }
    Ok(records)
}

/// Waits until every other region accounts for the same of every log, by the chains that each has computed. That comes a
/// moment after the messages: of its own ones a region is told that they are everywhere.
async fn compare(scene: &Scene, region: usize, client: &Client) {
    for other in (0..scene.plan.regions).filter(|other| *other != region) {
        for partition in 0..scene.plan.partitions {
            let deadline = Instant::now() + CONVERGED_WITHIN;
            while let Err(why) = differs(client, partition, &scene.plan.region(other)).await {
                if Instant::now() > deadline {
                    let (here, there) = (scene.plan.name(region), scene.plan.name(other));
                    scene.course.problem(format!("{here} and {there}, partition {partition}: {why}"));
                    break;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

async fn differs(client: &Client, partition: u32, other: &Name) -> Result<(), String> {
    let logs =
        client.admin().compare_logs(TOPIC, partition, other).await.map_err(|error| error.to_string())?;
    let same = |log: &ComparedLog| {
        log.differs_at.is_none() && log.end_there == Some(log.end_here) && log.same_to == Some(log.end_here)
    };
    match logs.iter().find(|log| !same(log)) {
        Some(log) => Err(format!("{log:?}")),
        None => Ok(()),
    }
}
