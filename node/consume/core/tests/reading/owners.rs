//! Tests owner election: the lowest priority value wins, and ties are spread over the partitions.

use std::collections::BTreeMap;

use futures::executor::block_on;
use meridian_api::memory::MemoryLog;
use meridian_api::{Cursors, LogBounds, ReadCommitted};
use meridian_consume_core::subscription::{Action, DispatchBounds, Dispatcher, Event, Join, LeaveReason};
use meridian_model::subscription::{SubscriptionKind, SubscriptionRules};
use meridian_model::{ConsumerId, GroupId, LogId, SubscriptionId, UnixMs};

const GROUP: GroupId = GroupId(3);
const SUBSCRIPTION: SubscriptionId = SubscriptionId(11);
const NOW: UnixMs = UnixMs(1_000_000_000_000);
const PARTITIONS: u128 = 60;

/// An empty partition and the owner that its dispatcher last committed.
struct Partition {
    log: MemoryLog,
    dispatcher: Dispatcher,
    owner: Option<ConsumerId>,
}

impl Partition {
    fn new(number: u128) -> Self {
        let log = MemoryLog::new(NOW);
        log.create(GROUP);
        let kind = SubscriptionKind::Failover;
        log.subscribe(GROUP, SUBSCRIPTION, SubscriptionRules { kind, ..SubscriptionRules::default() });
        block_on(log.begin_dispatch(GROUP)).expect("begins");
        let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
        let bounds = LogBounds { log: LogId::from_u128(number), ..log.bounds(GROUP).expect("is here") };
        let dispatcher = Dispatcher::new(cursor, bounds, DispatchBounds::default(), NOW, false);
        Self { log, dispatcher, owner: None }
    }

    fn handle(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut actions = Vec::new();
            self.dispatcher.handle(NOW, event, &mut actions);
            for action in actions {
                if let Action::Own { token, consumer } = action {
                    let epoch = block_on(self.log.own(GROUP, SUBSCRIPTION, Some(consumer))).expect("owns");
                    self.owner = Some(consumer);
                    events.push(Event::Owned(token, epoch));
                }
            }
        }
    }

    fn join(&mut self, consumer: u128, priority: u32) {
        let (consumer, kind) = (ConsumerId::from_u128(consumer), SubscriptionKind::Failover);
        let (ranges, holds) = (Vec::new(), Vec::new());
        self.handle(Event::Joined(Join {
            consumer,
            kind,
            priority,
            ranges,
            holds,
            seek_epoch: 0,
            batches: false,
        }));
    }
}

fn owners(partitions: &[Partition]) -> Vec<ConsumerId> {
    partitions.iter().map(|partition| partition.owner.expect("somebody owns it")).collect()
}

#[test]
fn lowest_priority_value_owns_the_partition_regardless_of_join_order() {
    for number in 0..PARTITIONS {
        let mut partition = Partition::new(number);
        for (consumer, priority) in [(1, 5), (2, 3), (3, 4)] {
            partition.join(consumer, priority);
        }
        assert_eq!(partition.owner, Some(ConsumerId::from_u128(2)), "partition {number}");
        partition.handle(Event::Left(ConsumerId::from_u128(2), LeaveReason::Closed));
        assert_eq!(partition.owner, Some(ConsumerId::from_u128(3)), "partition {number}");
    }
}

#[test]
fn equal_priorities_share_partitions_with_minimal_movement() {
    let mut partitions: Vec<Partition> = (0..PARTITIONS).map(Partition::new).collect();
    let mut before: Option<Vec<ConsumerId>> = None;
    for consumer in 1..=4 {
        partitions.iter_mut().for_each(|partition| partition.join(consumer, 0));
        let after = owners(&partitions);
        let new = ConsumerId::from_u128(consumer);
        let moved = |(before, after): (&ConsumerId, &ConsumerId)| before != after && *after != new;
        assert!(!before.iter().flatten().zip(&after).any(moved), "only to the one that came");
        before = Some(after);
    }
    let before = before.expect("four came");
    let mut shares = BTreeMap::new();
    before.iter().for_each(|owner| *shares.entry(*owner).or_insert(0) += 1);
    assert!(shares.len() == 4 && shares.values().all(|share| *share >= 5), "{shares:?}");

    let gone = ConsumerId::from_u128(1);
    partitions.iter_mut().for_each(|partition| partition.handle(Event::Left(gone, LeaveReason::Closed)));
    let after = owners(&partitions);
    assert!(!after.contains(&gone));
    let moved = |(before, after): (&ConsumerId, &ConsumerId)| before != after && *before != gone;
    assert!(!before.iter().zip(&after).any(moved), "only from the one that went");
}
