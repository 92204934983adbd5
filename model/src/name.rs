//! Validation of the names of tenants, namespaces, topics and producers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::NAME_BYTES_MAX;

/// The name of the tenant and namespace that exist in every cluster, and that apply if a topic name omits them.
pub const DEFAULT: &str = "default";

/// The reason why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("{field}: the name is empty")]
    Empty {
        /// The field that holds the name.
        field: &'static str,
    },
    /// The name exceeds [`NAME_BYTES_MAX`].
    #[error("{field}: the name has {bytes} bytes, but the maximum is {max}", max = NAME_BYTES_MAX)]
    TooLong {
        /// The field that holds the name.
        field: &'static str,
        /// The length of the name, in bytes.
        bytes: usize,
    },
    /// The name has a character outside `a-z A-Z 0-9 . _ -`, or does not start with a letter or digit.
    #[error(
        "{field}: {character:?} is not allowed at that position; use a-z A-Z 0-9 . _ - and begin with a letter or digit"
    )]
    Character {
        /// The field that holds the name.
        field: &'static str,
        /// The first invalid character.
        character: char,
    },
    /// A topic name is not `topic`, `namespace/topic`, `tenant/namespace/topic` or a full resource name.
    #[error(
        "topic: {name:?} must be TOPIC, NAMESPACE/TOPIC, TENANT/NAMESPACE/TOPIC or tenants/T/namespaces/N/topics/X"
    )]
    Shape {
        /// The invalid name, truncated to 256 characters.
        name: String,
    },
}

/// Validates one name, or one part of a topic name. An error refers to it as `field`.
pub fn check(field: &'static str, name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty { field });
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { field, bytes: name.len() });
    }
    for (at, character) in name.chars().enumerate() {
        let first_ok = character.is_ascii_alphanumeric();
        let ok = first_ok || (at > 0 && matches!(character, '.' | '_' | '-'));
        if !ok {
            return Err(NameError::Character { field, character });
        }
    }
    Ok(())
}

/// A topic's validated full name. Deserialization validates it too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Parts")]
pub struct TopicName {
    tenant: String,
    namespace: String,
    topic: String,
}

/// The parts of a deserialized name before validation.
#[derive(Deserialize)]
struct Parts {
    tenant: String,
    namespace: String,
    topic: String,
}

impl TryFrom<Parts> for TopicName {
    type Error = NameError;

    fn try_from(parts: Parts) -> Result<Self, NameError> {
        check("tenant", &parts.tenant)?;
        check("namespace", &parts.namespace)?;
        check("topic", &parts.topic)?;
        Ok(Self { tenant: parts.tenant, namespace: parts.namespace, topic: parts.topic })
    }
}

impl TopicName {
    /// Validates the three parts of a name and combines them.
    pub fn new(tenant: &str, namespace: &str, topic: &str) -> Result<Self, NameError> {
        check("tenant", tenant)?;
        check("namespace", namespace)?;
        check("topic", topic)?;
        Ok(Self { tenant: tenant.into(), namespace: namespace.into(), topic: topic.into() })
    }

    /// Parses `topic`, `namespace/topic`, `tenant/namespace/topic` or `tenants/{t}/namespaces/{n}/topics/{x}`. An
    /// omitted tenant or namespace is [`DEFAULT`].
    pub fn parse(name: &str) -> Result<Self, NameError> {
        if name.is_empty() {
            return Err(NameError::Empty { field: "topic" });
        }
        let parts: Vec<&str> = name.splitn(8, '/').collect();
        match parts.as_slice() {
            [topic] => Self::new(DEFAULT, DEFAULT, topic),
            [namespace, topic] => Self::new(DEFAULT, namespace, topic),
            [tenant, namespace, topic] => Self::new(tenant, namespace, topic),
            ["tenants", tenant, "namespaces", namespace, "topics", topic] => {
                Self::new(tenant, namespace, topic)
            }
            _ => Err(NameError::Shape { name: name.chars().take(256).collect() }),
        }
    }

    /// The tenant.
    pub fn tenant(&self) -> &str {
        &self.tenant
    }

    /// The namespace within the tenant.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The topic within the namespace.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The full resource name that the API returns: `tenants/{t}/namespaces/{n}/topics/{x}`.
    pub fn resource(&self) -> String {
        format!("tenants/{}/namespaces/{}/topics/{}", self.tenant, self.namespace, self.topic)
    }
}

/// Writes the shortest form of the name, without a default tenant or namespace where possible.
impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.tenant.as_str(), self.namespace.as_str()) {
            (DEFAULT, DEFAULT) => f.write_str(&self.topic),
            (DEFAULT, namespace) => write!(f, "{namespace}/{}", self.topic),
            (tenant, namespace) => write!(f, "{tenant}/{namespace}/{}", self.topic),
        }
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicName({self})")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bare_topic_name_uses_default_tenant_and_namespace() {
        let name = TopicName::parse("flights").expect("a good name");
        assert_eq!((name.tenant(), name.namespace(), name.topic()), ("default", "default", "flights"));
        assert_eq!(name.to_string(), "flights");
    }

    #[test]
    fn invalid_names_are_rejected() {
        for bad in ["", "..", ".a", "a/b/c/d", "a\0b", "tоpic", "a b", "a/../b", "/", "a\u{202e}b", "%2e"] {
            assert!(TopicName::parse(bad).is_err(), "{bad:?}");
        }
        assert!(TopicName::parse(&"x".repeat(129)).is_err());
        assert!(TopicName::parse(&"x/".repeat(65_536)).is_err());
    }

    proptest! {
        #[test]
        fn topic_name_round_trips_in_short_and_full_form(
            t in "[a-z0-9][a-z0-9._-]{0,20}", n in "[a-z0-9][a-z0-9._-]{0,20}", x in "[a-z0-9][a-z0-9._-]{0,20}"
        ) {
            let name = TopicName::new(&t, &n, &x).expect("good parts");
            prop_assert_eq!(&TopicName::parse(&name.resource()).expect("resource"), &name);
            prop_assert_eq!(&TopicName::parse(&name.to_string()).expect("short"), &name);
        }

        #[test]
        fn parsing_never_panics(s in "\\PC{0,300}") {
            let _ = TopicName::parse(&s);
        }
    }
}
