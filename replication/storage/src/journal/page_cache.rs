//! Bounds the journal's use of the page cache, separately for recently written and recently read data.
//!
//! By default the kernel allocates a new page for each one written or read, and reclaims old pages gigabytes at a time.
//! On a virtual machine that returns free memory to its host, disk I/O stalls meanwhile. This module releases as many
//! pages as it uses, so the same pages are reused.

use std::collections::VecDeque;
use std::fs::File;

use super::record::ValueLocation;

/// The unit of release. A multiple of the largest page size, because a page that lies partly outside the range would
/// stay.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;
/// Lagging readers may keep one piece for every this many written pieces.
const WRITTEN_PER_READ: u64 = 4;
/// Pages read for shorter values are left to the kernel. They fill the cache slowly, and many readers share them: each
/// reader would otherwise go to the disk for a few bytes.
const READ_BYTES_MIN: u32 = 16 * 1024;

/// `PIECE_BYTES` of a file, or its remainder. Pieces sort in the order in which they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Piece {
    pub(super) file: u64,
    at: u64,
}

impl Piece {
    /// Advises the kernel to drop the piece's pages. No data is lost, whether or not the advice is taken.
    pub(super) fn release(self, file: &File) {
        release(file, self.at, PIECE_BYTES);
    }
}

/// Tells the kernel to drop the clean pages of a file from the piece that holds byte `at` to the end.
pub(super) fn release_from(file: &File, at: u64) {
    release(file, at - at % PIECE_BYTES, 0);
}

/// If `bytes` is 0, the range extends to the end of the file.
#[cfg(target_os = "linux")]
fn release(file: &File, at: u64, bytes: u64) {
    let _ = rustix::fs::fadvise(file, at, std::num::NonZeroU64::new(bytes), rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
fn release(_: &File, _: u64, _: u64) {}

/// The pieces that were used and not yet released. Reads never evict written pieces, which tailing readers need.
pub(super) struct Cached {
    /// Oldest first.
    written: VecDeque<Piece>,
    /// Pieces older than all of `written`, least recently used first.
    read: VecDeque<Piece>,
    written_max: u64,
}

impl Cached {
    /// The piece being written and the piece read last always stay, whatever the limit.
    pub(super) fn new(written_bytes_max: u64) -> Self {
        let written_max = (written_bytes_max / PIECE_BYTES).max(1);
        Self { written: VecDeque::new(), read: VecDeque::new(), written_max }
    }

    /// Records that a file was written up to byte `end`. Files are written in order, each from its beginning.
    pub(super) fn wrote(&mut self, file: u64, end: u64) {
        let last = self.written.back().filter(|last| last.file == file);
        let next = last.map_or(0, |last| last.at + PIECE_BYTES);
        self.written.extend((next..end).step_by(PIECE_BYTES as usize).map(|at| Piece { file, at }));
    }

    /// Records that a value was read.
    pub(super) fn read(&mut self, location: &ValueLocation) {
        if location.bytes < READ_BYTES_MIN {
            return;
        }
        let touched = location.at - location.at % PIECE_BYTES..location.at + u64::from(location.bytes);
        for piece in touched.step_by(PIECE_BYTES as usize).map(|at| Piece { file: location.file, at }) {
            if self.written.front().is_some_and(|oldest| piece >= *oldest) {
                return;
            }
            if let Some(known) = self.read.iter().rposition(|known| *known == piece) {
                self.read.remove(known);
            }
            self.read.push_back(piece);
        }
    }

    /// Removes and returns a piece if a limit is exceeded.
    pub(super) fn surplus(&mut self) -> Option<Piece> {
        let beyond = |pieces: &mut VecDeque<Piece>, max: u64| {
            (pieces.len() as u64 > max).then(|| pieces.pop_front()).flatten()
        };
        beyond(&mut self.written, self.written_max)
            .or_else(|| beyond(&mut self.read, self.written_max.div_ceil(WRITTEN_PER_READ)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn surplus(cached: &mut Cached) -> Vec<(u64, u64)> {
        std::iter::from_fn(|| cached.surplus()).map(|piece| (piece.file, piece.at / PIECE_BYTES)).collect()
    }

    #[test]
    fn written_pieces_are_released_once_and_oldest_first() {
        let mut cached = Cached::new(2 * PIECE_BYTES);
        cached.wrote(7, 100);
        cached.wrote(7, 2 * PIECE_BYTES);
        assert_eq!(surplus(&mut cached), []);
        cached.wrote(7, 3 * PIECE_BYTES + 1);
        assert_eq!(surplus(&mut cached), [(7, 0), (7, 1)]);
        cached.wrote(8, PIECE_BYTES + 1);
        assert_eq!(surplus(&mut cached), [(7, 2), (7, 3)], "the end of a file as well");
    }

    fn read(cached: &mut Cached, file: u64, at: u64, bytes: u32) -> Vec<(u64, u64)> {
        cached.read(&ValueLocation { file, at, bytes, crc: 0 });
        surplus(cached)
    }

    /// Keeps eight pieces that were written, all of file 9, and two that were read.
    fn full() -> Cached {
        let mut cached = Cached::new(8 * PIECE_BYTES);
        cached.wrote(9, 10 * PIECE_BYTES);
        assert_eq!(surplus(&mut cached), [(9, 0), (9, 1)]);
        cached
    }

    #[test]
    fn read_pieces_are_released_in_lru_order() {
        let mut cached = full();
        assert_eq!(read(&mut cached, 3, PIECE_BYTES - 1, READ_BYTES_MIN), [], "it lies in two pieces");
        assert_eq!(read(&mut cached, 3, 0, READ_BYTES_MIN), [], "the first of them again");
        assert_eq!(read(&mut cached, 4, 0, READ_BYTES_MIN), [(3, 1)]);
        assert_eq!(read(&mut cached, 9, PIECE_BYTES, READ_BYTES_MIN), [(3, 0)]);
    }

    #[test]
    fn reads_do_not_evict_written_pieces() {
        let mut cached = full();
        for piece in 2..10 {
            assert_eq!(read(&mut cached, 9, piece * PIECE_BYTES, READ_BYTES_MIN), []);
        }
        let behind = (0..20).flat_map(|piece| read(&mut cached, 3, piece * PIECE_BYTES, READ_BYTES_MIN));
        assert!(behind.eq((0..18).map(|piece| (3, piece))));
    }

    #[test]
    fn short_values_are_left_to_the_kernel() {
        let mut cached = full();
        for piece in 0..20 {
            assert_eq!(read(&mut cached, 3, piece * PIECE_BYTES, READ_BYTES_MIN - 1), []);
        }
    }

    #[test]
    fn piece_being_written_is_kept() {
        let mut cached = Cached::new(0);
        for end in [1, 2, PIECE_BYTES] {
            cached.wrote(1, end);
            assert_eq!(surplus(&mut cached), []);
        }
    }
}
