//! `meridian geo home`.

use clap::Subcommand;
use meridian_model::name::DEFAULT;
use meridian_sdk::admin::{HomeInfo, Homes};
use meridian_sdk::{Client, Region};
use serde_json::{Value, json};

use super::region;
use crate::table::render;
use crate::{Console, Failure, GlobalArgs};

/// The subcommands of `geo home`. A tenant's home is the region that controls its replicated metadata.
#[derive(Clone, Debug, Subcommand)]
pub enum HomeCommand {
    /// Show each tenant's home region, orphaned topics, and settings that cannot be applied here
    List,
    /// Hand a tenant's home over to another region. Run this in the current home
    Move {
        /// Tenant name
        #[arg(default_value = DEFAULT)]
        tenant: String,
        /// The new home region
        #[arg(long, value_name = "REGION", value_parser = region)]
        to: Region,
    },
    /// Make this region the home after the current one is lost. Topics that the old home had not replicated become
    /// orphans when it returns
    Promote {
        /// Tenant name
        #[arg(default_value = DEFAULT)]
        tenant: String,
    },
    /// Keep an orphaned topic: the home adds it and replicates it to every region
    Adopt {
        /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
        topic: String,
    },
    /// Delete an orphaned topic, with its messages
    Drop {
        /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
        topic: String,
    },
}

pub(crate) async fn run(
    command: HomeCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let (human, json) = match command {
        HomeCommand::List => {
            let homes = admin.list_homes().await?;
            (describe(&homes), to_json(&homes))
        }
        HomeCommand::Move { tenant, to } => {
            let home = admin.move_home(&tenant, &to).await?;
            let text = match home.heir {
                Some(_) => format!(
                    "moving the home of tenant {tenant} from {} to {to}; \
                     its replicated metadata cannot be changed until {to} has caught up",
                    home.home
                ),
                None => format!("the home of tenant {tenant} is {}", home.home),
            };
            (text, home_json(&home))
        }
        HomeCommand::Promote { tenant } => {
            let home = admin.promote_home(&tenant).await?;
            (format!("the home of tenant {tenant} is {}, epoch {}", home.home, home.epoch), home_json(&home))
        }
        HomeCommand::Adopt { topic } => settle(client, &topic, true).await?,
        HomeCommand::Drop { topic } => settle(client, &topic, false).await?,
    };
    Ok(console.result(global.output, &human, &json)?)
}

async fn settle(client: &Client, topic: &str, adopt: bool) -> Result<(String, Value), Failure> {
    let control_index = client.admin().settle_orphaned_topic(topic, adopt).await?;
    let text = match adopt {
        true => format!("offered topic {topic} to its home region"),
        false => format!("deleting topic {topic}"),
    };
    Ok((text, json!({ "topic": topic, "adopted": adopt, "control_index": control_index })))
}

fn describe(Homes { here, homes }: &Homes) -> String {
    let Some(here) = here else { return "this cluster has no region name".into() };
    let row = |home: &HomeInfo| {
        let state = match &home.heir {
            Some(heir) => format!("moving to {heir}"),
            None if !home.misfits.is_empty() => "cannot be applied".into(),
            None if home.home == *here => "home".into(),
            None => "following".into(),
        };
        let (epoch, orphans) = (home.epoch.to_string(), home.orphaned_topics.len().to_string());
        vec![home.tenant.clone(), home.home.to_string(), epoch, state, orphans]
    };
    let table =
        render(&["TENANT", "HOME", "EPOCH", "STATE", "ORPHANS"], &homes.iter().map(row).collect::<Vec<_>>());
    let mut text = format!("this region is {here}\n{table}");
    for home in homes {
        home.misfits.iter().for_each(|why| text.push_str(&format!("{}: {why}\n", home.tenant)));
        home.orphaned_topics.iter().for_each(|topic| text.push_str(&format!("orphaned: {topic}\n")));
    }
    text
}

fn to_json(Homes { here, homes }: &Homes) -> Value {
    json!({ "region": here.as_ref().map(Region::name), "homes": homes.iter().map(home_json).collect::<Vec<_>>() })
}

fn home_json(home: &HomeInfo) -> Value {
    json!({
        "tenant": home.tenant,
        "home": home.home.name(),
        "epoch": home.epoch,
        "version": home.version,
        "heir": home.heir.as_ref().map(Region::name),
        "misfits": home.misfits,
        "orphaned_topics": home.orphaned_topics,
    })
}
