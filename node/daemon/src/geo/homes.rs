//! The control group as other regions hear it, and what it takes of what they say of tenants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_geo_link::{Teller, Tidings};
use meridian_machine::control::{ControlChange, ControlMachine, Received};
use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    HomeVersion, NamespaceRevision, TenantAsk, TenantDigest, TenantHistory, TenantOffer, TenantTold,
};
use meridian_model::limits::HOME_TOLD_BYTES_MAX;
use parking_lot::Mutex;

use crate::control_plane::{ControlError, ControlPlane};

/// How long the control group may take to follow. Whoever said so says it again.
const PATIENCE: Duration = Duration::from_secs(5);
/// Copies of a partition, where there are as many nodes.
const COPIES: usize = 3;

/// The control group of this region.
pub(crate) struct Homes {
    control: Arc<ControlPlane>,
    /// Tenants whose home announced an older version than the one known here, since they were last followed.
    seen_behind: Mutex<BTreeSet<String>>,
}

impl Teller for Homes {
    fn mark(&self) -> Option<u64> {
        let group = self.control.group().filter(|group| group.is_leader())?;
        group.view().applied().index
    }

    fn tidings(&self, to: &Region, level: FeatureLevel) -> Vec<Tidings> {
        let look = |machine: &ControlMachine| {
            let digests = Some(machine.digests(to, level)).filter(|digests| !digests.is_empty());
            let offers = machine.offers(to, level).into_iter();
            let offers = offers.map(|(offer, revisions)| Tidings::Offer(Box::new(offer), revisions));
            digests.map(Tidings::Digests).into_iter().chain(offers).collect()
        };
        self.control.look(look).unwrap_or_default()
    }

    fn tell(&self, to: &Region, ask: &TenantAsk, level: FeatureLevel) -> Option<Tidings> {
        if let Some(newer) = &ask.newer {
            self.advance_past(&ask.tenant, newer);
        }
        let answer = self.control.look(|machine| machine.tell(to, ask, level)).flatten()?;
        let bytes = postcard::to_stdvec(&answer).map_or(usize::MAX, |bytes| bytes.len());
        let (told, history) = answer;
        if bytes > HOME_TOLD_BYTES_MAX {
            let tenant = &told.tenant;
            tracing::error!(%tenant, bytes, "the tenant shares more than one region can tell another: split it");
            return None;
        }
        Some(Tidings::Told(Box::new(told), history.map(Box::new)))
    }
}

impl Homes {
    pub(super) fn new(control: Arc<ControlPlane>) -> Self {
        Self { control, seen_behind: Mutex::default() }
    }

    /// Takes what a region says. What the routes do not let it say is refused by the control group itself.
    pub(super) async fn hear(&self, from: &Region, level: FeatureLevel, tidings: Tidings) -> Vec<TenantAsk> {
        match tidings {
            Tidings::Digests(digests) => {
                self.note_behind(from, &digests);
                return self.control.look(|machine| machine.asks(from, &digests, level)).unwrap_or_default();
            }
            Tidings::Told(told, history) => self.follow(from, *told, history.map(|history| *history)).await,
            Tidings::Offer(offer, revisions) => self.take(from, offer, revisions).await,
        }
        Vec::new()
    }

    fn note_behind(&self, from: &Region, digests: &[TenantDigest]) {
        let behind = |machine: &ControlMachine| {
            digests.iter().filter(|digest| machine.is_behind(from, digest)).collect::<Vec<_>>()
        };
        for TenantDigest { tenant, at, .. } in self.control.look(behind).unwrap_or_default() {
            if self.seen_behind.lock().insert(tenant.clone()) {
                tracing::warn!(
                    tenant,
                    home = %at.home,
                    "the tenant's home announces an older version than it did before: if it was restored or reinstalled, \
                     topics that it no longer knows become orphans here"
                );
            }
        }
    }

    /// Where this home has lost a version that another region knows, proposes to go on above it.
    fn advance_past(&self, tenant: &str, known: &HomeVersion) {
        if self.control.look(|machine| machine.has_lost(tenant, known)) != Some(true) {
            return;
        }
        let change = ControlChange::AdvanceHomeVersion { tenant: tenant.to_owned(), past: known.clone() };
        let (control, tenant) = (Arc::clone(&self.control), tenant.to_owned());
        // If it fails, the other region answers the next digest in the same way.
        tokio::spawn(async move {
            if control.change(change, PATIENCE).await.is_ok() {
                tracing::warn!(
                    tenant,
                    "this region was rolled back: other regions list the topics that it lost as orphans, and those at \
                     feature level 1 are sent no metadata of the tenant until `meridian geo home promote` is run here"
                );
            }
        });
    }

    async fn follow(&self, from: &Region, told: TenantTold, history: Option<TenantHistory>) {
        let Some(copies) = self.copies() else { return };
        // Without a history the command depends on which topics are here, so this replica must not lag.
        if history.is_none() && self.control.linearizable(PATIENCE).await.is_err() {
            return;
        }
        let tenant = told.tenant.clone();
        let seen_behind = self.seen_behind.lock().contains(&tenant);
        let (received, seed) = (Received { from: from.clone(), told, history, seen_behind }, seed());
        let Some(change) = self.control.look(|machine| machine.follow_command(received, copies, seed)) else {
            return;
        };
        if self.change(&tenant, change).await && seen_behind {
            self.seen_behind.lock().remove(&tenant);
        }
    }

    async fn take(&self, from: &Region, offer: Box<TenantOffer>, revisions: Vec<NamespaceRevision>) {
        let wanted = self.control.look(|machine| machine.wants(from, &offer, &revisions));
        let Some(copies) = self.copies().filter(|_| wanted == Some(true)) else { return };
        let (tenant, from, seed) = (offer.tenant.clone(), from.clone(), seed());
        let change = match revisions.is_empty() {
            true => ControlChange::TakeOffer { from, offer, copies, seed },
            false => ControlChange::TakeOfferWithRevisions { from, offer, revisions, copies, seed },
        };
        self.change(&tenant, change).await;
    }

    /// Whether the change was made.
    async fn change(&self, tenant: &str, change: ControlChange) -> bool {
        let outcome = self.control.change(change, PATIENCE).await;
        match &outcome {
            Ok(changed) => {
                tracing::info!(tenant, index = changed.index, "took what another region says of a tenant");
            }
            // As much is known already, mostly.
            Err(ControlError::Refused { refusal, .. }) => {
                tracing::debug!(tenant, %refusal, "nothing to take")
            }
            Err(error) => tracing::debug!(tenant, %error, "not taken yet: it is said again"),
        }
        outcome.is_ok()
    }

    /// As many copies as are usual. `None` while not every node of a young cluster is known to it.
    fn copies(&self) -> Option<u32> {
        let registered = self.control.look(|machine| machine.nodes().count())?;
        let usual = COPIES.min(self.control.member_count().max(registered).max(1));
        (registered >= usual).then_some(usual as u32)
    }
}

fn seed() -> u128 {
    let draw = || u128::from(meridian_raft::runtime::next_random());
    draw() << 64 | draw()
}
