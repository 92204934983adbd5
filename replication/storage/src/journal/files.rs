//! The set of journal files: creation, recycling, and reading of values.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::is_unreadable;
use super::page_cache::Cached;
use super::record::ValueLocation;
use super::salt::{Salt, Salting};
use crate::engine::EngineError;

const EXTENSION: &str = "journal";
const SPARE: &str = "spare";

/// Obsolete files that are kept for reuse, because overwriting a file is faster than extending a new one. They are
/// deleted one at a time, because freeing gigabytes at once stalls every sync. Only one is kept for long, because on a
/// full disk publishing waits for their space.
#[derive(Default)]
struct Spares(Mutex<VecDeque<Spare>>);

struct Spare {
    path: PathBuf,
    /// As [`JournalFile::tainted`].
    tainted: bool,
}

impl Spares {
    /// Turns an obsolete file into a spare.
    fn keep(&self, path: &Path, tainted: bool) -> io::Result<()> {
        // A checkpoint links to this file, so it must not be overwritten.
        if path.metadata()?.nlink() > 1 {
            return std::fs::remove_file(path);
        }
        let spare = path.with_extension(SPARE);
        std::fs::rename(path, &spare)?;
        self.0.lock().push_back(Spare { path: spare, tainted });
        Ok(())
    }

    /// Renames the newest usable spare, which may still have cached pages, to `path`. Only a `salted` file can reuse a
    /// tainted spare.
    fn reuse(&self, path: &Path, salted: bool) -> bool {
        let mut spares = self.0.lock();
        let spare =
            spares.iter().rposition(|spare| salted || !spare.tainted).and_then(|nth| spares.remove(nth));
        drop(spares);
        spare.is_some_and(|spare| std::fs::rename(spare.path, path).is_ok())
    }
}

/// A journal file. Once obsolete, it becomes a spare when its last reader drops it.
struct JournalFile {
    path: PathBuf,
    obsolete: AtomicBool,
    /// A message in this file could be mistaken for a record of an unsalted file that overwrites it. Assumed for files
    /// that an earlier run wrote.
    tainted: AtomicBool,
    spares: Arc<Spares>,
}

impl JournalFile {
    fn new(path: PathBuf, tainted: bool, spares: &Arc<Spares>) -> Arc<Self> {
        let (obsolete, tainted) = (AtomicBool::new(false), AtomicBool::new(tainted));
        Arc::new(Self { path, obsolete, tainted, spares: Arc::clone(spares) })
    }
}

impl Drop for JournalFile {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Relaxed)
            && let Err(error) = self.spares.keep(&self.path, self.tainted.load(Ordering::Relaxed))
        {
            tracing::warn!(file = %self.path.display(), %error, "could not remove an obsolete journal file");
        }
    }
}

type Known = BTreeMap<u64, Arc<JournalFile>>;

/// The journal files at one moment. None of them is removed while the view exists.
#[derive(Clone)]
pub struct View(Arc<Known>);

/// All journal files by number, with a cache of open handles.
pub struct Files {
    directory: PathBuf,
    known: RwLock<Arc<Known>>,
    spares: Arc<Spares>,
    open: Mutex<VecDeque<(u64, Arc<File>)>>,
    open_max: usize,
    cached: Mutex<Cached>,
    salting: OnceLock<Salting>,
}

impl Files {
    /// Lists the files in `directory`. The last `page_cache_bytes` written stay in the page cache, and at most
    /// `open_max` files stay open.
    pub(super) fn find(directory: &Path, page_cache_bytes: u64, open_max: usize) -> io::Result<Files> {
        let (mut known, spares) = (Known::new(), Arc::<Spares>::default());
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path();
            if let Some(number) = number_of(&path) {
                known.insert(number, JournalFile::new(path, true, &spares));
            } else if path.extension().is_some_and(|extension| extension == SPARE) {
                spares.0.lock().push_back(Spare { path, tainted: true });
            }
        }
        let (open, cached) = (Mutex::default(), Mutex::new(Cached::new(page_cache_bytes)));
        let (directory, known) = (directory.to_path_buf(), RwLock::new(Arc::new(known)));
        Ok(Files { directory, known, spares, open, open_max, cached, salting: OnceLock::new() })
    }

    /// Sets which files are salted, unless that is set already.
    pub(super) fn set_salting(&self, salting: Salting) {
        self.salting.get_or_init(|| salting);
    }

    /// The salt of the records in a file.
    pub(super) fn salt_of(&self, number: u64) -> Option<Salt> {
        self.salting.get().filter(|salting| number >= salting.first_file).map(|salting| salting.salt)
    }

    /// Creates the file with this number and syncs the directory. A recycled file still has its old contents.
    pub(super) fn create(&self, number: u64) -> io::Result<File> {
        let path = path_of(&self.directory, number);
        let reused = self.spares.reuse(&path, self.salt_of(number).is_some());
        let file = File::options().create_new(!reused).read(true).write(true).open(&path)?;
        File::open(&self.directory)?.sync_all()?;
        let stored = JournalFile::new(path, false, &self.spares);
        Arc::make_mut(&mut self.known.write()).insert(number, stored);
        Ok(file)
    }

    /// Opens an existing file for writing, during recovery.
    pub(super) fn open_to_write(&self, number: u64) -> io::Result<File> {
        File::options().write(true).open(path_of(&self.directory, number))
    }

    /// Marks a file as containing a block that looks like a record header but is not one.
    pub(super) fn taint(&self, number: u64) {
        if let Some(stored) = self.known.read().get(&number) {
            stored.tainted.store(true, Ordering::Relaxed);
        }
    }

    /// Marks a file obsolete. It stays readable through earlier views.
    pub fn remove(&self, number: u64) {
        let stored = Arc::make_mut(&mut self.known.write()).remove(&number);
        if let Some(stored) = &stored {
            stored.obsolete.store(true, Ordering::Relaxed);
        }
        self.open.lock().retain(|(held, _)| *held != number);
        // Drop it last and without a lock, because freeing a large file is slow.
        drop(stored);
    }

    /// The number of spare files beyond the one that is kept.
    pub fn surplus(&self) -> usize {
        self.spares.0.lock().len().saturating_sub(1)
    }

    /// Deletes the oldest spare file. Callers pause between calls.
    pub fn free_spare(&self) {
        let oldest = self.spares.0.lock().pop_front();
        if let Some(Spare { path, .. }) = oldest
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(file = %path.display(), %error, "could not remove an obsolete journal file");
        }
    }

    /// Hard-links the files numbered below `before` into the new directory `to`, and creates an empty file `before`
    /// there.
    pub(super) fn share(&self, to: &Path, before: u64) -> io::Result<()> {
        crate::directory::create(to)?;
        // This reference keeps the files from being removed.
        let known = Arc::clone(&self.known.read());
        for stored in known.range(..before).map(|(_, stored)| stored) {
            let name = stored.path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
            std::fs::hard_link(&stored.path, to.join(name))?;
        }
        File::create(path_of(to, before))?;
        File::open(to)?.sync_all()
    }

    /// The numbers of all files, in ascending order.
    pub fn numbers(&self) -> Vec<u64> {
        self.known.read().keys().copied().collect()
    }

    /// The size of a file in bytes, or 0 if it does not exist.
    pub fn bytes(&self, number: u64) -> u64 {
        let known = Arc::clone(&self.known.read());
        known.get(&number).and_then(|stored| stored.path.metadata().ok()).map_or(0, |meta| meta.len())
    }

    /// Runs `look` and returns its result with a view of every file that the result can refer to.
    pub fn view<T>(&self, look: impl Fn() -> T) -> (View, T) {
        loop {
            let known = Arc::clone(&self.known.read());
            let seen = look();
            // The result could refer to a file that was created meanwhile, and that the view does not protect.
            if self.known.read().last_key_value().map(|(number, _)| *number)
                == known.last_key_value().map(|(number, _)| *number)
            {
                return (View(known), seen);
            }
        }
    }

    /// Reads the value at `location`. Fails with [`EngineError::DamagedValue`] if it is unreadable or fails its
    /// checksum.
    pub fn read(&self, view: &View, location: &ValueLocation) -> Result<Bytes, EngineError> {
        let damaged = |why: String| {
            EngineError::DamagedValue(format!(
                "journal file {:x}, byte {}: {why}",
                location.file, location.at
            ))
        };
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => damaged("the file is missing".into()),
            io::ErrorKind::UnexpectedEof => damaged("the file is truncated".into()),
            _ if is_unreadable(&error) => damaged(error.to_string()),
            _ => EngineError::Io(format!("journal file {:x}: {error}", location.file)),
        };
        let file = self.open(view, location.file).map_err(failed)?;
        let mut value = vec![0; location.bytes as usize];
        file.read_exact_at(&mut value, location.at).map_err(failed)?;
        self.cached.lock().read(location);
        self.release_pages();
        match crc32c::crc32c(&value) == location.crc {
            true => Ok(Bytes::from(value)),
            false => Err(damaged("checksum mismatch".into())),
        }
    }

    /// Records that a file was written up to byte `end`.
    pub(super) fn wrote(&self, number: u64, end: u64) {
        self.cached.lock().wrote(number, end);
        self.release_pages();
    }

    /// Releases the cached pages above the limit, without holding a lock. Files that were removed are skipped.
    fn release_pages(&self) {
        for piece in std::iter::from_fn(|| self.cached.lock().surplus()) {
            let (view, ()) = self.view(|| ());
            if let Ok(file) = self.open(&view, piece.file) {
                piece.release(&file);
            }
        }
    }

    /// Opens a file of `view`, or returns its cached handle.
    pub(super) fn open(&self, view: &View, number: u64) -> io::Result<Arc<File>> {
        if let Some((_, file)) = self.open.lock().iter().find(|(held, _)| *held == number) {
            return Ok(Arc::clone(file));
        }
        let stored = view.0.get(&number).ok_or(io::ErrorKind::NotFound)?;
        let file = Arc::new(File::open(&stored.path)?);
        let mut open = self.open.lock();
        if !stored.obsolete.load(Ordering::Relaxed) {
            open.push_back((number, Arc::clone(&file)));
        }
        if open.len() > self.open_max {
            open.pop_front();
        }
        Ok(file)
    }
}

pub(super) fn path_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016x}.{EXTENSION}"))
}

fn number_of(path: &Path) -> Option<u64> {
    let fits = path.extension().is_some_and(|extension| extension == EXTENSION);
    u64::from_str_radix(path.file_stem()?.to_str()?, 16).ok().filter(|_| fits)
}
