//! Records the messages acked on one topic, and checks every replica against them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use meridian_checker::{Record, check_delivery};
use meridian_sdk::{Client, Item, NodeId, Start};
use meridian_workload::Region;
use parking_lot::Mutex;

use crate::retry::retry;

const READ_PATIENCE: Duration = Duration::from_secs(10);

/// The acked messages of one topic. Clones share their state.
#[derive(Debug, Clone)]
pub struct Ledger {
    topic: Arc<str>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// For each key, in the order of publishing.
    acked: Vec<Acked>,
    publishers: u64,
    /// Retention has removed the offsets below this one.
    log_start: u64,
}

/// An acked message.
#[derive(Debug, Clone)]
pub(crate) struct Acked {
    pub(crate) record: Record,
    /// The region that acked it.
    pub(crate) origin: usize,
    pub(crate) partition: u32,
    pub(crate) offset: u64,
    /// Regions that may lack it after a restore.
    pub(crate) excused_in: BTreeSet<usize>,
}

/// Order is promised per publisher, key and partition: a key moves to another partition when partitions are added.
pub(crate) fn record(id: &str, key: &str, partition: u32) -> Record {
    let publisher = id.split('/').next().unwrap_or_default();
    Record::new(id, format!("{publisher}/{key}/{partition}"))
}

/// Reads a topic to its end, from one replica or from the leaders.
pub(crate) async fn read(client: &Client, topic: &str, replica: Option<u64>) -> Result<Vec<Record>> {
    let reader = client.reader(topic).start(Start::Earliest).patience(READ_PATIENCE);
    let mut reader = match replica {
        Some(node) => reader.replica(NodeId(node)).open().await?,
        None => reader.open().await?,
    };
    let mut records = Vec::new();
    while let Some(item) = reader.next().await {
        let found = match item? {
            Item::Record(found) => found,
            Item::Skipped { from, to, .. } => bail!("offsets {from} to {to} were skipped"),
        };
        let id = found.body.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let key = String::from_utf8_lossy(found.key.as_deref().unwrap_or_default());
        records.push(record(&String::from_utf8_lossy(id), &key, found.partition));
    }
    Ok(records)
}

/// Fails unless each list that was read holds exactly the expected records, in order per key.
pub(crate) fn compare(expected: &[Record], read: &BTreeMap<String, Vec<Record>>) -> Result<()> {
    let report = check_delivery(expected, read);
    let first: Vec<String> = report.faults.iter().take(3).map(ToString::to_string).collect();
    ensure!(
        report.is_pass(),
        "{} anomalies in {} messages: {first:?}",
        report.faults.len(),
        report.published
    );
    Ok(())
}

impl Ledger {
    /// An empty ledger for a topic.
    pub fn new(topic: &str) -> Self {
        Self { topic: topic.into(), state: Arc::default() }
    }

    /// The number of acked messages.
    pub fn acked(&self) -> usize {
        self.state.lock().acked.len()
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    /// The acked messages from this position in the ledger on.
    pub(crate) fn since(&self, position: usize) -> Vec<Acked> {
        self.state.lock().acked[position..].to_vec()
    }

    pub(crate) fn add(&self, acked: Acked) {
        self.state.lock().acked.push(acked);
    }

    /// A name for a publisher that no other has on any incarnation of the topic that shares this ledger.
    pub(crate) fn publisher_name(&self, origin: usize) -> String {
        let mut state = self.state.lock();
        state.publishers += 1;
        format!("region-{origin}-publisher-{}", state.publishers)
    }

    /// The topic was deleted: nothing acked so far may be read again.
    pub(crate) fn clear(&self) {
        self.state.lock().acked.clear();
    }

    /// Retention has removed the offsets below `log_start`. Only for a topic with one partition in one region.
    pub(crate) fn trim(&self, log_start: u64) {
        self.state.lock().log_start = log_start;
    }

    /// Region `restored` went back to a backup that holds the first `backed_up` messages of the ledger. It may lack its own
    /// later messages, and so may region `other`, unless they are among those `shipped` to it.
    pub(crate) fn excuse(&self, restored: usize, backed_up: usize, other: usize, shipped: &[Record]) {
        let shipped: BTreeSet<&Record> = shipped.iter().collect();
        for acked in self.state.lock().acked[backed_up..].iter_mut().filter(|acked| acked.origin == restored)
        {
            acked.excused_in.insert(restored);
            if !shipped.contains(&acked.record) {
                acked.excused_in.insert(other);
            }
        }
    }

    /// Waits until every replica in a region holds each acked message once, in order, and nothing else. `index` is the
    /// region's number as publishers were given it. Nobody may publish meanwhile.
    ///
    /// # Errors
    /// If that is not so within a minute. The error lists the first anomalies.
    pub async fn verify(&self, region: &impl Region, index: usize) -> Result<()> {
        let goal = format!("the replicas of {} in region {index} to hold the acked messages", self.topic);
        retry(&goal, async || {
            // A new client has no route to an earlier incarnation of the topic. It only reads, so its seed may repeat.
            let (client, mut found) = (region.client(0)?, BTreeMap::new());
            for node in region.nodes() {
                let records = read(&client, &self.topic, Some(node)).await;
                found.insert(region.name(node), records.with_context(|| region.name(node))?);
            }
            compare(&self.expected(index, &found), &found)
        })
        .await
    }

    /// What a region must hold. An excused message is required too if a replica has it or a later one of its key.
    fn expected(&self, region: usize, found: &BTreeMap<String, Vec<Record>>) -> Vec<Record> {
        let found: BTreeSet<&Record> = found.values().flatten().collect();
        let state = self.state.lock();
        let (mut expected, mut keys) = (Vec::new(), BTreeSet::new());
        for acked in state.acked.iter().rev().filter(|acked| acked.offset >= state.log_start) {
            let record = &acked.record;
            if !acked.excused_in.contains(&region) || found.contains(record) || keys.contains(&record.key) {
                keys.insert(&record.key);
                expected.push(record.clone());
            }
        }
        expected.reverse();
        expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(origin: usize, number: u64) -> Record {
        record(&format!("publisher-{origin}/{number}"), "key", 0)
    }

    /// Region 0 acked its messages 0 to 3 and region 1 its message 0. The backup of region 0 holds its message 0, and
    /// its messages 0 and 1 were shipped.
    fn passes(region: usize, held: &[(usize, u64)]) -> bool {
        let ledger = Ledger::new("restored");
        for (origin, offset) in [(0, 0), (0, 1), (0, 2), (0, 3), (1, 0)] {
            let record = message(origin, offset);
            ledger.add(Acked { record, origin, partition: 0, offset, excused_in: BTreeSet::new() });
        }
        ledger.excuse(0, 1, 1, &[message(0, 0), message(0, 1)]);
        let held = held.iter().map(|(origin, number)| message(*origin, *number)).collect();
        let found = BTreeMap::from([("replica".to_owned(), held)]);
        compare(&ledger.expected(region, &found), &found).is_ok()
    }

    #[test]
    fn restore_excuses_unshipped_writes_newer_than_the_backup() {
        assert!(passes(0, &[(0, 0), (1, 0)]));
        assert!(passes(1, &[(0, 0), (0, 1), (1, 0)]));
        assert!(passes(1, &[(0, 0), (0, 1), (0, 2), (1, 0)]));
    }

    #[test]
    fn restore_excuses_nothing_else() {
        assert!(!passes(0, &[(1, 0)]), "a write older than the backup");
        assert!(!passes(0, &[(0, 0)]), "a write of the other region");
        assert!(!passes(1, &[(0, 0), (1, 0)]), "a shipped write");
        assert!(!passes(1, &[(0, 0), (0, 1), (0, 3), (1, 0)]), "a gap");
        assert!(!passes(1, &[(0, 0), (0, 1), (0, 2), (0, 2), (1, 0)]), "a duplicate");
    }
}
