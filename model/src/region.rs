//! Region names, sets of regions, and the stamp that limits where a batch is replicated.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits;

/// A region's name: 1 to [`limits::NAME_BYTES_MAX`] ASCII letters, digits, `-`, `_` and `.`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Region(String);

/// The error for an invalid region name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a region name must be 1 to {max} letters, digits, `-`, `_` and `.`", max = limits::NAME_BYTES_MAX)]
pub struct NotARegion;

impl TryFrom<String> for Region {
    type Error = NotARegion;

    fn try_from(name: String) -> Result<Self, NotARegion> {
        Self::parse(&name).ok_or(NotARegion)
    }
}

impl From<Region> for String {
    fn from(region: Region) -> Self {
        region.0
    }
}

impl Region {
    /// Returns `None` if `name` is not a valid region name.
    pub fn parse(name: &str) -> Option<Self> {
        let fits = !name.is_empty() && name.len() <= limits::NAME_BYTES_MAX;
        let plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        (fits && plain).then(|| Self(name.to_string()))
    }

    /// The region's name.
    pub fn name(&self) -> &str {
        &self.0
    }

    /// Appends the name to `out`, preceded by its length in one byte.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0.len() as u8);
        out.extend_from_slice(self.0.as_bytes());
    }

    /// Decodes a name from the start of `rest` and advances past it. Returns `None` if the input is invalid.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (length, tail) = rest.split_first()?;
        let (name, tail) = tail.split_at_checked(usize::from(*length))?;
        let region = Self::parse(std::str::from_utf8(name).ok()?)?;
        *rest = tail;
        Some(region)
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Region({})", self.0)
    }
}

/// A set of regions, used for replication destinations and residency rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionSet {
    /// All regions, including those added later.
    #[default]
    Everywhere,
    /// Only these regions, at most [`limits::REGIONS_MAX`].
    Only(BTreeSet<Region>),
}

impl RegionSet {
    /// Creates a set of exactly these regions.
    pub fn only<'a>(regions: impl IntoIterator<Item = &'a Region>) -> Self {
        Self::Only(regions.into_iter().cloned().collect())
    }

    /// Whether `region` is in the set.
    pub fn contains(&self, region: &Region) -> bool {
        match self {
            Self::Everywhere => true,
            Self::Only(regions) => regions.contains(region),
        }
    }

    /// Intersects the set with the regions that a batch names. If `named` is empty, the set is unchanged. Invalid
    /// names are ignored.
    pub fn narrowed(&self, named: &[String]) -> Self {
        if named.is_empty() {
            return self.clone();
        }
        let named = named.iter().filter_map(|name| Region::parse(name));
        Self::Only(named.filter(|region| self.contains(region)).collect())
    }

    /// Whether the set is within [`limits::REGIONS_MAX`], and so can be encoded.
    pub fn fits(&self) -> bool {
        matches!(self, Self::Everywhere) || self.count() <= limits::REGIONS_MAX
    }

    /// The encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Everywhere => 1,
            Self::Only(regions) => 1 + regions.iter().map(|region| 1 + region.0.len()).sum::<usize>(),
        }
    }

    fn count(&self) -> usize {
        match self {
            Self::Everywhere => 0,
            Self::Only(regions) => regions.len(),
        }
    }

    /// Appends a count byte, which is `u8::MAX` for [`RegionSet::Everywhere`], and then the names in order.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Everywhere => out.push(u8::MAX),
            Self::Only(regions) => {
                out.push(regions.len() as u8);
                regions.iter().for_each(|region| region.encode(out));
            }
        }
    }

    /// Decodes a set from the start of `rest` and advances past it. Returns `None` if the input is invalid or not in
    /// canonical form.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (count, mut tail) = rest.split_first()?;
        let mut regions = BTreeSet::new();
        if *count == u8::MAX {
            *rest = tail;
            return Some(Self::Everywhere);
        }
        if usize::from(*count) > limits::REGIONS_MAX {
            return None;
        }
        for _ in 0..*count {
            let region = Region::decode(&mut tail)?;
            // Names must be sorted, so that equal sets have equal encodings.
            if regions.last().is_some_and(|last| *last >= region) {
                return None;
            }
            regions.insert(region);
        }
        *rest = tail;
        Some(Self::Only(regions))
    }
}

/// The region sets that the origin attached to a batch when it applied it.
///
/// `allowed` is final. `regions` can grow during replication, by a region that was added to the namespace later.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The destinations: the namespace's regions, narrowed by those that the batch names.
    pub regions: RegionSet,
    /// The residency rule: the regions in which the batch may be stored.
    pub allowed: RegionSet,
}

impl Stamp {
    /// This stamp with its destinations narrowed to the regions that a batch names.
    pub fn narrowed(&self, named: &[String]) -> Self {
        Self { regions: self.regions.narrowed(named), allowed: self.allowed.clone() }
    }

    /// Whether `region` is both a destination and allowed.
    pub fn admits(&self, region: &Region) -> bool {
        self.regions.contains(region) && self.allowed.contains(region)
    }

    /// Whether both sets are within their limit, and so can be encoded.
    pub fn fits(&self) -> bool {
        self.regions.fits() && self.allowed.fits()
    }

    /// Appends both sets to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.regions.encode(out);
        self.allowed.encode(out);
    }

    /// Decodes a stamp from the start of `rest` and advances past it. Returns `None` if the input is invalid.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self { regions: RegionSet::decode(rest)?, allowed: RegionSet::decode(rest)? })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(names: &[&str]) -> RegionSet {
        RegionSet::Only(names.iter().filter_map(|name| Region::parse(name)).collect())
    }

    /// GEO-5: a batch can remove destinations, but never add any.
    #[test]
    fn batch_regions_narrow_and_never_widen() {
        let named = ["b", "c", "no/name"].map(str::to_string);
        assert_eq!(set(&["a", "b"]).narrowed(&named), set(&["b"]));
        assert_eq!(RegionSet::Everywhere.narrowed(&named), set(&["b", "c"]));
        assert_eq!(set(&["a"]).narrowed(&named), set(&[]));
        assert_eq!(set(&["a"]).narrowed(&[]), set(&["a"]));
    }

    proptest! {
        #[test]
        fn stamp_round_trips_and_truncation_is_rejected(
            regions in prop::collection::btree_set("[a-z]{1,5}", 0..5), allowed in prop::bool::ANY, cut: usize,
        ) {
            let names = regions.iter().filter_map(|name| Region::parse(name)).collect();
            let allowed = if allowed { RegionSet::Everywhere } else { set(&["x"]) };
            let stamp = Stamp { regions: RegionSet::Only(names), allowed };
            let mut bytes = Vec::new();
            stamp.encode(&mut bytes);
            prop_assert_eq!(bytes.len(), stamp.regions.bytes() + stamp.allowed.bytes());
            let mut rest = &bytes[..];
            prop_assert_eq!(Stamp::decode(&mut rest), Some(stamp));
            prop_assert!(rest.is_empty());
            prop_assert_eq!(Stamp::decode(&mut &bytes[..cut % bytes.len()]), None);
        }

        #[test]
        fn region_set_encoding_is_canonical(bytes in prop::collection::vec(0u8..4, 0..12)) {
            let mut rest = &bytes[..];
            if let Some(set) = RegionSet::decode(&mut rest) {
                let mut again = Vec::new();
                set.encode(&mut again);
                prop_assert_eq!(&again[..], &bytes[..bytes.len() - rest.len()]);
            }
        }
    }
}
