//! Compacts deleted key ranges, so that their space is reclaimed even without further writes.
//!
//! RocksDB compacts in response to writes, and none arrive once the disk watermark is reached. Logs and indexes lose a
//! prefix or are deleted whole, so all dead rows lie in the gaps before each group's first row, and no bookkeeping is
//! needed.

use meridian_model::GroupId;

use super::failure::engine_error;
use super::store::{Store, bounded};
use crate::engine::{EngineError, Family, Range};

/// Sizes are estimated in blocks, so an empty gap can appear to hold a few.
const GAP_BYTES_MIN: u64 = 32 * 1024;
/// Two table files. Closing a larger gap frees more than the files at its two ends cost to rewrite.
const LARGE_GAP_BYTES: u64 = 128 * 1024 * 1024;
/// What RocksDB aims to write at most in one compaction.
const COMPACTION_BYTES_MAX: u64 = 1600 * 1024 * 1024;

/// A key range that had no live rows when it was found. Compacting it does not harm rows written since.
pub(super) struct Gap {
    family: Family,
    keys: Range,
}

impl Gap {
    /// Returns every large gap, and all gaps of column families with enough dead data to justify rewriting the rest.
    pub(super) fn worth_closing(store: &Store) -> Result<Vec<Gap>, EngineError> {
        let mut worth = Vec::new();
        for family in [Family::Log, Family::Index] {
            let all_bytes = bytes_in(store, family, &everything())?;
            if all_bytes < store.file_bytes / 16 {
                continue;
            }
            let gaps = Gap::all_in(store, family)?;
            let sizes = gaps.iter().map(|gap| gap.bytes(store)).collect::<Result<Vec<_>, _>>()?;
            let (dead_bytes, free_bytes) = (sizes.iter().sum(), free_bytes(store).unwrap_or(0));
            let all_pay = pays(dead_bytes, all_bytes.saturating_sub(dead_bytes), free_bytes);
            let chosen =
                gaps.into_iter().zip(sizes).filter(|(_, bytes)| all_pay || pays_alone(*bytes, free_bytes));
            worth.extend(chosen.map(|(gap, _)| gap));
        }
        Ok(worth)
    }

    /// Finds the gaps of a column family, with one seek per group.
    fn all_in(store: &Store, family: Family) -> Result<Vec<Gap>, EngineError> {
        let (mut gaps, mut rest) = (Vec::new(), everything());
        let mut options = bounded(&rest);
        options.fill_cache(false);
        options.set_readahead_size(0);
        let mut rows = store.db.raw_iterator_cf_opt(store.family(family)?, options);
        loop {
            rows.seek(&rest.from);
            rows.status().map_err(engine_error)?;
            let Some(first) = rows.key() else { break };
            let behind = Range::prefix(first.get(..size_of::<GroupId>()).unwrap_or(first)).to;
            let from = std::mem::replace(&mut rest.from, behind);
            gaps.push(Gap { family, keys: Range { from, to: first.to_vec() } });
        }
        gaps.push(Gap { family, keys: rest });
        Ok(gaps)
    }

    fn bytes(&self, store: &Store) -> Result<u64, EngineError> {
        bytes_in(store, self.family, &self.keys)
    }

    /// Compacts the files that overlap the gap, unless compacting a neighbouring gap has already emptied it.
    pub(super) fn close(self, store: &Store) -> Result<(), EngineError> {
        if self.bytes(store)? >= GAP_BYTES_MIN {
            store.db.compact_range_cf(store.family(self.family)?, Some(self.keys.from), Some(self.keys.to));
        }
        Ok(())
    }
}

/// At least a third must be dead, and there must be free space, because new files are written before old ones are
/// deleted.
fn pays(dead_bytes: u64, live_bytes: u64, free_bytes: u64) -> bool {
    dead_bytes >= live_bytes / 2 && free_bytes / 2 > live_bytes.min(COMPACTION_BYTES_MAX)
}

/// Whether one gap is worth compacting regardless of the live data elsewhere.
fn pays_alone(gap_bytes: u64, free_bytes: u64) -> bool {
    gap_bytes >= LARGE_GAP_BYTES && free_bytes / 2 > COMPACTION_BYTES_MAX
}

/// The keys of all groups.
fn everything() -> Range {
    Range { from: vec![0], to: vec![0xff; size_of::<GroupId>()] }
}

/// The approximate size of these keys in the table files, including deleted rows.
fn bytes_in(store: &Store, family: Family, keys: &Range) -> Result<u64, EngineError> {
    let keys = [rocksdb::Range::new(&keys.from, &keys.to)];
    Ok(store.db.get_approximate_sizes_cf(store.family(family)?, &keys).iter().sum())
}

fn free_bytes(store: &Store) -> Option<u64> {
    rustix::fs::statvfs(store.db.path()).ok().map(|stat| stat.f_bavail * stat.f_frsize)
}

#[cfg(test)]
mod tests {
    use super::{COMPACTION_BYTES_MAX, LARGE_GAP_BYTES, pays, pays_alone};

    #[test]
    fn large_gap_is_closed_on_its_own_if_there_is_room() {
        assert!(pays_alone(LARGE_GAP_BYTES, 3 * COMPACTION_BYTES_MAX));
        assert!(!pays_alone(LARGE_GAP_BYTES - 1, 3 * COMPACTION_BYTES_MAX));
        assert!(!pays_alone(LARGE_GAP_BYTES, COMPACTION_BYTES_MAX));
    }

    #[test]
    fn gap_compaction_requires_free_space() {
        assert!(pays(900, 100, 300));
        assert!(!pays(900, 100, 150));
        let much = 100 * COMPACTION_BYTES_MAX;
        assert!(pays(much, much, 3 * COMPACTION_BYTES_MAX), "not all is written at once");
    }
}
