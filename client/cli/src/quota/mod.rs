//! `meridian quota`.

mod limits;

use bytesize::ByteSize;
use clap::{Args, Subcommand, ValueEnum};
use meridian_sdk::admin::QuotaInfo;
use meridian_sdk::{Admin, Client, Error, QuotaChanges, QuotaKind, QuotaScope, Reason};
use serde_json::{Value, json};

use crate::grant::{CLUSTER, resource};
use crate::table::{optional, render};
use crate::{Console, Failure, GlobalArgs, units};
use limits::LimitArgs;

/// The subcommands of `quota`.
#[derive(Clone, Debug, Subcommand)]
pub enum QuotaCommand {
    /// Set limits for the whole cluster. A rate slows clients down; the other limits refuse requests
    Set(Box<SetArgs>),
    /// Remove limits
    #[command(override_usage = "meridian quota unset <RESOURCE|--defaults> <QUOTA>...")]
    Unset {
        /// The resource, unless --defaults is given, and then the quotas, such as publish-bytes
        #[arg(required = true, value_name = "RESOURCE QUOTA")]
        words: Vec<String>,
        /// Change the defaults for new tenants
        #[arg(long)]
        defaults: bool,
    },
    /// Show the usage beside each limit, and where the limit comes from
    Show(Target),
}

/// Options of `quota set`.
#[derive(Clone, Debug, Args)]
pub struct SetArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    limits: LimitArgs,
    /// Where the rates apply [default: a rate's current scope, or else region]
    #[arg(long, value_enum)]
    scope: Option<ScopeArg>,
}

/// The resource that has the quotas.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Target {
    /// TENANT, TENANT/NAMESPACE or TENANT/NAMESPACE/TOPIC
    #[arg(value_parser = resource)]
    resource: Option<String>,
    /// The defaults for new tenants instead of a resource
    #[arg(long)]
    defaults: bool,
}

impl Target {
    fn resource(&self) -> &str {
        self.resource.as_deref().filter(|_| !self.defaults).unwrap_or(CLUSTER)
    }
}

/// Where a rate applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ScopeArg {
    /// In each of the tenant's regions separately
    Region,
    /// To all of its regions together
    Global,
}

pub(crate) async fn run(
    command: QuotaCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let (human, json) = match command {
        QuotaCommand::Set(args) => {
            let (result, resource) = (set(&args, &admin).await?, args.target.resource());
            if is_missing(resource, &admin).await {
                console.warn(
                    global.output,
                    &format!("{resource} does not exist; the quotas apply once it does"),
                );
            }
            result
        }
        QuotaCommand::Unset { words, defaults } => unset(&words, defaults, &admin).await?,
        QuotaCommand::Show(target) => {
            let quotas = admin.quotas(target.resource()).await?;
            let rows: Vec<Value> = quotas.iter().map(to_json).collect();
            (table(&quotas), json!({ "resource": target.resource(), "quotas": rows }))
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

async fn set(args: &SetArgs, admin: &Admin) -> Result<(String, Value), Error> {
    let (resource, given) = (args.target.resource(), args.limits.given());
    let global = match args.scope {
        Some(ScopeArg::Global) => given.iter().map(|(kind, _)| *kind).collect(),
        None if given.iter().any(|(kind, _)| kind.is_rate()) => global_rates(resource, admin).await?,
        Some(ScopeArg::Region) | None => Vec::new(),
    };
    let (mut changes, mut texts, mut limits) = (QuotaChanges::new(), Vec::new(), json!({}));
    for (kind, limit) in given {
        let is_global = global.contains(&kind);
        if is_global && !kind.is_rate() {
            let message = format!("only rates can be global; set --{kind} in a separate command");
            return Err(Error::Invalid { field: "--scope", message });
        }
        changes = if is_global { changes.set_global(kind, limit) } else { changes.set(kind, limit) };
        let (scope, together) =
            if is_global { ("global", " in all regions together") } else { ("region", "") };
        texts.push(format!("{kind} {}{together}", amount(kind, limit, Some(limit))));
        limits[kind.name()] = json!({ "limit": limit, "scope": scope });
    }
    let control_index = admin.set_quotas(resource, changes).await?;
    let human = format!("set the quotas of {}: {}", describe(resource), texts.join(", "));
    Ok((human, json!({ "resource": resource, "set": limits, "control_index": control_index })))
}

/// The rates of the resource that have a global limit now.
async fn global_rates(resource: &str, admin: &Admin) -> Result<Vec<QuotaKind>, Error> {
    let quotas = admin.quotas(resource).await?.into_iter();
    let global = quotas.filter(|quota| quota.resource == resource && quota.scope == QuotaScope::Global);
    Ok(global.map(|quota| quota.kind).collect())
}

/// Whether the resource is a namespace or topic that is known not to exist.
async fn is_missing(resource: &str, admin: &Admin) -> bool {
    match resource.split('/').collect::<Vec<_>>()[..] {
        [tenant, namespace] => {
            admin.list_namespaces(tenant).await.is_ok_and(|names| names.iter().all(|name| name != namespace))
        }
        [_, _, _] => {
            admin.get_topic(resource).await.is_err_and(|error| error.refusal() == Some(Reason::NotFound))
        }
        _ => false,
    }
}

async fn unset(words: &[String], defaults: bool, admin: &Admin) -> Result<(String, Value), Error> {
    let (resource, names) = match words.split_first() {
        Some((resource, names)) if !defaults => (resource.as_str(), names),
        _ => (CLUSTER, words),
    };
    if names.is_empty() {
        let message = "give a resource or --defaults, and then the quotas, such as publish-bytes".into();
        return Err(Error::Invalid { field: "quota", message });
    }
    let mut changes = QuotaChanges::new();
    for name in names {
        changes = changes.remove(name.parse::<QuotaKind>()?);
    }
    let control_index = admin.set_quotas(resource, changes).await?;
    let human = format!("removed quotas of {}: {}", describe(resource), names.join(", "));
    Ok((human, json!({ "resource": resource, "removed": names, "control_index": control_index })))
}

fn describe(resource: &str) -> &str {
    if resource == CLUSTER { "new tenants" } else { resource }
}

/// Formats a limit or a usage. Sizes are in decimal units if the limit was evidently given in them.
fn amount(kind: QuotaKind, value: u64, limit: Option<u64>) -> String {
    let number = match kind.is_bytes() {
        true if limit.is_some_and(|limit| limit.is_multiple_of(1_000)) => {
            ByteSize::b(value).display().si().to_string()
        }
        true => units::human_bytes(value),
        false => value.to_string(),
    };
    if kind.is_rate() { format!("{number}/s") } else { number }
}

fn table(quotas: &[QuotaInfo]) -> String {
    let rows = quotas.iter().map(|quota| {
        let text = |value: u64| amount(quota.kind, value, quota.limit);
        let scope = match quota.region_limit {
            Some(part) => format!("{} ({} here)", quota.scope, text(part)),
            None => quota.scope.to_string(),
        };
        vec![
            quota.kind.to_string(),
            describe(&quota.resource).to_string(),
            optional(quota.usage.map(text)),
            optional(quota.limit.map(text)),
            optional(quota.limit.map(|_| scope)),
            optional(quota.source),
        ]
    });
    render(&["QUOTA", "RESOURCE", "USAGE", "LIMIT", "SCOPE", "SOURCE"], &rows.collect::<Vec<_>>())
}

fn to_json(quota: &QuotaInfo) -> Value {
    json!({
        "quota": quota.kind.name(),
        "resource": quota.resource,
        "usage": quota.usage,
        "limit": quota.limit,
        "scope": quota.limit.map(|_| quota.scope.name()),
        "source": quota.source.map(|source| source.name()),
        "region_limit": quota.region_limit,
    })
}
