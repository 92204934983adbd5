//! CTL-1: metadata operations are linearizable.
//!
//! Two independent checkers read the history. The first trusts the Raft indexes, replays the responses in index order,
//! and then looks for responses that contradict real time. The second ignores the indexes and searches for a legal
//! order, one name at a time. Names must not exist before the history begins.

use crate::{ctl1_replay, ctl1_search, findings::Findings, index::Index, options::Options};

pub(crate) fn check(index: &Index<'_>, options: &Options) -> Findings {
    let mut findings = Findings::of("metadata answers");
    ctl1_replay::check(index, &mut findings);
    ctl1_search::check(index, options, &mut findings);
    findings
}
