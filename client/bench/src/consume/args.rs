//! The options of `bench consume`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use meridian_cli::units::period;
use meridian_sdk::SubscriptionKind;
use meridian_sdk::consumer::Kind;
use serde::Serialize;

use crate::units::{self, Rate};

/// Options of `bench consume`.
#[derive(Clone, Debug, Args)]
pub struct ConsumeArgs {
    /// Topic to create for the run and delete afterwards [default: a generated name]
    #[arg(long)]
    pub(super) topic: Option<String>,
    /// Consume from these nodes (comma-separated) of another region that the default namespace replicates to
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(super) there: Vec<String>,
    /// Number of partitions
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) partitions: u32,
    /// Replicas per partition; 0 means 3, or the number of nodes if fewer
    #[arg(long, default_value_t = 0)]
    pub(super) replication: u32,
    /// Number of subscriptions; each receives every message
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) subscriptions: u32,
    /// Number of consumers per subscription
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) consumers: u32,
    /// Subscription kind
    #[arg(long, value_enum, default_value_t = KindArg::Shared)]
    pub(super) kind: KindArg,
    /// Whether to ack each message individually or cumulatively
    #[arg(long, value_enum, default_value_t = AckArg::Individual)]
    pub(super) ack: AckArg,
    /// Deliver whole batches (exclusive and failover subscriptions only)
    #[arg(long)]
    pub(super) batches: bool,
    /// Size of each consumer's receive queue, in messages [default: the SDK's default]
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) queue: Option<u64>,
    /// Size of each consumer's receive queue, in bytes [default: the SDK's default]
    #[arg(long, value_name = "BYTES", value_parser = units::size)]
    pub(super) queue_bytes: Option<usize>,
    /// Number of concurrent producers
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) producers: u32,
    /// Size of each incompressible message
    #[arg(long, default_value = "1KiB", value_name = "BYTES", value_parser = units::size)]
    pub(super) size: usize,
    /// Give each message one of this many keys at random
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) keys: Option<u32>,
    /// Total messages per second, or max
    #[arg(long, default_value = "max", value_parser = units::rate)]
    pub(super) rate: Rate,
    /// With --rate max: how many messages producers may be ahead of the slowest subscription [default: no limit]
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) ahead: Option<u64>,
    /// First publish this many messages as the backlog of an extra subscription with a stalled consumer
    #[arg(long, default_value_t = 0, value_name = "MESSAGES")]
    pub(super) backlog: u64,
    /// First publish this many messages that no subscription consumes, as a baseline for --backlog
    #[arg(long, default_value_t = 0, value_name = "MESSAGES", conflicts_with = "backlog")]
    pub(super) before: u64,
    /// Maximum unacked bytes per producer
    #[arg(long, default_value = "32MiB", value_name = "BYTES", value_parser = units::size)]
    pub(super) buffer: usize,
    /// Maximum batch size
    #[arg(long, default_value = "512KiB", value_name = "BYTES", value_parser = units::size)]
    pub(super) batch: usize,
    /// How long a batch waits for more messages before it is sent
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = period)]
    pub(super) linger: Duration,
    /// Warm-up time before the measurement starts
    #[arg(long, default_value = "3s", value_name = "DURATION", value_parser = period)]
    pub(super) warm_up: Duration,
    /// Length of the measurement
    #[arg(long, default_value = "15s", value_name = "DURATION", value_parser = period)]
    pub(super) duration: Duration,
    /// How long to wait after the run for all messages to be received and settled
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = period)]
    pub(super) settle: Duration,
    /// Do not delete the topic
    #[arg(long)]
    pub(super) keep: bool,
    /// Seed for the random messages
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
}

/// A subscription kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum KindArg {
    Exclusive,
    Failover,
    Shared,
    KeyShared,
}

impl KindArg {
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Exclusive => Kind::Exclusive,
            Self::Failover => Kind::Failover,
            Self::Shared => Kind::Shared,
            Self::KeyShared => Kind::KeyShared,
        }
    }

    /// The kind as the admin API represents it.
    pub(super) fn created(self) -> SubscriptionKind {
        match self {
            Self::Exclusive => SubscriptionKind::Exclusive,
            Self::Failover => SubscriptionKind::Failover,
            Self::Shared => SubscriptionKind::Shared,
            Self::KeyShared => SubscriptionKind::KeyShared,
        }
    }
}

/// How messages are acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum AckArg {
    Individual,
    Cumulative,
}
