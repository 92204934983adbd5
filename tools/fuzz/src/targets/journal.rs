//! Fuzzes journal recovery.
//!
//! Whatever the journal file and its sync marker contain, recovery reports corruption or succeeds, and it trusts no
//! length field.

use std::fs;
use std::path::Path;

use meridian_storage::engine::EngineError;
use meridian_storage::journal::{
    FileValues, Journal, JournalOptions, LOCATION_BYTES, Position, Salt, Salting, ValueLocation,
};

use super::{Verdict, room};
use crate::{checksums, memory};

const OPTIONS: JournalOptions = JournalOptions {
    file_bytes: 1024 * 1024,
    page_cache_bytes: 0,
    open_files_max: 128,
    sync: true,
    salting: None,
};
/// Its checksum seed is zero, so that the same repair sets salted and unsalted heads right.
const SALTING: Salting = Salting { first_file: 1, salt: Salt(*b"fuzzsalt\0\0\0\0") };
/// In a head: 1, or 2 if it is salted.
const VERSION_AT: usize = 3;
const FILE: &str = "0000000000000001.journal";
const WITNESS: &str = "witness";
const WITNESS_BYTES: usize = 32;
/// More than is worth zeros ahead of it, which would take most of the time.
static LARGE: [u8; 20_000] = [7; 20_000];

/// The input is the witness and the first file: as it came, and with the checksums of its heads set right.
pub(super) fn check(input: &[u8]) -> Verdict {
    let Some((witness, file)) = input.split_at_checked(WITNESS_BYTES) else { return Verdict::Refused };
    assert_one_spelling(witness);
    let met = [file.to_vec(), checksums::journal(file)].map(|file| recover(witness, &file));
    if met.contains(&Verdict::Understood) { Verdict::Understood } else { Verdict::Refused }
}

/// Of the rows in which tables speak of the journal.
fn assert_one_spelling(bytes: &[u8]) {
    for row in (0..=LOCATION_BYTES + 1).map(|length| &bytes[..length]) {
        assert!(ValueLocation::decode(row).is_none_or(|place| place.encode() == row));
        assert!(Position::decode(row).is_none_or(|position| position.encode() == row));
        assert!(Salting::decode(row).is_none_or(|salting| salting.encode() == row));
    }
}

fn recover(witness: &[u8], file: &[u8]) -> Verdict {
    let (directory, salted) = (directory(), file.get(VERSION_AT) == Some(&2));
    fs::write(directory.path().join(WITNESS), witness).expect("writes");
    fs::write(directory.path().join(FILE), file).expect("writes");
    let (mut journal, rows) =
        match memory::within(room(file, 16), || open(directory.path(), salted, Position::default())) {
            Ok(opened) => opened,
            Err(EngineError::Corruption(_)) => return Verdict::Refused,
            Err(other) => panic!("the disk is sound: {other}"),
        };
    assert_eq!(journal.last(), rows.len() as u64, "every record up to the last is applied once");
    let contents = FileValues::of(journal.files(), &journal.files().view(|| ()).0, 1).expect("opens");
    assert!(contents.count() >= rows.len(), "whoever empties the file sees every record that counts");

    let stored = journal.position(0);
    write(&mut journal, &[&LARGE], b"later");
    drop(journal);
    let (_, rows) = open(directory.path(), salted, stored).expect("what opened once opens again");
    assert_eq!(rows, [b"later"], "it goes on behind what it found");
    Verdict::Understood
}

/// In memory where that can be had: every input is synced several times.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory")
}

/// The journal, and the rows that it applied again.
fn open(directory: &Path, salted: bool, stored: Position) -> Result<(Journal, Vec<Vec<u8>>), EngineError> {
    let mut applied = Vec::new();
    let options = JournalOptions { salting: salted.then_some(SALTING), ..OPTIONS };
    let journal = Journal::open(directory, options, stored, Vec::new(), |rows| {
        applied.push(rows.to_vec());
        Ok(())
    })?;
    Ok((journal, applied))
}

fn write(journal: &mut Journal, values: &[&[u8]], rows: &[u8]) {
    let mut draft = journal.begin(values.len()).expect("begins");
    for (value, key) in values.iter().zip(1u128..) {
        draft.put(key.to_be_bytes(), [value, &[]]);
    }
    journal.commit(draft, rows).expect("writes");
    journal.syncing().sync().expect("syncs");
}

/// One record and two, with and without values, unsalted and salted.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seed = |salted: bool, records: &[&[&[u8]]]| {
        let directory = directory();
        let (mut journal, _) = open(directory.path(), salted, Position::default()).expect("opens");
        records.iter().for_each(|values| write(&mut journal, values, b"rows"));
        journal.close().expect("closes");
        let mut seed =
            [WITNESS, FILE].map(|name| fs::read(directory.path().join(name)).expect("reads")).concat();
        // What fills the last block up says nothing.
        seed.truncate(seed.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        seed
    };
    let seeds = |salted| {
        [seed(salted, &[&[]]), seed(salted, &[&[b"one", b"another"]]), seed(salted, &[&[b"one"], &[]])]
    };
    [false, true].into_iter().flat_map(seeds).collect()
}
