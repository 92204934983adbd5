//! The RocksDB and journal settings, with their reasons.

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode, Options,
    WriteBufferManager,
};

use super::store::OWN;
use crate::engine::Family;
use crate::journal::JournalOptions;

const MIB: usize = 1024 * 1024;

/// The configurable settings of the engine. All others are fixed in this module.
pub struct RocksOptions {
    /// Capacity in bytes of the block cache, which all column families share.
    pub cache_bytes: usize,
    /// The limit in bytes on all memtables together.
    pub memtable_bytes: usize,
    /// Bytes of the most recent journal writes that stay in the page cache. Lagging readers can keep a further quarter
    /// of this.
    pub page_cache_bytes: usize,
    /// Maximum number of table files that RocksDB keeps open. RocksDB enforces a minimum of 20.
    pub open_tables_max: usize,
    /// Maximum number of journal files kept open for readers.
    pub open_journal_files_max: usize,
    /// Disables syncing. Only for tests that must observe data loss.
    pub unsafe_no_sync: bool,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 * MIB,
            memtable_bytes: 192 * MIB,
            page_cache_bytes: 256 * MIB,
            open_tables_max: 512,
            open_journal_files_max: 128,
            unsafe_no_sync: false,
        }
    }
}

impl RocksOptions {
    /// Large files keep their number low. RocksDB is flushed once a file's worth of writes is only in the journal, so
    /// the file size is also about what a restart after a crash has to replay.
    pub(super) fn journal(&self) -> JournalOptions {
        let file_bytes = (self.memtable_bytes * 2 / 3).clamp(MIB, 128 * MIB) as u64;
        JournalOptions {
            file_bytes,
            page_cache_bytes: self.page_cache_bytes as u64,
            open_files_max: self.open_journal_files_max,
            sync: !self.unsafe_no_sync,
            salting: None,
        }
    }

    pub(super) fn database(&self) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        // The journal is the write-ahead log of all column families, so they must be flushed to the same point.
        options.set_atomic_flush(true);
        // Only data directories of format 1 have a RocksDB write-ahead log. The default mode, point-in-time, silently
        // drops everything after a damaged record. This mode tolerates only a torn last record.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        options.set_paranoid_checks(true);
        // Memtables are not charged to the block cache: their default budget is larger, so they would evict every
        // block.
        options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager(
            self.memtable_bytes,
            true,
        ));
        // One job flushes, and one compacts.
        options.set_max_background_jobs(2);
        // Background writes are synced incrementally and rate-limited, so that a synced write never waits behind a
        // large one: at most 4 MiB at once, and 200 MiB per second.
        options.set_bytes_per_sync(MIB as u64);
        options.set_ratelimiter(200 * MIB as i64, 20_000, 10);
        options.set_compaction_readahead_size(2 * MIB);
        options.set_keep_log_file_num(4);
        options.set_max_open_files(i32::try_from(self.open_tables_max).unwrap_or(i32::MAX));
        // Each shard of the table cache rounds its part of the bound up, so a small cache gets few shards.
        options.set_table_cache_num_shard_bits((self.open_tables_max / 8).clamp(1, 64).ilog2() as i32);
        options.set_skip_stats_update_on_db_open(true);
        options
    }

    /// All column families, including the one for the journal's metadata.
    pub(super) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        let cache = Cache::new_lru_cache(self.cache_bytes);
        let own = ColumnFamilyDescriptor::new(OWN, Self::family(&cache, MIB, DBCompressionType::None));
        let all = Family::ALL.iter().map(|family| {
            let (buffer, compression) = match family {
                // Journal locations, and short entries inline.
                Family::Log => (16 * MIB, DBCompressionType::None),
                Family::Index | Family::State | Family::Staging => (16 * MIB, DBCompressionType::Lz4),
                Family::Meta => (4 * MIB, DBCompressionType::None),
            };
            let mut options = Self::family(&cache, buffer, compression);
            if matches!(family, Family::Log | Family::Index) {
                // Every flush has rows of all active groups, so a compaction rewrites the whole next level and finds
                // little to drop. Twice the default number of files halves how often that happens.
                options.set_level_zero_file_num_compaction_trigger(8);
            }
            ColumnFamilyDescriptor::new(family.name(), options)
        });
        all.chain([own]).collect()
    }

    fn family(cache: &Cache, buffer_bytes: usize, compression: DBCompressionType) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(cache);
        table.set_format_version(6);
        table.set_bloom_filter(10.0, false);
        let mut options = Options::default();
        options.set_block_based_table_factory(&table);
        options.set_write_buffer_size(buffer_bytes);
        options.set_compression_type(compression);
        options
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::properties::{BLOCK_CACHE_CAPACITY, BLOCK_CACHE_USAGE};

    use super::{MIB, OWN, RocksOptions};
    use crate::engine::{Engine, Family, WriteSet};
    use crate::rocks::RocksEngine;
    use crate::rocks::store::handle;

    #[test]
    fn block_cache_is_shared_by_all_column_families() {
        let directory = tempfile::tempdir().expect("a directory");
        let options = RocksOptions { cache_bytes: 32 * MIB, ..RocksOptions::default() };
        let engine = RocksEngine::open(directory.path(), &options).expect("opens");
        let keys = || (0..1024u32).map(u32::to_be_bytes);
        let mut set = WriteSet::default();
        keys().for_each(|key| set.put(Family::State, key.to_vec(), vec![7; 1024]));
        engine.write(&[set], true).expect("writes");
        engine.store.flush().expect("flushes");
        for key in keys() {
            assert!(engine.get(Family::State, &key).expect("reads").is_some());
        }

        // Only one column family was read. The others report its blocks only if they use the same cache.
        let db = &engine.store.db;
        for name in Family::ALL.map(Family::name).into_iter().chain([OWN]) {
            let family = handle(db, name).expect("the column family");
            let capacity = db.property_int_value_cf(family, BLOCK_CACHE_CAPACITY).expect("a property");
            assert_eq!(capacity, Some(options.cache_bytes as u64), "{name}");
            let usage = db.property_int_value_cf(family, BLOCK_CACHE_USAGE).expect("a property");
            assert!(usage >= Some(MIB as u64), "{name} reports {usage:?} cached bytes");
        }
    }
}
