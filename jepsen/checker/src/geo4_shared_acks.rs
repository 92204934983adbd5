//! GEO-4: every ack in one region, individual acks included, reaches all others, and nothing else is acked there.
//!
//! The input is the history of one replicated subscription: the deliveries and acks in the order that consumers
//! recorded them, the points where the regions had converged, and the regions where the remaining messages were
//! drained.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;

/// Something that happened to a shared subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum SharedEvent {
    /// A consumer was given a message.
    Given {
        /// Where.
        region: String,
        /// What.
        message: String,
    },
    /// An ack was confirmed.
    Acked {
        /// What.
        message: String,
    },
    /// All regions knew the same: whatever was acked before is acked everywhere.
    Agreed,
    /// Another region has the consumers from now on.
    TakenOver {
        /// Which.
        region: String,
    },
    /// Consumers of this region were given everything that was left.
    Drained {
        /// Which.
        region: String,
    },
}

/// What broke the promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "anomaly", rename_all = "kebab-case")]
pub enum SharedFault {
    /// A region knows a message as acked that no consumer acked: it was left out.
    CursorAhead {
        /// Where.
        region: String,
        /// What.
        message: String,
    },
    /// A message was given out though every region knew its ack.
    CursorDivergence {
        /// Where.
        region: String,
        /// What.
        message: String,
    },
    /// Given out, never published.
    Phantom {
        /// What.
        message: String,
    },
}

impl fmt::Display for SharedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CursorAhead { region, message } => {
                write!(f, "cursor-ahead: {message} was never acked, and {region} leaves it out")
            }
            Self::CursorDivergence { region, message } => {
                write!(
                    f,
                    "cursor-divergence: {message} was redelivered in {region}, though its ack was known there"
                )
            }
            Self::Phantom { message } => write!(f, "phantom: {message} was never published"),
        }
    }
}

/// The judgement of one subscription's story.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SharedReport {
    /// Messages published.
    pub published: u64,
    /// Confirmed acks.
    pub acked: u64,
    /// Takeovers.
    pub takeovers: u64,
    /// Regions that were seen to have given out everything.
    pub drained: u64,
    /// Messages that came again after their ack, before the regions agreed: those in flight at a takeover.
    pub again: u64,
    /// Everything that is wrong.
    pub faults: Vec<SharedFault>,
}

impl SharedReport {
    /// Whether nothing is wrong, and what could be wrong was looked at: a takeover, and all that was left behind it.
    pub fn is_pass(&self) -> bool {
        self.faults.is_empty() && self.acked > 0 && self.takeovers > 0 && self.drained > 0
    }
}

impl fmt::Display for SharedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { published, acked, takeovers, drained, again, faults } = self;
        let judged =
            format!("{acked} of {published} acked, {takeovers} takeovers, {drained} regions drained");
        writeln!(f, "{judged}, {again} redelivered with an ack in flight: {} faults", faults.len())?;
        faults.iter().try_for_each(|fault| writeln!(f, "  {fault}"))
    }
}

/// Judges the story of a subscription that was not sought, over these messages.
pub fn check_shared(published: &[String], story: &[SharedEvent]) -> SharedReport {
    let all: BTreeSet<&str> = published.iter().map(String::as_str).collect();
    let mut report = SharedReport { published: all.len() as u64, ..SharedReport::default() };
    // Whether an ack is known everywhere.
    let mut acked: BTreeMap<&str, bool> = BTreeMap::new();
    // Since the last takeover.
    let mut given: BTreeSet<&str> = BTreeSet::new();
    for event in story {
        match event {
            SharedEvent::Given { region, message } => {
                if !all.contains(message.as_str()) {
                    report.faults.push(SharedFault::Phantom { message: message.clone() });
                }
                match acked.get(message.as_str()) {
                    Some(true) => {
                        let (region, message) = (region.clone(), message.clone());
                        report.faults.push(SharedFault::CursorDivergence { region, message });
                    }
                    Some(false) => report.again += 1,
                    None => {}
                }
                given.insert(message);
            }
            SharedEvent::Acked { message } => {
                report.acked += u64::from(acked.insert(message, false).is_none());
            }
            SharedEvent::Agreed => acked.values_mut().for_each(|known| *known = true),
            SharedEvent::TakenOver { .. } => {
                report.takeovers += 1;
                given.clear();
            }
            SharedEvent::Drained { region } => {
                report.drained += 1;
                let left_out =
                    all.iter().filter(|message| !acked.contains_key(*message) && !given.contains(*message));
                let ahead = |message: &&str| {
                    let (region, message) = (region.clone(), (*message).to_owned());
                    SharedFault::CursorAhead { region, message }
                };
                report.faults.extend(left_out.map(ahead));
            }
        }
    }
    report
}
