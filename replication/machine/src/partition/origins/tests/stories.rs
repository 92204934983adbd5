//! Geo-replication scenarios with one guarantee each, and the pinned rows.

use meridian_geo_protocol::{Refused, RouteEpoch};
use meridian_model::{LogId, Offset, Region, RegionSet, Stamp, UnixMs};

use super::check::{Disk, LOG};
use super::dice::Dice;
use super::source::{Source, built, region};
use crate::command::{AppendItem, OriginCommand, PartitionCommand, PartitionPolicy};
use crate::partition::{IngestOutcome, IngestRefusal, OriginRefusal, PartitionMachine, PartitionReply};
use crate::{Command, CorruptState, EntryId, Provenance, Row, Table};

const NOW: UnixMs = UnixMs(1_000);
const FOREIGN: LogId = LogId::from_u128(1);

struct Partition {
    machine: PartitionMachine,
    disk: Disk,
}

impl Partition {
    /// In region `h`, with segments of so many entries.
    fn new(segment_entries: u64) -> Self {
        let mut partition = Self { machine: PartitionMachine::new(LOG), disk: Disk::default() };
        let policy = PartitionPolicy { segment_entries, ..PartitionPolicy::default() };
        partition.apply(PartitionCommand::SetPolicy { stamp: NOW, control_index: 1, policy });
        partition
    }

    fn replicated(segment_entries: u64) -> Self {
        let mut partition = Self::new(segment_entries);
        partition.regions(1, Some(Stamp::default()));
        partition
    }

    fn apply(&mut self, command: impl Into<PartitionCommand>) -> PartitionReply {
        let at = EntryId { term: 1, index: self.machine.last_applied().index + 1 };
        let (command, mut effects) = (command.into(), Vec::new());
        let entry = Command::Partition(command.clone()).encode();
        let reply = self.machine.apply(at, entry.len() as u64, &command, &mut effects);
        self.disk.entries.insert(at.index, entry);
        self.disk.write(at, &effects).expect("effects that an entry may have");
        reply
    }

    fn regions(&mut self, control_index: u64, replicated: Option<Stamp>) -> PartitionReply {
        self.apply(OriginCommand::SetRegions { stamp: NOW, control_index, here: region("h"), replicated })
    }

    fn open(&mut self, epoch: u64) -> PartitionReply {
        let (origin, epoch) = (region("a"), RouteEpoch(epoch));
        let upstream = origin.clone();
        self.apply(OriginCommand::OpenOrigin { stamp: NOW, log: FOREIGN, origin, upstream, epoch })
    }

    fn ship(&mut self, source: &Source, items: std::ops::Range<usize>, epoch: u64) -> IngestOutcome {
        let frame = source.frame(items, RouteEpoch(epoch), true, false);
        let upstream = region("a");
        match self.apply(OriginCommand::Ingest { stamp: NOW, upstream, frame }) {
            PartitionReply::Ingested(outcome) => outcome,
            reply => panic!("{reply:?}"),
        }
    }

    fn publish(&mut self, nth: u64, regions: &'static [&'static str]) {
        let (batch, leaf) = built((0, nth, 2, false, regions));
        let items = vec![AppendItem { batch: batch.bytes().clone(), leaf: leaf.0, opened_at: NOW }];
        self.apply(PartitionCommand::Append { stamp: NOW, items });
    }

    fn restored(&self) -> Result<PartitionMachine, CorruptState> {
        PartitionMachine::restore(LOG, self.disk.rows())
    }
}

/// A log of region `a` of so many items.
fn source(items: usize) -> Source {
    let mut source = Source::new(1, "a");
    // Every fourth is a skip, of an unverified one among them.
    let seeds = [[1, 1, 1, 1, 0, 0], [1, 0, 2, 0, 0, 0], [1, 2, 3, 5, 0, 0], [0, 1, 2, 0, 0, 0]];
    for nth in 0..items {
        source.grow(&mut Dice::new(&seeds[nth % seeds.len()]));
    }
    source
}

/// What somebody who deploys this build, and links to nobody, has on disk.
#[test]
fn without_a_region_no_byte_changes() {
    let mut partition = Partition::new(3);
    (0..6).for_each(|nth| partition.publish(nth, &[]));
    let geo = [Table::Regions, Table::Stamp, Table::Origin, Table::OriginBatch, Table::OriginSkip];
    assert!(!partition.disk.rows().any(|row| geo.contains(&row.table) || row.table == Table::SegmentOrigin));
    let core = partition.disk.rows().find(|row| row.table == Table::Core).expect("a core row");
    assert_eq!((core.value[0], core.value.len()), (1, 196));
    assert!(partition.disk.index.values().all(|row| row.provenance == Provenance::Unstamped));
    let refused = partition.ship(&source(2), 0..2, 1);
    assert_eq!(refused, IngestOutcome::Refused(IngestRefusal::Protocol(Refused::ForeignOrigin)));
    assert_eq!(partition.open(1), PartitionReply::OriginRefused(OriginRefusal::NoRegion));
    let core = partition.disk.rows().find(|row| row.table == Table::Core).expect("a core row");
    assert_eq!((core.value[0], core.value.len()), (1, 196));
}

/// Rows of each table, at a place where all of them have some. A change here needs a migration.
#[test]
fn the_rows_on_disk_are_those_of_the_first_build_that_knew_regions() {
    let mut hasher = blake3::Hasher::new();
    for row in whole().disk.rows().filter(|row| row.table as u8 >= 32 || row.table == Table::Core) {
        hasher.update(&[row.table as u8, row.key.len() as u8, row.value.len() as u8]);
        hasher.update(&row.key).update(&row.value);
    }
    assert_eq!(hasher.finalize().to_hex()[..16], *"9c05680599186f1e");
}

/// A partition of which every table has rows.
fn whole() -> Partition {
    let mut partition = Partition::replicated(4);
    partition.open(1);
    let source = source(12);
    for nth in 0..4 {
        partition.publish(nth, &[]);
        partition.ship(&source, nth as usize * 3..nth as usize * 3 + 3, 1);
    }
    let narrow = Stamp { regions: RegionSet::only(&[region("h"), region("b")]), ..Stamp::default() };
    partition.regions(2, Some(narrow));
    partition.publish(9, &["b"]);
    partition
}

/// GEO-3: every row is missed, wherever it is.
#[test]
fn a_lost_row_is_noticed() {
    let partition = whole();
    assert_eq!(partition.restored().as_ref(), Ok(&partition.machine));
    let rows: Vec<Row> = partition.disk.rows().collect();
    let mut lost = std::collections::BTreeMap::new();
    for nth in 0..rows.len() {
        let mut left = rows.clone();
        let row = left.remove(nth);
        assert!(PartitionMachine::restore(LOG, left).is_err(), "{row:?}");
        *lost.entry(row.table).or_insert(0) += 1;
    }
    let geo = [Table::Regions, Table::Stamp, Table::Origin, Table::OriginBatch, Table::OriginSkip];
    for table in geo.into_iter().chain([Table::SegmentOrigin]) {
        assert!(lost.contains_key(&table), "no row of {table:?}");
    }
}

#[test]
fn a_damaged_row_never_panics() {
    let rows: Vec<Row> = whole().disk.rows().collect();
    for nth in 0..rows.len() {
        for at in 0..rows[nth].value.len() {
            for value in [0, 1, 0x7f, 0xff] {
                let mut damaged = rows.clone();
                damaged[nth].value[at] = value;
                let _ = PartitionMachine::restore(LOG, damaged);
            }
        }
        let mut short = rows.clone();
        short[nth].value.pop();
        assert!(PartitionMachine::restore(LOG, short).is_err(), "{:?}", rows[nth]);
    }
}

/// GEO-3: a log that is let in again goes on where it was.
#[test]
fn a_log_that_was_closed_is_never_stored_twice() {
    let mut partition = Partition::replicated(100);
    let source = source(6);
    partition.open(1);
    partition.ship(&source, 0..3, 1);
    let end = partition.machine.end();
    let (log, epoch) = (FOREIGN, RouteEpoch(2));
    assert_eq!(
        partition.apply(OriginCommand::CloseOrigin { stamp: NOW, log, epoch }),
        PartitionReply::OriginClosed
    );
    let closed = IngestOutcome::Refused(Refused::ForeignOrigin.into());
    assert_eq!(partition.ship(&source, 3..6, 2), closed);
    // An opening from before comes late.
    let stale = OriginRefusal::StaleEpoch { current: epoch };
    assert_eq!(partition.open(2), PartitionReply::OriginRefused(stale));
    let watermark = source.items[3].range().from;
    assert!(
        matches!(partition.open(3), PartitionReply::OriginOpened { watermark: at, .. } if at == watermark)
    );
    assert!(matches!(partition.ship(&source, 0..3, 3), IngestOutcome::Known { .. }));
    assert_eq!(partition.machine.end(), end);
    assert!(matches!(partition.ship(&source, 3..6, 3), IngestOutcome::Stored { .. }));
}

/// LOG-9: and what is covered stays covered.
#[test]
fn a_trim_takes_the_rows_of_a_log_and_leaves_its_coverage() {
    let mut partition = Partition::replicated(2);
    let source = source(8);
    partition.open(1);
    for nth in 0..4 {
        partition.ship(&source, nth * 2..nth * 2 + 2, 1);
    }
    let before = Some(NOW.plus_ms(1));
    partition.apply(PartitionCommand::Trim {
        stamp: NOW.plus_ms(9),
        before,
        keep_bytes: None,
        forget_producers_before: None,
    });
    let view = partition.machine.origin(FOREIGN).expect("still known");
    assert_eq!((view.coverage.watermark, view.coverage.head), (source.end(), source.head()));
    assert_eq!((view.start, view.start_head), (source.end(), source.head()));
    assert_eq!((view.batches, view.skips), (0, 0));
    let left = partition.disk.rows().filter(|row| row.table as u8 >= Table::OriginBatch as u8);
    assert_eq!(left.count(), 0);
    assert!(matches!(partition.ship(&source, 0..2, 1), IngestOutcome::Known { .. }));
    assert_eq!(partition.restored(), Ok(partition.machine));
}

/// GEO-5: the stamp of a message is what was in force when it was applied, whatever is decided later.
#[test]
fn a_stamp_is_final() {
    let mut partition = Partition::replicated(100);
    let home = Stamp { regions: RegionSet::Everywhere, allowed: RegionSet::only(&[region("h")]) };
    partition.publish(0, &[]);
    partition.regions(2, Some(home.clone()));
    partition.publish(1, &["h", "z"]);
    partition.regions(3, Some(Stamp::default()));
    let stamps: Vec<&Stamp> = partition
        .disk
        .index
        .values()
        .map(|row| match row.provenance {
            Provenance::Stamped(number) => partition.machine.stamp(number).expect("a known stamp"),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(stamps, [&Stamp::default(), &home]);
    assert_eq!(partition.regions(2, None), stale(3));
    let other = OriginCommand::SetRegions {
        stamp: NOW,
        control_index: 9,
        here: Region::parse("elsewhere").expect("a name"),
        replicated: None,
    };
    assert_eq!(partition.apply(other), PartitionReply::OriginRefused(OriginRefusal::OtherRegion));
}

fn stale(current: u64) -> PartitionReply {
    PartitionReply::OriginRefused(OriginRefusal::StaleControl { current })
}

/// GEO-5: what must not get into the log at all is found before it is proposed.
#[test]
fn a_leader_asks_before_it_proposes() {
    let mut partition = Partition::replicated(100);
    partition.open(1);
    let mut source = Source::new(1, "a");
    // A batch that is allowed in its own region alone.
    source.grow(&mut Dice::new(&[1, 0, 1, 1]));
    let frame = source.frame(0..1, RouteEpoch(1), false, false);
    let admit = |partition: &Partition, upstream: &str, most| {
        partition.machine.admit(&region(upstream), frame.frame(), most)
    };
    let residency = Err(Refused::Residency { at: Offset(0) }.into());
    assert_eq!(admit(&partition, "a", 1_000), residency);
    assert_eq!(admit(&partition, "a", 10), Err(Refused::Oversized { bytes_max: 10 }.into()));
    let wrong = Refused::WrongRoute { upstream: region("a"), epoch: RouteEpoch(1) };
    assert_eq!(admit(&partition, "z", 1_000), Err(wrong.into()));
    partition.apply(PartitionCommand::Seal { stamp: NOW, control_index: 9 });
    assert_eq!(admit(&partition, "a", 1_000), Err(IngestRefusal::Sealed));
}

#[test]
fn rows_that_would_give_the_number_zero_are_refused() {
    let mut partition = Partition::new(3);
    partition.regions(1, None);
    assert_eq!(partition.restored().as_ref(), Ok(&partition.machine));
    // The numbers of the next stamp and of the next log, behind what every core row holds.
    for at in [196, 196 + 3 * 8] {
        let mut rows: Vec<Row> = partition.disk.rows().collect();
        let core = rows.iter_mut().find(|row| row.table == Table::Core).expect("a core row");
        assert_eq!(core.value[at..at + 8], 1u64.to_le_bytes());
        core.value[at] = 0;
        let why = "a number that starts at 1 is 0";
        assert_eq!(PartitionMachine::restore(LOG, rows), Err(CorruptState::Row { table: Table::Core, why }));
    }
}
