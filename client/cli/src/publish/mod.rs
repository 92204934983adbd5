//! `meridian publish`.

mod outcome;
mod reach;
mod source;
mod throttle;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, Codec, Message, Producer, Reason, Region, UnixMs};
use tokio::time::Instant;

use crate::geo::region;
use crate::{Console, Failure, GlobalArgs, units};
use outcome::Collector;
use reach::ReachArgs;
use source::Source;

/// Delivery timeout of each message, unless --timeout is given.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `publish`. Each input line becomes one message, without its line ending.
#[derive(Clone, Debug, Args)]
pub struct PublishArgs {
    /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
    pub(crate) topic: String,
    /// Key for all messages
    #[arg(long, conflicts_with = "key_field")]
    key: Option<String>,
    /// Parse each line as a JSON object and use this field as the key
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// Read lines from this file [default: standard input]
    #[arg(long, value_name = "FILE", conflicts_with = "message")]
    file: Option<PathBuf>,
    /// Publish this text instead of reading lines; repeatable
    #[arg(long, value_name = "TEXT")]
    message: Vec<String>,
    /// Producer name; fences any earlier producer with the same name
    #[arg(long, value_name = "NAME")]
    producer: Option<String>,
    /// Delay delivery to subscriptions by this long, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    deliver_after: Option<Duration>,
    /// Deliver to subscriptions no earlier than this time, such as 2026-01-31T12:00:00Z or 1769860800000ms
    #[arg(long, value_name = "TIME", value_parser = units::time, conflicts_with = "deliver_after")]
    deliver_at: Option<UnixMs>,
    /// Expire each message this long after it is published, or after its delivery time if delayed, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    ttl: Option<Duration>,
    /// Expire the messages at this time, such as 2026-01-31T12:00:00Z or 1769860800000ms
    #[arg(long, value_name = "TIME", value_parser = units::time, conflicts_with = "ttl")]
    expire_at: Option<UnixMs>,
    /// Replicate only to these of the namespace's regions; include any region that relays to them
    #[arg(long, value_name = "R,R", value_delimiter = ',', value_parser = region)]
    regions: Vec<Region>,
    #[command(flatten)]
    reach: ReachArgs,
    /// Compression codec
    #[arg(long, value_enum, default_value_t = CodecArg::Lz4)]
    codec: CodecArg,
    /// Create the topic first if it does not exist
    #[arg(long)]
    create: bool,
    /// Number of partitions of a topic created by --create
    #[arg(long, requires = "create", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
}

/// A compression codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CodecArg {
    None,
    Lz4,
    Zstd,
}

impl From<CodecArg> for Codec {
    fn from(codec: CodecArg) -> Self {
        match codec {
            CodecArg::None => Codec::None,
            CodecArg::Lz4 => Codec::Lz4,
            CodecArg::Zstd => Codec::Zstd,
        }
    }
}

pub(crate) async fn run(
    args: PublishArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let mut source = Source::open(&args)?;
    if args.create {
        ensure_topic(&args, client, global).await?;
    }
    let mut builder = client.producer(&args.topic).codec(args.codec.into()).regions(args.regions.clone());
    builder = builder.delivery_timeout(global.timeout.unwrap_or(DELIVERY_TIMEOUT));
    if let Some(name) = &args.producer {
        builder = builder.name(name);
    }
    let producer = builder.build().await?;
    let bar = progress(&source, console);
    let started = Instant::now();
    let publishing = Box::pin(async {
        let collector = Collector::start();
        let input = feed(&mut source, &producer, &collector, &bar).await;
        tokio::select! {
            delivered = collector.finish() => Ok((input, delivered)),
            failure = throttle::abandoned(&producer) => Err(failure),
        }
    });
    let published = throttle::report(publishing, &producer, &bar, global.output, console).await;
    bar.finish_and_clear();
    let (input, delivered) = published?;
    let (mut human, mut json) = delivered.summary(&args.topic, started.elapsed());
    let elsewhere = args.reach.wait(client, &args.topic, &delivered.last).await;
    if let Ok(Some((also, reached))) = &elsewhere {
        human += &format!("\n{also}");
        json["reached"] = reached.clone();
    }
    console.result(global.output, &human, &json)?;
    if let Some(error) = delivered.first_error {
        return Err(error.into());
    }
    elsewhere?;
    input
}

async fn ensure_topic(args: &PublishArgs, client: &Client, global: &GlobalArgs) -> Result<(), Failure> {
    // A caller that may only publish would be denied the creation of a topic that exists, and that would be audited.
    if global.has_credential() && client.lookup(&args.topic).await.is_ok() {
        return Ok(());
    }
    match client.admin().create_topic(NewTopic::new(&args.topic, args.partitions)).await {
        Ok(_) => Ok(()),
        Err(error) if error.refusal() == Some(Reason::AlreadyExists) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sends lines until the input ends, a delivery fails or the user interrupts. Messages that the producer has accepted
/// are still delivered in each case.
async fn feed(
    source: &mut Source,
    producer: &Producer,
    collector: &Collector,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let interrupted = || Failure::local("interrupted", "the summary shows what was published");
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    while !collector.has_failed() {
        let message: Message = tokio::select! {
            biased;
            _ = &mut interrupt => return Err(interrupted()),
            next = source.next() => match next? {
                Some(message) => message,
                None => return Ok(()),
            },
        };
        let bytes = message.body.len() as u64;
        let delivery = tokio::select! {
            biased;
            _ = &mut interrupt => return Err(interrupted()),
            delivery = producer.send(message) => delivery?,
        };
        collector.add(delivery, bytes);
        bar.inc(bytes + 1);
    }
    Ok(())
}

/// A progress bar if the input size is known, otherwise a byte counter. Hidden unless standard error is a terminal.
fn progress(source: &Source, console: &Console) -> ProgressBar {
    if !console.is_terminal {
        return ProgressBar::hidden();
    }
    let (bar, template) = match source.total_bytes() {
        Some(total) => {
            (ProgressBar::new(total), "{bar:40} {bytes}/{total_bytes} {binary_bytes_per_sec} {eta}")
        }
        None => (ProgressBar::no_length(), "{spinner} {bytes} {binary_bytes_per_sec}"),
    };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.set_style(style);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}
