//! `meridian topic`.

mod peek;

use clap::{Args, Subcommand};
use meridian_sdk::admin::{NewTopic, TopicInfo};
use meridian_sdk::{Client, DeliveryPolicy, Retention};
use serde_json::{Value, json};

use crate::table::{list, optional, render};
use crate::{Console, Failure, GlobalArgs, units};

/// The subcommands of `topic`. A name is TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC.
#[derive(Clone, Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic
    Create {
        /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
        name: String,
        /// Number of partitions
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        partitions: u32,
        /// Replicas per partition [default: 3, or the number of nodes if fewer]
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        replication: Option<u32>,
        #[command(flatten)]
        retention: RetentionArgs,
        #[command(flatten)]
        delivery: DeliveryArgs,
    },
    /// List the topics of a tenant
    List {
        /// Tenant name [default: default]
        #[arg(long, default_value = "")]
        tenant: String,
        /// List only this namespace
        #[arg(long, default_value = "")]
        namespace: String,
    },
    /// Show a topic's settings and the leader and replicas of each partition
    Describe {
        /// Topic name
        name: String,
    },
    /// Change a topic's retention, maximum delay or TTL
    Update {
        /// Topic name
        name: String,
        #[command(flatten)]
        retention: RetentionArgs,
        #[command(flatten)]
        delivery: DeliveryArgs,
    },
    /// Delete a topic with all its messages
    Delete {
        /// Topic name
        name: String,
    },
    /// Show the next messages of a topic or subscription without consuming them
    Peek(peek::PeekArgs),
    /// Add partitions. Keys may move to another partition, so per-key order is not kept across the change
    AddPartitions {
        /// Topic name
        name: String,
        /// New total number of partitions
        #[arg(long)]
        total: u32,
    },
}

/// Retention options. Omitted options keep their current value; a new topic keeps everything.
#[derive(Clone, Debug, Args)]
pub struct RetentionArgs {
    /// Remove messages older than this, such as 7d, or none for no limit
    #[arg(long, value_name = "AGE", value_parser = units::age)]
    retention_age: Option<units::Bound>,
    /// Remove the oldest messages when a partition exceeds this size, such as 10GiB, or none for no limit
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    retention_bytes: Option<units::Bound>,
}

impl RetentionArgs {
    fn apply(&self, before: Retention) -> Retention {
        Retention {
            age_ms: self.retention_age.map_or(before.age_ms, |bound| bound.0),
            bytes: self.retention_bytes.map_or(before.bytes, |bound| bound.0),
        }
    }
}

/// Delay and expiry options. Omitted options keep their current value.
#[derive(Clone, Debug, Args)]
pub struct DeliveryArgs {
    /// Maximum delivery delay of a message, such as 30d, or none to inherit (from the namespace, otherwise 7d)
    #[arg(long, value_name = "DURATION", value_parser = units::age)]
    delay_max: Option<units::Bound>,
    /// TTL of messages that set no expiry, such as 1h, or none to inherit (from the namespace, otherwise unlimited)
    #[arg(long, value_name = "DURATION", value_parser = units::age)]
    ttl: Option<units::Bound>,
}

impl DeliveryArgs {
    pub(crate) fn is_empty(&self) -> bool {
        self.delay_max.is_none() && self.ttl.is_none()
    }

    pub(crate) fn apply(&self, before: DeliveryPolicy) -> DeliveryPolicy {
        DeliveryPolicy {
            delay_ms_max: self.delay_max.map_or(before.delay_ms_max, |bound| bound.0),
            ttl_ms: self.ttl.map_or(before.ttl_ms, |bound| bound.0),
        }
    }
}

pub(crate) async fn run(
    command: TopicCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let (human, json) = match command {
        TopicCommand::Peek(args) => return peek::run(args, client, global, console).await,
        TopicCommand::Create { name, partitions, replication, retention, delivery } => {
            let (retention, delivery) =
                (retention.apply(Retention::default()), delivery.apply(DeliveryPolicy::default()));
            let replication = replication.unwrap_or(0);
            let topic = NewTopic { name, partitions, replication, retention, delivery };
            create(topic, client, global, console).await?
        }
        TopicCommand::List { tenant, namespace } => {
            let topics = client.admin().list_topics(&tenant, &namespace).await?;
            let json = json!({ "topics": topics.iter().map(to_json).collect::<Vec<_>>() });
            (topics_table(&topics), json)
        }
        TopicCommand::Describe { name } => {
            let topic = client.admin().get_topic(&name).await?;
            (describe(&topic), to_json(&topic))
        }
        TopicCommand::Update { name, retention, delivery } => {
            let (admin, before) = (client.admin(), client.admin().get_topic(&name).await?);
            let (retention, delivery) = (retention.apply(before.retention), delivery.apply(before.delivery));
            let changed = admin.configure_topic(&name, retention, delivery, Some(&before.etag)).await?;
            let mut json = to_json(&changed.topic);
            json["control_index"] = changed.control_index.into();
            json["pending_partitions"] = json!(changed.pending_partitions);
            let problem = "have not confirmed the change yet";
            warn_pending(&changed.topic, &changed.pending_partitions, problem, global, console);
            (describe(&changed.topic), json)
        }
        TopicCommand::Delete { name } => {
            let deleted = client.admin().delete_topic(&name).await?;
            let human = match deleted.pending {
                true => {
                    format!("deleting topic {name}: it rejects publishes and its data is being removed")
                }
                false => format!("deleted topic {name}"),
            };
            let json =
                json!({ "topic": name, "pending": deleted.pending, "control_index": deleted.control_index });
            (human, json)
        }
        TopicCommand::AddPartitions { name, total } => {
            let added = client.admin().add_partitions(&name, total).await?;
            console.warn(global.output, &added.warning);
            let mut json = to_json(&added.topic);
            json["control_index"] = added.control_index.into();
            json["warning"] = added.warning.into();
            (describe(&added.topic), json)
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

async fn create(
    topic: NewTopic,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(String, Value), Failure> {
    let created = client.admin().create_topic(topic).await?;
    warn_pending(&created.topic, &created.pending_partitions, "have no leader yet", global, console);
    let mut json = to_json(&created.topic);
    json["control_index"] = created.control_index.into();
    json["pending_partitions"] = json!(created.pending_partitions);
    let topic = &created.topic;
    let (partitions, replicas) = (topic.partitions.len(), topic.replication);
    let human = format!(
        "created topic {}: partitions {partitions}, replicas {replicas}, retention {}",
        topic.name,
        retention_text(topic)
    );
    Ok((human, json))
}

fn warn_pending(
    topic: &TopicInfo,
    partitions: &[u32],
    what: &str,
    global: &GlobalArgs,
    console: &mut Console,
) {
    if !partitions.is_empty() {
        let numbers = list(partitions.iter().map(|p| u64::from(*p)));
        let name = &topic.name;
        let text = format!("partitions {numbers} of topic {name} {what}; see `meridian topic describe`");
        console.warn(global.output, &text);
    }
}

/// Describes a topic's retention.
fn retention_text(topic: &TopicInfo) -> String {
    match (topic.retention.age_ms, topic.retention.bytes) {
        (None, None) => "unlimited".into(),
        (Some(age), None) => units::human_age(age),
        (None, Some(bytes)) => format!("{} per partition", units::human_bytes(bytes)),
        (Some(age), Some(bytes)) => {
            format!("{} and {} per partition", units::human_age(age), units::human_bytes(bytes))
        }
    }
}

/// Describes the maximum delay and the TTL in effect, if they are set.
fn delivery_text(topic: &TopicInfo) -> String {
    let delivery = &topic.delivery_in_force;
    let delay = delivery.delay_ms_max.map(|ms| format!(", maximum delay {}", units::human_age(ms)));
    let ttl = delivery.ttl_ms.map(|ms| format!(", TTL {}", units::human_age(ms)));
    format!("{}{}", delay.unwrap_or_default(), ttl.unwrap_or_default())
}

/// Renders one row per topic.
pub(crate) fn topics_table(topics: &[TopicInfo]) -> String {
    let rows = topics.iter().map(|topic| {
        let leaderless = topic.partitions.iter().filter(|partition| partition.leader.is_none()).count();
        let state = match (topic.deleting, leaderless) {
            (true, _) => "deleting".to_string(),
            (false, 0) => "ok".to_string(),
            (false, some) => format!("{some} without leader"),
        };
        let (partitions, replicas) = (topic.partitions.len().to_string(), topic.replication.to_string());
        vec![topic.name.to_string(), partitions, replicas, retention_text(topic), state]
    });
    match topics.is_empty() {
        true => "no topics; create one with `meridian topic create NAME`".into(),
        false => {
            render(&["TOPIC", "PARTITIONS", "REPLICAS", "RETENTION", "STATE"], &rows.collect::<Vec<_>>())
        }
    }
}

fn describe(topic: &TopicInfo) -> String {
    let rows = topic.partitions.iter().map(|partition| {
        vec![
            partition.partition.to_string(),
            optional(partition.leader.map(|node| node.0)),
            list(partition.replicas.iter().map(|node| node.0)),
            partition.group.0.to_string(),
            partition.log.to_string(),
        ]
    });
    let table = render(&["PARTITION", "LEADER", "REPLICAS", "GROUP", "LOG"], &rows.collect::<Vec<_>>());
    let state = if topic.deleting { ", being deleted" } else { "" };
    let (name, replicas, retention, delivery) =
        (&topic.name, topic.replication, retention_text(topic), delivery_text(topic));
    format!("topic {name}: replicas {replicas}, retention {retention}{delivery}{state}\n{table}")
}

fn delivery(policy: &DeliveryPolicy) -> Value {
    json!({ "delay_ms_max": policy.delay_ms_max, "ttl_ms": policy.ttl_ms })
}

/// A topic as JSON.
pub(crate) fn to_json(topic: &TopicInfo) -> Value {
    let partitions = topic.partitions.iter().map(|partition| {
        json!({
            "partition": partition.partition,
            "leader": partition.leader.map(|node| node.0),
            "replicas": partition.replicas.iter().map(|node| node.0).collect::<Vec<_>>(),
            "group": partition.group.0,
            "log": partition.log.to_string(),
        })
    });
    json!({
        "topic": topic.name.to_string(),
        "resource": topic.name.resource(),
        "replication": topic.replication,
        "retention": { "age_ms": topic.retention.age_ms, "bytes": topic.retention.bytes },
        "delivery": delivery(&topic.delivery),
        "delivery_in_force": delivery(&topic.delivery_in_force),
        "partitions": partitions.collect::<Vec<_>>(),
        "etag": topic.etag,
        "deleting": topic.deleting,
    })
}
