//! `meridian namespace`.

use clap::{Args, Subcommand, ValueEnum};
use meridian_model::name::DEFAULT;
use meridian_sdk::admin::{NamespacePolicyInfo, NamespaceRegionsInfo};
use meridian_sdk::{BacklogPolicy, Client, Region, RegionSet};
use serde_json::{Value, json};

use crate::geo::region;
use crate::topic::DeliveryArgs;
use crate::{Console, Failure, GlobalArgs, units};

/// The subcommands of `namespace`.
#[derive(Clone, Debug, Subcommand)]
pub enum NamespaceCommand {
    /// Create a namespace
    Create {
        /// NAMESPACE or TENANT/NAMESPACE
        name: String,
    },
    /// List the namespaces of a tenant
    List {
        /// Tenant name
        #[arg(long, default_value = DEFAULT)]
        tenant: String,
    },
    /// Show or set the regions that a namespace replicates to and is allowed in
    Regions {
        /// NAMESPACE or TENANT/NAMESPACE
        name: String,
        /// Regions to replicate to, including this one; name only this region to keep messages local
        #[arg(long, value_name = "R,R", value_delimiter = ',', value_parser = region)]
        regions: Vec<Region>,
        /// Regions that may store its messages (data residency) [default: unchanged; initially any region]
        #[arg(long, value_name = "R,R", value_delimiter = ',', value_parser = region, requires = "regions")]
        allowed: Vec<Region>,
        /// Allow its messages in any region again
        #[arg(long, requires = "regions", conflicts_with = "allowed")]
        allowed_anywhere: bool,
    },
    /// Show or set the defaults for a namespace's topics; a topic's own settings take precedence
    Policy {
        /// NAMESPACE or TENANT/NAMESPACE
        name: String,
        #[command(flatten)]
        policy: PolicyArgs,
    },
    /// Delete an empty namespace
    Delete {
        /// NAMESPACE or TENANT/NAMESPACE
        name: String,
    },
}

/// Policy options. Omitted options keep their current value.
#[derive(Clone, Debug, Args)]
pub struct PolicyArgs {
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// What retention does with messages that a durable subscription has not settled
    #[arg(long, value_enum)]
    backlog: Option<Backlog>,
    /// Delete subscriptions that have had no consumer for this long, such as 30d, or none for never. Applies in this
    /// region only, to subscriptions without their own --idle
    #[arg(long, value_name = "DURATION", value_parser = units::age)]
    subscription_idle: Option<units::Bound>,
}

/// The backlog policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Backlog {
    /// Keep the messages until they are settled
    Hold,
    /// Remove the messages and record the loss
    Drop,
}

pub(crate) async fn run(
    command: NamespaceCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let (human, json) = match command {
        NamespaceCommand::Create { name } => {
            let (tenant, namespace) = split(&name);
            let control_index = admin.create_namespace(tenant, namespace).await?;
            let json = json!({ "tenant": tenant, "namespace": namespace, "control_index": control_index });
            (format!("created namespace {tenant}/{namespace}"), json)
        }
        NamespaceCommand::Delete { name } => {
            let (tenant, namespace) = split(&name);
            let control_index = admin.delete_namespace(tenant, namespace).await?;
            let json = json!({ "tenant": tenant, "namespace": namespace, "control_index": control_index });
            (format!("deleted namespace {tenant}/{namespace}"), json)
        }
        NamespaceCommand::List { tenant } => {
            let namespaces = admin.list_namespaces(&tenant).await?;
            (namespaces.join("\n"), json!({ "tenant": tenant, "namespaces": namespaces }))
        }
        NamespaceCommand::Regions { name, regions, allowed, allowed_anywhere } => {
            let (tenant, namespace) = split(&name);
            let allowed = match allowed_anywhere {
                true => Some(RegionSet::Everywhere),
                false => Some(RegionSet::only(&allowed)).filter(|_| !allowed.is_empty()),
            };
            let (info, pending) = match regions.is_empty() {
                true => (admin.get_namespace_regions(tenant, namespace).await?, 0),
                false => {
                    let set =
                        admin.set_namespace_regions(tenant, namespace, &regions, allowed.as_ref(), None);
                    set.await?
                }
            };
            if pending > 0 {
                let text = format!(
                    "{pending} partitions of namespace {tenant}/{namespace} have not applied the change yet; \
                     the previous regions apply to messages that they store until then"
                );
                console.warn(global.output, &text);
            }
            let mut json = regions_json(&info);
            json["pending_partitions"] = pending.into();
            (describe(&info), json)
        }
        NamespaceCommand::Policy { name, policy } => {
            let PolicyArgs { delivery, backlog, subscription_idle } = policy;
            let (tenant, namespace) = split(&name);
            let backlog = backlog.map(|backlog| match backlog {
                Backlog::Hold => BacklogPolicy::Hold,
                Backlog::Drop => BacklogPolicy::Drop,
            });
            let before = admin.get_namespace_policy(tenant, namespace).await?;
            let info = match backlog.is_none() && delivery.is_empty() {
                true => before,
                false => {
                    let (delivery, etag) = (delivery.apply(before.delivery), Some(before.etag.as_str()));
                    admin.set_namespace_policy(tenant, namespace, Some(delivery), backlog, etag).await?
                }
            };
            let info = match subscription_idle {
                Some(idle) => admin.set_subscription_idle(tenant, namespace, idle.0).await?,
                None => info,
            };
            (describe_policy(&info), policy_json(&info))
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

fn describe_policy(info: &NamespacePolicyInfo) -> String {
    let delay = info.delivery.delay_ms_max.map_or("7days".into(), units::human_age);
    let ttl = info.delivery.ttl_ms.map_or("none".into(), units::human_age);
    let backlog = match info.backlog {
        BacklogPolicy::Hold => "kept until settled",
        BacklogPolicy::Drop => "dropped by retention",
    };
    let name = format!("{}/{}", info.tenant, info.namespace);
    let idle = info.subscription_idle_ms_max.map(units::human_age);
    let idle = idle.map(|idle| format!(", subscriptions deleted after {idle} without a consumer"));
    let idle = idle.unwrap_or_default();
    format!("namespace {name}: maximum delay {delay}, TTL {ttl}, backlog {backlog}{idle}")
}

fn policy_json(info: &NamespacePolicyInfo) -> Value {
    let backlog = match info.backlog {
        BacklogPolicy::Hold => "hold",
        BacklogPolicy::Drop => "drop",
    };
    json!({
        "tenant": info.tenant,
        "namespace": info.namespace,
        "delivery": { "delay_ms_max": info.delivery.delay_ms_max, "ttl_ms": info.delivery.ttl_ms },
        "backlog": backlog,
        "subscription_idle_ms_max": info.subscription_idle_ms_max,
        "etag": info.etag,
    })
}

fn describe(info: &NamespaceRegionsInfo) -> String {
    let name = format!("{}/{}", info.tenant, info.namespace);
    let allowed = match &info.allowed {
        RegionSet::Everywhere => "any region".into(),
        RegionSet::Only(only) => join(only),
    };
    match info.regions.is_empty() {
        true => format!("namespace {name} is not replicated to other regions"),
        false => format!("namespace {name} replicates to {}; allowed in {allowed}", join(&info.regions)),
    }
}

fn join<'a>(regions: impl IntoIterator<Item = &'a Region>) -> String {
    regions.into_iter().map(Region::name).collect::<Vec<_>>().join(",")
}

fn regions_json(info: &NamespaceRegionsInfo) -> Value {
    let allowed = match &info.allowed {
        RegionSet::Everywhere => None,
        RegionSet::Only(only) => Some(only.iter().map(Region::name).collect::<Vec<_>>()),
    };
    json!({
        "tenant": info.tenant,
        "namespace": info.namespace,
        "regions": info.regions.iter().map(Region::name).collect::<Vec<_>>(),
        "allowed": allowed,
        "etag": info.etag,
    })
}

fn split(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or((DEFAULT, name))
}
