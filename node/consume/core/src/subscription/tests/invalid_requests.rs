//! Invalid consumer requests, each of which must be refused with the right reason.

use meridian_api::SeekTo;
use meridian_model::subscription::SubscriptionKind;
use meridian_model::{ConsumerId, Offset, Place, UnixMs};

use super::coverage::Met;
use super::judge::ensure;
use super::operation::{Dice, connected};
use super::world::World;
use crate::subscription::state::one;
use crate::subscription::{ConsumerRequest, Epochs, Event, Join, KeyRange, Refusal};

/// The coverage point, the event, and a test for the expected refusal.
type InvalidRequest = (Met, Event, fn(&Refusal) -> bool);

pub(super) fn send_request(dice: &mut Dice<'_>, world: &mut World<'_>) -> Result<(), String> {
    let Some(number) = connected(dice, world) else { return Ok(()) };
    let (consumer, variant, pick) = (world.clients[number].id, dice.below(40), dice.roll());
    let invalid = match variant {
        0..=3 | 11 | 12 | 16..=25 | 36.. => wrong_message(consumer, variant, pick, world),
        27..=31 => wrong_delivery_time(consumer, variant, pick, world),
        4..=6 | 13 | 14 | 26 => wrong_epoch(consumer, variant, pick, world),
        _ => other_invalid(consumer, variant, pick, world),
    };
    let Some((met, event, right)) = invalid else { return Ok(()) };
    let incoming = format!("{event:?}");
    world.handle(event)?;
    world.met.met(met);
    let mut refusals = world.refusals.iter().map(|(.., refusal)| refusal);
    let refused = refusals.any(|refusal| right(refusal) || matches!(refusal, Refusal::Busy { .. }));
    ensure(refused, || format!("{incoming} must be refused: {:?}", world.refusals))
}

fn ack(consumer: ConsumerId, position: Place, epochs: Epochs) -> Event {
    Event::Ack(ConsumerRequest { consumer, request: 0, epochs, target: vec![one(position)] })
}

/// The position of a message; beyond the log end, that of an ordinary message.
fn position(offset: u64, world: &World<'_>) -> Place {
    match offset < world.replica.end() {
        true => world.replica.position(offset),
        false => Place::main(Offset(offset)),
    }
}

fn wrong_message(consumer: ConsumerId, variant: u64, pick: u64, world: &World<'_>) -> Option<InvalidRequest> {
    let (now, open) = (world.dispatcher.epochs(), world.replica.end() + 3);
    let target = |offset: u64, epochs: Epochs| ack(consumer, position(offset, world), epochs);
    let invalid: InvalidRequest = match variant {
        0 => (Met::BadNeverDelivered, target(open, now), |r| {
            matches!(r, Refusal::NotHeld { .. } | Refusal::StaleOwner { .. })
        }),
        1 | 2 | 16..=20 | 24 | 25 | 36 | 37 => {
            let others = world.judge.held.iter().filter(|(_, (holder, _))| *holder != consumer);
            let others = others.map(|(offset, _)| *offset).filter(|o| world.dispatcher.is_held(Offset(*o)));
            let others: Vec<u64> = others.collect();
            let offset = others.get(pick as usize % others.len().max(1))?;
            let right = |r: &Refusal| matches!(r, Refusal::Foreign { .. } | Refusal::StaleOwner { .. });
            (Met::BadForeign, target(*offset, now), right)
        }
        3 | 11 | 12 | 21..=23 | 38 | 39 => {
            let failed = world.judge.tried.iter().filter(|(_, (_, failed))| *failed);
            let lost = failed
                .filter_map(|(offset, _)| Some((*offset, world.dispatcher.taken_from(Offset(*offset))?)));
            let lost: Vec<(u64, ConsumerId)> = lost.collect();
            let (offset, consumer) = lost.get(pick as usize % lost.len().max(1)).copied()?;
            let right = |r: &Refusal| matches!(r, Refusal::LeaseEnded { .. } | Refusal::StaleOwner { .. });
            (Met::BadLeaseEnded, ack(consumer, position(offset, world), now), right)
        }
        _ => return None,
    };
    Some(invalid)
}

/// A request for a held message with the wrong delivery time.
fn wrong_delivery_time(
    consumer: ConsumerId,
    variant: u64,
    pick: u64,
    world: &World<'_>,
) -> Option<InvalidRequest> {
    let now = world.dispatcher.epochs();
    let held = world.judge.held.keys().filter(|offset| world.dispatcher.is_held(Offset(**offset)));
    let held: Vec<u64> = held.copied().collect();
    let offset = *held.get(pick as usize % held.len().max(1))?;
    let wrong =
        Place { deliver_at: UnixMs(world.replica.position(offset).deliver_at.0 + 1), offset: Offset(offset) };
    let right = |r: &Refusal| matches!(r, Refusal::NotHeld { .. } | Refusal::StaleOwner { .. });
    let incoming = ConsumerRequest { consumer, request: 0, epochs: now, target: vec![wrong] };
    Some(match variant {
        27..=29 => (Met::BadDeliveryTime, ack(consumer, wrong, now), right),
        _ => (Met::BadDeliveryTime, Event::Nack(incoming), |r| {
            matches!(r, Refusal::NotHeld { .. } | Refusal::Foreign { .. } | Refusal::StaleOwner { .. })
        }),
    })
}

fn wrong_epoch(consumer: ConsumerId, variant: u64, pick: u64, world: &World<'_>) -> Option<InvalidRequest> {
    let (now, open) = (world.dispatcher.epochs(), world.replica.end() + 3);
    let target = |offset: u64, epochs: Epochs| ack(consumer, position(offset, world), epochs);
    let invalid: InvalidRequest = match variant {
        4 | 13 | 26 if world.kind.is_owned() && now.owner > 0 => {
            let epochs = Epochs { owner: now.owner - 1, ..now };
            let held = world.judge.held.keys().nth(pick as usize % world.judge.held.len().max(1));
            (Met::BadStaleOwner, target(held.copied().unwrap_or(open), epochs), |r| {
                matches!(r, Refusal::StaleOwner { .. })
            })
        }
        5 | 14 if now.seek > 0 => {
            let epochs = Epochs { seek: now.seek - 1, ..now };
            (Met::BadStaleSeek, target(pick % open, epochs), |r| matches!(r, Refusal::StaleSeek { .. }))
        }
        6 => {
            let epochs = Epochs { dispatch: now.dispatch + 1, ..now };
            (Met::BadFutureEpoch, target(pick % open, epochs), |r| matches!(r, Refusal::UnknownEpoch { .. }))
        }
        _ => return None,
    };
    Some(invalid)
}

fn other_invalid(consumer: ConsumerId, variant: u64, pick: u64, world: &World<'_>) -> Option<InvalidRequest> {
    let (now, open) = (world.dispatcher.epochs(), world.replica.end() + 3);
    let invalid: InvalidRequest = match variant {
        7 | 34 | 35 if !world.kind.is_owned() => {
            let event = Event::AckCumulative(ConsumerRequest {
                consumer,
                request: 0,
                epochs: now,
                target: Offset(pick),
            });
            (Met::BadCumulativeShared, event, |r| matches!(r, Refusal::CumulativeShared))
        }
        8 => {
            let event = Event::Seek { consumer, request: 0, to: SeekTo::Offset(Offset(open)) };
            (Met::BadSeek, event, |r| matches!(r, Refusal::SeekOutside { .. } | Refusal::NotOwner))
        }
        9 => {
            let event = Event::Credit { consumer, messages: 2 * world.bounds.credit_messages_max, bytes: 1 };
            (Met::BadCredit, event, |r| matches!(r, Refusal::CreditOverflow { .. }))
        }
        10 => {
            let kind = match world.kind {
                SubscriptionKind::Shared => SubscriptionKind::KeyShared,
                _ => SubscriptionKind::Shared,
            };
            let ranges = vec![KeyRange { first: 2, last: 1 }];
            let join = Join {
                consumer: ConsumerId::from_u128(77),
                kind,
                priority: 0,
                ranges,
                holds: Vec::new(),
                seek_epoch: 0,
                batches: false,
            };
            (Met::BadKind, Event::Joined(join), |r| matches!(r, Refusal::OtherKind { .. }))
        }
        32 | 33 if world.kind == SubscriptionKind::KeyShared => {
            let ranges = vec![KeyRange { first: 2, last: 1 }];
            let (kind, consumer) = (world.kind, ConsumerId::from_u128(77));
            let (priority, holds, seek_epoch) = (0, Vec::new(), now.seek);
            let join = Join { consumer, kind, priority, ranges, holds, seek_epoch, batches: false };
            (Met::BadRange, Event::Joined(join), |r| {
                matches!(r, Refusal::RangeTaken | Refusal::RangesMixed | Refusal::TooManyConsumers { .. })
            })
        }
        15 => {
            let event = Event::Heartbeat(ConsumerId::from_u128(99));
            (Met::BadUnknownConsumer, event, |r| matches!(r, Refusal::UnknownConsumer))
        }
        _ => return None,
    };
    Some(invalid)
}
