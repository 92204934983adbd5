//! Selects a consumer's topics by name or by prefix pattern.

use std::collections::BTreeMap;

use meridian_control::ControlMachine;
use meridian_model::TopicName;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::Failure;

/// Maximum number of names and patterns per consumer.
const TOPICS_MAX: usize = 256;
/// Maximum number of partitions per consumer.
pub(super) const PARTITIONS_MAX: usize = 4_096;

/// The topic names and patterns of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    names: Vec<TopicName>,
    /// Each matches the topics of its namespace whose names start with it.
    prefixes: Vec<TopicName>,
    /// Each (tenant, namespace) pair matches all topics of that namespace.
    namespaces: Vec<(String, String)>,
}

impl Selection {
    /// Parses the `topics` field of a request.
    pub(crate) fn parse(topics: &[String]) -> Result<Self, Failure> {
        if topics.is_empty() || topics.len() > TOPICS_MAX {
            let why = format!("expected 1 to {TOPICS_MAX} names or patterns, got {}", topics.len());
            return Err(Failure::invalid("topics", why));
        }
        let mut selection = Self { names: Vec::new(), prefixes: Vec::new(), namespaces: Vec::new() };
        for topic in topics {
            match topic.strip_suffix('*') {
                None => selection.names.push(topic_name(topic)?),
                // A bare `*`: parse with a placeholder topic name to get the namespace.
                Some(prefix) if prefix.ends_with('/') => {
                    let any = topic_name(&format!("{prefix}any"))?;
                    selection.namespaces.push((any.tenant().into(), any.namespace().into()));
                }
                Some(prefix) => selection.prefixes.push(topic_name(prefix)?),
            }
        }
        Ok(selection)
    }

    /// The topics that are named explicitly.
    pub(crate) fn names(&self) -> &[TopicName] {
        &self.names
    }

    /// The tenant whose part of the node's budgets the consumer uses: that of its first name, or else of a pattern.
    pub(crate) fn tenant(&self) -> &str {
        let named = self.names.iter().chain(&self.prefixes).map(TopicName::tenant);
        named.chain(self.namespaces.iter().map(|(tenant, _)| tenant.as_str())).next().unwrap_or_default()
    }

    fn matches(&self, name: &TopicName) -> bool {
        let same = |tenant: &str, namespace: &str| name.tenant() == tenant && name.namespace() == namespace;
        self.names.contains(name)
            || self.namespaces.iter().any(|(tenant, namespace)| same(tenant, namespace))
            || self.prefixes.iter().any(|prefix| {
                same(prefix.tenant(), prefix.namespace()) && name.topic().starts_with(prefix.topic())
            })
    }

    /// Returns the existing topics that match, up to the partition limit. `has` tells which are already consumed.
    pub(super) fn of(&self, machine: &ControlMachine, has: impl Fn(&TopicName) -> bool) -> SelectedTopics {
        let matching = machine.topics().filter(|topic| !topic.deleting && self.matches(&topic.name));
        let matching: Vec<_> = matching.map(|topic| (&topic.name, topic.partitions.len() as u32)).collect();
        SelectedTopics::among(&matching, has)
    }
}

/// The topics selected for a consumer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SelectedTopics {
    /// The partition count of each topic.
    pub(super) topics: BTreeMap<TopicName, u32>,
    /// Other matching topics were left out because of the partition limit.
    pub(super) is_truncated: bool,
}

impl SelectedTopics {
    /// Keeps the topics already consumed and adds those that fit, so a new topic never displaces an existing one.
    fn among(matching: &[(&TopicName, u32)], has: impl Fn(&TopicName) -> bool) -> Self {
        let (present, new): (Vec<_>, Vec<_>) = matching.iter().copied().partition(|(name, _)| has(name));
        let mut room = PARTITIONS_MAX.saturating_sub(present.iter().map(|(_, of)| *of as usize).sum());
        let mut chosen = Self { topics: BTreeMap::new(), is_truncated: false };
        for (name, partitions) in present {
            chosen.topics.insert(name.clone(), partitions);
        }
        for (name, partitions) in new {
            match room.checked_sub(partitions as usize) {
                Some(left) => {
                    room = left;
                    chosen.topics.insert(name.clone(), partitions);
                }
                None => chosen.is_truncated = true,
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(topics: &[&str]) -> Selection {
        let topics: Vec<String> =
            topics.iter().map(|name| format!("tenants/t/namespaces/n/topics/{name}")).collect();
        Selection::parse(&topics).expect("names and patterns")
    }

    fn name(name: &str) -> TopicName {
        TopicName::new("t", "n", name).expect("a name")
    }

    #[test]
    fn trailing_star_matches_prefix() {
        let selection = selection(&["orders", "eu-*"]);
        let matching =
            ["orders", "orders-2", "eu-1", "eu-", "us-1"].map(|topic| selection.matches(&name(topic)));
        assert_eq!(matching, [true, false, true, true, false]);
        let other = TopicName::new("t", "m", "eu-1").expect("a name");
        assert!(!selection.matches(&other), "another namespace");
    }

    #[test]
    fn partition_limit_excludes_new_topics_and_keeps_existing_ones() {
        let names = ["a", "b", "c", "d"].map(name);
        let matching: Vec<_> = names.iter().zip([1, 4_000, 95, 1]).collect();
        let chosen = |matching: &[_], has: &[&str]| {
            let chosen = SelectedTopics::among(matching, |name| has.contains(&name.topic()));
            (
                chosen.topics.into_keys().map(|name| name.topic().to_owned()).collect::<Vec<_>>(),
                chosen.is_truncated,
            )
        };
        let of = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(chosen(&matching[..3], &[]), (of(&["a", "b", "c"]), false), "{PARTITIONS_MAX} in all");
        assert_eq!(chosen(&matching, &[]), (of(&["a", "b", "c"]), true));
        assert_eq!(
            chosen(&matching, &["b", "c", "d"]),
            (of(&["b", "c", "d"]), true),
            "the new one is left out"
        );
        let grown: Vec<_> = names.iter().zip([1, 4_000, 95, 1_000]).collect();
        assert_eq!(
            chosen(&grown, &["b", "c", "d"]),
            (of(&["b", "c", "d"]), true),
            "a topic that grows displaces none"
        );
    }

    #[test]
    fn bare_star_matches_namespace() {
        let selection = selection(&["*"]);
        assert!(selection.matches(&name("anything")));
    }

    #[test]
    fn empty_invalid_and_oversized_selections_are_rejected() {
        assert!(Selection::parse(&[]).is_err());
        assert!(Selection::parse(&["*".into()]).is_err());
        assert!(Selection::parse(&["tenants/*/namespaces/n/topics/x".into()]).is_err());
        assert!(Selection::parse(&vec!["tenants/t/namespaces/n/topics/x".to_string(); 257]).is_err());
    }
}
