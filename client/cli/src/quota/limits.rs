//! The options of `quota set`, one for each kind of quota.

use clap::Args;
use meridian_sdk::QuotaKind;

use crate::units;

/// The limits to set. Omitted ones keep their value.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct LimitArgs {
    /// Published bytes per second, as stored after compression, such as 1MB
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = limit(QuotaKind::PublishBytes))]
    publish_bytes: Option<u64>,
    /// Published messages per second
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::PublishMessages))]
    publish_messages: Option<u64>,
    /// Bytes per second sent to readers and consumers
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = limit(QuotaKind::DeliverBytes))]
    deliver_bytes: Option<u64>,
    /// Messages per second sent to readers and consumers
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::DeliverMessages))]
    deliver_messages: Option<u64>,
    /// Retained bytes, counting one replica of each partition, such as 100GiB
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = limit(QuotaKind::Storage))]
    storage: Option<u64>,
    /// Retained bytes that a subscription has not acked
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = limit(QuotaKind::Backlog))]
    backlog: Option<u64>,
    /// Number of topics
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Topics))]
    topics: Option<u64>,
    /// Number of partitions
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Partitions))]
    partitions: Option<u64>,
    /// Number of subscriptions
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Subscriptions))]
    subscriptions: Option<u64>,
    /// Number of producers that are publishing
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Producers))]
    producers: Option<u64>,
    /// Number of open connections that have published or consumed
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Connections))]
    connections: Option<u64>,
    /// A tenant's share of a saturated node, relative to other tenants, which have 1 unless it is set
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = limit(QuotaKind::Weight))]
    weight: Option<u64>,
}

impl LimitArgs {
    /// The limits that were given.
    pub(super) fn given(&self) -> Vec<(QuotaKind, u64)> {
        let all = [
            (QuotaKind::PublishBytes, self.publish_bytes),
            (QuotaKind::PublishMessages, self.publish_messages),
            (QuotaKind::DeliverBytes, self.deliver_bytes),
            (QuotaKind::DeliverMessages, self.deliver_messages),
            (QuotaKind::Storage, self.storage),
            (QuotaKind::Backlog, self.backlog),
            (QuotaKind::Topics, self.topics),
            (QuotaKind::Partitions, self.partitions),
            (QuotaKind::Subscriptions, self.subscriptions),
            (QuotaKind::Producers, self.producers),
            (QuotaKind::Connections, self.connections),
            (QuotaKind::Weight, self.weight),
        ];
        all.into_iter().filter_map(|(kind, limit)| Some((kind, limit?))).collect()
    }
}

/// The parser of one kind's limit. Values may begin with a hyphen so that a negative one gets here, and its error
/// names the option.
fn limit(kind: QuotaKind) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text: &str| {
        let range = kind.range();
        let text = text.strip_suffix("/s").filter(|_| kind.is_rate()).unwrap_or(text);
        let limit = match text.parse::<u64>() {
            Ok(limit) => Some(limit),
            Err(_) if kind.is_bytes() && text.starts_with(|c: char| c.is_ascii_digit()) => {
                Some(units::bytes(text)?)
            }
            Err(_) => None,
        };
        limit.filter(|limit| range.contains(limit)).ok_or_else(|| {
            let (what, most) = match kind.is_bytes() {
                true => ("a size", units::human_bytes(*range.end())),
                false => ("a whole number", range.end().to_string()),
            };
            format!("must be {what} from {} to {most}; `meridian quota unset` removes a limit", range.start())
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        limits: LimitArgs,
    }

    fn parse(kind: QuotaKind, value: &str) -> Result<Vec<(QuotaKind, u64)>, String> {
        let line = Line::try_parse_from(["set", format!("--{kind}").as_str(), value]);
        line.map(|line| line.limits.given()).map_err(|error| error.to_string())
    }

    #[test]
    fn every_kind_has_an_option_of_its_name() {
        for kind in QuotaKind::ALL {
            assert_eq!(parse(*kind, "7"), Ok(vec![(*kind, 7)]));
        }
        assert_eq!(parse(QuotaKind::PublishBytes, "1MB"), Ok(vec![(QuotaKind::PublishBytes, 1_000_000)]));
        assert_eq!(parse(QuotaKind::DeliverBytes, "1MB/s"), Ok(vec![(QuotaKind::DeliverBytes, 1_000_000)]));
        assert!(parse(QuotaKind::Storage, "1MB/s").is_err());
        assert_eq!(parse(QuotaKind::Storage, "0"), Ok(vec![(QuotaKind::Storage, 0)]));
    }

    #[test]
    fn invalid_limit_names_its_option() {
        for kind in QuotaKind::ALL {
            let above = (kind.range().end() + 1).to_string();
            let zero = if kind.is_rate() { "0" } else { "" };
            for value in ["-1", "-1MB", "none", "1parsec", "99999999999999999999", above.as_str(), zero] {
                let error = parse(*kind, value).expect_err(value);
                assert!(error.contains(&format!("--{kind}")), "{error}");
            }
        }
    }
}
