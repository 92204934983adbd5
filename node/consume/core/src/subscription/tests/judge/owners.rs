//! SUB-3: there is one owner, and every delivery carries the current epochs.

use super::{Delivery, Judge, Observed, ensure};

impl Judge {
    pub(super) fn owner_and_epochs(
        &self,
        delivery: &Delivery,
        observed: &Observed<'_>,
    ) -> Result<(), String> {
        let (replica, epochs) = (observed.replica, delivery.epochs);
        ensure(epochs.dispatch == replica.dispatch_epoch(), || {
            format!("SUB-3: {delivery:?} under an old dispatch")
        })?;
        ensure(epochs.seek == replica.view().seek_epoch(), || {
            format!("SUB-3: {delivery:?} under an old seek")
        })?;
        if replica.rules.kind.is_owned() {
            let (owner, epoch) = (replica.view().owner(), replica.view().owner_epoch());
            let owns = owner == Some(delivery.consumer) && epoch == epochs.owner;
            ensure(owns, || format!("SUB-3: {delivery:?}, owner {owner:?} {epoch}"))?;
        }
        ensure(observed.now >= self.grace_until, || format!("SUB-4: {delivery:?} within the grace"))
    }
}
