//! The regions' clients, and the operator that links the regions.

use std::sync::Arc;
use std::time::Duration;

use meridian_checker::Record;
use meridian_sdk::admin::{LinkToken, NewLink, NewTopic};
use meridian_sdk::{Client, Error, Message, Reason, Region as Name};
use meridian_workload::Region;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::reading;
use super::scene::{Scene, TOPIC};
use crate::course::Stage;
use crate::node::geo_address;
use crate::workload::Wires;

/// Producers in each region; each has a key of its own, so its messages keep their order.
const PRODUCERS: u64 = 2;
/// How long clients may take to finish what they had begun when everything was healed.
const CLIENTS_END_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// What the regions show to each other.
const TOKEN: &str = "a-secret-of-this-run";

/// Publishes in a region from the beginning of the work to its end.
pub(super) async fn publish(scene: Arc<Scene>, region: usize) -> turmoil::Result {
    scene.course.reached(Stage::Working).await;
    let wires = scene.wires(&scene.plan.people(region), region);
    let mut producers = JoinSet::new();
    for nth in 0..PRODUCERS {
        let key = format!("{}-{nth}", scene.plan.name(region));
        producers.spawn_local(produce(Arc::clone(&scene), wires.clone(), key));
    }
    while let Some(ended) = producers.join_next().await {
        match ended? {
            Ok(acked) => scene.add_acked(acked),
            Err(error) => scene.course.problem(format!("a producer failed: {error}")),
        }
    }
    scene.course.client_host_done();
    Ok(())
}

/// One message after another. The SDK must hide every fault.
async fn produce(scene: Arc<Scene>, wires: Wires, key: String) -> Result<Vec<Record>, Error> {
    let mut chance = scene.chance(&key);
    let producer = wires.client(chance.any())?.producer(TOPIC).build().await?;
    let mut acked = Vec::new();
    while scene.course.stage() < Stage::Stopping {
        let id = format!("{key}-{}", acked.len());
        producer.send(Message::new(id.clone()).with_key(key.clone())).await?.await?;
        acked.push(Record::new(id, key.clone()));
        tokio::time::sleep(Duration::from_millis(chance.between(1, 2 * scene.plan.pace_ms))).await;
    }
    Ok(acked)
}

/// From the first election to the last reading.
pub(super) async fn supervise(scene: Arc<Scene>) -> turmoil::Result {
    let plan = &scene.plan;
    let regions: Vec<Wires> =
        (0..plan.regions).map(|region| scene.wires(super::plan::BOSS, region)).collect();
    let clients = regions.iter().map(|wires| wires.client(scene.chance("boss").any()));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    link(&scene, &clients).await;
    scene.course.enter(Stage::Working);
    scene.course.reached(Stage::Healed).await;
    scene.course.enter(Stage::Stopping);
    let deadline = Instant::now() + CLIENTS_END_WITHIN;
    while scene.course.client_hosts_done() < plan.regions as u64 {
        if Instant::now() > deadline {
            scene.course.problem(format!("clients did not finish within {CLIENTS_END_WITHIN:?} after heal"));
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    reading::read_everything(&scene, &regions, &clients).await;
    scene.course.enter(Stage::Done);
    Ok(())
}

/// Links each region with each other one, and waits until a topic of the first one is in all of them.
pub(super) async fn link(scene: &Scene, clients: &[Client]) {
    let plan = &scene.plan;
    let all: Vec<Name> = (0..plan.regions).map(|region| plan.region(region)).collect();
    for (here, client) in clients.iter().enumerate() {
        for there in (0..plan.regions).filter(|there| *there != here) {
            let endpoints: Vec<String> = plan.cluster(there).iter().map(|host| geo_address(host)).collect();
            let new = || NewLink {
                token: Some(LinkToken::new(TOKEN)),
                accepted_tokens: vec![LinkToken::new(TOKEN)],
                ..NewLink::new(plan.region(there), endpoints.clone())
            };
            surely(async || client.admin().add_link(new()).await).await;
        }
    }
    // Said once: the others hear it.
    let admin = clients[0].admin();
    surely(async || admin.set_namespace_regions("default", "default", &all, None, None).await).await;
    surely(async || admin.create_topic(NewTopic::new(TOPIC, plan.partitions)).await).await;
    for client in clients {
        surely(async || client.admin().get_topic(TOPIC).await).await;
    }
}

/// Says something until it is taken in: a cluster that forms has nobody yet who decides.
async fn surely<T>(call: impl AsyncFn() -> Result<T, Error>) {
    loop {
        match call().await {
            Ok(_) => return,
            Err(Error::Refused(refused)) if refused.reason == Reason::AlreadyExists => return,
            Err(error) => {
                tracing::info!(%error, "not yet");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}
