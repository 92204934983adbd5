//! Maps each airport to a region by its longitude.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};

/// The regions, from west to east.
pub(crate) const REGIONS: [&str; 3] = ["west", "central", "east"];
/// Degrees of longitude at which the second and the third begin.
const BOUNDS: [f64; 2] = [-104.0, -86.0];

/// The region of each airport.
pub(crate) struct Airports(BTreeMap<String, &'static str>);

impl Airports {
    /// Reads the file: a header, then one airport a line, its code first and its longitude last.
    pub(crate) fn load(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        let mut airports = BTreeMap::new();
        for (at, line) in text.lines().enumerate().skip(1) {
            let fields = (line.split(',').next(), line.rsplit(',').next());
            let (Some(code), Some(longitude)) = fields else { continue };
            let longitude: f64 = longitude.trim().parse().with_context(|| format!("line {}", at + 1))?;
            airports.insert(code.to_owned(), region_at(longitude));
        }
        Ok(Self(airports))
    }

    /// Where flights from there are published.
    pub(crate) fn region(&self, code: &str) -> Result<&'static str> {
        self.0.get(code).copied().with_context(|| format!("airport {code} is not in the airports file"))
    }
}

fn region_at(longitude: f64) -> &'static str {
    REGIONS[BOUNDS.iter().filter(|bound| longitude >= **bound).count()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_airport_belongs_to_the_region_of_its_longitude() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/data/airports.csv");
        let airports = Airports::load(&file).expect("a file of airports");
        let regions = ["SFO", "DEN", "ORD", "JFK"].map(|code| airports.region(code).expect("known"));
        assert_eq!(regions, ["west", "west", "central", "east"]);
        assert!(airports.region("???").is_err());
    }
}
