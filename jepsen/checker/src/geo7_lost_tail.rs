//! GEO-7: when a region is lost, the survivors report which messages are missing and from when that is unknown.
//!
//! The input is a survivor's report at the time the other region was given up, and that region's acked messages. Each
//! must be in the survivor, in the reported tail, or newer than the last contact. If the region returns, its log shows
//! whether the reported tail existed.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

/// What a surviving region said of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ToldTail {
    /// It has everything below, in offsets of the lost log.
    pub watermark: u64,
    /// Where the log ended when it was last heard of.
    pub end: u64,
    /// When that was, by the same clock as the acks, in milliseconds.
    pub heard_at_ms: u64,
    /// Where the log ended once it could be read again.
    pub real_end: u64,
}

/// A message that the lost region had acked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct AckedThere {
    /// Its partition.
    pub partition: u32,
    /// Its offset.
    pub offset: u64,
    /// When its ack arrived.
    pub at_ms: u64,
}

/// What was told wrongly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "anomaly", rename_all = "kebab-case")]
pub enum TailFault {
    /// A message is missing, was acked before the region was last heard of, and is not in the tail that was told.
    RpoWrong {
        /// Which.
        message: AckedThere,
        /// Where the tail ended, as was told.
        end: u64,
    },
    /// The tail that was told is longer than the log ever was.
    TailTooLong {
        /// Of which partition.
        partition: u32,
        /// Where it ended, as was told.
        end: u64,
        /// Where it ended.
        real_end: u64,
    },
    /// Nothing was told of a partition in which messages were acked.
    Untold {
        /// Which.
        partition: u32,
    },
}

impl fmt::Display for TailFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RpoWrong { message: AckedThere { partition, offset, at_ms }, end } => write!(
                f,
                "rpo-wrong: offset {offset} of partition {partition}, acked at {at_ms} ms, is missing; the reported tail ends at {end}"
            ),
            Self::TailTooLong { partition, end, real_end } => {
                write!(
                    f,
                    "tail-too-long: partition {partition} ended at {real_end}, but its reported end was {end}"
                )
            }
            Self::Untold { partition } => write!(f, "untold: nothing was reported for partition {partition}"),
        }
    }
}

/// What became of the messages of the lost region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TailReport {
    /// Stored in the survivor.
    pub arrived: u64,
    /// In the tail that was told.
    pub known: u64,
    /// Acked after the last contact.
    pub unknown: u64,
    /// Everything that is wrong.
    pub faults: Vec<TailFault>,
}

impl TailReport {
    /// Whether nothing is wrong, and something was missing.
    pub fn is_pass(&self) -> bool {
        self.faults.is_empty() && self.known + self.unknown > 0
    }
}

impl fmt::Display for TailReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { arrived, known, unknown, faults } = self;
        writeln!(
            f,
            "{arrived} arrived, {known} known to be missing, {unknown} after the last contact: {} faults",
            faults.len()
        )?;
        faults.iter().take(10).try_for_each(|fault| writeln!(f, "  {fault}"))
    }
}

/// Judges what was told of a lost region, by partition. `way_ms`: how long the last word was under way at most.
pub fn check_tail(told: &BTreeMap<u32, ToldTail>, acked: &[AckedThere], way_ms: u64) -> TailReport {
    let mut report = TailReport::default();
    for (partition, tail) in told {
        if tail.end > tail.real_end {
            let (partition, end, real_end) = (*partition, tail.end, tail.real_end);
            report.faults.push(TailFault::TailTooLong { partition, end, real_end });
        }
    }
    for message in acked {
        let Some(tail) = told.get(&message.partition) else {
            let untold = TailFault::Untold { partition: message.partition };
            if !report.faults.contains(&untold) {
                report.faults.push(untold);
            }
            continue;
        };
        match message.offset {
            offset if offset < tail.watermark => report.arrived += 1,
            offset if offset < tail.end => report.known += 1,
            _ if message.at_ms + way_ms >= tail.heard_at_ms => report.unknown += 1,
            _ => report.faults.push(TailFault::RpoWrong { message: *message, end: tail.end }),
        }
    }
    report
}
