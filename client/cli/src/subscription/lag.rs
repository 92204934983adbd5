//! `meridian subscription lag`: shows the backlog, once or repeatedly.

use std::time::Duration;

use clap::Args;
use meridian_sdk::Client;
use meridian_sdk::admin::{Standing, SubscriptionStandings};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::print;
use crate::table::render;
use crate::units::{self, human_bytes};
use crate::{Console, Failure, GlobalArgs, Output};

/// The ANSI sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Options of `subscription lag`.
#[derive(Clone, Debug, Args)]
pub struct LagArgs {
    /// Topic name
    topic: String,
    /// Subscription name
    name: String,
    /// Refresh until interrupted, and show the messages published and settled per second
    #[arg(long)]
    watch: bool,
    /// Refresh interval
    #[arg(long, requires = "watch", value_name = "DURATION", default_value = "1s", value_parser = units::duration)]
    every: Duration,
    /// Stop after this many samples
    #[arg(long, requires = "watch", value_name = "N")]
    looks: Option<u64>,
}

pub(super) async fn run(
    args: LagArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let watching = watch(&args, client, global, console);
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Ok(()),
        outcome = watching => outcome,
    }
}

async fn watch(
    args: &LagArgs,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let looks = if args.watch { args.looks.unwrap_or(u64::MAX) } else { 1 };
    let mut before: Option<Sample> = None;
    for number in 1..=looks {
        let found = client.admin().get_subscription(&args.topic, &args.name).await?;
        let sample = Sample { found, at: Instant::now() };
        let rates = sample.rates(before.as_ref());
        let clear =
            if args.watch && console.is_terminal && global.output == Output::Human { CLEAR } else { "" };
        let human = format!("{clear}{}", sample.table(&rates));
        console.result(global.output, &human, &sample.json(&rates))?;
        console.flush()?;
        if number < looks {
            tokio::time::sleep(args.every).await;
        }
        before = Some(sample);
    }
    Ok(())
}

/// A subscription's state at one instant.
struct Sample {
    found: SubscriptionStandings,
    at: Instant,
}

/// Messages appended and settled per second, for each partition.
type Rates = Vec<Option<(f64, f64)>>;

fn settled(state: &Standing) -> u64 {
    state.log_end.0.saturating_sub(state.backlog_messages + state.delayed_messages)
}

impl Sample {
    fn state(&self, at: usize) -> Option<&Standing> {
        self.found.partitions.get(at)?.standing.as_ref().ok()?.as_ref()
    }

    /// The rates since the previous sample. A partition with a seek in between has none.
    fn rates(&self, before: Option<&Sample>) -> Rates {
        let rate = |at: usize| {
            let (now, then) = (self.state(at)?, before?.state(at)?);
            let seconds = self.at.duration_since(before?.at).as_secs_f64();
            let same = now.seek_epoch == then.seek_epoch && seconds > 0.0;
            let (appended, settled_rate) =
                (now.log_end.0.checked_sub(then.log_end.0)?, settled(now).checked_sub(settled(then))?);
            same.then_some((appended as f64 / seconds, settled_rate as f64 / seconds))
        };
        (0..self.found.partitions.len()).map(rate).collect()
    }

    fn table(&self, rates: &Rates) -> String {
        let header = ["PARTITION", "LEADER", "CONSUMERS", "BACKLOG", "BYTES", "DELAYED", "IN/S", "OUT/S"];
        let mut rows: Vec<Vec<String>> = (0..rates.len()).map(|at| self.row(at, rates[at])).collect();
        if rates.len() > 1 {
            rows.push(self.total(rates));
        }
        format!(
            "{}/{}\n{}",
            self.found.subscription.topic,
            self.found.subscription.name,
            render(&header, &rows)
        )
    }

    fn row(&self, at: usize, rate: Option<(f64, f64)>) -> Vec<String> {
        let partition = self.found.partitions[at].partition.to_string();
        match (self.state(at), &self.found.partitions[at].standing) {
            (Some(state), _) => {
                let numbers = [state.leader.0, state.consumers, state.backlog_messages];
                let (bytes, delayed) = (print::bytes(state), state.delayed_messages.to_string());
                let numbers = numbers.map(|number| number.to_string());
                let (appended, settled_rate) = format_rates(rate);
                [partition]
                    .into_iter()
                    .chain(numbers)
                    .chain([bytes, delayed, appended, settled_rate])
                    .collect()
            }
            (None, Err(why)) => vec![partition, "-".into(), why.clone()],
            (None, Ok(_)) => vec![partition, "-".into(), "not created yet".into()],
        }
    }

    /// The row of totals over the partitions that reported their state.
    fn total(&self, rates: &Rates) -> Vec<String> {
        let all = || (0..rates.len()).filter_map(|at| self.state(at));
        let sum = |of: fn(&Standing) -> u64| all().map(of).sum::<u64>();
        let bytes = sum(|state| state.backlog_bytes.unwrap_or(0));
        let at_most = if all().any(|state| state.backlog_bytes_at_most) { "at most " } else { "" };
        let known: Vec<(f64, f64)> = rates.iter().copied().flatten().collect();
        let rate =
            (!known.is_empty()).then(|| known.iter().fold((0.0, 0.0), |(a, b), (c, d)| (a + c, b + d)));
        let (appended, settled_rate) = format_rates(rate);
        vec![
            "all".into(),
            String::new(),
            sum(|state| state.consumers).to_string(),
            sum(|state| state.backlog_messages).to_string(),
            format!("{at_most}{}", human_bytes(bytes)),
            sum(|state| state.delayed_messages).to_string(),
            appended,
            settled_rate,
        ]
    }

    fn json(&self, rates: &Rates) -> Value {
        let partition = |at: usize| {
            let number = self.found.partitions[at].partition;
            match (self.state(at), &self.found.partitions[at].standing) {
                (Some(state), _) => json!({
                    "partition": number,
                    "leader": state.leader.0,
                    "consumers": state.consumers,
                    "backlog_messages": state.backlog_messages,
                    "backlog_bytes": state.backlog_bytes,
                    "backlog_bytes_at_most": state.backlog_bytes_at_most,
                    "delayed_messages": state.delayed_messages,
                    "appended_per_second": rates[at].map(|(appended, _)| appended),
                    "settled_per_second": rates[at].map(|(_, settled_rate)| settled_rate),
                }),
                (None, Err(why)) => json!({ "partition": number, "error": why }),
                (None, Ok(_)) => json!({ "partition": number, "known": false }),
            }
        };
        json!({
            "topic": self.found.subscription.topic.to_string(),
            "subscription": self.found.subscription.name,
            "partitions": (0..rates.len()).map(partition).collect::<Vec<_>>(),
        })
    }
}

fn format_rates(rate: Option<(f64, f64)>) -> (String, String) {
    let show = |rate: f64| format!("{rate:.0}");
    rate.map_or_else(
        || ("-".into(), "-".into()),
        |(appended, settled_rate)| (show(appended), show(settled_rate)),
    )
}

#[cfg(test)]
mod tests {
    use meridian_sdk::admin::{StandingInfo, SubscriptionInfo, SubscriptionSettings};
    use meridian_sdk::{NodeId, Offset, Start, SubscriptionId, TopicName};

    use super::*;

    fn partition_state(log_end: u64, backlog_messages: u64, seek_epoch: u64) -> Standing {
        Standing {
            leader: NodeId(2),
            control_index: 1,
            floor: Offset(0),
            settled: vec![],
            settled_ranges: 0,
            log_start: Offset(0),
            log_end: Offset(log_end),
            backlog_messages,
            delayed_messages: 0,
            delayed_at_most: false,
            seek_epoch,
            failed_messages: 0,
            dead_letters: 0,
            expired_messages: 0,
            dropped_messages: 0,
            dropped: None,
            backlog_bytes: Some(backlog_messages * 1_024),
            backlog_bytes_at_most: false,
            retention_held_bytes: 0,
            shared: None,
            relocated_bytes: 0,
            consumers: 1,
            unused: Duration::ZERO,
        }
    }

    fn sample(at: Instant, states: Vec<Result<Option<Standing>, String>>) -> Sample {
        let subscription = SubscriptionInfo {
            topic: TopicName::parse("flights").expect("a name"),
            name: "board".into(),
            id: SubscriptionId(4),
            settings: SubscriptionSettings::default(),
            start: Start::Earliest,
            etag: String::new(),
        };
        let partition = |(state, partition)| StandingInfo { partition, standing: state };
        let partitions = states.into_iter().zip(0..).map(partition).collect();
        Sample { found: SubscriptionStandings { subscription, partitions }, at }
    }

    #[test]
    fn rates_are_computed_between_samples() {
        let begun = Instant::now();
        let before =
            sample(begun, vec![Ok(Some(partition_state(100, 40, 0))), Ok(Some(partition_state(50, 0, 0)))]);
        let after = vec![Ok(Some(partition_state(120, 30, 0))), Ok(Some(partition_state(60, 55, 1)))];
        let after = sample(begun + Duration::from_secs(2), after);
        let rates = after.rates(Some(&before));
        assert_eq!(rates, [Some((10.0, 15.0)), None], "a partition with a seek has no rate");
        let table = after.table(&rates);
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[2].contains("30.0 KiB") && lines[2].trim_end().ends_with("15"), "{table}");
        assert!(lines[4].starts_with("all") && lines[4].contains("85.0 KiB"), "{table}");
        assert_eq!(before.rates(None), [None, None]);
    }

    #[test]
    fn unavailable_partition_shows_the_reason_in_its_row() {
        let sample = sample(Instant::now(), vec![Err("no leader".into()), Ok(None)]);
        let rates = sample.rates(None);
        let table = sample.table(&rates);
        assert!(table.contains("no leader") && table.contains("not created yet"), "{table}");
        assert_eq!(sample.json(&rates)["partitions"][0]["error"], "no leader");
    }
}
