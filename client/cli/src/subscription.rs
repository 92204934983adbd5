//! `meridian subscription`.

mod lag;
mod print;

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use meridian_sdk::admin::{NewSubscription, SubscriptionSettings};
use meridian_sdk::{Backoff, Client, Start, SubscriptionKind};
use serde_json::{Value, json};

use crate::table::list;
use crate::{Console, Failure, GlobalArgs, units};

/// The subcommands of `subscription`. A topic is TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC.
#[derive(Clone, Debug, Subcommand)]
pub enum SubscriptionCommand {
    /// Create a subscription
    Create {
        /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
        topic: String,
        /// Subscription name
        name: String,
        /// How messages are distributed among consumers; cannot be changed later
        #[arg(long, value_enum, default_value_t = Kind::Shared)]
        kind: Kind,
        /// Start position: earliest, latest, a time such as 2026-01-31T12:00:00Z, an age such as -1h, or an offset if
        /// the topic has one partition
        #[arg(long, default_value = "latest", value_parser = units::start, allow_hyphen_values = true)]
        from: Start,
        /// Create it in every region that the namespace replicates to. Acks are replicated, and consumers are active in
        /// one region at a time
        #[arg(long)]
        replicated: bool,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// List the subscriptions of a topic
    List {
        /// Topic name
        topic: String,
    },
    /// Show a subscription's settings and its state in each partition
    Describe {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
    },
    /// Show a subscription's backlog in messages and bytes
    Lag(lag::LagArgs),
    /// Change the settings of a subscription
    Update {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// Delete a subscription and its ack state; a new one with the same name starts afresh
    Delete {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
    },
    /// Move a subscription to another position; all messages from there on are delivered again
    Seek(SeekArgs),
    /// Make a replicated subscription active in this region, which disconnects the other region's consumers
    Takeover {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
    },
    /// Ack the next messages of a partition without delivering them
    Skip {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
        /// Partition number
        #[arg(long)]
        partition: u32,
        /// Number of messages to skip
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        messages: u64,
    },
    /// Skip the whole backlog and continue after the newest message
    Clear {
        /// Topic name
        topic: String,
        /// Subscription name
        name: String,
        /// Clear only this partition
        #[arg(long)]
        partition: Option<u32>,
    },
}

/// Options of `seek`.
#[derive(Clone, Debug, Args)]
pub struct SeekArgs {
    /// Topic name
    topic: String,
    /// Subscription name
    name: String,
    /// New position: earliest, latest, a time such as 2026-01-31T12:00:00Z, an age such as -1h, or an offset (for a
    /// single partition)
    #[arg(long, value_parser = units::start, allow_hyphen_values = true)]
    to: Start,
    /// Seek only in this partition
    #[arg(long)]
    partition: Option<u32>,
}

/// A subscription kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// One consumer gets all messages; a second consumer is rejected
    Exclusive,
    /// One active consumer per partition; the others stand by
    Failover,
    /// Each message goes to one of the consumers
    Shared,
    /// All messages with the same key go to the same consumer
    KeyShared,
}

impl From<Kind> for SubscriptionKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Exclusive => SubscriptionKind::Exclusive,
            Kind::Failover => SubscriptionKind::Failover,
            Kind::Shared => SubscriptionKind::Shared,
            Kind::KeyShared => SubscriptionKind::KeyShared,
        }
    }
}

/// How the redelivery backoff grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Growth {
    /// Add the initial backoff with each attempt
    Linear,
    /// Double with each attempt
    Exponential,
}

/// The maximum number of attempts. `None` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attempts(Option<u32>);

fn attempts(text: &str) -> Result<Attempts, String> {
    match text {
        "none" => Ok(Attempts(None)),
        text => match text.parse() {
            Ok(most @ 1..) => Ok(Attempts(Some(most))),
            _ => Err("use a number of at least 1, or none for unlimited attempts".into()),
        },
    }
}

/// Subscription settings. Omitted options keep their current value, or the default in a new subscription.
#[derive(Clone, Debug, Args)]
pub struct SettingsArgs {
    /// How long a consumer may hold a message before it is redelivered, such as 30s
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    lease: Option<Duration>,
    /// Initial backoff before a failed message is redelivered, such as 1s
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    backoff: Option<Duration>,
    /// Maximum backoff, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    backoff_max: Option<Duration>,
    /// How the backoff grows with each attempt
    #[arg(long, value_enum)]
    backoff_growth: Option<Growth>,
    /// Dead-letter a message after this many failed attempts, or none for unlimited attempts
    #[arg(long, value_name = "NUMBER", value_parser = attempts)]
    attempts: Option<Attempts>,
    /// Topic that receives messages after their last attempt, or none
    #[arg(long, value_name = "TOPIC")]
    dead_letter: Option<String>,
    /// Retry topic, where a message gets the same number of attempts again before it is dead-lettered, or none
    #[arg(long, value_name = "TOPIC")]
    retry: Option<String>,
    /// Whether the subscription holds back retention; a non-durable one is deleted soon after its last consumer leaves
    #[arg(long, value_name = "BOOL")]
    durable: Option<bool>,
    /// Delete the subscription after this long without a consumer, such as 7d, or none for never
    #[arg(long, value_name = "DURATION", value_parser = units::age)]
    idle: Option<units::Bound>,
}

impl SettingsArgs {
    fn apply(self, mut settings: SubscriptionSettings) -> SubscriptionSettings {
        let rules = &mut settings.rules;
        let ms = |duration: Duration| duration.as_millis() as u64;
        rules.lease_ms = self.lease.map_or(rules.lease_ms, ms);
        let (growth, first, most) = match rules.backoff {
            Backoff::Linear { step_ms, max_ms } => (Growth::Linear, step_ms, max_ms),
            Backoff::Exponential { first_ms, max_ms } => (Growth::Exponential, first_ms, max_ms),
        };
        let (first, most) = (self.backoff.map_or(first, ms), self.backoff_max.map_or(most, ms));
        rules.backoff = match self.backoff_growth.unwrap_or(growth) {
            Growth::Linear => Backoff::Linear { step_ms: first, max_ms: most },
            Growth::Exponential => Backoff::Exponential { first_ms: first, max_ms: most },
        };
        rules.attempts_max = self.attempts.map_or(rules.attempts_max, |attempts| attempts.0);
        let topic = |option: Option<String>, before: Option<String>| match option {
            None => before,
            Some(none) if none == "none" => None,
            topic => topic,
        };
        settings.dead_letter_topic = topic(self.dead_letter, settings.dead_letter_topic);
        settings.retry_topic = topic(self.retry, settings.retry_topic);
        settings.durable = self.durable.unwrap_or(settings.durable);
        settings.idle_ms_max = self.idle.map_or(settings.idle_ms_max, |bound| bound.0);
        settings
    }
}

pub(crate) async fn run(
    command: SubscriptionCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let (human, json) = match command {
        SubscriptionCommand::Lag(args) => return lag::run(args, client, global, console).await,
        SubscriptionCommand::Create { topic, name, kind, from, replicated, settings } => {
            let mut defaults = SubscriptionSettings { replicated, ..SubscriptionSettings::default() };
            defaults.rules.kind = kind.into();
            let subject = label(&topic, &name);
            let new = NewSubscription { topic, name, settings: settings.apply(defaults), start: from };
            let created = admin.create_subscription(new).await?;
            warn_pending(&subject, &created.pending_partitions, "have not created it yet", global, console);
            (print::created(&created), print::changed_json(&created))
        }
        SubscriptionCommand::List { topic } => {
            let found = admin.list_subscriptions(&topic).await?;
            let json = json!({ "subscriptions": found.iter().map(print::to_json).collect::<Vec<_>>() });
            (print::table(&topic, &found), json)
        }
        SubscriptionCommand::Describe { topic, name } => {
            let found = admin.get_subscription(&topic, &name).await?;
            (print::describe(&found), print::describe_json(&found))
        }
        SubscriptionCommand::Update { topic, name, settings } => {
            let before = admin.get_subscription(&topic, &name).await?.subscription;
            let settings = settings.apply(before.settings);
            let changed = admin.update_subscription(&topic, &name, &settings, Some(&before.etag)).await?;
            let problem = "have not applied the change yet";
            warn_pending(&label(&topic, &name), &changed.pending_partitions, problem, global, console);
            (print::settings(&changed.subscription), print::changed_json(&changed))
        }
        SubscriptionCommand::Delete { topic, name } => {
            let deleted = admin.delete_subscription(&topic, &name, None).await?;
            let problem = "have not deleted it yet, but will";
            warn_pending(&label(&topic, &name), &deleted.pending_partitions, problem, global, console);
            let json = json!({
                "topic": topic,
                "subscription": name,
                "control_index": deleted.control_index,
                "pending_partitions": deleted.pending_partitions,
            });
            (format!("deleted subscription {name} of {topic}"), json)
        }
        SubscriptionCommand::Takeover { topic, name } => {
            let taken = admin.take_over_subscription(&topic, &name).await?;
            let why = "have no leader and stay active in the other region, so repeat the command";
            warn_pending(&label(&topic, &name), &taken.pending_partitions, why, global, console);
            let json = json!({
                "topic": topic,
                "subscription": name,
                "epoch": taken.epoch,
                "pending_partitions": taken.pending_partitions,
            });
            (format!("subscription {name} of {topic} is active in this region, epoch {}", taken.epoch), json)
        }
        moving => moved(moving, client).await?,
    };
    Ok(console.result(global.output, &human, &json)?)
}

/// Runs `seek`, `skip` or `clear`.
async fn moved(command: SubscriptionCommand, client: &Client) -> Result<(String, Value), Failure> {
    let admin = client.admin();
    let moved = match command {
        SubscriptionCommand::Seek(SeekArgs { topic, name, to, partition }) => {
            admin.seek_subscription(&topic, &name, partition, to).await?
        }
        SubscriptionCommand::Skip { topic, name, partition, messages } => {
            vec![admin.skip_messages(&topic, &name, partition, messages).await?]
        }
        SubscriptionCommand::Clear { topic, name, partition } => {
            admin.clear_backlog(&topic, &name, partition).await?
        }
        _ => Vec::new(),
    };
    Ok((print::moved(&moved), print::moved_json(&moved)))
}

/// Names a subscription in a warning.
fn label(topic: &str, name: &str) -> String {
    format!("subscription {name} of {topic}")
}

fn warn_pending(subject: &str, partitions: &[u32], what: &str, global: &GlobalArgs, console: &mut Console) {
    if !partitions.is_empty() {
        let numbers = list(partitions.iter().map(|p| u64::from(*p)));
        let text = format!("{subject}: partitions {numbers} {what}; see `meridian subscription describe`");
        console.warn(global.output, &text);
    }
}
