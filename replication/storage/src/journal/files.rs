//! The files of the journal, for whoever reads values from them.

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
use super::record::Place;
use super::salt::{Salt, Salting};
use crate::engine::EngineError;

const EXTENSION: &str = "journal";
const SPARE: &str = "spare";

/// Files that went, kept to be written over by the next ones: that is quicker than to make a new file longer. They are
/// given back one at a time, because to free gigabytes at once holds up every sync. Only the last one stays: where a disk is
/// full, publishing waits for their space.
#[derive(Default)]
struct Spares(Mutex<VecDeque<Spare>>);

struct Spare {
    path: PathBuf,
    /// As [`Stored::tainted`].
    tainted: bool,
}

impl Spares {
    /// Takes a file that nobody needs.
    fn keep(&self, path: &Path, tainted: bool) -> io::Result<()> {
        // A copy that was kept aside has it as well.
        if path.metadata()?.nlink() > 1 {
            return std::fs::remove_file(path);
        }
        let spare = path.with_extension(SPARE);
        std::fs::rename(path, &spare)?;
        self.0.lock().push_back(Spare { path: spare, tainted });
        Ok(())
    }

    /// Makes one of them the file at `path`: the latest, which may still have pages in memory. Only a `salted` file can
    /// take the place of a tainted one.
    fn reuse(&self, path: &Path, salted: bool) -> bool {
        let mut spares = self.0.lock();
        let spare =
            spares.iter().rposition(|spare| salted || !spare.tainted).and_then(|nth| spares.remove(nth));
        drop(spares);
        spare.is_some_and(|spare| std::fs::rename(spare.path, path).is_ok())
    }
}

/// A file. Once it is told to go it does so when nobody can read from it any more.
struct Stored {
    path: PathBuf,
    goes: AtomicBool,
    /// A message in it may pass for a record of an unsalted file that overwrites it. Assumed of files that an earlier run wrote.
    tainted: AtomicBool,
    spares: Arc<Spares>,
}

impl Stored {
    fn new(path: PathBuf, tainted: bool, spares: &Arc<Spares>) -> Arc<Self> {
        let (goes, tainted) = (AtomicBool::new(false), AtomicBool::new(tainted));
        Arc::new(Self { path, goes, tainted, spares: Arc::clone(spares) })
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        if self.goes.load(Ordering::Relaxed)
            && let Err(error) = self.spares.keep(&self.path, self.tainted.load(Ordering::Relaxed))
        {
            tracing::warn!(file = %self.path.display(), %error, "a file that nobody needs could not be removed");
        }
    }
}

type Known = BTreeMap<u64, Arc<Stored>>;

/// Files as they were at a moment: none of them goes while this lives.
#[derive(Clone)]
pub struct View(Arc<Known>);

/// All files by number, and handles of those that were read last.
pub struct Files {
    folder: PathBuf,
    known: RwLock<Arc<Known>>,
    spares: Arc<Spares>,
    open: Mutex<VecDeque<(u64, Arc<File>)>>,
    open_max: usize,
    cached: Mutex<Cached>,
    salting: OnceLock<Salting>,
}

impl Files {
    /// Those that lie in `folder`. So many bytes of what is written to them stay in the page cache, and
    /// `open_max` of them stay open.
    pub(super) fn find(folder: &Path, page_cache_bytes: u64, open_max: usize) -> io::Result<Files> {
        let (mut known, spares) = (Known::new(), Arc::<Spares>::default());
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if let Some(number) = number_of(&path) {
                known.insert(number, Stored::new(path, true, &spares));
            } else if path.extension().is_some_and(|extension| extension == SPARE) {
                spares.0.lock().push_back(Spare { path, tainted: true });
            }
        }
        let (open, cached) = (Mutex::default(), Mutex::new(Cached::new(page_cache_bytes)));
        let (folder, known) = (folder.to_path_buf(), RwLock::new(Arc::new(known)));
        Ok(Files { folder, known, spares, open, open_max, cached, salting: OnceLock::new() })
    }

    /// Sets which files are salted, unless that is set already.
    pub(super) fn set_salting(&self, salting: Salting) {
        self.salting.get_or_init(|| salting);
    }

    /// The salt of the records in a file.
    pub(super) fn salt_of(&self, number: u64) -> Option<Salt> {
        self.salting.get().filter(|salting| number >= salting.first_file).map(|salting| salting.salt)
    }

    /// Makes the file of this number, and makes its name last. It may hold something of another one.
    pub(super) fn create(&self, number: u64) -> io::Result<File> {
        let path = path_of(&self.folder, number);
        let reused = self.spares.reuse(&path, self.salt_of(number).is_some());
        let file = File::options().create_new(!reused).read(true).write(true).open(&path)?;
        File::open(&self.folder)?.sync_all()?;
        let stored = Stored::new(path, false, &self.spares);
        Arc::make_mut(&mut self.known.write()).insert(number, stored);
        Ok(file)
    }

    /// A handle for recovery to write an existing file with.
    pub(super) fn open_to_write(&self, number: u64) -> io::Result<File> {
        File::options().write(true).open(path_of(&self.folder, number))
    }

    /// A block of this file looks like the head of a record and is none.
    pub(super) fn taint(&self, number: u64) {
        if let Some(stored) = self.known.read().get(&number) {
            stored.tainted.store(true, Ordering::Relaxed);
        }
    }

    /// Lets a file go. It is there for whoever has a view of before.
    pub fn remove(&self, number: u64) {
        let stored = Arc::make_mut(&mut self.known.write()).remove(&number);
        if let Some(stored) = &stored {
            stored.goes.store(true, Ordering::Relaxed);
        }
        self.open.lock().retain(|(held, _)| *held != number);
        // Last, and with nothing locked: to free a large file takes the file system long.
        drop(stored);
    }

    /// How many more went than the one that stays.
    pub fn surplus(&self) -> usize {
        self.spares.0.lock().len().saturating_sub(1)
    }

    /// Gives the oldest of those back. To be called again after a while.
    pub fn free_spare(&self) {
        let oldest = self.spares.0.lock().pop_front();
        if let Some(Spare { path, .. }) = oldest
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(file = %path.display(), %error, "a file that nobody needs could not be removed");
        }
    }

    /// Shares the files before a number with the new folder `to`, where the file of that number is empty.
    pub(super) fn share(&self, to: &Path, before: u64) -> io::Result<()> {
        crate::directory::create(to)?;
        // While this is held none of them goes.
        let known = Arc::clone(&self.known.read());
        for stored in known.range(..before).map(|(_, stored)| stored) {
            let name = stored.path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
            std::fs::hard_link(&stored.path, to.join(name))?;
        }
        File::create(path_of(to, before))?;
        File::open(to)?.sync_all()
    }

    /// The numbers of all of them.
    pub fn numbers(&self) -> Vec<u64> {
        self.known.read().keys().copied().collect()
    }

    /// Bytes of a file; 0 if it is gone.
    pub fn bytes(&self, number: u64) -> u64 {
        let known = Arc::clone(&self.known.read());
        known.get(&number).and_then(|stored| stored.path.metadata().ok()).map_or(0, |meta| meta.len())
    }

    /// What `look` sees, with every file that it can speak of.
    pub fn view<T>(&self, look: impl Fn() -> T) -> (View, T) {
        loop {
            let known = Arc::clone(&self.known.read());
            let seen = look();
            // A file that began meanwhile may be spoken of, and could be gone before it is read.
            if self.known.read().last_key_value().map(|(number, _)| *number)
                == known.last_key_value().map(|(number, _)| *number)
            {
                return (View(known), seen);
            }
        }
    }

    /// The value at a place. Fails with [`EngineError::DamagedValue`] if it is unreadable or not what was written.
    pub fn read(&self, view: &View, place: &Place) -> Result<Bytes, EngineError> {
        let damaged = |why: String| {
            EngineError::DamagedValue(format!("journal file {:x}, byte {}: {why}", place.file, place.at))
        };
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => damaged("the file is gone".into()),
            io::ErrorKind::UnexpectedEof => damaged("the file ends before".into()),
            _ if is_unreadable(&error) => damaged(error.to_string()),
            _ => EngineError::Io(error.to_string()),
        };
        let file = self.open(view, place.file).map_err(failed)?;
        let mut value = vec![0; place.bytes as usize];
        file.read_exact_at(&mut value, place.at).map_err(failed)?;
        self.cached.lock().read(place);
        self.release_pages();
        match crc32c::crc32c(&value) == place.crc {
            true => Ok(Bytes::from(value)),
            false => Err(damaged("other bytes than were written".into())),
        }
    }

    /// A file was written up to `end`.
    pub(super) fn wrote(&self, number: u64, end: u64) {
        self.cached.lock().wrote(number, end);
        self.release_pages();
    }

    /// Gives as many pages back as were just taken, with nothing locked. A file that has gone needs no advice.
    fn release_pages(&self) {
        for piece in std::iter::from_fn(|| self.cached.lock().surplus()) {
            let (view, ()) = self.view(|| ());
            if let Ok(file) = self.open(&view, piece.file) {
                piece.release(&file);
            }
        }
    }

    /// A handle of a file in `view`.
    pub(super) fn open(&self, view: &View, number: u64) -> io::Result<Arc<File>> {
        if let Some((_, file)) = self.open.lock().iter().find(|(held, _)| *held == number) {
            return Ok(Arc::clone(file));
        }
        let stored = view.0.get(&number).ok_or(io::ErrorKind::NotFound)?;
        let file = Arc::new(File::open(&stored.path)?);
        let mut open = self.open.lock();
        if !stored.goes.load(Ordering::Relaxed) {
            open.push_back((number, Arc::clone(&file)));
        }
        if open.len() > self.open_max {
            open.pop_front();
        }
        Ok(file)
    }
}

pub(super) fn path_of(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:016x}.{EXTENSION}"))
}

fn number_of(path: &Path) -> Option<u64> {
    let fits = path.extension().is_some_and(|extension| extension == EXTENSION);
    u64::from_str_radix(path.file_stem()?.to_str()?, 16).ok().filter(|_| fits)
}
