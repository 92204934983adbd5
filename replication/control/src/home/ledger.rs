//! A tenant's deletion records, and the data that separates a restored home's versions from its lost ones.
//!
//! Rows are written from feature level 2 on.

use meridian_machine::{Effect, Table};
use meridian_model::UnixMs;
use meridian_model::home::{Deletion, HomeVersion};
use serde::{Deserialize, Serialize};

use super::super::row::{Stored, join_key};
use super::super::{ControlChange, ControlDone, ControlMachine, ControlRefusal};
use super::{Subject, TenantHome};

/// Completes a [`TenantHome`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) tenant: String,
    /// When the home made the version that is known here. `None`: that version is to be followed once more.
    pub(super) changed_at: Option<UnixMs>,
    /// How often that version was followed again. It is added to the `changed_at` that is passed on, so that the
    /// regions behind this one follow it again too.
    pub(super) refreshes: u64,
    /// The version that the home had when it learned that it had been rolled back.
    pub(super) restored_from: Option<HomeVersion>,
    /// Oldest first.
    pub(super) deletions: Vec<Deletion>,
}

impl Stored for Ledger {
    const TABLE: Table = Table::HomeLedger;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant])
    }
}

impl ControlMachine {
    /// Changes a tenant's ledger. Below feature level 2 there is none.
    pub(super) fn update_ledger(
        &mut self,
        tenant: &str,
        effects: &mut Vec<Effect>,
        update: impl FnOnce(&mut Ledger),
    ) {
        if !self.has_topic_ids() {
            return;
        }
        let blank = || Ledger {
            tenant: tenant.into(),
            changed_at: None,
            refreshes: 0,
            restored_from: None,
            deletions: Vec::new(),
        };
        let ledger = self.ledgers.entry(tenant.to_owned()).or_insert_with(blank);
        update(ledger);
        let excess = ledger.deletions.len().saturating_sub(self.bounds.deletions_max);
        ledger.deletions.drain(..excess);
        effects.push(ledger.put());
    }

    pub(super) fn forget_ledger(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        if let Some(ledger) = self.ledgers.remove(tenant) {
            effects.push(ledger.delete());
        }
    }

    /// When the home made the version in `row`. Zero where that is not known, but never at the home itself: so its
    /// followers ask once more when a link reaches level 2, and learn the topic ids.
    pub(super) fn changed_at(&self, row: &TenantHome) -> UnixMs {
        let passed_on = |ledger: &Ledger| Some(UnixMs(ledger.changed_at?.0.saturating_add(ledger.refreshes)));
        let known = self.ledgers.get(&row.tenant).and_then(passed_on);
        known.unwrap_or(UnixMs(u64::from(self.region() == Some(&row.at.home))))
    }

    pub(super) fn restored_from(&self, tenant: &str) -> Option<&HomeVersion> {
        self.ledgers.get(tenant)?.restored_from.as_ref()
    }

    /// Whether a version that has the number of the one in `row` is to be followed all the same.
    pub(super) fn is_refresh(&self, row: &TenantHome, at: &HomeVersion, changed_at: UnixMs) -> bool {
        let known = self.ledgers.get(&row.tenant).and_then(|ledger| ledger.changed_at);
        self.has_topic_ids() && row.at == *at && Some(changed_at) > known
    }

    /// Records what an operator's accepted change did to a shared namespace.
    pub(super) fn record(&mut self, change: &ControlChange, effects: &mut Vec<Effect>) {
        let (tenant, deletion) = match change {
            ControlChange::UpdateTopic { name, .. } | ControlChange::ConfigureTopic { name, .. } => {
                return self.stamp_settings(&Subject::topic(name), effects);
            }
            ControlChange::SetNamespacePolicy { tenant, namespace, .. } => {
                return self.stamp_settings(&Subject::namespace(tenant, namespace), effects);
            }
            ControlChange::DeleteTopic { name, .. } => {
                let Some(deleted) = self.topic(name) else { return };
                let topic = Some((name.topic().to_owned(), self.identity(deleted)));
                (name.tenant(), Deletion { namespace: name.namespace().to_owned(), topic })
            }
            ControlChange::DeleteNamespace { tenant, name, .. } => {
                (tenant.as_str(), Deletion { namespace: name.clone(), topic: None })
            }
            _ => return,
        };
        if self.is_home_of(tenant) {
            self.update_ledger(tenant, effects, |ledger| {
                ledger.deletions.retain(|known| *known != deletion);
                ledger.deletions.push(deletion);
            });
        }
    }

    /// Whether this region is the tenant's home and lacks its own version `known`, which means that it was rolled back.
    pub fn has_lost(&self, tenant: &str, known: &HomeVersion) -> bool {
        let lost = |row: &TenantHome| row.at.home == known.home && row.at < *known;
        self.is_home_of(tenant) && self.home(tenant).is_some_and(lost)
    }

    /// Takes a version above a lost one, so that other regions follow this home again. The epoch does not rise beyond
    /// the lost one: a region that was promoted meanwhile stays the home.
    pub(crate) fn advance_home_version(
        &mut self,
        tenant: &str,
        past: &HomeVersion,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let Some(row) = self.home(tenant).filter(|_| self.has_lost(tenant, past)).cloned() else {
            return Err(ControlRefusal::conflict(format!(
                "this region has not lost any metadata version of tenant {tenant}"
            )));
        };
        self.update_ledger(tenant, effects, |ledger| {
            ledger.restored_from.get_or_insert_with(|| row.at.clone());
        });
        self.put_home(TenantHome { at: past.clone(), ..row }, effects);
        self.changed_at_home(tenant, effects);
        Ok(ControlDone::Changed)
    }
}
