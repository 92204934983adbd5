//! `meridian geo route`.

use clap::{Args, Subcommand};
use meridian_sdk::admin::{RouteShape, RoutesInfo};
use meridian_sdk::{Client, Region};
use serde_json::{Value, json};

use super::{around, region};
use crate::table::render;
use crate::{Console, Failure, GlobalArgs};

/// The subcommands of `geo route`.
#[derive(Clone, Debug, Subcommand)]
pub enum RouteCommand {
    /// Show the route table
    Show,
    /// Set the route table. Set the same table with the same epoch in every region
    Set(SetArgs),
}

/// Options of `geo route set`.
#[derive(Clone, Debug, Args)]
pub struct SetArgs {
    #[command(flatten)]
    shape: ShapeArgs,
    /// Epoch of the new table; must be greater than the current one, shown by `geo route show`
    #[arg(long)]
    epoch: u64,
}

/// The topology. Exactly one option is required.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
struct ShapeArgs {
    /// Every region replicates directly to every other
    #[arg(long, value_name = "R,R,R", value_delimiter = ',', value_parser = region)]
    mesh: Vec<Region>,
    /// All messages pass through the centre region
    #[arg(long, value_name = "CENTRE:R,R", value_parser = around)]
    star: Option<(Region, Vec<Region>)>,
    /// Each region replicates to its neighbours in the list
    #[arg(long, value_name = "R,R,R", value_delimiter = ',', value_parser = region)]
    chain: Vec<Region>,
    /// The other regions replicate to the sink, which replicates to none
    #[arg(long, value_name = "SINK:R,R", value_parser = around)]
    aggregate: Option<(Region, Vec<Region>)>,
}

impl ShapeArgs {
    fn shape(self) -> RouteShape {
        match (self.star, self.aggregate) {
            (Some((centre, around)), _) => RouteShape::Star { centre, around },
            (_, Some((sink, sources))) => RouteShape::Aggregation { sink, sources },
            _ if self.chain.is_empty() => RouteShape::Mesh(self.mesh),
            _ => RouteShape::Chain(self.chain),
        }
    }
}

pub(crate) async fn run(
    command: RouteCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let routes = match command {
        RouteCommand::Show => admin.get_routes().await?,
        RouteCommand::Set(SetArgs { shape, epoch }) => admin.set_routes(&shape.shape(), epoch).await?,
    };
    Ok(console.result(global.output, &describe(&routes), &to_json(&routes))?)
}

fn describe(RoutesInfo { epoch, full_mesh, legs }: &RoutesInfo) -> String {
    if *full_mesh {
        return format!("route epoch {epoch}: full mesh, each region replicates to every linked region");
    }
    let row = |leg: &meridian_sdk::admin::RouteLeg| {
        [&leg.origin, &leg.destination, &leg.upstream].map(ToString::to_string).to_vec()
    };
    let rows: Vec<_> = legs.iter().map(row).collect();
    format!("route epoch {epoch}\n{}", render(&["ORIGIN", "TO", "SENT BY"], &rows))
}

fn to_json(RoutesInfo { epoch, full_mesh, legs }: &RoutesInfo) -> Value {
    let legs = legs.iter().map(|leg| {
        json!({
            "origin": leg.origin.name(),
            "destination": leg.destination.name(),
            "upstream": leg.upstream.name(),
        })
    });
    json!({ "epoch": epoch, "full_mesh": full_mesh, "legs": legs.collect::<Vec<_>>() })
}
