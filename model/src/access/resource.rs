//! Resources: the levels at which permissions and quotas are set.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ParseError;
use crate::{TopicName, name};

/// The name of each level below the cluster.
const LEVELS: [&str; 4] = ["tenant", "namespace", "topic", "subscription"];

/// The cluster, or a tenant, namespace, topic or subscription. A resource sorts directly before those in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Resource(Vec<String>);

impl Resource {
    /// The whole cluster, written `*`.
    pub const CLUSTER: Resource = Resource(Vec::new());

    /// Validates up to four names: a tenant, namespace, topic and subscription.
    pub fn new(names: &[&str]) -> Result<Self, ParseError> {
        Self::try_from(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
    }

    /// The names from the tenant down. Empty for the cluster.
    pub fn names(&self) -> &[String] {
        &self.0
    }

    /// The tenant, unless this is the cluster.
    pub fn tenant(&self) -> Option<&str> {
        self.0.first().map(String::as_str)
    }

    /// `cluster`, `tenant`, `namespace`, `topic` or `subscription`.
    pub fn level(&self) -> &'static str {
        self.0.len().checked_sub(1).map_or("cluster", |last| LEVELS[last])
    }

    /// Whether `other` is this resource or lies in it.
    pub fn contains(&self, other: &Resource) -> bool {
        other.0.starts_with(&self.0)
    }

    /// Whether `topic` is this resource or lies in it.
    pub fn contains_topic(&self, topic: &TopicName) -> bool {
        let names = [topic.tenant(), topic.namespace(), topic.topic()];
        self.0.len() <= names.len() && self.0.iter().zip(names).all(|(own, name)| own == name)
    }

    /// The resources from the cluster down to this one, both inclusive.
    pub fn path(&self) -> impl Iterator<Item = Resource> + '_ {
        (0..=self.0.len()).map(|depth| Resource(self.0[..depth].to_vec()))
    }
}

impl TryFrom<Vec<String>> for Resource {
    type Error = ParseError;

    fn try_from(names: Vec<String>) -> Result<Self, ParseError> {
        if names.len() > LEVELS.len() {
            return Err(ParseError::new("resource", "must be TENANT[/NAMESPACE[/TOPIC[/SUBSCRIPTION]]]"));
        }
        for (level, name) in LEVELS.into_iter().zip(&names) {
            name::check(level, name).map_err(|error| ParseError::new("resource", error))?;
        }
        Ok(Self(names))
    }
}

impl From<&TopicName> for Resource {
    fn from(topic: &TopicName) -> Self {
        Self(vec![topic.tenant().into(), topic.namespace().into(), topic.topic().into()])
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.is_empty() {
            true => out.write_str("*"),
            false => out.write_str(&self.0.join("/")),
        }
    }
}

/// Parses the displayed form. Unlike a topic name, a resource always begins with its tenant.
impl FromStr for Resource {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match text {
            "*" => Ok(Self::CLUSTER),
            _ => Self::new(&text.splitn(LEVELS.len() + 1, '/').collect::<Vec<_>>()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(text: &str) -> Resource {
        text.parse().expect(text)
    }

    #[test]
    fn resource_round_trips_through_text() {
        let texts = ["*", "acme", "acme/prod", "acme/prod/orders", "acme/prod/orders/billing"];
        let path: Vec<String> = resource(texts[4]).path().map(|level| level.to_string()).collect();
        assert_eq!(path, texts);
        let levels = texts.map(|text| resource(text).level());
        assert_eq!(levels, ["cluster", "tenant", "namespace", "topic", "subscription"]);
    }

    #[test]
    fn containment_compares_whole_names() {
        assert!(Resource::CLUSTER.contains(&resource("acme")));
        assert!(resource("acme").contains(&resource("acme/prod")));
        assert!(!resource("acme").contains(&resource("acme2/prod")));
        assert!(!resource("acme/prod").contains(&resource("acme")));
        let topic = TopicName::parse("acme/prod/orders").expect("valid");
        let contains = ["acme", "acme/prod/orders", "acme/pro", "acme/prod/orders/billing"];
        assert_eq!(contains.map(|text| resource(text).contains_topic(&topic)), [true, true, false, false]);
    }

    #[test]
    fn invalid_resources_are_rejected() {
        for text in ["", "/", "acme/", "acme/*", "a/b/c/d/e", "a b"] {
            assert!(text.parse::<Resource>().is_err(), "{text:?}");
        }
    }
}
