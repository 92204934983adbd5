//! Synced records survive any stop, and damage is never mistaken for the end of the journal.

use std::collections::BTreeMap;
use std::path::PathBuf;

use proptest::prelude::*;

use super::*;

const SMALL: JournalOptions = JournalOptions {
    file_bytes: 64 * 1024,
    page_cache_bytes: 0,
    open_files_max: 128,
    sync: true,
    salting: None,
};

/// Rows are what was written, as text; values follow from their number.
struct Store {
    directory: tempfile::TempDir,
    journal: Option<Journal>,
    rows: Vec<Vec<u8>>,
    places: BTreeMap<u32, ValueLocation>,
}

fn value(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(600 + number as usize % 700)
}

impl Store {
    fn new() -> Store {
        Store::within(tempfile::tempdir().expect("a directory"))
    }

    /// Beside this program: temporary files may have nothing but their pages.
    fn on_a_disk() -> Store {
        let program = std::env::current_exe().expect("this program");
        Store::within(tempfile::tempdir_in(program.parent().expect("its folder")).expect("a directory"))
    }

    fn within(directory: tempfile::TempDir) -> Store {
        let mut store = Store { directory, journal: None, rows: Vec::new(), places: BTreeMap::new() };
        store.open(Position::default()).expect("opens");
        store
    }

    /// Opens the journal behind what the tables have on disk; returns the rows that were read again.
    fn open(&mut self, stored: Position) -> Result<Vec<Vec<u8>>, EngineError> {
        self.journal = None;
        let mut read = Vec::new();
        let journal = Journal::open(self.directory.path(), SMALL, stored, Vec::new(), |rows| {
            read.push(rows.to_vec());
            Ok(())
        })?;
        self.journal = Some(journal);
        Ok(read)
    }

    fn write(&mut self, values: std::ops::Range<u32>, sync: bool) {
        let journal = self.journal.as_mut().expect("open");
        let bytes: Vec<_> = values.clone().map(value).collect();
        let mut draft = journal.begin(bytes.len()).expect("begins");
        for (number, bytes) in values.clone().zip(&bytes) {
            let key = u128::from(number).to_be_bytes();
            self.places.insert(number, draft.put(key, [&bytes[..9], &bytes[9..]]));
        }
        let rows = format!("{values:?}").into_bytes();
        journal.commit(draft, &rows).expect("commits");
        if sync || !values.is_empty() {
            journal.syncing().sync().expect("syncs");
        }
        journal.syncing().update_marker().expect("remembers");
        self.rows.push(rows);
    }

    fn read(&self, number: u32) -> Result<bytes::Bytes, EngineError> {
        let files = self.journal.as_ref().expect("open").files();
        let (view, ()) = files.view(|| ());
        files.read(&view, &self.places[&number])
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.directory.path()).expect("the directory").flatten();
        let mut files: Vec<_> = entries.map(|entry| entry.path()).collect();
        let is_one = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "journal");
        files.retain(|path| is_one(path) && path.metadata().is_ok_and(|meta| meta.len() > 0));
        files.sort();
        files
    }

    /// How many files wait to be written over.
    fn spares(&self) -> usize {
        let entries = std::fs::read_dir(self.directory.path()).expect("the directory").flatten();
        entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "spare")).count()
    }
}

#[test]
fn replay_is_in_order_across_files() {
    let mut store = Store::new();
    (0..60).for_each(|n| store.write(n * 2..n * 2 + n % 3, n % 4 == 0));
    assert!(store.files().len() > 2, "{}", store.files().len());
    let all = store.rows.clone();
    assert_eq!(store.open(Position::default()).expect("opens"), all);
    for number in store.places.keys() {
        assert_eq!(store.read(*number).expect("reads"), value(*number));
    }
}

#[test]
fn replay_skips_flushed_records() {
    let mut store = Store::new();
    (0..20).for_each(|n| store.write(n..n + 1, true));
    let stored = store.journal.as_ref().expect("open").position(0);
    (20..50).for_each(|n| store.write(n..n + 1, true));
    let later = store.rows[20..].to_vec();
    assert_eq!(store.open(stored).expect("opens"), later);
}

/// Power fails: of what was not synced any part may be there, or garbage, or nothing.
#[test]
fn torn_tail_is_tolerated_and_synced_records_survive() {
    for keep in (0..12_000).step_by(611) {
        let mut store = Store::new();
        (0..9).for_each(|n| store.write(n..n + 1, true));
        let file = store.files().pop().expect("a file");
        let synced = file.metadata().expect("there").len();
        store.write(9..9, false);
        store.write(9..9, false);
        let mut bytes = std::fs::read(&file).expect("reads");
        let torn = (synced as usize + keep).min(bytes.len());
        bytes[torn..].fill(0);
        std::fs::write(&file, bytes).expect("writes");
        let read = store.open(Position::default()).expect("opens");
        assert!(read.len() >= 9 && read == store.rows[..read.len()], "{keep}: {} records", read.len());
        // And it goes on from there.
        store.write(100..102, true);
        assert_eq!(store.read(101).expect("reads"), value(101));
    }
}

/// RocksDB may have put rows on disk whose records nobody had asked to sync.
#[test]
fn tables_may_be_ahead_of_the_journal() {
    let mut store = Store::new();
    (0..9).for_each(|n| store.write(n..n + 1, true));
    let file = store.files().pop().expect("a file");
    let synced = store.journal.as_ref().expect("open").at;
    (0..5).for_each(|_| store.write(9..9, false));
    let ahead = store.journal.as_ref().expect("open").position(0);
    let lost = std::fs::File::options().write(true).open(&file).expect("opens");
    lost.set_len(synced).expect("cuts");
    assert_eq!(store.open(ahead).expect("opens"), Vec::<Vec<u8>>::new());
    let journal = store.journal.as_ref().expect("open");
    assert_eq!(journal.last(), ahead.sequence);
    let stored = journal.position(0);
    store.write(20..22, true);
    assert_eq!(store.open(stored).expect("opens"), store.rows[14..]);
    assert_eq!(store.read(21).expect("reads"), value(21));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// LOG-1 on one node: whichever bit flips, the journal does not open, or every row is there and every value is
    /// right or said to be damaged.
    #[test]
    fn every_flipped_bit_is_found_or_harmless(at in any::<prop::sample::Index>(), bit in 0u8..8, last: bool) {
        let mut store = Store::new();
        (0..24).for_each(|n| store.write(n * 2..n * 2 + 1 + n % 2, true));
        let files = store.files();
        let file = if last { files.last() } else { files.first() }.expect("a file");
        let mut bytes = std::fs::read(file).expect("reads");
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        std::fs::write(file, bytes).expect("writes");
        match store.open(Position::default()) {
            Err(EngineError::Corruption(_)) => {}
            Err(other) => prop_assert!(false, "byte {}: {}", at, other),
            Ok(read) => {
                prop_assert_eq!(&read, &store.rows);
                let damaged = store.places.keys().filter(|number| match store.read(**number) {
                    Ok(read) => {
                        assert_eq!(read, value(**number));
                        false
                    }
                    Err(EngineError::DamagedValue(_)) => true,
                    Err(other) => panic!("{other}"),
                });
                prop_assert!(damaged.count() <= 1);
            }
        }
    }
}

#[test]
fn missing_journal_file_is_corruption() {
    for gone in [0, 1, usize::MAX] {
        let mut store = Store::new();
        (0..60).for_each(|n| store.write(n..n + 1, true));
        let files = store.files();
        std::fs::remove_file(&files[gone.min(files.len() - 1)]).expect("removes");
        let opened = store.open(Position::default());
        assert!(matches!(opened, Err(EngineError::Corruption(_))), "file {gone}");
    }
}

#[test]
fn obsolete_file_is_removed_after_its_last_reader() {
    let mut store = Store::new();
    (0..60).for_each(|n| store.write(n..n + 1, true));
    let files = Arc::clone(store.journal.as_ref().expect("open").files());
    let location = store.places[&0];
    let (view, ()) = files.view(|| ());
    files.remove(location.file);
    assert_eq!(files.read(&view, &location).expect("reads"), value(0));
    drop(view);
    assert!(matches!(store.read(0), Err(EngineError::DamagedValue(_))));
    assert!(!store.directory.path().join(format!("{:016x}.journal", location.file)).exists());
}

#[test]
fn recycled_file_contents_are_never_taken_for_records() {
    let mut store = Store::new();
    (0..60).for_each(|n| store.write(n..n + 1, true));
    let stored = store.journal.as_ref().expect("open").position(0);
    store.journal.as_ref().expect("open").files().remove(store.places[&0].file);
    assert_eq!(store.spares(), 1);
    // The next file is written over the one that went, in part.
    let before = store.files().len();
    for n in 60.. {
        store.write(n..n + 1, true);
        if store.files().len() > before {
            break;
        }
    }
    assert_eq!(store.spares(), 0);
    store.write(500..502, true);
    let later = store.rows[60..].to_vec();
    assert_eq!(store.open(stored).expect("opens"), later);
    assert_eq!(store.read(501).expect("reads"), value(501));
}

#[test]
fn checkpointed_file_is_never_recycled() {
    let mut store = Store::new();
    (0..60).for_each(|n| store.write(n..n + 1, true));
    let aside = store.directory.path().join("aside");
    let journal = store.journal.as_mut().expect("open");
    journal.keep_aside(&aside).expect("keeps");
    let shared = |name| std::fs::read(aside.join(name)).expect("reads");
    let (name, location) = (format!("{:016x}.journal", store.places[&0].file), store.places[&0]);
    let before = shared(&name);
    journal.files().remove(location.file);
    assert_eq!(store.spares(), 0, "its pages belong to the copy by now");
    (60..120).for_each(|n| store.write(n..n + 1, true));
    assert!(shared(&name) == before);
}

#[test]
fn one_spare_file_is_kept() {
    let mut store = Store::new();
    (0..1_000).for_each(|n| store.write(n..n + 1, true));
    let files = Arc::clone(store.journal.as_ref().expect("open").files());
    let all = files.numbers();
    all[..all.len() / 2].iter().for_each(|number| files.remove(*number));
    assert_eq!(store.spares(), all.len() / 2);
    while files.surplus() > 0 {
        files.free_spare();
    }
    assert_eq!(store.spares(), 1);
}

/// Bytes of these files that are in the page cache.
fn cached_bytes(files: &[PathBuf]) -> u64 {
    let mut fincore = std::process::Command::new("fincore");
    let told = fincore.args(["--bytes", "--noheadings", "--output", "RES"]).args(files).output();
    let told = told.expect("fincore, which `make setup` installs").stdout;
    String::from_utf8_lossy(&told).lines().map(|line| line.trim().parse::<u64>().expect("a number")).sum()
}

#[test]
fn old_writes_leave_the_page_cache_and_stay_readable() {
    let mut store = Store::on_a_disk();
    (0..200).for_each(|n| store.write(n..n + 1, true));
    let mut files = store.files();
    files.pop();
    let left = cached_bytes(&files);
    (0..200).for_each(|n| assert_eq!(store.read(n).expect("reads"), value(n)));
    let read = cached_bytes(&files);
    // It is advice: a page that the kernel has in hand at that moment stays.
    assert!(left < read / 10, "{left} bytes were left in the cache; {read} are there once all was read");
}

#[test]
fn a_reader_far_behind_leaves_little_in_the_page_cache() {
    let mut store = Store::on_a_disk();
    let journal = store.journal.as_mut().expect("open");
    let batch = vec![7; SMALL.file_bytes as usize];
    let mut places = Vec::new();
    for number in 0..100_u128 {
        let mut draft = journal.begin(1).expect("begins");
        places.push(draft.put(number.to_be_bytes(), [&batch, &[]]));
        journal.commit(draft, b"rows").expect("writes");
    }
    let (view, ()) = journal.files().view(|| ());
    places
        .iter()
        .for_each(|location| assert!(journal.files().read(&view, location).expect("reads") == batch));
    let (left, read) = (cached_bytes(&store.files()), (places.len() * batch.len()) as u64);
    assert!(left < read / 10, "{left} bytes were left in the cache of {read} that were read");
}

/// A sync that is tried again after it failed says yes, whatever was lost.
#[test]
fn write_failure_is_permanent() {
    let mut store = Store::new();
    store.write(0..1, true);
    let file = File::open(store.files().pop().expect("a file")).expect("opens, to read only");
    let journal = store.journal.as_mut().expect("open");
    let writable = std::mem::replace(&mut journal.file, Arc::new(file));
    let draft = journal.begin(0).expect("begins");
    assert!(journal.commit(draft, b"rows").is_err());
    journal.file = writable;
    assert!(journal.begin(0).is_err() && journal.syncing().sync().is_err() && journal.next_file().is_err());
    assert_eq!(store.open(Position::default()).expect("opens again"), store.rows);
}

#[test]
fn read_that_fails_with_eio_is_a_damaged_value() {
    let mut store = Store::new();
    store.write(0..1, true);
    let file = store.files().pop().expect("a file");
    std::fs::remove_file(&file).expect("removes");
    // Reads of the unmapped first page of a process fail with EIO.
    std::os::unix::fs::symlink("/proc/self/mem", &file).expect("links");
    let read = store.read(0);
    assert!(matches!(&read, Err(EngineError::DamagedValue(why)) if why.contains("os error 5")), "{read:?}");
}

/// Bytes that this thread has fetched from a disk, and bytes of pages that it has made dirty.
fn disk_traffic() -> [u64; 2] {
    let counters = std::fs::read_to_string("/proc/thread-self/io").expect("reads");
    ["read_bytes: ", "write_bytes: "].map(|name| {
        let value = counters.lines().find_map(|line| line.strip_prefix(name));
        value.expect("a counter").parse().expect("a number")
    })
}

/// A failed sync leaves a record that is not witnessed in clean pages, whatever the disk has. So does this test.
#[test]
fn recovery_does_not_trust_clean_pages_of_unwitnessed_records() {
    const BYTES: u64 = 1024 * 1024;
    let mut store = Store::on_a_disk();
    store.write(0..1, true);
    let journal = store.journal.as_mut().expect("open");
    let (mut draft, value) = (journal.begin(1).expect("begins"), vec![7; BYTES as usize]);
    draft.put([1; KEY_BYTES], [&value, &[]]);
    journal.commit(draft, b"unwitnessed").expect("writes");
    journal.syncing().sync().expect("syncs");
    let before = disk_traffic();
    assert_eq!(store.open(Position::default()).expect("opens").len(), 2);
    let after = disk_traffic();
    // Dropping pages is advice: a few may stay.
    assert!(after[0] - before[0] >= BYTES / 2, "the record was read from the page cache");
    assert!(after[1] - before[1] >= BYTES, "the record was not written again");
}
