//! Feature levels: which commands and formats a cluster, or a link between two clusters, may use.
//!
//! A binary supports a range of levels. A cluster has one level, stored in the control group, which only rises. Code
//! that writes or sends something new asks [`FeatureLevel::allows`] first, so that until the level rises every node can
//! still run the previous release.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A set of commands and formats. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of release 0.1, whose nodes report no levels.
    pub const BASE: Self = Self(1);
    /// The highest level that this build supports.
    pub const LATEST: Self = Self(2);

    /// Whether `feature` may be used at this level.
    pub fn allows(self, feature: Feature) -> bool {
        self >= feature.level()
    }

    /// The features of this build that need a higher level.
    pub fn pending(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| !self.allows(*feature))
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// The levels that a binary supports, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelRange {
    /// The lowest supported level.
    pub min: FeatureLevel,
    /// The highest supported level.
    pub max: FeatureLevel,
}

impl LevelRange {
    /// The range of this build.
    pub const SUPPORTED: Self = Self { min: FeatureLevel::BASE, max: FeatureLevel::LATEST };

    /// The range that a peer reported. A peer that predates feature levels leaves both fields at zero.
    pub fn from_wire(min: u32, max: u32) -> Self {
        let level = |number| FeatureLevel(number).max(FeatureLevel::BASE);
        Self { min: level(min), max: level(max) }
    }

    /// Whether `level` is in the range.
    pub fn contains(self, level: FeatureLevel) -> bool {
        (self.min..=self.max).contains(&level)
    }

    /// The highest level in both ranges, if they overlap.
    pub fn highest_common(self, other: Self) -> Option<FeatureLevel> {
        Some(self.max.min(other.max)).filter(|level| *level >= self.min.max(other.min))
    }
}

impl fmt::Display for LevelRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(out, "{}", self.min),
            false => write!(out, "{} to {}", self.min, self.max),
        }
    }
}

/// Declares [`Feature`] from rows of `Variant = level, "name", "description";`.
macro_rules! features {
    ($($variant:ident = $level:literal, $name:literal, $description:literal;)+) => {
        /// Behaviour that needs a command or a format which lower levels cannot read.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $description] $variant,)+
        }

        impl Feature {
            /// Every feature of this build.
            pub const ALL: &[Feature] = &[$(Feature::$variant),+];

            /// The lowest level that allows the feature.
            pub fn level(self) -> FeatureLevel {
                match self { $(Feature::$variant => FeatureLevel($level),)+ }
            }

            /// The feature's stable name, for programs.
            pub fn name(self) -> &'static str {
                match self { $(Feature::$variant => $name,)+ }
            }

            /// A one-sentence description for operators.
            pub fn description(self) -> &'static str {
                match self { $(Feature::$variant => $description,)+ }
            }
        }
    };
}

features! {
    DeadLetterRedirect = 2, "dead-letter-redirect",
        "Dead letters whose topic was deleted are sent to the subscription's current destination.";
    TopicIds = 2, "topic-ids",
        "Replicated topics have unique ids and deletion records, so restoring a home region deletes nothing elsewhere.";
    SaltedJournal = 2, "salted-journal",
        "Journal checksums are salted per data directory, so a message body cannot pass for a journal record.";
    FencedNodes = 2, "fenced-nodes",
        "Nodes given up by an unsafe recovery are marked as fenced, so new partitions start on the survivors.";
    Tenancy = 2, "tenancy",
        "API tokens, grants and quotas can be stored, and follow a tenant to its other regions.";
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(min: u32, max: u32) -> LevelRange {
        LevelRange::from_wire(min, max)
    }

    #[test]
    fn peer_without_levels_supports_only_the_base_level() {
        assert_eq!(range(0, 0).highest_common(LevelRange::SUPPORTED), Some(FeatureLevel::BASE));
        assert!(!range(0, 0).contains(FeatureLevel::LATEST));
    }

    #[test]
    fn highest_common_level_needs_overlapping_ranges() {
        assert_eq!(range(1, 3).highest_common(range(2, 5)), Some(FeatureLevel(3)));
        assert_eq!(range(2, 5).highest_common(range(1, 2)), Some(FeatureLevel(2)));
        assert_eq!(range(1, 2).highest_common(range(3, 4)), None);
        assert_eq!(range(4, 2).highest_common(range(1, 5)), None, "a reversed range is empty");
    }

    #[test]
    fn features_are_all_pending_at_the_base_level_and_none_at_the_latest() {
        assert_eq!(FeatureLevel::BASE.pending().count(), Feature::ALL.len());
        assert_eq!(FeatureLevel::LATEST.pending().count(), 0);
    }
}
