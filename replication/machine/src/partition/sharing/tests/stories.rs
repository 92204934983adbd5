//! Scenarios of one replicated subscription in two regions.

use meridian_model::{Offset, OffsetRange};

use super::region::{Place, SUB};
use crate::command::{StartAt, SubscriptionCommand};
use crate::partition::{PartitionReply, SettleOutcome, SubscriptionRefusal};

/// `a` has the consumers, and both know it. Messages of the two alternate in both logs.
fn two() -> (Place, Place) {
    let (mut a, mut b) = (Place::new("a", 1), Place::new("b", 2));
    a.subscribe(true, StartAt::Earliest);
    b.subscribe(false, StartAt::Earliest);
    for _ in 0..4 {
        a.publish(1);
        b.publish(1);
        ship(&a, &mut b);
        ship(&b, &mut a);
    }
    tell(&a, &mut b);
    (a, b)
}

fn ship(from: &Place, to: &mut Place) {
    while let Some(frame) = from.frame(to.has(from.log())) {
        to.take(&from.name, frame);
    }
}

fn tell(from: &Place, to: &mut Place) {
    to.hear(from.machine.shared(SUB).and_then(|state| state.whole()).expect("an epoch"));
}

fn one(offset: u64) -> OffsetRange {
    OffsetRange::one(Offset(offset))
}

/// What consumers would get, as (log number, offset there).
fn waiting(place: &Place) -> Vec<(u128, u64)> {
    let mut waiting: Vec<_> = place
        .deliverable()
        .iter()
        .map(|message| (u128::from_be_bytes(message.log.0), message.first.0))
        .collect();
    waiting.sort_unstable();
    waiting
}

#[test]
fn logs_that_alternate_are_acked_in_one_range_each() {
    let (mut a, _) = two();
    for offset in 0..8 {
        a.settle(one(offset), true);
    }
    assert_eq!(a.machine.shared(SUB).map(|state| state.acked().ranges()), Some(2));
}

#[test]
fn holes_survive_whichever_came_first_the_message_or_its_ack() {
    let (mut a, mut b) = two();
    a.publish(3);
    let end = a.machine.end().0;
    for offset in (0..end).filter(|offset| ![1, end - 2].contains(offset)) {
        a.settle(one(offset), true);
    }
    let holes = waiting(&a);
    assert_eq!(holes.len(), 2);
    tell(&a, &mut b);
    ship(&a, &mut b);
    b.begin(0, None);
    assert_eq!(waiting(&b), holes);
}

#[test]
fn a_region_whose_consumers_went_settles_nothing_more() {
    let (mut a, mut b) = two();
    b.begin(0, None);
    tell(&b, &mut a);
    let refused = SettleOutcome::Refused(SubscriptionRefusal::ActiveElsewhere);
    assert_eq!(a.settle(one(0), true), PartitionReply::Settled(vec![refused]));
    let seek = SubscriptionCommand::Seek { stamp: meridian_model::UnixMs(3), id: SUB, to: StartAt::Latest };
    let refused = PartitionReply::SubscriptionRefused(SubscriptionRefusal::NeedsEpoch);
    assert_eq!(a.apply(crate::command::PartitionCommand::Subscription(seek)), refused);
}

#[test]
fn an_ack_that_was_not_told_before_the_region_was_lost_is_taken_back() {
    let (mut a, mut b) = two();
    a.settle(one(0), true);
    tell(&a, &mut b);
    a.settle(one(1), true);
    b.begin(0, None);
    tell(&b, &mut a);
    a.begin(0, None);
    assert_eq!(waiting(&a), waiting(&b), "exactly what was told");
    assert_eq!(waiting(&a).len(), 7);
}

#[test]
fn what_expired_here_is_acked_nowhere() {
    let (mut a, mut b) = two();
    a.settle(one(0), false);
    tell(&a, &mut b);
    b.begin(0, None);
    assert_eq!((waiting(&a).len(), waiting(&b).len()), (7, 8));
}

#[test]
fn what_is_acked_elsewhere_is_settled_here_and_counts_as_expired_nowhere() {
    let (mut a, mut b) = two();
    a.settle(OffsetRange::new(Offset(2), Offset(8)), true);
    tell(&a, &mut b);
    let part = b.to_follow().expect("something new");
    assert_eq!(b.follow(part), PartitionReply::Settled(vec![SettleOutcome::Applied]));
    let view = b.machine.subscription(SUB).expect("there");
    assert_eq!((view.settled().offsets(), view.expired()), (6, 0));
}

#[test]
fn what_was_read_under_an_old_epoch_settles_nothing() {
    let (mut a, mut b) = two();
    a.settle(OffsetRange::new(Offset(0), Offset(4)), true);
    tell(&a, &mut b);
    let part = b.to_follow().expect("something new");
    a.begin(0, Some((StartAt::Earliest, Default::default())));
    tell(&a, &mut b);
    let outcome = b.follow(part);
    let stale = SubscriptionRefusal::StaleSeek { current: 2 };
    assert_eq!(outcome, PartitionReply::Settled(vec![SettleOutcome::Refused(stale)]));
}

/// The hole is carried up the log in both regions, under the name that it has everywhere.
#[test]
fn ack_of_a_relocated_message_reaches_the_other_region() {
    let (mut a, mut b) = two();
    for offset in (0..8).filter(|offset| *offset != 1) {
        a.settle(one(offset), true);
    }
    tell(&a, &mut b);
    let hole = waiting(&a);
    assert_eq!(hole.len(), 1);
    while let Some(part) = b.to_follow() {
        b.follow(part);
    }
    for place in [&mut a, &mut b] {
        (0..12).for_each(|_| place.carry());
        assert!(place.machine.start() > Offset(1), "its segment is gone");
        assert!(waiting(place).contains(&hole[0]));
    }
    let first = a.deliverable()[0].here;
    assert!(a.machine.is_relocated(first.from));
    a.settle(first, true);
    tell(&a, &mut b);
    assert!(!waiting(&b).contains(&hole[0]));
}
