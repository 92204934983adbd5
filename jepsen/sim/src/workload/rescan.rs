//! Reading every replica from end to end once everything is healed.

use std::time::Duration;

use meridian_proto::v1::GetLogResponse;
use meridian_sdk::Client;
use meridian_workload::{Region, Whose, agree, log, scan};
use tokio::time::Instant;

use super::scene::{Scene, TOPIC};
use super::wires::Wires;

/// How long replicas may take to become equal.
const CONVERGED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Waits until all replicas are equal, then reads each of them. What goes wrong is noted.
pub(super) async fn rescan(scene: &Scene, wires: &Wires) {
    for partition in 0..scene.plan.partitions {
        converge(scene, wires, partition).await;
    }
    let Ok(client) = wires.client(scene.plan.seed) else { return };
    for partition in 0..scene.plan.partitions {
        for node in wires.nodes() {
            read(scene, wires, &client, partition, node).await;
        }
        let agreed = agree(wires, &scene.clients.recorder, (TOPIC, partition), &wires.nodes()).await;
        if let Err(why) = agreed {
            scene.course.problem(format!("partition {partition}: {why}"));
        }
    }
}

async fn read(scene: &Scene, wires: &Wires, client: &Client, partition: u32, node: u64) {
    let name = wires.name(node);
    let scanned = scan(wires, client, &scene.clients.recorder, (TOPIC, partition), node).await;
    match scanned {
        Ok(scanned) => {
            if scanned.start > 0 && !scene.plan.expires_soon() {
                scene
                    .course
                    .problem(format!("{name} trimmed partition {partition} to {} too early", scanned.start));
            }
            scene.note_trimmed(scanned.start);
        }
        Err(why) => {
            scene
                .course
                .problem(format!("{name} of partition {partition} could not be read to its end: {why}"));
        }
    }
}

/// A replica's log end and hash chain head.
type ReplicaState = Result<(u64, Vec<u8>), String>;

async fn converge(scene: &Scene, wires: &Wires, partition: u32) {
    let deadline = Instant::now() + CONVERGED_WITHIN;
    loop {
        let mut states: Vec<ReplicaState> = Vec::new();
        for node in wires.nodes() {
            let log = log(wires, node, TOPIC, partition, Whose::Replica(node)).await;
            let state = |log: GetLogResponse| (log.log_end, log.chain_head.to_vec());
            states.push(log.map(state).map_err(|status| status.message().to_owned()));
        }
        if states[0].is_ok() && states.iter().all(|state| *state == states[0]) {
            return;
        }
        if Instant::now() > deadline {
            let told: Vec<String> = states.iter().map(describe).collect();
            return scene
                .course
                .problem(format!("replicas of partition {partition} did not converge: {}", told.join(", ")));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn describe(state: &ReplicaState) -> String {
    match state {
        Ok((end, _)) => format!("end {end}"),
        Err(why) => why.clone(),
    }
}
