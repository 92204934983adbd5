//! SUB-4: a message has one lease at a time, and deliveries stay within credit and limits.

use meridian_model::ConsumerId;

use super::{Delivery, Judge, Observed, ensure};

impl Judge {
    pub(super) fn one_lease(&self, delivery: &Delivery, observed: &Observed<'_>) -> Result<(), String> {
        let describe = |what: &str| format!("SUB-4: {delivery:?}: {what}");
        if let Some((holder, until)) = self.held.get(&delivery.position.offset.0) {
            let over = *until <= observed.now || gone(*holder, observed);
            ensure(over, || describe(&format!("{holder:?} has it until {until}, now {}", observed.now)))?;
        }
        let client = observed.clients.iter().find(|client| client.id == delivery.consumer);
        let client = client.ok_or_else(|| describe("to nobody"))?;
        ensure(client.connected && client.lost_at.is_none(), || describe("not connected"))?;
        ensure(!client.draining, || describe("draining"))?;
        let offset = delivery.position.offset.0;
        let batch = |offset: u64| observed.replica.log[offset as usize].base;
        let follows = |last: u64| last < offset && batch(last) == batch(offset);
        let rest = client.batches && client.last.is_some_and(follows);
        ensure(rest || (client.messages > 0 && client.bytes > 0), || describe("no credit"))?;
        let open = |offset: u64| observed.replica.is_open(offset);
        let held = self.held.iter().filter(|(offset, (_, until))| *until > observed.now && open(**offset));
        let held: Vec<ConsumerId> = held.map(|(_, (holder, _))| *holder).collect();
        let has = held.iter().filter(|holder| **holder == delivery.consumer).count();
        ensure(has < observed.bounds.unacked_consumer_max, || describe("the consumer has too many"))?;
        ensure(held.len() < observed.bounds.unacked_max, || describe("too many are out"))?;
        ensure(delivery.lease_until.0 > observed.now, || describe("no lease"))
    }
}

/// Whether a lost consumer's grace period has ended.
fn gone(consumer: ConsumerId, observed: &Observed<'_>) -> bool {
    let client = observed.clients.iter().find(|client| client.id == consumer);
    let lost = client.and_then(|client| client.lost_at);
    lost.is_some_and(|lost| lost + observed.bounds.grace_ms <= observed.now)
}
