//! `meridian subscribe`.

mod acks;
mod lines;
mod print;
pub(crate) mod pull;

use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::FutureExt;
use indicatif::{ProgressBar, ProgressStyle};
use meridian_sdk::consumer::{Consumer, Delivery, Kind, TakeOver};
use meridian_sdk::{Client, ConsumerBuilder, Error, Start};

use crate::{Console, Failure, GlobalArgs, Output, units};
use acks::PendingAcks;
use lines::{Action, Lines};
use print::Format;

/// Maximum number of printed messages between two flushes.
const UNFLUSHED_MAX: u64 = 256;

/// Options of `subscribe`. The command stops at --messages-max, after --idle or on interrupt; unacked messages are then
/// redelivered to other consumers.
#[derive(Clone, Debug, Args)]
pub struct SubscribeArgs {
    /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC; a trailing * matches all topics with that prefix
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Subscription name
    #[arg(long, value_name = "NAME")]
    pub(crate) subscription: String,
    /// Subscription kind, which decides how messages are distributed among consumers
    #[arg(long, value_enum, default_value_t = KindArg::Shared)]
    kind: KindArg,
    /// Create the subscription on topics where it does not exist
    #[arg(long)]
    create: bool,
    /// With --create: start position (earliest, latest, an offset, a time, or an age such as -1h) [default: latest]
    #[arg(long, requires = "create", allow_hyphen_values = true, value_parser = units::start)]
    from: Option<Start>,
    /// With --create: how long a consumer may hold a message before it is redelivered [default: 30s]
    #[arg(long, requires = "create", value_name = "DURATION", value_parser = units::duration)]
    lease: Option<Duration>,
    /// With --create: whether the subscription holds back retention; a non-durable one is deleted soon after its last
    /// consumer leaves [default: true]
    #[arg(long, requires = "create", value_name = "BOOL")]
    durable: Option<bool>,
    /// With --create: replicate the subscription between regions
    #[arg(long, requires = "create")]
    replicated: bool,
    /// Take over a replicated subscription that is active in another region
    #[arg(long)]
    take_over: bool,
    /// With --create: dead-letter a message after this many failed attempts
    #[arg(long, requires = "create", requires = "dead_letter", value_name = "NUMBER",
          value_parser = clap::value_parser!(u32).range(1..))]
    attempts: Option<u32>,
    /// With --create: the dead-letter topic
    #[arg(long, requires = "attempts", value_name = "TOPIC")]
    dead_letter: Option<String>,
    /// Also consume from this retry topic. With --create, a message moves there after its last attempt, is redelivered
    /// after the backoff, and is dead-lettered after the same number of attempts again
    #[arg(long, value_name = "TOPIC")]
    retry: Option<String>,
    /// Priority in a failover subscription: the lowest value gets the partitions, and equal values share them
    #[arg(long, default_value_t = 0)]
    priority: u32,
    /// Stop after this many messages
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    messages_max: Option<u64>,
    /// Stop when no message has arrived for this long
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    idle: Option<Duration>,
    /// How printed messages are acked
    #[arg(long, value_enum, default_value_t = AckArg::Auto)]
    ack: AckArg,
    /// Output format of each message [default: body; json with --output json]
    #[arg(long, value_enum)]
    format: Option<Format>,
}

/// A subscription kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KindArg {
    Exclusive,
    Failover,
    Shared,
    KeyShared,
}

impl From<KindArg> for Kind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Exclusive => Kind::Exclusive,
            KindArg::Failover => Kind::Failover,
            KindArg::Shared => Kind::Shared,
            KindArg::KeyShared => Kind::KeyShared,
        }
    }
}

/// How printed messages are acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AckArg {
    /// Ack each message after it is printed
    Auto,
    /// Do not ack; the messages are redelivered after the command exits
    None,
    /// Read one line per message from standard input: `ack` (or empty), `nack`, or `extend` to renew the lease
    EachLine,
}

pub(crate) async fn run(
    args: SubscribeArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let format = args.format.unwrap_or(match global.output {
        Output::Human => Format::Body,
        Output::Json => Format::Json,
    });
    let consumer = set_up(&args, client, global).open().await?;
    let bar = progress(console);
    let mut printer = Printer {
        acks: PendingAcks::default(),
        lines: (args.ack == AckArg::EachLine).then(Lines::standard),
        args,
        consumer,
        format,
        bar,
        printed: 0,
        unflushed: Vec::new(),
    };
    let interrupt = tokio::signal::ctrl_c();
    let outcome = tokio::select! {
        biased;
        _ = interrupt => Ok(()),
        outcome = printer.run(console) => outcome,
    };
    let flushed = printer.flush_and_ack(console);
    printer.bar.finish_and_clear();
    let rejected = printer.acks.finish().await;
    printer.consumer.close().await;
    if let Some((count, error)) = rejected {
        let name = &printer.args.subscription;
        let text = format!(
            "subscription {name}: {count} printed messages could not be acked and will be redelivered: {error}"
        );
        console.warn(global.output, &text);
    }
    outcome.and(flushed)
}

fn set_up(args: &SubscribeArgs, client: &Client, global: &GlobalArgs) -> ConsumerBuilder {
    let mut builder = client.consumer(args.topics.iter().cloned()).subscription(&args.subscription);
    builder = builder.kind(args.kind.into()).create(args.create).priority(args.priority);
    // An interactive user may take longer than the lease to decide.
    builder = builder.extend_leases(args.ack == AckArg::EachLine);
    if let Some(start) = args.from {
        builder = builder.start(start);
    }
    if let Some(lease) = args.lease {
        builder = builder.lease(lease);
    }
    builder = builder.replicated(args.replicated);
    if args.take_over {
        builder = builder.take_over(TakeOver::WhenOpened);
    }
    if let Some(durable) = args.durable {
        builder = builder.durable(durable);
    }
    if let (Some(attempts), Some(topic)) = (args.attempts, &args.dead_letter) {
        builder = builder.dead_letters(attempts, topic);
    }
    if let Some(topic) = &args.retry {
        builder = builder.retries(topic);
    }
    let at_once = if args.ack == AckArg::EachLine { 1 } else { args.messages_max.unwrap_or(u64::MAX) };
    builder = builder.queue_messages_max(at_once.min(1_000));
    match global.timeout {
        Some(timeout) => builder.patience(timeout),
        None => builder,
    }
}

/// Prints messages and acks them.
struct Printer {
    args: SubscribeArgs,
    consumer: Consumer,
    acks: PendingAcks,
    lines: Option<Lines>,
    format: Format,
    bar: ProgressBar,
    printed: u64,
    /// Messages that are printed but may still be in the output buffer.
    unflushed: Vec<Delivery>,
}

impl Printer {
    async fn run(&mut self, console: &mut Console) -> Result<(), Failure> {
        while self.args.messages_max.is_none_or(|max| self.printed < max) {
            let Some(delivery) = self.next(console).await? else { return Ok(()) };
            console.line(&self.format.of(&delivery))?;
            self.printed += 1;
            self.bar.inc(1);
            self.unflushed.push(delivery);
            if self.lines.is_some() {
                self.flush_and_ack(console)?;
                if !self.decide().await? {
                    return Ok(());
                }
            } else if self.unflushed.len() as u64 >= UNFLUSHED_MAX {
                self.flush_and_ack(console)?;
            }
            self.acks.wait_for_capacity().await;
        }
        Ok(())
    }

    /// Returns the next message, flushing the output first if none is ready.
    async fn next(&mut self, console: &mut Console) -> Result<Option<Delivery>, Failure> {
        let next = match self.consumer.next().now_or_never() {
            Some(next) => next,
            None => {
                self.flush_and_ack(console)?;
                let idle = self.args.idle;
                let waited = tokio::time::timeout(idle.unwrap_or(Duration::MAX), self.consumer.next());
                match waited.await {
                    Ok(next) => next,
                    Err(_) => return Ok(None),
                }
            }
        };
        Ok(next.transpose()?)
    }

    /// Flushes the output and only then acks the printed messages.
    fn flush_and_ack(&mut self, console: &mut Console) -> Result<(), Failure> {
        self.bar.suspend(|| console.flush())?;
        let backlog: u64 = self.consumer.lag().iter().map(|lag| lag.backlog_messages).sum();
        self.bar.set_message(backlog.to_string());
        let printed = std::mem::take(&mut self.unflushed);
        match self.args.ack {
            AckArg::Auto => printed.iter().for_each(|delivery| self.acks.add(self.consumer.ack(delivery))),
            AckArg::EachLine => self.unflushed = printed,
            AckArg::None => {}
        }
        Ok(())
    }

    /// Applies the next input line to the last printed message. Returns `false` at the end of the input.
    async fn decide(&mut self) -> Result<bool, Failure> {
        let (Some(lines), Some(delivery)) = (&mut self.lines, self.unflushed.pop()) else { return Ok(false) };
        loop {
            match lines.next().await? {
                None => return Ok(false),
                Some(Action::Ack) => self.acks.add(self.consumer.ack(&delivery)),
                Some(Action::Nack) => self.acks.add(self.consumer.nack(&delivery)),
                Some(Action::Extend) => {
                    self.acks.add(self.consumer.extend(&delivery));
                    continue;
                }
            }
            return Ok(true);
        }
    }
}

/// Shows the message count and the backlog. Hidden unless standard error is a terminal.
fn progress(console: &Console) -> ProgressBar {
    if !console.is_terminal {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::no_length();
    let template = "{spinner} {pos} messages, {per_sec}, backlog {msg}";
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    bar.set_style(style);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// The number of rejected acks and the first error, if any.
type RejectedAcks = Option<(u64, Error)>;
