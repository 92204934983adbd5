//! A consumer's partitions, and the numbers by which the current stream refers to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_model::{LogId, limits};
use meridian_proto::v1::{SourceState, SubscribeSource};

use super::hold::Slot;
use crate::Error;
use crate::metadata::log_id;

/// The backlog of a subscription in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The topic's resource name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The number of unsettled messages, including those that consumers hold.
    pub backlog_messages: u64,
}

/// One partition.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    pub(super) log: LogId,
    pub(super) state: SourceState,
    wire: Option<u32>,
    backlog: Option<u64>,
}

/// The slot assigned to a partition that the node announced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Named {
    pub(super) slot: Slot,
    /// The partition's previous slot, if its log id has changed.
    pub(super) instead_of: Option<Slot>,
}

/// All partitions that the consumer knows.
#[derive(Debug, Default)]
pub(super) struct Sources {
    all: Vec<Source>,
    by_partition: BTreeMap<(Arc<str>, u32), Slot>,
    by_wire: BTreeMap<u32, Slot>,
}

impl Sources {
    /// Starts a new stream: forgets the stream's numbers and detaches every partition.
    pub(super) fn begin(&mut self) {
        self.by_wire.clear();
        for source in &mut self.all {
            source.wire = None;
            if source.state == SourceState::Attached {
                source.state = SourceState::Detached;
            }
        }
    }

    /// Applies the node's announcement of a partition, or of a change in its state.
    pub(super) fn name(&mut self, reported: &SubscribeSource) -> Result<Named, Error> {
        let key = (Arc::<str>::from(reported.topic.as_str()), reported.partition);
        let known = self.by_partition.get(&key).copied();
        let log = match (reported.log_id.is_empty(), known) {
            (true, Some(slot)) => self.get(slot).log,
            (true, None) => LogId::default(),
            (false, _) => log_id(&reported.log_id)?,
        };
        let nobody = LogId::default();
        let same = |slot: &Slot| [log, nobody].contains(&self.get(*slot).log);
        let (slot, instead_of) = match known.filter(same) {
            Some(slot) => (slot, None),
            None => (self.add(key, log)?, known),
        };
        let source = &mut self.all[slot.0 as usize];
        (source.state, source.wire, source.log) = (reported.state(), Some(reported.source), log);
        self.by_wire.insert(reported.source, slot);
        Ok(Named { slot, instead_of })
    }

    fn add(&mut self, key: (Arc<str>, u32), log: LogId) -> Result<Slot, Error> {
        if self.all.len() as u64 >= limits::GROUPS_MAX {
            return Err(Error::internal("a node announced more partitions than a region can have"));
        }
        let slot = Slot(self.all.len() as u32);
        let (topic, partition) = key.clone();
        let state = SourceState::Unspecified;
        self.all.push(Source { topic, partition, log, state, wire: None, backlog: None });
        self.by_partition.insert(key, slot);
        Ok(slot)
    }

    /// The partition that has this number on the current stream.
    pub(super) fn called(&self, wire: u32) -> Option<Slot> {
        self.by_wire.get(&wire).copied()
    }

    /// The partition's number on the current stream, if it is attached.
    pub(super) fn wire(&self, slot: Slot) -> Option<u32> {
        let source = self.get(slot);
        source.wire.filter(|_| source.state == SourceState::Attached)
    }

    pub(super) fn get(&self, slot: Slot) -> &Source {
        &self.all[slot.0 as usize]
    }

    /// Finds a partition by topic and number.
    pub(super) fn find(&self, topic: &str, partition: u32) -> Option<Slot> {
        self.by_partition.get(&(Arc::from(topic), partition)).copied()
    }

    pub(super) fn behind(&mut self, slot: Slot, backlog_messages: u64) {
        self.all[slot.0 as usize].backlog = Some(backlog_messages);
    }

    /// The last reported backlog of each partition.
    pub(super) fn lag(&self) -> Vec<Lag> {
        let known = self.by_partition.values().map(|slot| self.get(*slot));
        let lag = known.filter_map(|source| {
            let backlog_messages = source.backlog?;
            Some(Lag { topic: source.topic.clone(), partition: source.partition, backlog_messages })
        });
        lag.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(source: u32, partition: u32, log: u8, state: SourceState) -> SubscribeSource {
        let log_id = vec![log; 16].into();
        SubscribeSource { source, topic: "t".into(), partition, state: state.into(), log_id, failure: None }
    }

    #[test]
    fn slot_is_stable_across_streams() {
        let mut sources = Sources::default();
        let first = sources.name(&reported(9, 0, 1, SourceState::Attached)).expect("named").slot;
        assert_eq!((sources.called(9), sources.wire(first)), (Some(first), Some(9)));
        sources.begin();
        assert_eq!((sources.called(9), sources.wire(first)), (None, None));
        assert_eq!(sources.name(&reported(2, 0, 1, SourceState::Detached)).expect("named").slot, first);
        assert_eq!((sources.called(2), sources.wire(first)), (Some(first), None), "it is away");
        assert_eq!(sources.find("t", 0), Some(first));
    }

    #[test]
    fn new_log_id_gets_new_slot() {
        let mut sources = Sources::default();
        let first = sources.name(&reported(1, 0, 1, SourceState::Attached)).expect("named").slot;
        let second = sources.name(&reported(1, 0, 2, SourceState::Attached)).expect("named");
        assert_eq!(second.instead_of, Some(first));
        sources.behind(second.slot, 7);
        let lag: Vec<u64> = sources.lag().iter().map(|lag| lag.backlog_messages).collect();
        assert_eq!(lag, [7]);
    }
}
