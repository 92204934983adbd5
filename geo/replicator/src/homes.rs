//! Exchanges tenant metadata between this region's control group and other regions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::{ControlError, ControlPlane};
use meridian_control::{ControlChange, ControlMachine, ReceivedMetadata};
use meridian_geo_link::{MetadataMessage, MetadataSource};
use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    HomeVersion, NamespaceRevision, TenantAccess, TenantAsk, TenantDigest, TenantHistory, TenantOffer,
    TenantTold,
};
use meridian_model::limits::HOME_TOLD_BYTES_MAX;
use parking_lot::Mutex;

/// Timeout of a control group operation. After a timeout the other region sends the metadata again.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// The replication factor of new partitions, if the cluster has that many nodes.
const REPLICATION_FACTOR: usize = 3;

/// Sends and applies tenant metadata for this region's control group.
pub(crate) struct Homes {
    control: Arc<ControlPlane>,
    /// Tenants whose home announced an older version than the one known here, since they were last followed.
    seen_behind: Mutex<BTreeSet<String>>,
}

impl MetadataSource for Homes {
    fn revision(&self) -> Option<u64> {
        let group = self.control.group().filter(|group| group.is_leader())?;
        group.view().applied().index
    }

    fn announcements(&self, to: &Region, level: FeatureLevel) -> Vec<MetadataMessage> {
        let look = |machine: &ControlMachine| {
            let digests = Some(machine.digests(to, level)).filter(|digests| !digests.is_empty());
            let offers = machine.offers(to, level).into_iter();
            let offers = offers.map(|(offer, revisions)| MetadataMessage::Offer(Box::new(offer), revisions));
            digests.map(MetadataMessage::Digests).into_iter().chain(offers).collect()
        };
        self.control.with_state(look).unwrap_or_default()
    }

    fn tenant(&self, to: &Region, ask: &TenantAsk, level: FeatureLevel) -> Option<MetadataMessage> {
        if let Some(newer) = &ask.newer {
            self.advance_past(&ask.tenant, newer);
        }
        let look = |machine: &ControlMachine| {
            let (told, history) = machine.tell(to, ask, level)?;
            let access = machine.access_for(&told, level);
            Some((told, history, access))
        };
        let answer = self.control.with_state(look).flatten()?;
        let bytes = postcard::to_stdvec(&answer).map_or(usize::MAX, |bytes| bytes.len());
        let (told, history, access) = answer;
        if bytes > HOME_TOLD_BYTES_MAX {
            let tenant = &told.tenant;
            tracing::error!(%tenant, bytes, "the tenant's metadata is too large to replicate; split the tenant");
            return None;
        }
        Some(MetadataMessage::Tenant(Box::new(told), history.map(Box::new), access.map(Box::new)))
    }
}

impl Homes {
    pub(super) fn new(control: Arc<ControlPlane>) -> Self {
        Self { control, seen_behind: Mutex::default() }
    }

    /// Handles metadata from the region `from` and returns the tenants to request from it. The control group itself
    /// refuses metadata that the routes do not allow that region to send.
    pub(super) async fn receive(
        &self,
        from: &Region,
        level: FeatureLevel,
        metadata: MetadataMessage,
    ) -> Vec<TenantAsk> {
        match metadata {
            MetadataMessage::Digests(digests) => {
                self.note_behind(from, &digests);
                return self
                    .control
                    .with_state(|machine| machine.asks(from, &digests, level))
                    .unwrap_or_default();
            }
            MetadataMessage::Tenant(told, history, access) => {
                self.follow(from, *told, history.map(|history| *history), access.map(|access| *access)).await
            }
            MetadataMessage::Offer(offer, revisions) => self.take(from, offer, revisions).await,
        }
        Vec::new()
    }

    fn note_behind(&self, from: &Region, digests: &[TenantDigest]) {
        let behind = |machine: &ControlMachine| {
            digests.iter().filter(|digest| machine.is_behind(from, digest)).collect::<Vec<_>>()
        };
        for TenantDigest { tenant, at, .. } in self.control.with_state(behind).unwrap_or_default() {
            if self.seen_behind.lock().insert(tenant.clone()) {
                tracing::warn!(
                    tenant,
                    home = %at.home,
                    "the tenant's home announces an older version than before: if it was restored or reinstalled, \
                     topics that it no longer knows become orphans here"
                );
            }
        }
    }

    /// If this home region has lost a version that another region knows, proposes to continue above that version.
    fn advance_past(&self, tenant: &str, known: &HomeVersion) {
        if self.control.with_state(|machine| machine.has_lost(tenant, known)) != Some(true) {
            return;
        }
        let change = ControlChange::AdvanceHomeVersion { tenant: tenant.to_owned(), past: known.clone() };
        let (control, tenant) = (Arc::clone(&self.control), tenant.to_owned());
        // If it fails, the other region answers the next digest in the same way.
        tokio::spawn(async move {
            if control.change(change, CONTROL_TIMEOUT).await.is_ok() {
                tracing::warn!(
                    tenant,
                    "this region was rolled back: other regions list the topics that it lost as orphans, and those at \
                     feature level 1 are sent no metadata of the tenant until `meridian geo home promote` is run here"
                );
            }
        });
    }

    async fn follow(
        &self,
        from: &Region,
        told: TenantTold,
        history: Option<TenantHistory>,
        access: Option<TenantAccess>,
    ) {
        let Some(replica_count) = self.replica_count() else { return };
        // Without a history the command depends on which topics are here, so this replica must not lag.
        if history.is_none() && self.control.linearizable(CONTROL_TIMEOUT).await.is_err() {
            return;
        }
        let tenant = told.tenant.clone();
        let seen_behind = self.seen_behind.lock().contains(&tenant);
        let received = ReceivedMetadata { from: from.clone(), told, history, access, seen_behind };
        let seed = seed();
        let Some(change) =
            self.control.with_state(|machine| machine.follow_command(received, replica_count, seed))
        else {
            return;
        };
        if self.change(&tenant, change).await && seen_behind {
            self.seen_behind.lock().remove(&tenant);
        }
    }

    async fn take(&self, from: &Region, offer: Box<TenantOffer>, revisions: Vec<NamespaceRevision>) {
        let wanted = self.control.with_state(|machine| machine.wants(from, &offer, &revisions));
        let Some(replica_count) = self.replica_count().filter(|_| wanted == Some(true)) else { return };
        let (tenant, from, seed) = (offer.tenant.clone(), from.clone(), seed());
        let change = match revisions.is_empty() {
            true => ControlChange::TakeOffer { from, offer, replica_count, seed },
            false => ControlChange::TakeOfferWithRevisions { from, offer, revisions, replica_count, seed },
        };
        self.change(&tenant, change).await;
    }

    /// Proposes a change to the control group. Returns whether it was applied.
    async fn change(&self, tenant: &str, change: ControlChange) -> bool {
        let outcome = self.control.change(change, CONTROL_TIMEOUT).await;
        match &outcome {
            Ok(changed) => {
                tracing::info!(tenant, index = changed.index, "applied tenant metadata from another region");
            }
            // Usually this region already has this version.
            Err(ControlError::Refused { refusal, .. }) => {
                tracing::debug!(tenant, %refusal, "ignored tenant metadata from another region")
            }
            Err(error) => {
                tracing::debug!(tenant, %error, "could not apply tenant metadata; it will be sent again")
            }
        }
        outcome.is_ok()
    }

    /// The replication factor for new topics. `None` while too few nodes of a new cluster have registered.
    fn replica_count(&self) -> Option<u32> {
        let registered = self.control.with_state(|machine| machine.nodes().count())?;
        let usual = REPLICATION_FACTOR.min(self.control.member_count().max(registered).max(1));
        (registered >= usual).then_some(usual as u32)
    }
}

fn seed() -> u128 {
    let draw = || u128::from(meridian_raft::runtime::next_random());
    draw() << 64 | draw()
}
