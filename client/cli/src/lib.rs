//! The client commands of the `meridian` binary.
//!
//! Exit codes: 0 success, 1 failure, 2 invalid usage or argument, 3 the cluster is unavailable or timed out.
#![forbid(unsafe_code)]

mod console;
mod failure;
mod geo;
mod global;
mod grant;
mod namespace;
mod node;
mod publish;
mod quota;
mod read;
mod status;
mod subscribe;
mod subscription;
mod table;
mod tenant;
mod token;
mod topic;
pub mod units;
mod upgrade;

use std::process::ExitCode;

use clap::Subcommand;

pub use console::Console;
pub use failure::Failure;
pub use global::{GlobalArgs, Output};

/// The client commands, to be flattened into a larger command line.
#[derive(Clone, Debug, Subcommand)]
pub enum ClientCommand {
    /// Create, list, describe, update and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Create, list, describe, update, seek and delete subscriptions
    #[command(subcommand)]
    Subscription(subscription::SubscriptionCommand),
    /// Create, list and delete tenants
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Create, list and revoke API tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Allow a principal to produce, consume or administer
    Grant(grant::GrantArgs),
    /// Remove a grant. Open streams that depend on it end within 5 s
    Revoke(grant::GrantArgs),
    /// List the grants that you administer
    Grants(grant::GrantsArgs),
    /// Show your principal and its grants
    Whoami,
    /// Set, remove and show the quotas of tenants, namespaces and topics
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Create, list and delete namespaces, and set their regions and policies
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    /// Manage geo-replication: links, routes, home regions and failover
    #[command(subcommand)]
    Geo(geo::GeoCommand),
    /// Publish messages, one per input line
    Publish(publish::PublishArgs),
    /// Read messages from a topic without a subscription
    Read(read::ReadArgs),
    /// Consume a subscription and print its messages
    Subscribe(subscribe::SubscribeArgs),
    /// Pull messages from a subscription and print them with their ack ids
    Pull(subscribe::pull::PullArgs),
    /// Ack pulled messages
    Ack(subscribe::pull::SettleArgs),
    /// Nack pulled messages so that they are redelivered
    Nack(subscribe::pull::SettleArgs),
    /// Move a subscription to another position (same as `subscription seek`)
    Seek(subscription::SeekArgs),
    /// Move all leaderships off a node, so that it can restart without failing a publish
    Drain(node::NodeArgs),
    /// Move all replicas off a node and remove it from the cluster
    Decommission(node::NodeArgs),
    /// Show the cluster, its nodes and its topics
    Status(status::StatusArgs),
    /// Show the feature level of the cluster, and finalize an upgrade
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
}

/// Runs a command on the standard streams. An error is printed, as text or JSON, and determines the exit code.
pub async fn run(command: ClientCommand, global: GlobalArgs) -> ExitCode {
    let mut console = Console::standard();
    ExitCode::from(run_on(command, global, &mut console).await)
}

/// Runs a command on the given console and returns the exit code.
pub async fn run_on(command: ClientCommand, global: GlobalArgs, console: &mut Console) -> u8 {
    let resource = opened_resource(&command);
    let outcome = execute(command, &global, console).await.and_then(|()| Ok(console.flush()?));
    match outcome {
        Ok(()) => 0,
        Err(failure) => {
            let _ = console.flush();
            failure.print(resource.as_deref(), global.output, console);
            failure.exit_code()
        }
    }
}

/// Names the resource on which a command opens a producer or a consumer.
fn opened_resource(command: &ClientCommand) -> Option<String> {
    match command {
        ClientCommand::Publish(args) => Some(format!("topic {}", args.topic)),
        ClientCommand::Subscribe(args) => {
            Some(format!("subscription {:?}, topic {}", args.subscription, args.topics.join(", topic ")))
        }
        _ => None,
    }
}

async fn execute(command: ClientCommand, global: &GlobalArgs, console: &mut Console) -> Result<(), Failure> {
    if matches!(command, ClientCommand::Token(token::TokenCommand::Generate)) {
        return token::generate(global, console);
    }
    global.warn_if_token_is_exposed(console);
    let client = global.connect().await?;
    match command {
        ClientCommand::Topic(command) => topic::run(command, &client, global, console).await,
        ClientCommand::Subscription(command) => subscription::run(command, &client, global, console).await,
        ClientCommand::Tenant(command) => tenant::run(command, &client, global, console).await,
        ClientCommand::Token(command) => token::run(command, &client, global, console).await,
        ClientCommand::Grant(args) => grant::grant(args, &client, global, console).await,
        ClientCommand::Revoke(args) => grant::revoke(args, &client, global, console).await,
        ClientCommand::Grants(args) => grant::list(args, &client, global, console).await,
        ClientCommand::Whoami => grant::whoami(&client, global, console).await,
        ClientCommand::Quota(command) => quota::run(command, &client, global, console).await,
        ClientCommand::Namespace(command) => namespace::run(command, &client, global, console).await,
        ClientCommand::Geo(command) => geo::run(command, &client, global, console).await,
        ClientCommand::Publish(args) => Box::pin(publish::run(args, &client, global, console)).await,
        ClientCommand::Read(args) => Box::pin(read::run(args, &client, console, global)).await,
        ClientCommand::Subscribe(args) => Box::pin(subscribe::run(args, &client, global, console)).await,
        ClientCommand::Pull(args) => subscribe::pull::pull(args, &client, global, console).await,
        ClientCommand::Ack(args) => subscribe::pull::ack(args, &client, global, console).await,
        ClientCommand::Nack(args) => subscribe::pull::nack(args, &client, global, console).await,
        ClientCommand::Seek(args) => {
            let command = subscription::SubscriptionCommand::Seek(args);
            subscription::run(command, &client, global, console).await
        }
        ClientCommand::Drain(args) => node::drain(args, &client, global, console).await,
        ClientCommand::Decommission(args) => node::decommission(args, &client, global, console).await,
        ClientCommand::Status(args) => status::run(args, &client, global, console).await,
        ClientCommand::Upgrade(command) => upgrade::run(command, &client, global, console).await,
    }
}
