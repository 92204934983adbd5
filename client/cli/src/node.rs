//! `meridian drain` and `meridian decommission`: take a node out of service, temporarily or permanently.

use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use meridian_model::NodeId;
use meridian_sdk::Client;
use meridian_sdk::admin::NodeInfo;
use serde_json::json;
use tokio::time::Instant;

use crate::{Console, Failure, GlobalArgs};

/// Default timeout of `drain`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Default timeout of `decommission`.
const DECOMMISSION_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Options of `drain` and `decommission`.
#[derive(Clone, Debug, Args)]
pub struct NodeArgs {
    /// Node id
    node: u64,
    /// Cancel the operation and return the node to service
    #[arg(long)]
    undo: bool,
}

enum Goal {
    Drained,
    Removed,
}

/// The result of a command: a description and the node's resulting state.
struct NodeOutcome {
    human: String,
    state: &'static str,
    control_index: Option<u64>,
    took: Option<Duration>,
}

fn report(
    node: NodeId,
    outcome: NodeOutcome,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let mut json = json!({ "node": node.0, "duty": outcome.state });
    if let Some(index) = outcome.control_index {
        json["control_index"] = index.into();
    }
    if let Some(took) = outcome.took {
        json["took_ms"] = (took.as_millis() as u64).into();
    }
    Ok(console.result(global.output, &format!("node {} {}", node.0, outcome.human), &json)?)
}

pub(crate) async fn drain(
    args: NodeArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let node = NodeId(args.node);
    let control_index = Some(client.admin().drain_node(node, args.undo).await?.control_index);
    if args.undo {
        let outcome =
            NodeOutcome { human: "is back in service".into(), state: "serving", control_index, took: None };
        return report(node, outcome, global, console);
    }
    let within = global.timeout.unwrap_or(DRAIN_TIMEOUT);
    let took = wait(node, Goal::Drained, within, client, console).await?;
    let human = format!(
        "drained in {:.1} s and can be stopped; return it to service with `meridian drain {} --undo`",
        took.as_secs_f64(),
        node.0
    );
    report(node, NodeOutcome { human, state: "draining", control_index, took: Some(took) }, global, console)
}

pub(crate) async fn decommission(
    args: NodeArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let node = NodeId(args.node);
    if !args.undo && listed(client, node).await?.is_none() {
        let human = "is not in the cluster".into();
        return report(
            node,
            NodeOutcome { human, state: "gone", control_index: None, took: None },
            global,
            console,
        );
    }
    let control_index = Some(client.admin().decommission_node(node, args.undo).await?);
    if args.undo {
        let outcome =
            NodeOutcome { human: "stays in the cluster".into(), state: "serving", control_index, took: None };
        return report(node, outcome, global, console);
    }
    let within = global.timeout.unwrap_or(DECOMMISSION_TIMEOUT);
    let took = wait(node, Goal::Removed, within, client, console).await?;
    let human = format!("left the cluster after {:.1} s and can be stopped", took.as_secs_f64());
    report(node, NodeOutcome { human, state: "gone", control_index, took: Some(took) }, global, console)
}

async fn listed(client: &Client, node: NodeId) -> Result<Option<NodeInfo>, Failure> {
    let cluster = client.admin().get_cluster(false).await?;
    Ok(cluster.nodes.into_iter().find(|info| info.node == node))
}

/// The number of leaderships or replicas that remain to be moved.
async fn left(client: &Client, node: NodeId, goal: &Goal) -> Result<u64, Failure> {
    match goal {
        Goal::Removed => Ok(listed(client, node).await?.map_or(0, |info| info.copies.max(1))),
        Goal::Drained => Ok(client.admin().drain_node(node, false).await?.leads),
    }
}

async fn wait(
    node: NodeId,
    goal: Goal,
    within: Duration,
    client: &Client,
    console: &mut Console,
) -> Result<Duration, Failure> {
    let begun = Instant::now();
    let mut bar: Option<ProgressBar> = None;
    let mut most = 0;
    loop {
        let left = left(client, node, &goal).await?;
        if left == 0 {
            bar.inspect(ProgressBar::finish_and_clear);
            return Ok(begun.elapsed());
        }
        most = most.max(left);
        if console.is_terminal {
            let bar = bar.get_or_insert_with(|| new_bar(&goal));
            bar.set_length(most);
            bar.set_position(most - left);
        }
        if begun.elapsed() > within {
            bar.inspect(ProgressBar::finish_and_clear);
            let what = match goal {
                Goal::Drained => format!("still leads {left} groups"),
                Goal::Removed => format!("still has {left} replicas"),
            };
            let message = format!("node {} {what} after {:.0} s", node.0, within.as_secs_f64());
            let hint = "the operation continues: repeat the command to keep waiting, or add --undo to cancel";
            return Err(Failure::TooSlow { message, hint: hint.into() });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn new_bar(goal: &Goal) -> ProgressBar {
    let what = match goal {
        Goal::Drained => "leaderships moved",
        Goal::Removed => "replicas moved",
    };
    let template = format!("{{bar:40}} {{pos}} of {{len}} {what}, {{elapsed}}");
    let style = ProgressStyle::with_template(&template);
    // The template is constant; fall back to the default style if it is invalid.
    ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
