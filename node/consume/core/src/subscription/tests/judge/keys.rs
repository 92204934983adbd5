//! SUB-5: a key moves only after its earlier messages settle; first deliveries are in order for each key.

use meridian_model::subscription::SubscriptionKind;

use super::{Delivery, Judge, Observed, ensure};

impl Judge {
    pub(super) fn key_order(&self, delivery: &Delivery, observed: &Observed<'_>) -> Result<(), String> {
        let (replica, offset) = (observed.replica, delivery.position.offset.0);
        let stored = replica.log[offset as usize];
        if replica.rules.kind != SubscriptionKind::KeyShared || stored.key == 0 {
            return Ok(());
        }
        let describe = |what: &str, other: u64| format!("SUB-5: {delivery:?}: {what} {other}");
        let first = !self.delivered.contains(&offset);
        for (other, with) in replica.log.iter().zip(0u64..) {
            if other.key != stored.key || with == offset || !replica.is_open(with) {
                continue;
            }
            if let Some((holder, until)) = self.held.get(&with) {
                // The key of a claimed message is known only once it is read, which happens in order.
                let any_delayed = other.is_delayed() || stored.is_delayed();
                let unread = (with > offset || any_delayed) && !self.tried.contains_key(&with);
                let same = *holder == delivery.consumer || *until <= observed.now || unread;
                ensure(same, || describe("another consumer has", with))?;
            }
            if !first || other.is_delayed() || stored.is_delayed() {
                continue;
            }
            // An expired message is settled without another delivery.
            if other.expire_at > 0 && observed.now > other.expire_at {
                continue;
            }
            let elsewhere = self.last_holder.get(&with).is_some_and(|last| *last != delivery.consumer);
            ensure(!elsewhere, || describe("another consumer had, and it is not settled:", with))?;
            let ahead =
                with < offset && !self.delivered.contains(&with) && !self.acked_by_consumer.contains(&with);
            ensure(!ahead, || describe("never delivered, before it:", with))?;
        }
        Ok(())
    }
}
