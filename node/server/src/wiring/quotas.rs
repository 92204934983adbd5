//! Starts the quota runtime.

use meridian_access::planted::{Fault, is_planted};
use tokio::task::JoinHandle;

use super::Wiring;

impl Wiring {
    pub(super) fn spawn_quotas(&self) -> Vec<JoinHandle<()>> {
        self.quotas.spawn(is_planted(Fault::LimitPerNode))
    }
}
