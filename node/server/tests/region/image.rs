//! A point-in-time image of a node's disk, like a volume snapshot.

use std::sync::Arc;

use meridian_model::Incarnation;
use meridian_storage::{Engine, Family, MemoryEngine, Range, WriteSet};

/// Every row of a disk, and the incarnation it had.
pub(crate) struct Image {
    rows: WriteSet,
    pub(crate) incarnation: Incarnation,
}

impl Image {
    pub(crate) fn of(engine: &Arc<MemoryEngine>, incarnation: Incarnation) -> Self {
        let snapshot = Arc::clone(engine).snapshot();
        let everything = Range { from: Vec::new(), to: vec![0xff; 64] };
        let mut rows = WriteSet::default();
        for family in Family::ALL {
            for (key, value) in snapshot.scan(family, &everything, usize::MAX, usize::MAX).expect("reads") {
                rows.put(family, key.to_vec(), value.to_vec());
            }
        }
        Self { rows, incarnation }
    }

    /// A new disk with the image's rows.
    pub(crate) fn to_disk(&self) -> Arc<MemoryEngine> {
        let engine = MemoryEngine::default();
        engine.write(std::slice::from_ref(&self.rows), true).expect("writes");
        Arc::new(engine)
    }
}
