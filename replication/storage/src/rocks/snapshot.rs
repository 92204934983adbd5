//! A point-in-time snapshot of RocksDB and the journal.

use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{ReadOptions, Snapshot};
use self_cell::self_cell;

use super::failure::engine_error;
use super::store::{Store, bounded, handle, start};
use crate::engine::{EngineError, EngineSnapshot, Family, KeyValue, Range};
use crate::journal::View;

/// A RocksDB snapshot and the journal files that its rows can point to.
struct Pinned<'a> {
    snapshot: Snapshot<'a>,
    view: View,
}

self_cell!(
    struct PinnedStore {
        owner: Arc<Store>,
        #[covariant]
        dependent: Pinned,
    }
);

/// A snapshot that keeps its store open.
pub(super) struct RocksSnapshot(PinnedStore);

impl RocksSnapshot {
    pub(super) fn of(store: &Arc<Store>) -> Self {
        Self(PinnedStore::new(Arc::clone(store), |store| {
            let db = &store.db;
            let (view, snapshot) = store.files().view(move || db.snapshot());
            Pinned { snapshot, view }
        }))
    }
}

impl EngineSnapshot for RocksSnapshot {
    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        let (store, pinned) = (self.0.borrow_owner(), self.0.borrow_dependent());
        let handle = handle(&store.db, family.name())?;
        let items = pinned.snapshot.iterator_cf_opt(handle, bounded(range), start(range));
        store.collect(family, &pinned.view, items, rows, bytes)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let (store, pinned) = (self.0.borrow_owner(), self.0.borrow_dependent());
        let handle = handle(&store.db, family.name())?;
        let row = pinned.snapshot.get_cf_opt(handle, key, ReadOptions::default()).map_err(engine_error)?;
        row.map(|row| store.value(family, key, &pinned.view, row)).transpose()
    }
}
