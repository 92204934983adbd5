//! `meridian dev --regions`: links the regions in a full mesh and replicates the default namespace to all of them.

use std::time::Duration;

use meridian_sdk::admin::{LinkToken, NewLink};
use meridian_sdk::{AuthToken, Client, ClientConfig, Error, Region};

use super::{DevArgs, ListenerKind, count};
use crate::output::outln;

const NAMES: [&str; 3] = ["eu", "us", "ap"];
/// The token of every link. It need not be secret, because all listeners are on loopback.
const TOKEN: &str = "playground";
/// Interval for polling until a region has registered its name.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The name of the region with this index, from 0 to 2.
pub(super) fn name(region: u16) -> Region {
    let name = NAMES.get(usize::from(region)).and_then(|name| Region::parse(name));
    name.unwrap_or_else(|| unreachable!("there are as many names as regions"))
}

impl DevArgs {
    fn client(&self, region: u16, bootstrap: Option<&str>) -> Result<Client, Error> {
        let addresses = (1..=self.nodes).map(|node| self.address(region, node, ListenerKind::Client));
        let config = ClientConfig::new(addresses);
        match bootstrap {
            Some(token) => Client::new_with_token(config, AuthToken::new(token)),
            None => Client::new(config),
        }
    }

    /// Adds the links that do not exist from an earlier run, and sets the regions of the default namespace.
    pub(super) async fn link(&self, bootstrap: Option<&str>) -> Result<(), Error> {
        let all: Vec<Region> = (0..self.regions).map(name).collect();
        for from in 0..self.regions {
            let client = self.client(from, bootstrap)?;
            let admin = client.admin();
            while admin.list_links().await?.here.is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            for to in (0..self.regions).filter(|to| *to != from) {
                let endpoints = (1..=self.nodes).map(|node| self.address(to, node, ListenerKind::Geo));
                let link = NewLink {
                    token: Some(LinkToken::new(TOKEN)),
                    accepted_tokens: vec![LinkToken::new(TOKEN)],
                    ..NewLink::new(name(to), endpoints.collect())
                };
                match admin.add_link(link).await {
                    Err(error) if error.reason() == "ALREADY_EXISTS" => {}
                    linked => drop(linked?),
                }
            }
        }
        // Set it in the first region only; the setting replicates to the others.
        let first = self.client(0, bootstrap)?;
        first.admin().set_namespace_regions("default", "default", &all, None, None).await.map(drop)
    }

    /// Prints the addresses and example commands for several regions.
    pub(super) fn print_regions_banner(&self, token: Option<&str>) {
        let (regions, nodes) = (self.regions, count(self.nodes));
        outln!("{regions} regions of {nodes} each are running; their data is in {}.", self.data.display());
        outln!();
        for region in 0..regions {
            outln!("  {}           {}", name(region), self.address(region, 1, ListenerKind::Client));
        }
        outln!();
        let heading = "Try in another terminal (topics created in the first region appear in all regions):";
        self.print_introduction(heading, token);
        let (here, there) =
            (self.address(0, 1, ListenerKind::Client), self.address(1, 1, ListenerKind::Client));
        outln!("  meridian --server {here} topic create hello");
        outln!("  echo 'hello, world' | meridian --server {here} publish hello");
        outln!("  meridian --server {there} read hello");
        outln!("  meridian --server {here} geo status");
        outln!();
    }
}
