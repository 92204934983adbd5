//! `meridian read`.

pub(crate) mod print;

use clap::Args;
use futures::FutureExt;
use meridian_sdk::{Client, Item, NodeId, Reader, Start};

use crate::{Console, Failure, GlobalArgs, Output, units};
use print::Format;

/// Options of `read`. Without --partition, all partitions are read, with no ordering between them.
#[derive(Clone, Debug, Args)]
pub struct ReadArgs {
    /// TOPIC, NAMESPACE/TOPIC or TENANT/NAMESPACE/TOPIC
    topic: String,
    /// Read only this partition
    #[arg(long)]
    partition: Option<u32>,
    /// Start position: earliest, latest, an offset such as 42, a time such as 2026-01-31T12:00:00Z or 1769860800000ms,
    /// or an age such as -1h
    #[arg(long, default_value = "earliest", allow_hyphen_values = true, value_parser = units::start)]
    from: Start,
    /// Keep waiting for new messages at the end of the log
    #[arg(long)]
    follow: bool,
    /// Stop after this many messages
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Read from the replica on this node instead of the leader
    #[arg(long, value_name = "NODE")]
    replica: Option<u64>,
    /// Prefer replicas in this zone; they may lag slightly behind the leader
    #[arg(long, conflicts_with = "replica")]
    zone: Option<String>,
    /// Output format of each message [default: body; json with --output json]
    #[arg(long, value_enum)]
    format: Option<Format>,
}

pub(crate) async fn run(
    args: ReadArgs,
    client: &Client,
    console: &mut Console,
    global: &GlobalArgs,
) -> Result<(), Failure> {
    let format = args.format.unwrap_or(match global.output {
        Output::Human => Format::Body,
        Output::Json => Format::Json,
    });
    let mut builder = client.reader(&args.topic).start(args.from).follow(args.follow);
    if let Some(partition) = args.partition {
        builder = builder.partition(partition);
    }
    if let Some(count) = args.count {
        builder = builder.limit(count);
    }
    if let Some(node) = args.replica {
        builder = builder.replica(NodeId(node));
    }
    if let Some(zone) = args.zone {
        builder = builder.zone(zone);
    }
    if let Some(timeout) = global.timeout {
        builder = builder.patience(timeout);
    }
    let reader = builder.open().await?;
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Ok(()),
        outcome = print_all(reader, &args.topic, format, global.output, console) => outcome,
    }
}

/// Prints all messages. Flushes whenever no message is ready, so that `--follow` shows each one immediately.
async fn print_all(
    mut reader: Reader,
    topic: &str,
    format: Format,
    output: Output,
    console: &mut Console,
) -> Result<(), Failure> {
    loop {
        let ready = reader.next().now_or_never();
        let next = match ready {
            Some(next) => next,
            None => {
                console.flush()?;
                reader.next().await
            }
        };
        match next.transpose()? {
            None => return Ok(()),
            Some(Item::Record(record)) => console.line(&format.of(&record))?,
            Some(Item::Skipped { partition, from, to }) => {
                console.warn(
                    output,
                    &format!(
                        "topic {topic}, partition {partition}: retention removed offsets {from} to {to}"
                    ),
                );
            }
        }
    }
}
