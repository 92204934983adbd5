//! The kinds of operator event, and which of them a seed chooses.

use std::fmt;
use std::str::FromStr;

use meridian_workload::Chance;

/// Something an operator does to a deployment under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// Retention by size is lowered in steps over large messages.
    RetentionBySize,
    /// Retention by age is set and lifted again during publishing.
    RetentionByAge,
    /// A subscription gets another dead-letter topic while dead letters are in flight.
    DeadLetterChange,
    /// A topic gets more partitions during publishing.
    AddPartitions,
    /// A link gets other endpoints while it ships.
    LinkEndpoints,
    /// All nodes of a region restart, one of them with an empty disk.
    WipedDisk,
    /// All nodes of a region restart, one of them with an older image of its disk.
    RolledBackDisk,
    /// All nodes of a region restart with new peer addresses.
    NewAddresses,
    /// A region loses all disks and is restored from the backup of one.
    RestoreRegion,
    /// A shared topic is deleted and recreated while the link is cut.
    RecreateWhileCut,
    /// A deposed leader receives delayed responses while it serves linearizable reads.
    OneWayDelay,
}

use Event::{
    AddPartitions, DeadLetterChange, LinkEndpoints, NewAddresses, OneWayDelay, RecreateWhileCut,
    RestoreRegion, RetentionByAge, RetentionBySize, RolledBackDisk, WipedDisk,
};

impl Event {
    /// The events of one region. [`Event::RetentionBySize`] is left out: it is aimed at RocksDB, and moves much data.
    const ONE_REGION: &[Self] = &[
        RetentionByAge,
        WipedDisk,
        DeadLetterChange,
        RolledBackDisk,
        AddPartitions,
        NewAddresses,
        OneWayDelay,
    ];
    const TWO_REGIONS: &[Self] = &[
        RestoreRegion,
        AddPartitions,
        RecreateWhileCut,
        WipedDisk,
        LinkEndpoints,
        RolledBackDisk,
        NewAddresses,
    ];

    /// The events that [`Event::draw`] chooses from for this many regions.
    pub fn of_regions(regions: usize) -> &'static [Self] {
        if regions > 1 { Self::TWO_REGIONS } else { Self::ONE_REGION }
    }

    /// Three events for a seed. Any four consecutive seeds cover all of [`Event::of_regions`].
    pub fn draw(seed: u64, regions: usize) -> Vec<Self> {
        let (all, mut chance) = (Self::of_regions(regions), Chance::new(seed).fork("events"));
        let first = 2 * (seed % all.len() as u64) as usize;
        let mut events = vec![all[first % all.len()], all[(first + 1) % all.len()], chance.pick(all)];
        chance.shuffle(&mut events);
        events
    }

    /// The name in histories, reports and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            RetentionBySize => "retention-by-size",
            RetentionByAge => "retention-by-age",
            DeadLetterChange => "dead-letter-change",
            AddPartitions => "add-partitions",
            LinkEndpoints => "link-endpoints",
            WipedDisk => "wiped-disk",
            RolledBackDisk => "rolled-back-disk",
            NewAddresses => "new-addresses",
            RestoreRegion => "restore-region",
            RecreateWhileCut => "recreate-while-cut",
            OneWayDelay => "one-way-delay",
        }
    }

    pub(crate) fn fits(self, regions: usize) -> bool {
        (self == RetentionBySize && regions == 1) || Self::of_regions(regions).contains(&self)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Event {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = [&[RetentionBySize], Self::ONE_REGION, Self::TWO_REGIONS].concat();
        all.sort_unstable();
        all.dedup();
        all.iter().copied().find(|event| event.name() == text).ok_or_else(|| {
            let names: Vec<&str> = all.iter().map(|event| event.name()).collect();
            format!("unknown event {text:?}; the events are {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_consecutive_seeds_cover_every_event() {
        for (first, regions) in (0..50).flat_map(|first| [(first, 1), (first, 2)]) {
            let drawn: Vec<Event> = (first..first + 4).flat_map(|seed| Event::draw(seed, regions)).collect();
            assert!(Event::of_regions(regions).iter().all(|event| drawn.contains(event)), "from {first}");
        }
    }
}
