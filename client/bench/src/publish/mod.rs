//! `meridian bench publish`: generates load through the SDK and measures it on the client.

pub(crate) mod bodies;
pub(crate) mod lead;
pub(crate) mod ledger;
pub(crate) mod load;
mod quota;
mod report;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use meridian_cli::GlobalArgs;
use meridian_cli::units::period;
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, Codec, Producer, Retention};
use serde::Serialize;

use crate::units::{self, Rate};
use crate::{BenchError, table};
use bodies::Bodies;
use load::{Plan, Tally};
use report::Report;

pub(crate) const EXAMPLES: &str = "\
Examples:
  meridian bench publish                                      1 KiB messages at the maximum rate
  meridian bench publish --rate 20000 --duration 5m           a fixed rate for five minutes
  meridian bench publish --in-flight 1 --producers 1          one message at a time
  meridian bench publish --file flights.ndjson --verify       lines of a file, verified afterwards

With a fixed rate, latency is measured from a message's scheduled send time, so a stall of the cluster shows in
every message it delayed. With --rate max it is measured from the send call (service time) and depends on --buffer.
With --keys, messages are spread randomly over the partitions, whose acks arrive in any order, so the reported
latency can include waiting for earlier messages to other partitions.
A topic is created for the run and deleted afterwards.";

/// Delivery timeout of each message, unless --timeout is given.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `bench publish`.
#[derive(Clone, Debug, Args)]
pub struct PublishArgs {
    /// Topic to create for the run and delete afterwards [default: a generated name]
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
    /// Replicas per partition; 0 means 3, or the number of nodes if fewer
    #[arg(long, default_value_t = 0)]
    replication: u32,
    /// Number of concurrent producers
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1024))]
    producers: u32,
    /// Size of each random, incompressible message
    #[arg(long, default_value = "1KiB", value_name = "BYTES", value_parser = units::size)]
    size: usize,
    /// Publish the lines of this file repeatedly instead of random messages
    #[arg(long, value_name = "FILE", conflicts_with = "size")]
    file: Option<PathBuf>,
    /// Give each message one of this many keys at random, which spreads messages over all partitions
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u32).range(1..))]
    keys: Option<u32>,
    /// Compression codec [default: none for random messages, lz4 for --file]
    #[arg(long, value_enum)]
    codec: Option<CodecArg>,
    /// Total messages per second, or max
    #[arg(long, default_value = "max", value_parser = units::rate)]
    rate: Rate,
    /// Maximum unacked messages per producer [default: limited by --buffer]
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: Option<u32>,
    /// Maximum unacked bytes per producer [default: 128 KiB per partition, between 32 and 128 MiB; less under a
    /// rate quota]
    #[arg(long, value_name = "BYTES", value_parser = units::size)]
    buffer: Option<usize>,
    /// Maximum batch size
    #[arg(long, default_value = "512KiB", value_name = "BYTES", value_parser = units::size)]
    batch: usize,
    /// How long a batch waits for more messages before it is sent
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = period)]
    linger: Duration,
    /// Warm-up time before the measurement starts
    #[arg(long, default_value = "3s", value_name = "DURATION", value_parser = period)]
    warm_up: Duration,
    /// Length of the measurement
    #[arg(long, default_value = "15s", value_name = "DURATION", value_parser = period)]
    duration: Duration,
    /// Read every message back and compare it with what was acknowledged
    #[arg(long, conflicts_with = "retention")]
    verify: bool,
    /// Retention size per partition, so that long runs do not fill the disk
    #[arg(long, value_name = "BYTES", value_parser = units::size)]
    retention: Option<usize>,
    /// Do not delete the topic
    #[arg(long)]
    keep: bool,
    /// Publish to an existing topic and do not delete it
    #[arg(long, requires = "topic")]
    #[arg(conflicts_with_all = ["partitions", "replication", "retention", "verify", "keep"])]
    existing: bool,
    /// Seed for the random messages
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// A compression codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum CodecArg {
    None,
    Lz4,
    Zstd,
}

pub(crate) async fn run(mut args: PublishArgs, global: &GlobalArgs) -> Result<(), BenchError> {
    let bodies = match &args.file {
        Some(file) => Bodies::lines(file, args.producers)?,
        None => Bodies::Random { seed: args.seed, size: args.size },
    };
    let client = global.connect().await?;
    let topic = args.topic.clone().unwrap_or_else(unique_topic_name);
    if args.existing {
        args.partitions = client.admin().get_topic(&topic).await?.partitions.len() as u32;
    } else {
        let new = NewTopic {
            name: topic.clone(),
            partitions: args.partitions,
            replication: args.replication,
            retention: Retention { bytes: args.retention.map(|bytes| bytes as u64), ..Retention::default() },
            ..NewTopic::default()
        };
        client.admin().create_topic(new).await?;
    }
    if args.buffer.is_none() {
        args.buffer = quota::buffer_bytes(&client, &topic, args.producers, args.size).await;
    }
    let interrupted = async {
        let _ = tokio::signal::ctrl_c().await;
        Err(BenchError::Local("interrupted".into()))
    };
    let outcome = tokio::select! {
        outcome = Box::pin(measure(&args, global, &client, &topic, bodies)) => outcome,
        error = interrupted => error,
    };
    if !(args.keep || args.existing) {
        client.admin().delete_topic(&topic).await?;
    }
    let report = outcome?;
    table::print(global.output, &report.table(), &report)?;
    report.check_passed()
}

async fn measure(
    args: &PublishArgs,
    global: &GlobalArgs,
    client: &Client,
    topic: &str,
    bodies: Bodies,
) -> Result<Report, BenchError> {
    let mut producers = Vec::new();
    for _ in 0..args.producers {
        producers.push(open(args, global, client, topic).await?);
    }
    let begin = Instant::now() + Duration::from_millis(20);
    let warm = begin + args.warm_up;
    let plan = Arc::new(Plan {
        bodies,
        rate: args.rate,
        keys: args.keys,
        producers: args.producers,
        in_flight: args.in_flight.map(|messages| messages as usize),
        each: None,
        lead: None,
        sticky_bytes: args.batch,
        begin,
        warm,
        end: warm + args.duration,
    });
    let tally = Arc::new(Tally::new());
    let bar = progress(plan.end - begin);
    let (watched, mut throttled) = (producers.clone(), None);
    tokio::select! {
        loaded = load::run(&plan, &tally, producers) => loaded?,
        () = quota::watch(watched, &mut throttled) => {}
    }
    let answered = plan.end.elapsed();
    bar.finish_and_clear();
    let verified = match args.verify {
        false => None,
        true => {
            let ledger = tally.ledger.lock().clone();
            Some(verify::verify(client, topic, args.partitions, Arc::clone(&plan), &ledger).await?)
        }
    };
    Ok(Report::new(args, topic, &tally, answered, throttled, verified))
}

async fn open(
    args: &PublishArgs,
    global: &GlobalArgs,
    client: &Client,
    topic: &str,
) -> Result<Producer, BenchError> {
    let mut producer = client
        .producer(topic)
        .codec(match args.codec() {
            CodecArg::None => Codec::None,
            CodecArg::Lz4 => Codec::Lz4,
            CodecArg::Zstd => Codec::Zstd,
        })
        .batch_bytes_max(args.batch)
        .linger(args.linger)
        .delivery_timeout(global.timeout.unwrap_or(DELIVERY_TIMEOUT));
    if let Some(bytes) = args.buffer {
        producer = producer.buffer_bytes_max(bytes);
    }
    Ok(producer.build().await?)
}

impl PublishArgs {
    fn codec(&self) -> CodecArg {
        let usual = if self.file.is_some() { CodecArg::Lz4 } else { CodecArg::None };
        self.codec.unwrap_or(usual)
    }
}

/// Generates a topic name that is unique to this run.
pub(crate) fn unique_topic_name() -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("bench-{:x}-{:x}", since.as_millis(), std::process::id())
}

/// A progress bar over the seconds of the run, drawn only on a terminal.
pub(crate) fn progress(takes: Duration) -> ProgressBar {
    let bar = ProgressBar::new(takes.as_secs().max(1));
    let style = ProgressStyle::with_template("measuring {bar:40} {pos}/{len} s");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let (ticking, length) = (bar.clone(), takes.as_secs());
    tokio::spawn(async move {
        for second in 0..=length {
            ticking.set_position(second);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    bar
}
