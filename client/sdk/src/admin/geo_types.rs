//! Argument and result types of the geo-replication admin calls.

use std::fmt;

use meridian_model::link::ShipFrom;
use meridian_model::{Region, RegionSet, UnixMs};
use meridian_proto::admin::set_routes_request::Shape;
use meridian_proto::admin::{self as wire, ship_from::From as Begin};

use crate::Error;

/// A shared secret with which regions authenticate each other. Its `Debug` output is redacted.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LinkToken(String);

impl LinkToken {
    /// Creates a token from printable ASCII characters without spaces.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

impl fmt::Debug for LinkToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "LinkToken(none)" } else { "LinkToken(..)" })
    }
}

/// Which existing messages a new link replicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkBegin {
    /// All retained messages.
    #[default]
    Retained,
    /// Only messages appended from now on.
    Now,
    /// Messages appended at or after this time.
    Time(UnixMs),
}

/// A link to add.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLink {
    /// The remote region.
    pub region: Region,
    /// The `host:port` of the remote region's geo listeners.
    pub endpoints: Vec<String>,
    /// The token presented to the remote region. With `None`, certificates alone authenticate this region.
    pub token: Option<LinkToken>,
    /// The tokens accepted from the remote region, at most two.
    pub accepted_tokens: Vec<LinkToken>,
    /// The bandwidth cap for the whole region, in bytes per second. `None` means unlimited.
    pub bytes_per_second: Option<u64>,
    /// Whether the link starts paused, sending nothing until it is resumed.
    pub paused: bool,
    /// Which of the messages that predate the link are replicated.
    pub begin: LinkBegin,
}

impl NewLink {
    /// Creates a link that replicates all retained messages, has no bandwidth cap and authenticates by certificates
    /// only.
    pub fn new(region: Region, endpoints: Vec<String>) -> Self {
        let (token, accepted_tokens, begin) = Default::default();
        Self { region, endpoints, token, accepted_tokens, bytes_per_second: None, paused: false, begin }
    }
}

/// A change to a link. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkChange {
    /// The `host:port` of the remote region's geo listeners.
    pub endpoints: Option<Vec<String>>,
    /// The token presented to the remote region. An empty one removes the stored token.
    pub token: Option<LinkToken>,
    /// The tokens accepted from the remote region.
    pub accepted_tokens: Option<AcceptedTokens>,
    /// The bandwidth cap in bytes per second. `Some(None)` removes it.
    pub bytes_per_second: Option<Option<u64>>,
    /// Whether the link is paused.
    pub paused: Option<bool>,
    /// If set, the change fails unless the link still has this etag.
    pub etag: Option<String>,
}

/// The tokens to accept from a remote region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedTokens {
    /// The tokens, newest first.
    pub tokens: Vec<LinkToken>,
    /// Whether to also keep, after `tokens`, the newest token accepted so far.
    pub keep_newest: bool,
}

/// A link's settings, without its tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkInfo {
    /// The remote region.
    pub region: Region,
    /// The `host:port` of the remote region's geo listeners.
    pub endpoints: Vec<String>,
    /// Whether the link stores a token to present. If not, a node may present one from its `geo.link_token_files`.
    pub shows_token: bool,
    /// The number of accepted tokens.
    pub accepted_tokens: u32,
    /// The bandwidth cap for the whole region, in bytes per second. `None` means unlimited.
    pub bytes_per_second: Option<u64>,
    /// Whether the link is paused.
    pub paused: bool,
    /// When an operator marked the remote region as lost, or `None` if it is not marked.
    pub lost_since: Option<UnixMs>,
    /// Which of the messages that predate the link are replicated.
    pub ship_from: ShipFrom,
    /// The version of the link, for [`super::Admin::update_link`].
    pub etag: String,
}

/// The links of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Links {
    /// The local region, or `None` if the cluster has no region name and therefore no links.
    pub here: Option<Region>,
    /// The links, ordered by region.
    pub links: Vec<LinkInfo>,
}

/// A replication topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteShape {
    /// Every region sends to every other.
    Mesh(Vec<Region>),
    /// All messages pass through the centre.
    Star {
        /// The hub region.
        centre: Region,
        /// The other regions.
        around: Vec<Region>,
    },
    /// Each region sends to its neighbours in the list.
    Chain(Vec<Region>),
    /// The sources send to the sink, which sends nothing.
    Aggregation {
        /// The receiving region.
        sink: Region,
        /// The sending regions.
        sources: Vec<Region>,
    },
}

/// One entry of the route table: which region sends an origin's messages to a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteLeg {
    /// The region where the messages were published.
    pub origin: Region,
    /// The region that receives them.
    pub destination: Region,
    /// The region that sends them: the origin itself, or a relay that also receives them.
    pub upstream: Region,
}

/// The current route table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutesInfo {
    /// The table's epoch. The next table needs a higher one.
    pub epoch: u64,
    /// Whether no table is set, so that each region sends directly to every linked region.
    pub full_mesh: bool,
    /// The entries, ordered by origin and destination.
    pub legs: Vec<RouteLeg>,
}

/// The replication settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceRegionsInfo {
    /// The tenant.
    pub tenant: String,
    /// The name of the namespace within the tenant.
    pub namespace: String,
    /// The regions that receive its messages. If empty, messages stay in the region where they are published.
    pub regions: Vec<Region>,
    /// The residency rule: the regions where its messages may ever be stored.
    pub allowed: RegionSet,
    /// The version of these settings, for [`super::Admin::set_namespace_regions`].
    pub etag: String,
}

pub(super) fn region(name: &str) -> Result<Region, Error> {
    Region::parse(name)
        .ok_or_else(|| Error::internal(format!("a response has the invalid region name {name:?}")))
}

pub(super) fn names(regions: &[Region]) -> Vec<String> {
    regions.iter().map(ToString::to_string).collect()
}

pub(super) fn begin_to_wire(begin: LinkBegin) -> wire::ShipFrom {
    let from = match begin {
        LinkBegin::Retained => Begin::Retained(true),
        LinkBegin::Now => Begin::Now(true),
        LinkBegin::Time(UnixMs(time)) => Begin::TimeMs(time),
    };
    wire::ShipFrom { from: Some(from) }
}

pub(super) fn accepted_to_wire(accepted: AcceptedTokens) -> wire::AcceptedTokens {
    let tokens = accepted.tokens.into_iter().map(LinkToken::into_text).collect();
    wire::AcceptedTokens { tokens, keep_newest: accepted.keep_newest }
}

pub(super) fn allowed_to_wire(allowed: &RegionSet) -> wire::AllowedRegions {
    match allowed {
        RegionSet::Everywhere => wire::AllowedRegions { everywhere: true, ..Default::default() },
        RegionSet::Only(only) => {
            let regions = only.iter().map(ToString::to_string).collect();
            wire::AllowedRegions { everywhere: false, regions }
        }
    }
}

impl RouteShape {
    pub(super) fn to_wire(&self) -> Shape {
        let list = |regions: &[Region]| wire::RegionList { regions: names(regions) };
        match self {
            RouteShape::Mesh(regions) => Shape::Mesh(list(regions)),
            RouteShape::Chain(regions) => Shape::Chain(list(regions)),
            RouteShape::Star { centre, around } => {
                Shape::Star(wire::StarRoutes { centre: centre.to_string(), around: names(around) })
            }
            RouteShape::Aggregation { sink, sources } => {
                let (sink, sources) = (sink.to_string(), names(sources));
                Shape::Aggregation(wire::AggregationRoutes { sink, sources })
            }
        }
    }
}

impl LinkInfo {
    pub(super) fn from_wire(link: wire::Link) -> Result<Self, Error> {
        let ship_from = match link.ship_from.and_then(|found| found.from) {
            Some(Begin::TimeMs(time)) => ShipFrom::Time(UnixMs(time)),
            _ => ShipFrom::Retained,
        };
        Ok(Self {
            region: region(&link.region)?,
            endpoints: link.endpoints,
            shows_token: link.shows_token,
            accepted_tokens: link.accepted_tokens,
            bytes_per_second: link.bytes_per_second,
            paused: link.paused,
            lost_since: link.lost_since_ms.map(UnixMs),
            ship_from,
            etag: link.etag,
        })
    }

    /// `None` means that the link has been removed since.
    pub(super) fn changed(link: Option<wire::Link>) -> Result<Option<Self>, Error> {
        link.map(Self::from_wire).transpose()
    }
}

impl Links {
    pub(super) fn from_wire(answer: wire::ListLinksResponse) -> Result<Self, Error> {
        let here = Some(&answer.region).filter(|name| !name.is_empty());
        let links = answer.links.into_iter().map(LinkInfo::from_wire);
        Ok(Self { here: here.map(|name| region(name)).transpose()?, links: links.collect::<Result<_, _>>()? })
    }
}

impl RoutesInfo {
    pub(super) fn from_wire(epoch: u64, full_mesh: bool, legs: Vec<wire::RouteLeg>) -> Result<Self, Error> {
        let leg = |leg: wire::RouteLeg| {
            let (origin, destination) = (region(&leg.origin)?, region(&leg.destination)?);
            Ok(RouteLeg { origin, destination, upstream: region(&leg.upstream)? })
        };
        Ok(Self { epoch, full_mesh, legs: legs.into_iter().map(leg).collect::<Result<_, Error>>()? })
    }
}

impl NamespaceRegionsInfo {
    pub(super) fn from_wire(found: Option<wire::NamespaceRegions>) -> Result<Self, Error> {
        let found = found.ok_or_else(|| Error::internal("the response lacks the namespace's regions"))?;
        let allowed = match found.allowed.unwrap_or_default() {
            wire::AllowedRegions { everywhere: true, .. } => RegionSet::Everywhere,
            wire::AllowedRegions { regions, .. } => {
                RegionSet::Only(regions.iter().map(|name| region(name)).collect::<Result<_, _>>()?)
            }
        };
        Ok(Self {
            tenant: found.tenant,
            namespace: found.namespace,
            regions: found.regions.iter().map(|name| region(name)).collect::<Result<_, _>>()?,
            allowed,
            etag: found.etag,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_token_is_redacted_in_debug() {
        let region = Region::parse("us").expect("a region");
        let token = Some(LinkToken::new("secret"));
        let link = NewLink { token: token.clone(), ..NewLink::new(region, Vec::new()) };
        let accepted_tokens =
            Some(AcceptedTokens { tokens: token.clone().into_iter().collect(), keep_newest: true });
        let change = LinkChange { token, accepted_tokens, ..LinkChange::default() };
        assert!(!format!("{link:?} {change:?}").contains("secret"));
    }
}
