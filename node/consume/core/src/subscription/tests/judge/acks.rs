//! SUB-1 and SUB-2: confirmed acks are durable, only acked messages are settled, and they stay settled.

use meridian_model::subscription::Settlement;

use super::super::client::Sent;
use super::times::ATTEMPTS_AMPLE;
use super::{Delivery, Judge, Observed, ensure, positions};

impl Judge {
    pub(super) fn not_after_ack(&self, delivery: &Delivery, observed: &Observed<'_>) -> Result<(), String> {
        let offset = delivery.position.offset.0;
        ensure(!self.confirmed.contains(&offset), || format!("SUB-2: {delivery:?} after a confirmed ack"))?;
        ensure(delivery.position == observed.replica.position(offset), || {
            format!("SUB-2: {delivery:?}: wrong position")
        })?;
        ensure(observed.replica.is_open(offset), || format!("SUB-2: {delivery:?} is settled, or gone"))
    }

    /// Checks that a consumer acked each acked message, that positions are right, and that passed messages are
    /// delayed.
    pub(in crate::subscription::tests) fn acks_are_true(
        &self,
        settlement: &Settlement,
        observed: &Observed<'_>,
    ) -> Result<(), String> {
        ensure(settlement.cumulative.is_none(), || "SUB-1: a cumulative settlement".into())?;
        for position in positions(&settlement.acked, &settlement.delayed.acked) {
            let offset = position.offset.0;
            ensure(self.acked_by_consumer.contains(&offset), || {
                format!("SUB-1: {offset} is settled but no consumer acked it")
            })?;
            ensure(observed.replica.position(offset) == position, || {
                format!("SUB-1: {position:?} is acked with a wrong delivery time")
            })?;
        }
        let mut passed = settlement.delayed.passed.iter().flat_map(|range| range.from.0..range.to.0);
        match passed.find(|offset| !observed.replica.position(*offset).is_delayed()) {
            None => Ok(()),
            Some(offset) => Err(format!("SUB-1: {offset} is passed and not delayed")),
        }
    }

    pub(in crate::subscription::tests) fn confirmation(
        &mut self,
        sent: &Sent,
        observed: &Observed<'_>,
    ) -> Result<(), String> {
        if sent.seek_epoch != observed.replica.view().seek_epoch() {
            return Ok(());
        }
        for offset in &sent.acked {
            ensure(!observed.replica.is_open(*offset), || {
                format!("SUB-2: the ack of {offset} is confirmed and not durable")
            })?;
            self.confirmed.insert(*offset);
        }
        for (offset, before) in &sent.nacked {
            let count = observed.replica.attempts(*offset).count;
            let settled = !observed.replica.is_open(*offset);
            let full = observed.bounds.attempts_max < ATTEMPTS_AMPLE;
            ensure(settled || full || count > *before, || {
                format!("SUB-6: the nack of {offset} is confirmed and not counted")
            })?;
        }
        Ok(())
    }
}
