//! Delays single directions of peer streams, so that a deposed leader receives old responses during linearizable reads.
//!
//! The topic is otherwise idle: a response can be mistaken for that of a later request only while no entry follows it.
//! Publishes and reads go into the history, where a stale read is the anomaly `stale-end`.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use futures::future::join_all;
use meridian_workload::{Caller, Region, Whose, agree, log, scan, wait};
use tokio::time::sleep;

use crate::deployment::{Delay, Deployment, Direction};
use crate::health::{await_healed, leader};
use crate::operator::{HOME, Operator};
use crate::retry::retry;

/// The logical clients of this event are numbered from here on.
const FIRST_PROCESS: u64 = 3_100_000;
/// How many leaders are deposed in one event.
const DEPOSED: u64 = 3;
/// An attempt fails if the leadership moves before the delay begins.
const ATTEMPTS_MAX: u64 = 12;
const PUBLISH_MAX: Duration = Duration::from_secs(2);
/// Short, because the old leader gives up on its peer streams after a few seconds of silence.
const PEER_PUBLISH_MAX: Duration = Duration::from_millis(400);
/// Time for a client's request to reach the leader, and for the leader's to reach its peers.
const DELIVERY: Duration = Duration::from_millis(130);
const ELECTION_MAX: Duration = Duration::from_secs(15);
/// The reads at the deposed leader overlap, and go on until TCP has sent the delayed responses again.
const READS: u32 = 15;
const READ_EVERY: Duration = Duration::from_millis(80);

impl<D: Deployment> Operator<'_, D> {
    pub(crate) async fn delay_one_way(&mut self) -> Result<()> {
        let topic = self.create_topic("delayed", 1).await?.topic().to_owned();
        let first = FIRST_PROCESS + 100_000 * self.recorded.len() as u64;
        let caller = Caller::new(&topic, self.recorder.clone(), first);
        self.recorded.push(topic.clone());
        let mut deposed = 0;
        for _ in 0..ATTEMPTS_MAX {
            await_healed(self.region(HOME)).await?;
            let old = retry("a leader", async || leader(self.region(HOME), &topic).await).await?;
            let outcome = Box::pin(self.depose(&caller, old)).await;
            self.deployment.delay(HOME, &[])?;
            deposed += u64::from(outcome?);
            if deposed == DEPOSED {
                return self.inject_fault(HOME).await;
            }
        }
        bail!("only {deposed} of {ATTEMPTS_MAX} attempts deposed a leader")
    }

    /// Returns whether another leader acked a message while `old` was cut off.
    async fn depose(&self, caller: &Caller, old: u64) -> Result<bool> {
        let (deployment, region) = (self.deployment, self.region(HOME));
        let peers: Vec<u64> = region.nodes().into_iter().filter(|node| *node != old).collect();
        // The responses to the old leader first, then all other directions between it and its peers.
        let mut delays = Vec::new();
        for direction in [Direction::Responses, Direction::Requests] {
            delays.extend(peers.iter().map(|peer| Delay { dialer: old, listener: *peer, direction }));
            delays.extend(peers.iter().map(|peer| Delay { dialer: *peer, listener: old, direction }));
        }
        if !caller.publish(region, old, PUBLISH_MAX).await {
            return Ok(false);
        }
        // One peer after the other, so that TCP does not send their responses again at the same moment.
        deployment.delay(HOME, &delays[..1])?;
        sleep(DELIVERY).await;
        deployment.delay(HOME, &delays[..peers.len()])?;
        let answered = Cell::new(false);
        let publish = async {
            caller.publish(region, old, PUBLISH_MAX).await;
            answered.set(true);
        };
        let depose = async {
            // The peers store the entry that is published meanwhile, and their responses wait.
            sleep(DELIVERY).await;
            if answered.get() {
                // The leadership has moved already.
                return Ok(false);
            }
            deployment.delay(HOME, &delays)?;
            let acked_elsewhere = wait::until("another leader", ELECTION_MAX, async || {
                let attempts = peers.iter().map(|peer| caller.publish(region, *peer, PEER_PUBLISH_MAX));
                join_all(attempts).await.contains(&true).then_some(())
            });
            if acked_elsewhere.await.is_err() {
                return Ok(false);
            }
            let reads = join_all((0..READS).map(async |nth| {
                sleep(READ_EVERY * nth).await;
                caller.read_end(region, old).await;
            }));
            // The first response commits the entry, upon which the leader sends a new request to the second peer.
            let release = async {
                for released in 1..=peers.len() {
                    sleep(DELIVERY).await;
                    deployment.delay(HOME, &delays[released..])?;
                }
                Ok(true)
            };
            tokio::join!(reads, release).1
        };
        tokio::join!(publish, depose).1
    }

    /// Writes the final scans of the event's topics into the history.
    pub(crate) async fn scan_recorded(&self) -> Result<()> {
        let region = self.region(HOME);
        for topic in &self.recorded {
            retry("the replicas to converge", async || {
                let end = log(region, 1, topic, 0, Whose::Linearizable).await?.log_end;
                for node in region.nodes() {
                    let own = log(region, node, topic, 0, Whose::Replica(node)).await?.log_end;
                    ensure!(own == end, "{topic} ends at {end}, and on node {node} at {own}");
                }
                Ok(())
            })
            .await?;
            let client = region.client(0)?;
            for node in region.nodes() {
                scan(region, &client, self.recorder, (topic, 0), node).await.map_err(|why| anyhow!(why))?;
            }
            agree(region, self.recorder, (topic, 0), &region.nodes()).await.map_err(|why| anyhow!(why))?;
        }
        Ok(())
    }
}
