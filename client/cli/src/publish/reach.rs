//! `publish --reach`: waits until other regions have stored the messages.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use meridian_sdk::{Client, Reach, Receipt};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{Failure, units};

/// Options for waiting on other regions after the local ack.
#[derive(Clone, Debug, Args)]
pub(super) struct ReachArgs {
    /// Also wait until this many other regions, or all destination regions, have stored the messages
    #[arg(long, value_name = "N|all", value_parser = reach)]
    reach: Option<Reach>,
    /// Timeout for --reach
    #[arg(long, value_name = "DURATION", value_parser = units::duration, default_value = "30s", requires = "reach")]
    reach_within: Duration,
}

fn reach(text: &str) -> Result<Reach, String> {
    match text {
        "all" => Ok(Reach::All),
        _ => match text.parse() {
            Ok(regions @ 1..) => Ok(Reach::Any(regions)),
            _ => Err("use a number of regions (at least 1) or all".into()),
        },
    }
}

impl ReachArgs {
    /// Waits for the last message of each partition, which implies all earlier ones. Returns the result as text and as
    /// JSON, or `None` without `--reach`.
    pub(super) async fn wait(
        &self,
        client: &Client,
        topic: &str,
        last: &BTreeMap<u32, Receipt>,
    ) -> Result<Option<(String, Value)>, Failure> {
        let Some(reach) = self.reach else { return Ok(None) };
        let begun = Instant::now();
        let mut regions: Option<Vec<String>> = None;
        for receipt in last.values() {
            let left = self.reach_within.saturating_sub(begun.elapsed());
            let reached = client.await_regions(topic, receipt, reach, left).await?;
            if !reached.enough {
                let message = format!(
                    "the messages are stored in this region, but partition {} of topic {topic} has not reached {} yet",
                    receipt.partition,
                    reached.missing.join(", ")
                );
                let hint =
                    "replication continues in the background; check the links with `meridian geo status`";
                return Err(Failure::TooSlow { message, hint: hint.into() });
            }
            // Keep the regions that every partition has reached.
            regions = Some(match regions.take() {
                None => reached.regions,
                Some(before) => {
                    before.into_iter().filter(|region| reached.regions.contains(region)).collect()
                }
            });
        }
        let regions = regions.unwrap_or_default();
        let took = begun.elapsed();
        let human =
            format!("also stored in {} after another {:.1} s", regions.join(", "), took.as_secs_f64());
        Ok(Some((human, json!({ "regions": regions, "took_ms": took.as_millis() as u64 }))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reach_is_a_positive_count_or_all() {
        assert_eq!((reach("all"), reach("2")), (Ok(Reach::All), Ok(Reach::Any(2))));
        assert!(reach("0").is_err() && reach("some").is_err());
    }
}
