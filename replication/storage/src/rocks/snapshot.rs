//! A frozen view of RocksDB and the journal that keeps both alive.

use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{ReadOptions, Snapshot};

use super::failure::engine_error;
use super::store::{Store, bounded, handle, start};
use crate::engine::{EngineError, EngineSnapshot, Family, KeyValue, Range};
use crate::journal::View;

/// A snapshot and the store it belongs to. Field order matters: the snapshot is released first.
pub(super) struct RocksSnapshot {
    snapshot: Snapshot<'static>,
    view: View,
    store: Arc<Store>,
}

impl RocksSnapshot {
    #[allow(unsafe_code)]
    pub(super) fn of(store: &Arc<Store>) -> Self {
        let (view, snapshot) = store.files().view(|| store.db.snapshot());
        // SAFETY: the snapshot borrows `store.db`. The Arc beside it keeps that database alive and at its
        // place on the heap for as long as the snapshot lives, and fields are dropped in declaration order.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { snapshot, view, store: Arc::clone(store) }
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
        let handle = handle(&self.store.db, family.name())?;
        let items = self.snapshot.iterator_cf_opt(handle, bounded(range), start(range));
        self.store.collect(family, &self.view, items, rows, bytes)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let handle = handle(&self.store.db, family.name())?;
        let row = self.snapshot.get_cf_opt(handle, key, ReadOptions::default()).map_err(engine_error)?;
        row.map(|row| self.store.value(family, key, &self.view, row)).transpose()
    }
}
