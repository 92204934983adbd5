//! How much of the journal stays in the page cache: what was written last, and what was read last before that, each up to a bound.
//!
//! Left to itself the kernel finds a new page for every one that is written or read, and takes old ones back gigabytes at a
//! time. Where a virtual machine returns free memory to its host, the disk stands still meanwhile. Here as much is given back as
//! is taken, so the same pages are used again and again.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;

use super::record::Place;

/// What is given back at once. A multiple of the largest page: one that lies partly outside would stay.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;
/// For so many pieces that were written, readers who are further behind may keep one.
const WRITTEN_PER_READ: u64 = 4;
/// What shorter values bring into the cache is left to the kernel. They fill it slowly, and many readers find theirs in the
/// same pages: each would go to the disk for a few bytes.
const READ_BYTES_MIN: u32 = 16 * 1024;

/// `PIECE_BYTES` of a file, or what it has left. In the order in which they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Piece {
    pub(super) file: u64,
    at: u64,
}

impl Piece {
    /// Tells the kernel that its pages are not needed. It is advice: nothing is lost by it, and nothing if it is not taken.
    pub(super) fn release(self, file: &File) {
        release(file, self.at, PIECE_BYTES);
    }
}

/// Tells the kernel to drop the clean pages of a file from the piece that holds byte `at` to the end.
pub(super) fn release_from(file: &File, at: u64) {
    release(file, at - at % PIECE_BYTES, 0);
}

/// Zero `bytes` reach to the end of the file.
#[allow(unsafe_code)]
fn release(file: &File, at: u64, bytes: u64) {
    let (at, bytes) = (at as libc::off_t, bytes as libc::off_t);
    // SAFETY: the descriptor is open while `file` is borrowed, and no memory is handed over.
    let _ = unsafe { libc::posix_fadvise(file.as_raw_fd(), at, bytes, libc::POSIX_FADV_DONTNEED) };
}

/// The pieces that were used and not given back. Readers can't push out what was written: others at the end of a log need it.
pub(super) struct Cached {
    /// Oldest first.
    written: VecDeque<Piece>,
    /// Older than all of those; least recently used first.
    read: VecDeque<Piece>,
    written_max: u64,
}

impl Cached {
    /// The piece that is being written stays, whatever the bound, and so does the one that was read last.
    pub(super) fn new(written_bytes_max: u64) -> Self {
        let written_max = (written_bytes_max / PIECE_BYTES).max(1);
        Self { written: VecDeque::new(), read: VecDeque::new(), written_max }
    }

    /// A file is written up to `end`. Files are written one after the other, each from its beginning.
    pub(super) fn wrote(&mut self, file: u64, end: u64) {
        let last = self.written.back().filter(|last| last.file == file);
        let next = last.map_or(0, |last| last.at + PIECE_BYTES);
        self.written.extend((next..end).step_by(PIECE_BYTES as usize).map(|at| Piece { file, at }));
    }

    /// A value was read.
    pub(super) fn read(&mut self, place: &Place) {
        if place.bytes < READ_BYTES_MIN {
            return;
        }
        let touched = place.at - place.at % PIECE_BYTES..place.at + u64::from(place.bytes);
        for piece in touched.step_by(PIECE_BYTES as usize).map(|at| Piece { file: place.file, at }) {
            if self.written.front().is_some_and(|oldest| piece >= *oldest) {
                return;
            }
            if let Some(known) = self.read.iter().rposition(|known| *known == piece) {
                self.read.remove(known);
            }
            self.read.push_back(piece);
        }
    }

    /// Takes out a piece, if there are too many.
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
    fn the_oldest_goes_first_and_each_piece_once() {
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
        cached.read(&Place { file, at, bytes, crc: 0 });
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
    fn of_what_was_read_the_least_recently_used_goes() {
        let mut cached = full();
        assert_eq!(read(&mut cached, 3, PIECE_BYTES - 1, READ_BYTES_MIN), [], "it lies in two pieces");
        assert_eq!(read(&mut cached, 3, 0, READ_BYTES_MIN), [], "the first of them again");
        assert_eq!(read(&mut cached, 4, 0, READ_BYTES_MIN), [(3, 1)]);
        assert_eq!(read(&mut cached, 9, PIECE_BYTES, READ_BYTES_MIN), [(3, 0)]);
    }

    #[test]
    fn readers_give_back_nothing_of_what_was_written_last() {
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
    fn what_is_being_written_stays() {
        let mut cached = Cached::new(0);
        for end in [1, 2, PIECE_BYTES] {
            cached.wrote(1, end);
            assert_eq!(surplus(&mut cached), []);
        }
    }
}
