//! `meridian topic peek`.

use clap::Args;
use meridian_sdk::{Client, Item, Record, Start};

use crate::read::print::Format;
use crate::{Console, Failure, GlobalArgs, units};

/// Options of `topic peek`. Without --partition, all partitions are shown.
#[derive(Clone, Debug, Args)]
pub struct PeekArgs {
    /// Topic name
    name: String,
    /// Show only this partition
    #[arg(long)]
    partition: Option<u32>,
    /// Show this subscription's next messages, leaving out settled, delayed and expired ones
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    subscription: Option<String>,
    /// Maximum number of messages per partition
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    messages: u32,
    /// Start position: earliest, an offset such as 42, a time such as 2026-01-31T12:00:00Z, or an age such as -1h
    #[arg(long, default_value = "earliest", allow_hyphen_values = true, value_parser = units::start)]
    from: Start,
    /// Output format of each message
    #[arg(long, value_enum, default_value_t = Format::Json)]
    format: Format,
}

pub(super) async fn run(
    args: PeekArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let partitions: Vec<u32> = match args.partition {
        Some(partition) => vec![partition],
        None => (0..client.admin().get_topic(&args.name).await?.partitions.len() as u32).collect(),
    };
    for partition in partitions {
        for record in next(&args, partition, client, global, console).await? {
            console.line(&args.format.of(&record))?;
        }
    }
    Ok(())
}

/// The next messages of a partition.
async fn next(
    args: &PeekArgs,
    partition: u32,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<Vec<Record>, Failure> {
    if let Some(subscription) = &args.subscription {
        let peeked = client.peek(&args.name, partition, subscription, args.messages as usize).await?;
        if peeked.is_cut {
            let text = format!(
                "topic {}, partition {partition}: subscription {subscription} has more messages that are not shown, \
                 because they follow a long run of settled messages or retention has relocated them",
                args.name
            );
            console.warn(global.output, &text);
        }
        return Ok(peeked.records);
    }
    let reader = client.reader(&args.name).partition(partition).start(args.from);
    let mut reader = reader.limit(u64::from(args.messages)).open().await?;
    let mut records = Vec::new();
    while let Some(item) = reader.next().await.transpose()? {
        if let Item::Record(record) = item {
            records.push(record);
        }
    }
    Ok(records)
}
