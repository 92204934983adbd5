//! The sync marker: a small file, named `witness`, that records the last journal record known to be synced.
//!
//! A damaged last record looks like a torn one. The marker makes that loss detectable. Its two slots are written
//! alternately, so a torn write leaves one intact.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{io_error, read_error};
use crate::engine::EngineError;

const SLOT_BYTES: usize = 16;
const SYNC_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct SyncMarker {
    file: File,
    synced: u64,
    /// Whether a slot was valid when the file was opened.
    intact: bool,
    turn: u64,
    last_sync: Instant,
}

impl SyncMarker {
    pub(crate) fn open(path: &Path) -> Result<Self, EngineError> {
        let file = OpenOptions::new().create(true).read(true).write(true).truncate(false).open(path);
        let file = file.map_err(io_error)?;
        let mut slots = [0u8; 2 * SLOT_BYTES];
        let read = file.read_at(&mut slots, 0).map_err(|error| read_error(path.display(), &error))?;
        let synced = slots[..read].chunks_exact(SLOT_BYTES).filter_map(decode).max();
        #[allow(clippy::disallowed_methods)]
        let last_sync = Instant::now();
        Ok(Self { file, synced: synced.unwrap_or(0), intact: synced.is_some(), turn: 0, last_sync })
    }

    /// Whether the file held a valid slot when it was opened.
    pub(super) fn is_intact(&self) -> bool {
        self.intact
    }

    /// Fills both slots of a new file, so that from now on a file without a valid slot is a damaged one.
    pub(super) fn initialize(&mut self, sequence: u64) -> Result<(), EngineError> {
        self.record(sequence, false)?;
        self.record(sequence, true)
    }

    /// The highest write known to be synced.
    pub(crate) fn synced(&self) -> u64 {
        self.synced
    }

    /// Records that everything through `sequence` is synced. With `now`, the marker itself is synced at once.
    pub(super) fn record(&mut self, sequence: u64, now: bool) -> Result<(), EngineError> {
        self.synced = self.synced.max(sequence);
        self.turn += 1;
        let at = (self.turn % 2) * SLOT_BYTES as u64;
        self.file.write_all_at(&encode(self.synced), at).map_err(io_error)?;
        if now || self.last_sync.elapsed() >= SYNC_EVERY {
            self.file.sync_data().map_err(io_error)?;
            #[allow(clippy::disallowed_methods)]
            let now = Instant::now();
            self.last_sync = now;
        }
        Ok(())
    }
}

fn encode(sequence: u64) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[..8].copy_from_slice(&sequence.to_le_bytes());
    slot[8..12].copy_from_slice(&crc32c::crc32c(&sequence.to_le_bytes()).to_le_bytes());
    slot
}

fn decode(slot: &[u8]) -> Option<u64> {
    let sequence: [u8; 8] = slot[..8].try_into().ok()?;
    let crc: [u8; 4] = slot[8..12].try_into().ok()?;
    (crc32c::crc32c(&sequence).to_le_bytes() == crc).then_some(u64::from_le_bytes(sequence))
}
