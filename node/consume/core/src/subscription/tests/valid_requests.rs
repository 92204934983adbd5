//! Consumer requests that are valid as far as the consumer knows.

use meridian_model::{ConsumerId, Offset, Place};

use super::client::Sent;
use super::coverage::Met;
use super::operation::{Dice, connected};
use super::world::World;
use crate::subscription::state::one;
use crate::subscription::{ConsumerRequest, Epochs, Event, Refusal};

pub(super) fn send_request(dice: &mut Dice<'_>, world: &mut World<'_>) -> Result<(), String> {
    let Some(number) = connected(dice, world) else { return Ok(()) };
    // Prefer a consumer that holds messages.
    let busy = (0..world.clients.len()).cycle().skip(number).take(world.clients.len());
    let mut busy =
        busy.filter(|number| world.clients[*number].connected && !world.clients[*number].holds.is_empty());
    let number = busy.next().unwrap_or(number);
    let (variant, pick, many) = (dice.below(20), dice.roll(), 1 + dice.below(5));
    // A request carries one set of epochs, so choose messages that share it.
    let holds = &world.clients[number].holds;
    let Some(epochs) = holds.values().nth(pick as usize % holds.len().max(1)).map(|hold| hold.epochs) else {
        return heartbeat(number, world);
    };
    let same = holds.iter().filter(|(_, hold)| hold.epochs == epochs).map(|(offset, _)| *offset);
    let offsets: Vec<u64> = same.skip(pick as usize % 2).take(many as usize).collect();
    match variant {
        0..=4 => ack(number, epochs, &offsets, world),
        5..=8 if world.kind.is_owned() => cumulative(number, epochs, &offsets, world),
        5..=15 => nack(number, epochs, &offsets, world),
        16..=18 => extend(number, epochs, &offsets, world),
        _ => heartbeat(number, world),
    }
}

fn new_request<T>(
    number: usize,
    epochs: Epochs,
    target: T,
    sent: Sent,
    world: &mut World<'_>,
) -> ConsumerRequest<T> {
    let client = &mut world.clients[number];
    client.requests += 1;
    client.sent.insert(client.requests, sent);
    ConsumerRequest { consumer: client.id, request: client.requests, epochs, target }
}

/// A request that is refused has no effect.
fn all_or_none(offsets: &[u64], request: u64, refusals: &[(ConsumerId, Option<u64>, Refusal)]) -> Vec<u64> {
    if refusals.iter().any(|(_, of, _)| *of == Some(request)) { Vec::new() } else { offsets.to_vec() }
}

/// The offsets of a late ack that were accepted, derived from the refusals.
fn accepted(offsets: &[u64], request: u64, refusals: &[(ConsumerId, Option<u64>, Refusal)]) -> Vec<u64> {
    let refused = refusals.iter().filter(|(_, of, _)| *of == Some(request)).map(|(.., refusal)| refusal);
    let (mut left, mut all) = (offsets.to_vec(), true);
    for refusal in refused {
        match refusal {
            Refusal::NotHeld { offset }
            | Refusal::Foreign { offset }
            | Refusal::LeaseEnded { offset }
            | Refusal::TooManyAckRanges { offset } => left.retain(|left| *left != offset.0),
            _ => all = false,
        }
    }
    if all { left } else { Vec::new() }
}

pub(super) fn ack(
    number: usize,
    epochs: Epochs,
    offsets: &[u64],
    world: &mut World<'_>,
) -> Result<(), String> {
    world.met.met(Met::OpAck);
    if offsets.len() > 1 {
        world.met.met(Met::OpAckRange);
    }
    let ranges = offsets.iter().map(|offset| one(world.replica.position(*offset))).collect();
    let incoming =
        new_request(number, epochs, ranges, Sent { seek_epoch: epochs.seek, ..Sent::default() }, world);
    let (request, late) = (incoming.request, epochs.dispatch < world.dispatcher.epochs().dispatch);
    world.handle_with(Event::Ack(incoming), |world, refusals| {
        let accepted =
            if late { accepted(offsets, request, refusals) } else { all_or_none(offsets, request, refusals) };
        if late && !accepted.is_empty() {
            world.met.met(Met::LateAckTaken);
        }
        done(number, request, &accepted, offsets, world);
    })
}

fn done(number: usize, request: u64, accepted: &[u64], offsets: &[u64], world: &mut World<'_>) {
    for offset in accepted {
        world.judge.acked_by_consumer.insert(*offset);
        world.judge.released(*offset, false);
    }
    let client = &mut world.clients[number];
    client.holds.retain(|offset, _| !offsets.contains(offset));
    if let Some(sent) = client.sent.get_mut(&request) {
        sent.acked = accepted.to_vec();
    }
    if accepted.is_empty() {
        client.sent.remove(&request);
    }
}

fn cumulative(number: usize, epochs: Epochs, offsets: &[u64], world: &mut World<'_>) -> Result<(), String> {
    world.met.met(Met::OpCumulative);
    let below = offsets.last().map_or(0, |last| last + 1);
    let id = world.clients[number].id;
    let incoming = new_request(
        number,
        epochs,
        Offset(below),
        Sent { seek_epoch: epochs.seek, ..Sent::default() },
        world,
    );
    let request = incoming.request;
    world.handle_with(Event::AckCumulative(incoming), |world, refusals| {
        let refused = refusals.iter().filter(|(_, of, _)| *of == Some(request)).map(|(.., refusal)| *refusal);
        let refused: Vec<Refusal> =
            refused.filter(|refusal| !matches!(refusal, Refusal::NotHeld { .. })).collect();
        let fenced = refused.iter().any(|refusal| !matches!(refusal, Refusal::TooManyAckRanges { .. }));
        let has_room =
            |offset: &u64| !refused.contains(&Refusal::TooManyAckRanges { offset: Offset(*offset) });
        let now = world.now;
        let held = world.judge.held.iter();
        let mine = held.filter(|(o, (holder, until))| **o < below && *holder == id && *until > now);
        let held = mine.filter(|(offset, _)| !world.replica.position(**offset).is_delayed());
        let held: Vec<u64> = held.map(|(offset, _)| *offset).collect();
        let accepted = if fenced { Vec::new() } else { held.iter().copied().filter(has_room).collect() };
        // A cumulative ack covers everything that the consumer received.
        if !fenced {
            let meant = world.judge.last_holder.iter().filter(|(o, last)| **o < below && **last == id);
            let meant: Vec<u64> = meant.map(|(offset, _)| *offset).collect();
            world.judge.acked_by_consumer.extend(meant);
        }
        done(number, request, &accepted, &held, world);
        if !fenced {
            world.clients[number]
                .sent
                .insert(request, Sent { acked: accepted, seek_epoch: epochs.seek, ..Sent::default() });
        }
    })
}

fn nack(number: usize, epochs: Epochs, offsets: &[u64], world: &mut World<'_>) -> Result<(), String> {
    world.met.met(Met::OpNack);
    let target = offsets.iter().map(|offset| world.replica.position(*offset)).collect::<Vec<Place>>();
    let incoming =
        new_request(number, epochs, target, Sent { seek_epoch: epochs.seek, ..Sent::default() }, world);
    let request = incoming.request;
    world.handle_with(Event::Nack(incoming), |world, refusals| {
        let accepted = all_or_none(offsets, request, refusals);
        let count = |offset: &u64| world.replica.attempts(*offset).count;
        let nacked: Vec<(u64, u32)> = accepted.iter().map(|offset| (*offset, count(offset))).collect();
        accepted.iter().for_each(|offset| world.judge.released(*offset, true));
        let client = &mut world.clients[number];
        client.holds.retain(|offset, _| !offsets.contains(offset));
        match client.sent.get_mut(&request) {
            Some(sent) if !accepted.is_empty() => sent.nacked = nacked,
            _ => drop(client.sent.remove(&request)),
        }
    })
}

fn extend(number: usize, epochs: Epochs, offsets: &[u64], world: &mut World<'_>) -> Result<(), String> {
    world.met.met(Met::OpExtend);
    let target = offsets.iter().map(|offset| world.replica.position(*offset)).collect::<Vec<Place>>();
    let incoming = new_request(number, epochs, target, Sent::default(), world);
    let (request, id) = (incoming.request, incoming.consumer);
    let until = world.now + world.replica.rules.lease_ms;
    world.handle_with(Event::Extend(incoming), |world, refusals| {
        for offset in all_or_none(offsets, request, refusals) {
            world.judge.held.insert(offset, (id, until));
        }
    })
}

fn heartbeat(number: usize, world: &mut World<'_>) -> Result<(), String> {
    world.met.met(Met::OpHeartbeat);
    let id = world.clients[number].id;
    world.handle(Event::Heartbeat(id))
}
