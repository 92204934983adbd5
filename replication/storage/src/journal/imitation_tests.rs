//! Messages that look like journal records are never taken for records.

use std::os::unix::fs::FileExt;

use super::record::BLOCK_BYTES;
use super::*;

const OPTIONS: JournalOptions = JournalOptions {
    file_bytes: 1024 * 1024,
    page_cache_bytes: 0,
    open_files_max: 128,
    sync: true,
    salting: None,
};
const BLOCK: usize = BLOCK_BYTES as usize;

/// The journal, and the rows that it replayed.
fn open(directory: &Path, options: JournalOptions, stored: Position) -> (Journal, Vec<Vec<u8>>) {
    let mut replayed = Vec::new();
    let journal = Journal::open(directory, options, stored, Vec::new(), |rows| {
        replayed.push(rows.to_vec());
        Ok(())
    });
    (journal.expect("opens"), replayed)
}

/// Writes one record without syncing it.
fn append(journal: &mut Journal, value: &[u8]) {
    let mut draft = journal.begin(1).expect("begins");
    draft.put([1; KEY_BYTES], [value, &[]]);
    journal.commit(draft, b"rows").expect("writes");
}

/// A block with a valid record as any publisher can compute it.
fn imitation(file: u64, sequence: u64, synced: u64) -> Vec<u8> {
    let rows_crc = crc32c::crc32c(b"fake");
    let head = Head { file, sequence, synced, values: 0, values_bytes: 0, rows_bytes: 4, rows_crc };
    let mut block = [&head.encode(&[], None)[..], b"fake"].concat();
    block.resize(BLOCK, 0);
    block
}

/// The only value of a record, made so that `blocks` are the record's second and later blocks.
fn aligned(blocks: &[Vec<u8>]) -> Vec<u8> {
    [vec![1; BLOCK - HEAD_BYTES - ITEM_BYTES], blocks.concat()].concat()
}

/// Fills file 1 with records that would continue file 3, removes it, writes one record to file 3 and recovers.
/// Returns whether file 3 is the recycled file 1.
fn recovers_after_recycling(options: JournalOptions) -> bool {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut journal, _) = open(directory.path(), options, Position::default());
    append(&mut journal, &aligned(&[imitation(3, 3, 2), vec![0; BLOCK], imitation(3, 5, 4)]));
    journal.next_file().expect("begins file 2");
    journal.files().remove(1);
    journal.next_file().expect("begins file 3");
    let (stored, recycled) = (journal.position(0), journal.length > 0);
    append(&mut journal, b"short");
    drop(journal);
    assert_eq!(open(directory.path(), options, stored).1, [b"rows"]);
    recycled
}

#[test]
fn unsalted_journal_does_not_recycle_a_file_with_imitated_records() {
    assert!(!recovers_after_recycling(OPTIONS));
}

#[test]
fn impossible_records_behind_the_end_are_ignored() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut journal, _) = open(directory.path(), OPTIONS, Position::default());
    append(&mut journal, b"short");
    let stale = [imitation(1, 1 << 40, 1 << 40), imitation(1, 900, 899), imitation(1, 3, 3)].concat();
    journal.file.write_all_at(&stale, journal.at).expect("writes");
    drop(journal);
    assert_eq!(open(directory.path(), OPTIONS, Position::default()).1, [b"rows"]);
}

#[test]
fn values_of_a_torn_record_are_not_searched_for_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut journal, _) = open(directory.path(), OPTIONS, Position::default());
    append(&mut journal, &aligned(&[imitation(1, 2, 1), vec![1; BLOCK]]));
    journal.file.write_all_at(&[0; BLOCK], 2 * BLOCK_BYTES).expect("tears");
    drop(journal);
    assert_eq!(open(directory.path(), OPTIONS, Position::default()).1.len(), 0);
}

const SALT: Salt = Salt(*b"twelve bytes");

fn salted_from(first_file: u64) -> JournalOptions {
    JournalOptions { salting: Some(Salting { first_file, salt: SALT }), ..OPTIONS }
}

#[test]
fn salted_journal_recycles_a_file_with_imitated_records() {
    assert!(recovers_after_recycling(salted_from(1)));
    assert!(recovers_after_recycling(salted_from(3)), "the recycled file was unsalted");
}

/// Power fails when only later blocks of a record have reached the disk.
#[test]
fn salted_journal_ignores_imitations_in_a_record_without_its_head() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut journal, _) = open(directory.path(), salted_from(1), Position::default());
    append(&mut journal, &aligned(&[imitation(1, 2, 1)]));
    journal.file.write_all_at(&[0; BLOCK], 0).expect("tears");
    drop(journal);
    assert_eq!(open(directory.path(), salted_from(1), Position::default()).1.len(), 0);
}

#[test]
fn switch_to_salted_records_survives_a_failure_at_each_step() {
    // Whether the salting reaches the disk, and whether the process learns that it did.
    for (durable, confirmed) in [(false, false), (true, false), (true, true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut journal, _) = open(directory.path(), OPTIONS, Position::default());
        append(&mut journal, b"before");
        let mut options = OPTIONS;
        let switched = journal.start_salting(SALT, |salting| {
            options.salting = durable.then_some(salting);
            if confirmed { Ok(()) } else { Err(EngineError::Io("failed".into())) }
        });
        assert_eq!((switched.is_ok(), journal.begin(0).is_ok()), (confirmed, confirmed));
        if confirmed {
            append(&mut journal, b"after");
        }
        drop(journal);
        append(&mut open(directory.path(), options, Position::default()).0, b"next run");
        let (_, replayed) = open(directory.path(), options, Position::default());
        assert_eq!(replayed.len(), 2 + usize::from(confirmed), "{durable}, {confirmed}");
    }
}
