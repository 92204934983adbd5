//! Searches for the first offset at which two regions differ.
//!
//! Each round narrows the range by a factor of [`HEADS_MAX`]. Heads are chained, so an equal head proves that
//! everything before it is equal, and after a differing head all later ones differ. The exception is an unverified skip
//! (`Heads::unverified`), after which heads may be equal again. The search then finds a difference, but not necessarily
//! the first.

use std::collections::BTreeMap;

use meridian_model::{Head, Offset};

use super::{AskHeads, HEADS_MAX, HeadAt, Heads};

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All heads that both sides know are equal.
    Same {
        /// The last offset at which both sides know the head, if there is one.
        to: Option<Offset>,
    },
    /// The logs differ after offset `after`, and no later than `at`.
    Differ {
        /// The last offset with equal heads. `None` if they differ at the first one that both sides know.
        after: Option<Offset>,
        /// The first offset with different heads.
        at: Offset,
        /// The first side's head at `at`.
        ours: Head,
        /// The other side's head at `at`.
        theirs: Head,
    },
}

/// A search in progress. The caller queries both sides and passes in their answers until there is a verdict.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The offsets that remain to be compared are in `from..to`.
    from: Offset,
    to: Offset,
    /// Whether to request every boundary, because the last sample had none that both sides knew.
    each: bool,
    same: Option<Offset>,
    differ: Option<(Offset, Head, Head)>,
    heads_max: usize,
}

impl Comparison {
    /// Starts a comparison of the range that both sides store. Any answer from a side contains its bounds.
    pub fn new(ours: &Heads, theirs: &Heads) -> Self {
        let (from, to) = (ours.start.max(theirs.start), ours.end.min(theirs.end).plus(1));
        Self { from, to, each: false, same: None, differ: None, heads_max: HEADS_MAX }
    }

    /// Limits the number of heads per round.
    #[cfg(test)]
    pub(super) fn by(self, heads_max: usize) -> Self {
        Self { heads_max, ..self }
    }

    /// Returns the next query for both sides, or the verdict if the search is over.
    pub fn ask(&self) -> Result<AskHeads, Verdict> {
        if self.from >= self.to {
            return Err(self.verdict());
        }
        let step = if self.each { 1 } else { self.left().div_ceil(self.heads_max as u64) };
        Ok(AskHeads { from: self.from, step, count: self.heads_max.min(self.left() as usize) })
    }

    fn left(&self) -> u64 {
        self.to.0 - self.from.0
    }

    fn verdict(&self) -> Verdict {
        match self.differ {
            None => Verdict::Same { to: self.same },
            Some((at, ours, theirs)) => Verdict::Differ { after: self.same, at, ours, theirs },
        }
    }

    /// Processes both sides' answers to [`Comparison::ask`].
    pub fn take(&mut self, ours: &[HeadAt], theirs: &[HeadAt]) {
        let Ok(asked) = self.ask() else { return };
        let theirs: BTreeMap<Offset, Head> = theirs.iter().map(|at| (at.offset, at.head)).collect();
        let (within, mut any) = (self.from..self.to, false);
        for HeadAt { offset, head } in ours.iter().filter(|at| within.contains(&at.offset)) {
            let Some(their) = theirs.get(offset) else { continue };
            any = true;
            if head != their {
                self.differ = Some((*offset, *head, *their));
                self.to = *offset;
                break;
            }
            self.same = Some(*offset);
            self.from = offset.plus(1);
        }
        if asked.step == 1 {
            // Every boundary in the requested range was returned.
            self.from = self.from.max(asked.from.plus(asked.count as u64));
        }
        self.each = !any;
    }
}
