//! How much of what was written stays in the page cache: the latest, up to a bound.
//!
//! Left to itself the kernel finds a new page for every one that is written, and takes old ones back gigabytes at a time.
//! Where a virtual machine returns free memory to its host, the disk stands still meanwhile. Here as much is given back as is
//! written, so the same pages are used again and again. What readers bring into the cache is left to the kernel.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;

/// What is given back at once. A multiple of the largest page: one that lies partly outside would stay.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;

/// `PIECE_BYTES` of a file, or what it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) file: u64,
    at: u64,
}

impl Piece {
    /// Tells the kernel that its pages are not needed. It is advice: nothing is lost by it, and nothing if it is not taken.
    #[allow(unsafe_code)]
    pub(super) fn release(self, file: &File) {
        let (at, bytes) = (self.at as libc::off_t, PIECE_BYTES as libc::off_t);
        // SAFETY: the descriptor is open while `file` is borrowed, and no memory is handed over.
        let _ = unsafe { libc::posix_fadvise(file.as_raw_fd(), at, bytes, libc::POSIX_FADV_DONTNEED) };
    }
}

/// The pieces that were written to and not given back, oldest first.
pub(super) struct Cached {
    pieces: VecDeque<Piece>,
    pieces_max: u64,
}

impl Cached {
    /// The piece that is being written stays, whatever the bound.
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { pieces: VecDeque::new(), pieces_max: (bytes_max / PIECE_BYTES).max(1) }
    }

    /// A file is written up to `end`. Files are written one after the other, each from its beginning.
    pub(super) fn wrote(&mut self, file: u64, end: u64) {
        let last = self.pieces.back().filter(|last| last.file == file);
        let next = last.map_or(0, |last| last.at + PIECE_BYTES);
        self.pieces.extend((next..end).step_by(PIECE_BYTES as usize).map(|at| Piece { file, at }));
    }

    /// Takes out the oldest piece, if there are too many.
    pub(super) fn surplus(&mut self) -> Option<Piece> {
        (self.pieces.len() as u64 > self.pieces_max).then(|| self.pieces.pop_front()).flatten()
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

    #[test]
    fn what_is_being_written_stays() {
        let mut cached = Cached::new(0);
        for end in [1, 2, PIECE_BYTES] {
            cached.wrote(1, end);
            assert_eq!(surplus(&mut cached), []);
        }
    }
}
