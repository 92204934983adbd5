//! `meridian upgrade`: the cluster's feature level, and finalizing an upgrade.

use clap::Subcommand;
use meridian_sdk::Client;
use meridian_sdk::admin::{NodeLevels, UpgradeStatus};
use serde_json::{Value, json};

use crate::table::render;
use crate::{Console, Failure, GlobalArgs};

/// The subcommands of `upgrade`.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster's feature level, the levels that each node supports, and the features that need a finalize
    Status,
    /// Raise the feature level once every node runs the new release. Nodes cannot be rolled back afterwards
    Finalize,
}

pub(crate) async fn run(
    command: UpgradeCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let (human, json) = match command {
        UpgradeCommand::Status => {
            let status = client.admin().upgrade_status().await?;
            (format!("{}\n{}", summary(&status), nodes_table(&status.nodes)), to_json(&status))
        }
        UpgradeCommand::Finalize => {
            let done = client.admin().finalize_upgrade().await?;
            let (from, to) = (done.previous_level, done.feature_level);
            let human = match from == to {
                true => format!("the cluster is already at feature level {to}"),
                false => format!("raised the cluster's feature level from {from} to {to}"),
            };
            (
                human,
                json!({ "previous_level": from, "feature_level": to, "control_index": done.control_index }),
            )
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

/// The level, the next step, and the fixes that wait for it.
pub(crate) fn summary(status: &UpgradeStatus) -> String {
    let (level, latest) = (status.feature_level, status.latest_level);
    if level >= latest {
        return format!("feature level {level}: nothing to finalize\n");
    }
    let ready = |node: &&NodeLevels| node.levels.as_ref().is_ok_and(|levels| levels.contains(&latest));
    let lagging: Vec<String> =
        status.nodes.iter().filter(|node| !ready(node)).map(|node| node.node.0.to_string()).collect();
    let step = match status.finalize_due {
        true => "a finalize is due: run `meridian upgrade finalize`".to_string(),
        false => {
            format!("upgrade or start node {}, then run `meridian upgrade finalize`", lagging.join(", "))
        }
    };
    let mut text = format!("feature level {level} of {latest}; {step}\nwaiting for the finalize:\n");
    for feature in &status.pending_features {
        text += &format!("  {}: {}\n", feature.name, feature.description);
    }
    text
}

fn nodes_table(nodes: &[NodeLevels]) -> String {
    let rows = nodes.iter().map(|node| {
        let levels = match &node.levels {
            Ok(levels) if levels.start() == levels.end() => levels.end().to_string(),
            Ok(levels) => format!("{} to {}", levels.start(), levels.end()),
            Err(why) => format!("no answer: {why}"),
        };
        vec![node.node.0.to_string(), levels]
    });
    render(&["NODE", "SUPPORTED LEVELS"], &rows.collect::<Vec<_>>())
}

pub(crate) fn to_json(status: &UpgradeStatus) -> Value {
    let nodes = status.nodes.iter().map(|node| {
        let levels = node.levels.as_ref();
        json!({
            "node": node.node.0,
            "level_min": levels.ok().map(|levels| *levels.start()),
            "level_max": levels.ok().map(|levels| *levels.end()),
            "error": levels.err(),
        })
    });
    let pending = status.pending_features.iter().map(
        |feature| json!({ "name": feature.name, "level": feature.level, "description": feature.description }),
    );
    json!({
        "feature_level": status.feature_level,
        "latest_level": status.latest_level,
        "finalize_due": status.finalize_due,
        "nodes": nodes.collect::<Vec<_>>(),
        "pending_features": pending.collect::<Vec<_>>(),
    })
}
