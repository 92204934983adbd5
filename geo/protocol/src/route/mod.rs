//! Route tables, which define the path of an origin's messages to each destination.
//!
//! Each (origin, destination) pair has exactly one upstream: the region that sends to the destination. Every message
//! carries its origin and a destination accepts no other upstream, so no message loops or arrives by two paths.

mod change;
mod shape;
#[cfg(test)]
mod tests;

use meridian_model::Region;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use self::change::{ChangeError, RouteChange};
use serde::{Deserialize, Serialize};

/// The version of the route of one (origin, destination) pair. It only grows, and a receiver accepts only the current
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RouteEpoch(pub u64);

impl fmt::Display for RouteEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// One row of a route table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leg {
    /// The region where the messages are published.
    pub origin: Region,
    /// The region that receives them.
    pub destination: Region,
    /// The region that sends them to the destination: the origin, or a relay that also receives them.
    pub upstream: Region,
}

/// A validated route table, without loops or unreachable destinations. Built by [`Routes::new`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// The upstream by (origin, destination).
    upstreams: BTreeMap<(Region, Region), Region>,
}

/// The reason why a route table is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A destination has two upstreams for one origin, whose frames would race.
    #[error("region {destination} has two upstreams for messages from {origin}")]
    TwoUpstreams {
        /// The origin region.
        origin: Region,
        /// The destination region.
        destination: Region,
    },
    /// A region would send to itself, or an origin would receive its own messages.
    #[error("a route leads from region {0} to itself")]
    ToItself(Region),
    /// An upstream does not receive the messages that it should relay.
    #[error("region {upstream} must relay messages from {origin}, but has no route that receives them")]
    Broken {
        /// The origin region.
        origin: Region,
        /// The upstream that lacks the messages.
        upstream: Region,
    },
    /// Following the upstreams from the destination never reaches the origin.
    #[error("the route from {origin} to {destination} contains a loop")]
    Loop {
        /// The origin region.
        origin: Region,
        /// A destination on the loop.
        destination: Region,
    },
}

impl Routes {
    /// Validates a route table.
    pub fn new(legs: impl IntoIterator<Item = Leg>) -> Result<Self, RouteError> {
        let mut upstreams = BTreeMap::new();
        for Leg { origin, destination, upstream } in legs {
            if destination == origin || destination == upstream {
                return Err(RouteError::ToItself(destination));
            }
            if upstreams.insert((origin.clone(), destination.clone()), upstream).is_some() {
                return Err(RouteError::TwoUpstreams { origin, destination });
            }
        }
        let routes = Self { upstreams };
        routes.upstreams.keys().try_for_each(|(origin, destination)| routes.check(origin, destination))?;
        Ok(routes)
    }

    fn check(&self, origin: &Region, destination: &Region) -> Result<(), RouteError> {
        let mut passed = BTreeSet::new();
        let mut at = destination;
        while at != origin {
            if !passed.insert(at) {
                return Err(RouteError::Loop { origin: origin.clone(), destination: at.clone() });
            }
            at = self
                .upstream(origin, at)
                .ok_or_else(|| RouteError::Broken { origin: origin.clone(), upstream: at.clone() })?;
        }
        Ok(())
    }

    /// Iterates over the rows, ordered by origin and destination.
    pub fn legs(&self) -> impl Iterator<Item = Leg> {
        self.upstreams.iter().map(|((origin, destination), upstream)| Leg {
            origin: origin.clone(),
            destination: destination.clone(),
            upstream: upstream.clone(),
        })
    }

    /// Returns the region that sends `origin`'s messages to `destination`, or `None` if there is no such route.
    pub fn upstream(&self, origin: &Region, destination: &Region) -> Option<&Region> {
        self.upstreams.get(&(origin.clone(), destination.clone()))
    }

    /// Iterates over the regions to which `from` sends `origin`'s messages.
    pub fn downstreams<'a>(
        &'a self,
        origin: &'a Region,
        from: &'a Region,
    ) -> impl Iterator<Item = &'a Region> {
        let legs = self.upstreams.iter().filter(move |((o, _), upstream)| o == origin && *upstream == from);
        legs.map(|((_, destination), _)| destination)
    }

    /// Iterates over the regions that receive `origin`'s messages, in name order.
    pub(crate) fn destinations<'a>(&'a self, origin: &'a Region) -> impl Iterator<Item = &'a Region> {
        self.upstreams.keys().filter(move |(o, _)| o == origin).map(|(_, destination)| destination)
    }

    /// The regions between an origin and a destination, nearest to the destination first.
    pub fn hops<'a>(&'a self, origin: &'a Region, destination: &'a Region) -> Vec<&'a Region> {
        let ups = std::iter::successors(self.upstream(origin, destination), |at| self.upstream(origin, at));
        ups.take_while(|at| *at != origin).collect()
    }
}
