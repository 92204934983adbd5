//! Dead letters after a partition starts a new log or a destination is replaced.

use meridian_model::subscription::{DeadLetter, Settlement, SubscriptionRules};
use meridian_model::{LogId, Offset};

use super::stories::{ELSEWHERE, NOW, ORDERS, Partition};
use crate::command::{PartitionCommand, SubscriptionCommand};
use crate::partition::{PartitionReply, SubscriptionRefusal};

fn bury(partition: &mut Partition, offsets: impl IntoIterator<Item = u64>) {
    let letter = |offset| DeadLetter { offset: Offset(offset), destination: ELSEWHERE };
    let dead = offsets.into_iter().map(letter).collect();
    partition.settle(Settlement { dead, ..Settlement::default() });
}

/// The sequence of each letter on its way, with the offset of its message.
fn on_their_way(partition: &Partition) -> Vec<(u64, u64)> {
    let view = partition.machine.subscription(ORDERS).expect("it is there");
    let letters = view.outbox().flat_map(|(_, destination)| &destination.letters);
    letters.map(|(sequence, place)| (*sequence, place.offset.0)).collect()
}

/// SUB-6: their destination knows letters by the log that they come from, and maybe more of them than are left here.
#[test]
fn dead_letters_are_counted_anew_under_the_name_of_the_new_log() {
    let rules = SubscriptionRules { attempts_max: Some(1), ..SubscriptionRules::default() };
    let mut partition = Partition::subscribed(rules);
    (0..6).for_each(|_| partition.send(1, 0));
    bury(&mut partition, 0..4);
    let moved = |through_sequence| SubscriptionCommand::Moved {
        stamp: NOW,
        id: ORDERS,
        destination: ELSEWHERE,
        through_sequence,
    };
    assert_eq!(partition.apply(moved(1)), PartitionReply::DeadLettersMoved { left: 2 });
    assert_eq!(on_their_way(&partition), [(2, 2), (3, 3)]);

    let renew = |log| PartitionCommand::Renew { stamp: NOW, log: LogId::from_u128(log) };
    assert_eq!(partition.apply(renew(9)), PartitionReply::Renewed { base: Offset(6) });
    assert_eq!(on_their_way(&partition), [(0, 2), (1, 3)]);
    bury(&mut partition, [4]);
    assert_eq!(on_their_way(&partition), [(0, 2), (1, 3), (2, 4)]);
    partition.apply(renew(9));
    assert_eq!(on_their_way(&partition).len(), 3, "the same log again changes nothing");
    let never = PartitionReply::SubscriptionRefused(SubscriptionRefusal::NeverSent);
    assert_eq!(partition.apply(moved(3)), never, "what was said of the old log");
    assert_eq!(partition.apply(moved(2)), PartitionReply::DeadLettersMoved { left: 0 });
}

#[test]
fn redirect_queues_waiting_letters_for_the_new_destination_once() {
    let rules = SubscriptionRules { attempts_max: Some(1), ..SubscriptionRules::default() };
    let mut partition = Partition::subscribed(rules);
    (0..3).for_each(|_| partition.send(1, 0));
    bury(&mut partition, 0..3);
    let (stamp, id, to) = (NOW, ORDERS, LogId::from_u128(78));
    partition.apply(SubscriptionCommand::Moved { stamp, id, destination: ELSEWHERE, through_sequence: 0 });

    let redirect = SubscriptionCommand::Redirect { stamp, id, from: ELSEWHERE, to };
    assert_eq!(partition.apply(redirect.clone()), PartitionReply::DeadLettersMoved { left: 2 });
    let never = PartitionReply::SubscriptionRefused(SubscriptionRefusal::NeverSent);
    assert_eq!(partition.apply(redirect), never, "the deleted destination is forgotten");
    assert_eq!(on_their_way(&partition), [(0, 1), (1, 2)]);
    let view = partition.machine.subscription(ORDERS).expect("it is there");
    assert_eq!(view.outbox().map(|(destination, _)| destination).collect::<Vec<_>>(), [to]);
}
