//! Builds the components that share a node among its tenants.

use std::sync::Arc;

use meridian_access::planted::{Fault, is_planted};
use meridian_consume::reading::ReadBudget;
use meridian_publish::Enforcement;

use super::Wiring;

impl Wiring {
    pub(super) fn enforcement(&self) -> Arc<Enforcement> {
        let (quotas, limits) = (Arc::clone(&self.quotas), &self.config.limits);
        let enforcement = Enforcement::new(quotas, limits.inflight_bytes, limits.receiving_bytes);
        Arc::new(match is_planted(Fault::FifoScheduler) {
            true => enforcement.with_fifo_scheduler(),
            false => enforcement,
        })
    }

    pub(super) fn read_budget(&self, enforcement: &Arc<Enforcement>) -> ReadBudget {
        ReadBudget::new(self.config.limits.reading_bytes).among_tenants(Arc::clone(enforcement))
    }
}
