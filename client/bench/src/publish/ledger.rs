//! Records where each message was acknowledged, run-length encoded so that millions of acks take little memory.

use std::collections::BTreeMap;

use meridian_sdk::{Error, Receipt};

/// A run of one producer's messages with consecutive counters and consecutive offsets in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AckedRun {
    pub(crate) partition: u32,
    pub(crate) offset: u64,
    pub(crate) producer: u32,
    pub(crate) counter: u64,
    pub(crate) count: u64,
}

/// The outcomes of published messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    runs: Vec<AckedRun>,
    pub(crate) acked: u64,
    /// Messages acked as duplicates, because an earlier attempt had already stored their batch.
    pub(crate) duplicates: u64,
    /// Failed messages by reason.
    pub(crate) errors: BTreeMap<&'static str, u64>,
}

impl Ledger {
    pub(crate) fn note(&mut self, producer: u32, counter: u64, outcome: &Result<Receipt, Error>) {
        match outcome {
            Ok(receipt) => {
                self.acked += 1;
                self.duplicates += u64::from(receipt.duplicate);
                self.extend(producer, counter, receipt.partition, receipt.offset.0);
            }
            Err(error) => *self.errors.entry(error.reason()).or_default() += 1,
        }
    }

    fn extend(&mut self, producer: u32, counter: u64, partition: u32, offset: u64) {
        if let Some(last) = self.runs.last_mut() {
            let follows = last.counter + last.count == counter && last.offset + last.count == offset;
            if follows && (last.producer, last.partition) == (producer, partition) {
                last.count += 1;
                return;
            }
        }
        self.runs.push(AckedRun { partition, offset, producer, counter, count: 1 });
    }

    pub(crate) fn merge(&mut self, other: Ledger) {
        self.runs.extend(other.runs);
        self.acked += other.acked;
        self.duplicates += other.duplicates;
        for (reason, count) in other.errors {
            *self.errors.entry(reason).or_default() += count;
        }
    }

    pub(crate) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// Every message that was acknowledged, as runs.
    pub(crate) fn runs(&self) -> &[AckedRun] {
        &self.runs
    }

    /// The acked runs of one partition, sorted by offset.
    pub(crate) fn of_partition(&self, partition: u32) -> Vec<AckedRun> {
        let mut runs: Vec<AckedRun> =
            self.runs.iter().filter(|run| run.partition == partition).copied().collect();
        runs.sort_unstable_by_key(|run| run.offset);
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_acks_merge_into_one_run() {
        let mut ledger = Ledger::default();
        (0..100).for_each(|i| ledger.extend(0, i, 2, 50 + i));
        ledger.extend(0, 100, 1, 150);
        ledger.extend(0, 101, 2, 10);
        ledger.extend(0, 103, 2, 11);
        let first = AckedRun { partition: 2, offset: 50, producer: 0, counter: 0, count: 100 };
        let offsets: Vec<(u64, u64)> =
            ledger.of_partition(2).iter().map(|run| (run.offset, run.count)).collect();
        assert_eq!(offsets, [(10, 1), (11, 1), (50, 100)]);
        assert_eq!(ledger.of_partition(2)[2], first);
    }
}
