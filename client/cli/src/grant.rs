//! `meridian grant`, `revoke`, `grants` and `whoami`.

use clap::{Args, ValueEnum};
use meridian_model::access::{Principal, Resource, TOKEN_PREFIX};
use meridian_sdk::admin::GrantInfo;
use meridian_sdk::{Action, Client};
use serde_json::{Value, json};

use crate::table::render;
use crate::{Console, Failure, GlobalArgs};

/// The resource that stands for the whole cluster.
pub(crate) const CLUSTER: &str = "*";

/// Options of `grant` and `revoke`.
#[derive(Clone, Debug, Args)]
pub struct GrantArgs {
    /// TENANT/NAME or NAME for the holders of API tokens, jwt:SUBJECT, or cert:NAME
    #[arg(value_parser = principal)]
    principal: String,
    /// What is allowed
    #[arg(value_enum)]
    action: ActionArg,
    /// TENANT, TENANT/NAMESPACE, TENANT/NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC/SUBSCRIPTION, with everything in it
    #[arg(value_parser = resource, required_unless_present = "cluster", conflicts_with = "cluster")]
    resource: Option<String>,
    /// The whole cluster instead of a resource
    #[arg(long)]
    cluster: bool,
}

/// Options of `grants`.
#[derive(Clone, Debug, Args)]
pub struct GrantsArgs {
    /// List only the grants on this tenant, namespace, topic or subscription and on everything in it
    #[arg(value_parser = resource)]
    resource: Option<String>,
}

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ActionArg {
    /// Publish messages
    Produce,
    /// Read and consume messages
    Consume,
    /// Create, change and delete resources and manage their grants; includes the other actions
    Administer,
}

impl GrantArgs {
    fn action(&self) -> Action {
        match self.action {
            ActionArg::Produce => Action::Produce,
            ActionArg::Consume => Action::Consume,
            ActionArg::Administer => Action::Administer,
        }
    }

    fn resource(&self) -> &str {
        self.resource.as_deref().filter(|_| !self.cluster).unwrap_or(CLUSTER)
    }

    /// Such as `produce on acme/prod`.
    fn permission(&self) -> String {
        format!("{} on {}", self.action(), describe(self.resource()))
    }

    fn json(&self, control_index: u64) -> Value {
        json!({
            "principal": self.principal,
            "action": self.action().name(),
            "resource": self.resource(),
            "control_index": control_index,
        })
    }
}

/// Parses a principal into its full form. A secret is refused, because principals appear in listings and audit events.
pub(crate) fn principal(text: &str) -> Result<String, String> {
    let is_secret = |digits: &str| digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if text.strip_prefix(TOKEN_PREFIX).is_some_and(is_secret) {
        return Err("this is a token's secret; give the name of its principal, such as acme/alice".into());
    }
    text.parse::<Principal>().map(|principal| principal.to_string()).map_err(|error| error.why)
}

/// Validates a resource.
pub(crate) fn resource(text: &str) -> Result<String, String> {
    text.parse::<Resource>().map(|resource| resource.to_string()).map_err(|error| error.why)
}

fn describe(resource: &str) -> &str {
    if resource == CLUSTER { "the cluster" } else { resource }
}

pub(crate) async fn grant(
    args: GrantArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let control_index = client.admin().grant(&args.principal, args.action(), args.resource()).await?;
    let human = format!("granted {} to {}", args.permission(), args.principal);
    Ok(console.result(global.output, &human, &args.json(control_index))?)
}

pub(crate) async fn revoke(
    args: GrantArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let control_index = client.admin().revoke(&args.principal, args.action(), args.resource()).await?;
    let human = format!("revoked {} from {}", args.permission(), args.principal);
    Ok(console.result(global.output, &human, &args.json(control_index))?)
}

pub(crate) async fn list(
    args: GrantsArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let grants = client.admin().grants(args.resource.as_deref()).await?;
    let human = match grants.is_empty() {
        true => "no grants; add one with `meridian grant PRINCIPAL ACTION RESOURCE`".into(),
        false => table(&grants),
    };
    Ok(console.result(global.output, &human, &json!({ "grants": to_json(&grants) }))?)
}

pub(crate) async fn whoami(
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let caller = client.admin().caller().await?;
    let mut human = match (&caller.principal, caller.cluster_administrator) {
        (None, _) => "authentication is off: every caller may do everything".to_string(),
        (Some(principal), true) => format!("{principal}, a cluster administrator"),
        (Some(principal), false) if caller.grants.is_empty() => format!("{principal}, without grants"),
        (Some(principal), false) => principal.clone(),
    };
    if !caller.grants.is_empty() {
        human += &format!("\n\n{}", table(&caller.grants));
    }
    let json = json!({
        "principal": caller.principal,
        "cluster_administrator": caller.cluster_administrator,
        "grants": to_json(&caller.grants),
    });
    Ok(console.result(global.output, &human, &json)?)
}

fn table(grants: &[GrantInfo]) -> String {
    let rows = grants.iter().map(|grant| {
        vec![grant.principal.clone(), grant.action.to_string(), describe(&grant.resource).to_string()]
    });
    render(&["PRINCIPAL", "ACTION", "RESOURCE"], &rows.collect::<Vec<_>>())
}

fn to_json(grants: &[GrantInfo]) -> Value {
    grants.iter().map(grant_json).collect()
}

fn grant_json(grant: &GrantInfo) -> Value {
    json!({ "principal": grant.principal, "action": grant.action.name(), "resource": grant.resource })
}
