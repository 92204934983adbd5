//! `meridian geo`: links, routes, home regions, failover and audits.

mod audit;
mod failover;
mod home;
mod link;
mod route;
mod status;

use clap::Subcommand;
use meridian_sdk::{Client, Region};

use crate::{Console, Failure, GlobalArgs};

/// The subcommands of `geo`.
#[derive(Clone, Debug, Subcommand)]
pub enum GeoCommand {
    /// Add, list, update, pause, resume and remove links to other regions
    #[command(subcommand)]
    Link(link::LinkCommand),
    /// Show or set the routes that messages take between regions
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Show or change the home region of a tenant
    #[command(subcommand)]
    Home(home::HomeCommand),
    /// Continue without a lost region: report its missing messages, stop waiting for it, and take over its tenant homes
    /// and replicated subscriptions. The missing messages arrive if it returns
    Failover(failover::OtherRegion),
    /// Undo a failover: wait for the region again
    Failback(failover::OtherRegion),
    /// Compare this region's logs with other regions by hash, and report where they diverge
    Audit(audit::AuditArgs),
    /// Show the state and replication lag of each link
    Status(status::StatusArgs),
}

pub(crate) async fn run(
    command: GeoCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    match command {
        GeoCommand::Audit(args) => audit::run(args, client, global, console).await,
        GeoCommand::Failover(args) => failover::over(args, client, global, console).await,
        GeoCommand::Failback(args) => failover::back(args, client, global, console).await,
        GeoCommand::Link(command) => link::run(command, client, global, console).await,
        GeoCommand::Route(command) => route::run(command, client, global, console).await,
        GeoCommand::Home(command) => home::run(command, client, global, console).await,
        GeoCommand::Status(args) => status::run(args, client, global, console).await,
    }
}

/// Parses a region name.
pub(crate) fn region(name: &str) -> Result<Region, String> {
    let why = "is not a valid region name: use up to 128 letters, digits, `-`, `_` and `.`";
    Region::parse(name.trim()).ok_or_else(|| format!("{name:?} {why}"))
}

/// Parses `REGION:R,R`: one region, and the regions connected to it.
fn around(text: &str) -> Result<(Region, Vec<Region>), String> {
    let (centre, others) =
        text.split_once(':').ok_or("expected REGION:REGION,REGION, such as us:eu,ap".to_owned())?;
    let others = others.split(',').map(region).collect::<Result<_, _>>()?;
    Ok((region(centre)?, others))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn centre_and_other_regions_are_parsed() {
        let named = |name: &str| region(name).expect("a region");
        assert_eq!(around("us:eu,ap"), Ok((named("us"), vec![named("eu"), named("ap")])));
        for bad in ["us", "us:", ":eu", "us:eu,,ap", "u s:eu"] {
            assert!(around(bad).is_err(), "{bad}");
        }
    }
}
