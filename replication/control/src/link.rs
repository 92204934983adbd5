//! Links to other regions: their endpoints, tokens and limits.

use meridian_machine::{Effect, Table};
use meridian_model::link::{Link, LinkTokens};
use meridian_model::{Region, limits};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal};

impl Stored for Link {
    const TABLE: Table = Table::Link;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.region.name()])
    }
}

/// The resource name of a link.
pub(super) fn resource(region: &Region) -> String {
    format!("links/{region}")
}

impl ControlMachine {
    /// Every link, by region.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    /// The link to a region.
    pub fn link(&self, region: &Region) -> Option<&Link> {
        self.links.get(region)
    }

    /// Adds or replaces a link. An expected version of 0 requires that it does not exist.
    pub(super) fn put_link(
        &mut self,
        link: &Link,
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_link(self.here()?, link)?;
        match (self.links.get(&link.region), expected_version) {
            (Some(_), Some(0)) => return Err(ControlRefusal::already_exists(resource(&link.region))),
            (Some(known), expected) => {
                check_version(known, expected)?;
                if known.ship_from != link.ship_from && !planted!(ShipsFromElsewhere) {
                    let why =
                        "where a link ships from is said when it is added; what was shipped stays shipped";
                    return Err(ControlRefusal::conflict(why));
                }
            }
            (None, Some(1..)) => return Err(ControlRefusal::not_found(resource(&link.region))),
            (None, _) => {
                let links_max = self.bounds.links_max + usize::from(planted!(OneLinkTooMany));
                ControlRefusal::at_limit("links", self.links.len(), links_max)?;
            }
        }
        let link = Link { version: self.core.applied_index, ..link.clone() };
        if !planted!(LosesLinkRow) {
            effects.push(link.put());
        }
        self.links.insert(link.region.clone(), link);
        Ok(ControlDone::Changed)
    }

    /// Removes a link that no namespace needs.
    pub(super) fn remove_link(
        &mut self,
        region: &Region,
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let link = self.links.get(region).ok_or_else(|| ControlRefusal::not_found(resource(region)))?;
        check_version(link, expected_version)?;
        let left = self.reachability(self.here()?).without(region);
        if let Some((tenant, namespace, _)) =
            self.first_stranded(&left).filter(|_| !planted!(CutsNamespaceOff))
        {
            let why = format!(
                "messages of the namespace {tenant}/{namespace} need this link: change its regions first"
            );
            return Err(ControlRefusal::conflict(why));
        }
        effects.push(link.delete());
        self.links.remove(region);
        self.clear_region_lost(region, effects);
        Ok(ControlDone::Changed)
    }
}

fn check_version(link: &Link, expected: Option<u64>) -> Result<(), ControlRefusal> {
    match expected {
        Some(expected) if expected != link.version && !planted!(LinkVersionIgnored) => {
            let why = format!("the link has version {}, expected was {expected}", link.version);
            Err(ControlRefusal::conflict(why))
        }
        _ => Ok(()),
    }
}

fn check_link(here: &Region, link: &Link) -> Result<(), ControlRefusal> {
    let Link { region, endpoints, tokens, bytes_per_second, .. } = link;
    if region == here && !planted!(LinksToItself) {
        return Err(ControlRefusal::invalid(
            "region",
            format!("this cluster is {here}: name another region"),
        ));
    }
    let most = limits::LINK_ENDPOINTS_MAX;
    if !(1..=most).contains(&endpoints.len()) {
        let why = format!("name 1 to {most} of the other region's geo listeners");
        return Err(ControlRefusal::invalid("endpoints", why));
    }
    if let Some(endpoint) = endpoints.iter().find(|endpoint| !is_endpoint(endpoint)) {
        return Err(ControlRefusal::invalid("endpoints", format!("{endpoint:?} is not host:port")));
    }
    check_tokens(tokens)?;
    match bytes_per_second {
        Some(0) => {
            Err(ControlRefusal::invalid("bytes_per_second", "0 ships nothing; pause the link instead"))
        }
        _ => Ok(()),
    }
}

fn check_tokens(tokens: &LinkTokens) -> Result<(), ControlRefusal> {
    let (bytes_max, most) = (limits::LINK_TOKEN_BYTES_MAX, limits::LINK_TOKENS_MAX);
    // The token is sent in a header.
    if tokens.shown.len() > bytes_max || !tokens.shown.bytes().all(|byte| byte.is_ascii_graphic()) {
        let why =
            format!("a token has at most {bytes_max} letters, digits and signs of ASCII, and no spaces");
        return Err(ControlRefusal::invalid("token", why));
    }
    if tokens.believed.len() > most {
        let why = format!("at most {most} are believed, the old one and the new one");
        return Err(ControlRefusal::invalid("accepted_tokens", why));
    }
    Ok(())
}

/// `host:port`, with a port that can be dialled.
fn is_endpoint(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let sound = |byte: u8| byte.is_ascii_graphic() && byte != b'/';
    let fits = text.len() <= limits::ADDRESS_BYTES_MAX && !host.is_empty() && host.bytes().all(sound);
    fits && port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
}
