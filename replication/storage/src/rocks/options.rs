//! How RocksDB and the journal are set up, and why.

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode, Options,
    WriteBufferManager,
};

use super::store::OWN;
use crate::engine::Family;
use crate::journal::JournalOptions;

const MIB: usize = 1024 * 1024;

/// Settings of the engine. Everything that is not here is fixed, with its reason, below.
pub struct RocksOptions {
    /// Bytes of the block cache.
    pub cache_bytes: usize,
    /// Bytes of all memtables together.
    pub memtable_bytes: usize,
    /// Bytes of what was written last that are left in the page cache. Readers further behind keep a quarter as much.
    pub page_cache_bytes: usize,
    /// Table files that RocksDB keeps open. It takes no less than 20.
    pub open_tables_max: usize,
    /// Journal files that are kept open for readers.
    pub open_journal_files_max: usize,
    /// Never sync. Only for tests that must see data lost.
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
    /// Files as large as that are few. The tables go to disk once a file's worth of writes is in the journal alone,
    /// so this is also what a start after a crash has to read again.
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
        // The journal is the write-ahead log of all families, so all of them must be of the same moment on disk.
        options.set_atomic_flush(true);
        // Only folders of format 1 still have a log of RocksDB's own. The default, point-in-time, drops everything
        // behind one damaged record and says OK. This one forgives only an unfinished last record.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        options.set_paranoid_checks(true);
        let cache = Cache::new_lru_cache(self.cache_bytes);
        options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager_with_cache(
            self.memtable_bytes,
            true,
            cache,
        ));
        // One flushes, and one compacts: the thread of `compaction`.
        options.set_max_background_jobs(2);
        // Background writes go to the disk in steps, so that a synced write never waits for a mountain: at most
        // 4 MiB at once, and 200 MiB a second.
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

    /// Every family, that of the journal included.
    pub(super) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        let own = ColumnFamilyDescriptor::new(OWN, self.family(MIB, DBCompressionType::None));
        let all = Family::ALL.iter().map(|family| {
            let (buffer, compression) = match family {
                // Where messages lie, and short ones themselves.
                Family::Log => (16 * MIB, DBCompressionType::None),
                Family::Index | Family::State | Family::Staging => (16 * MIB, DBCompressionType::Lz4),
                Family::Meta => (4 * MIB, DBCompressionType::None),
            };
            let mut options = self.family(buffer, compression);
            if matches!(family, Family::Log | Family::Index) {
                // Every flush has rows of all groups at work, so a compaction writes the whole next level again, and
                // here it finds little to drop. With twice the usual number of files that is half as often.
                options.set_level_zero_file_num_compaction_trigger(8);
            }
            ColumnFamilyDescriptor::new(family.name(), options)
        });
        all.chain([own]).collect()
    }

    fn family(&self, buffer_bytes: usize, compression: DBCompressionType) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&Cache::new_lru_cache(self.cache_bytes / 4));
        table.set_format_version(6);
        table.set_bloom_filter(10.0, false);
        let mut options = Options::default();
        options.set_block_based_table_factory(&table);
        options.set_write_buffer_size(buffer_bytes);
        options.set_compression_type(compression);
        options
    }
}
