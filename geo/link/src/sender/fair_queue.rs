//! A fair queue across namespaces, which serves the namespace that has used the fewest bytes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Lanes waiting for a shared resource, by namespace. Start-time fair queueing with equal weights (Goyal, Vin and
/// Cheng, 1996): a namespace earns no credit while it is idle.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    waiting: BTreeMap<Arc<str>, VecDeque<u32>>,
    /// Each namespace's usage in bytes, in virtual time.
    spent: BTreeMap<Arc<str>, u64>,
    /// The virtual time: the usage of the namespace that was served last.
    now: u64,
}

impl FairQueue {
    /// Queues a lane behind the others of its namespace.
    pub(super) fn push(&mut self, namespace: &Arc<str>, lane: u32) {
        self.queue(namespace).push_back(lane);
    }

    fn queue(&mut self, namespace: &Arc<str>) -> &mut VecDeque<u32> {
        let spent = self.spent.entry(namespace.clone()).or_insert(self.now);
        *spent = (*spent).max(if self.waiting.contains_key(namespace) { 0 } else { self.now });
        self.waiting.entry(namespace.clone()).or_default()
    }

    /// Removes and returns the next lane to serve.
    pub(super) fn take(&mut self) -> Option<u32> {
        let spent = |namespace: &Arc<str>| self.spent.get(namespace).copied().unwrap_or(0);
        let next = self.waiting.keys().min_by_key(|namespace| spent(namespace))?.clone();
        let queue = self.waiting.get_mut(&next)?;
        let lane = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(&next);
        }
        lane
    }

    /// Charges a namespace for `bytes` bytes.
    pub(super) fn charge(&mut self, namespace: &Arc<str>, bytes: usize) {
        let spent = self.spent.entry(namespace.clone()).or_insert(self.now);
        self.now = self.now.max(*spent);
        *spent += bytes as u64;
        let (now, waiting) = (self.now, &self.waiting);
        self.spent.retain(|namespace, spent| *spent > now || waiting.contains_key(namespace));
    }

    /// Removes all waiting lanes.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fair_queue_splits_bytes_between_busy_and_late_namespaces() {
        let (busy, late): (Arc<str>, Arc<str>) = ("busy".into(), "late".into());
        let mut turns = FairQueue::default();
        turns.push(&busy, 1);
        for _ in 0..1_000 {
            assert_eq!(turns.take(), Some(1));
            turns.charge(&busy, 1_000);
            turns.push(&busy, 1);
        }
        turns.push(&late, 2);
        let mut bytes = [0, 0];
        for _ in 0..300 {
            let lane = turns.take().expect("both wait");
            // The late namespace sends frames a fifth of the size.
            let (namespace, size) = if lane == 1 { (&busy, 1_000) } else { (&late, 200) };
            bytes[lane as usize - 1] += size;
            turns.charge(namespace, size);
            turns.push(namespace, lane);
        }
        assert!(bytes[0].abs_diff(bytes[1]) <= 2_000, "{bytes:?}");
    }
}
