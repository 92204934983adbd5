//! Translates the stored text of refusals into the text that users read.
//!
//! Refusal text is replicated state. The reply to a request with a request id is stored in `Table::Request`, and the
//! reasons why a home region's metadata could not be applied are stored in `Table::TenantHome`. Replicas compare
//! digests of these rows, so every release must write the same bytes, also during a rolling upgrade.
//!
//! Therefore never edit a refusal string that can reach one of those rows. Add a phrase to `PHRASES` instead.

use meridian_geo_protocol::OmitsHop;
use meridian_geo_protocol::route::RouteError;
use meridian_model::{NameError, limits};

use super::{ControlChange, ControlRefusal, request};

/// Stored phrases and their replacements, applied in this order.
const PHRASES: &[(&str, &str)] = &[
    (", expected was another", ", which is not the expected version"),
    (", expected was ", ", but the request expected version "),
    ("what the namespace says of regions has", "the namespace's region settings have"),
    ("what the namespace says has", "the namespace policy has"),
    (
        "the request id was used for another request",
        "the request id was already used for a different request",
    ),
    ("the tenant has namespaces", "the tenant has namespaces: delete them first"),
    ("the namespace has topics", "the namespace has topics: delete them first"),
    ("at least one copy", "at least one replica"),
    (
        "0 keeps nothing; leave it out to keep for ever",
        "must be greater than 0; omit it to retain messages indefinitely",
    ),
    ("between 1 and ", "must be between 1 and "),
    ("; leave it out for the default", "; omit it to use the default"),
    ("it is the topic itself; name another one", "must differ from the subscription's own topic"),
    ("a consumer may hold a message for ", "the lease must be in the range "),
    (
        "0 delivers nothing; leave it out to try for ever",
        "must be greater than 0; omit it for unlimited attempts",
    ),
    (
        "after the last attempt a message needs somewhere to go: name a dead-letter topic too",
        "a limit on attempts needs a destination for failed messages: name a dead-letter topic too",
    ),
    (
        "nothing ever goes there without a number of attempts: say attempts_max too",
        "has no effect unless attempts_max is set",
    ),
    (
        "0 would delete it at once; leave it out to keep it",
        "must be greater than 0; omit it to keep an idle subscription",
    ),
    (
        "the first wait is at most the longest, and that at most",
        "the initial delay must not exceed the maximum delay, which must not exceed",
    ),
    (
        "a subscription that regions share must be durable: elsewhere nobody consumes it yet",
        "a replicated subscription must be durable, because it has no consumers in the other regions",
    ),
    ("name it, with `region` under", "set `region` under"),
    (
        "where a link ships from is said when it is added; what was shipped stays shipped",
        "the start position of a link cannot be changed after the link is added",
    ),
    (": name another region", ": a link must lead to a different region"),
    ("name 1 to ", "specify 1 to "),
    (
        "0 ships nothing; pause the link instead",
        "must be greater than 0; to stop replication, pause the link",
    ),
    ("letters, digits and signs of ASCII, and no spaces", "printable ASCII characters and no spaces"),
    (" are believed, the old one and the new one", " tokens can be accepted: the old one and the new one"),
    ("name at most ", "specify at most "),
    ("name each region", "list the regions by name"),
    (" is not among them, where the namespace is: name it too", " is the local region and must be listed"),
    (": allow it too, or leave it out", ": allow it or remove it"),
    (" is in force: say a higher one, not ", " is current: the new epoch must be higher, but is "),
    (", by this table, for the namespace ", "; the new route table must serve the namespace "),
    ("which is on the way to", "which is on the route to"),
    ("they name ", "the routes name "),
    ("; the most is ", "; the limit is "),
    (", the most is ", "; the limit is "),
    ("none of them is about ", "no route includes "),
    (", which this region is", ", the local region"),
    (" is at both ends of a leg", " is at both ends of a route leg"),
    (" should ship the messages of ", " must forward the messages of "),
    (", but gets none", ", but does not receive them"),
    (
        "the tenant shares no namespace here: there is nothing to decide",
        "the tenant has no replicated namespace in this region, so there is no home to promote",
    ),
    (
        "the tenant shares no namespace: there is nothing to hand over",
        "the tenant has no replicated namespace, so there is no home to hand over",
    ),
    (": let it first", ": add that region to the namespace first"),
    (" is no orphaned topic", " is not an orphaned topic"),
    ("its messages may not be in ", "the local residency rule does not allow its messages in "),
    (", as was said here: allow that first", ": allow that region first"),
    (
        "its home deleted it and created another one of this name",
        "the home region deleted the topic and created another with the same name",
    ),
    (" exists already", " already exists"),
    (": the most is ", ": the limit is "),
    (" copies need as many nodes, ", " replicas need as many nodes, and "),
    ("ask for fewer copies", "lower the replication factor"),
];

/// Returns stored text as it is shown to users.
pub(super) fn for_display(stored: &str) -> String {
    PHRASES.iter().fold(stored.to_owned(), |text, (from, to)| text.replace(from, to))
}

impl ControlRefusal {
    /// Rewords the refusal of `change` for its reply. A conflict is prefixed with the resource that the change targets.
    pub(super) fn for_reply(self, change: &ControlChange) -> Self {
        match self {
            Self::Invalid { field, why } => Self::Invalid { field, why: for_display(&why) },
            Self::Conflict { why } => match request::resource_of(change) {
                Some(resource) => Self::Conflict { why: format!("{resource}: {}", for_display(&why)) },
                None => Self::Conflict { why: for_display(&why) },
            },
            other => other,
        }
    }

    /// The text that is stored in a tenant's home row. Unlike `Display`, it must never change.
    pub(super) fn stored_text(&self) -> String {
        match self {
            Self::NotFound { resource } => format!("{resource} does not exist"),
            Self::AlreadyExists { resource } => format!("{resource} exists already"),
            Self::Invalid { field, why } => format!("{field}: {why}"),
            Self::Conflict { why } => why.clone(),
            Self::Limit { what, max } => format!("{what}: the most is {max}"),
            Self::NotEnoughNodes { need, have } => {
                format!(
                    "{need} copies need as many nodes, {have} are too few: add nodes first, or ask for fewer copies"
                )
            }
            // Applying a home region's metadata never fails with these.
            Self::NotFormed | Self::LastToLead { .. } | Self::OtherHome { .. } | Self::Quota { .. } => {
                self.to_string()
            }
        }
    }
}

/// The stored text of a name error, independent of the error's `Display`.
pub(super) fn stored_name_error(error: &NameError) -> String {
    match error {
        NameError::Empty { field } => format!("{field}: the name is empty"),
        NameError::TooLong { field, bytes } => {
            format!("{field}: the name has {bytes} bytes, the most is {}", limits::NAME_BYTES_MAX)
        }
        NameError::Character { field, character } => format!(
            "{field}: {character:?} is not allowed there; use a-z A-Z 0-9 . _ - and begin with a letter or digit"
        ),
        NameError::Shape { name } => format!(
            "topic: {name:?} is neither TOPIC, NAMESPACE/TOPIC, TENANT/NAMESPACE/TOPIC nor \
             tenants/T/namespaces/N/topics/X"
        ),
    }
}

/// The stored text of a route error, independent of the error's `Display`.
pub(super) fn stored_route_error(error: &RouteError) -> String {
    match error {
        RouteError::TwoUpstreams { origin, destination } => {
            format!("{destination} has two upstreams for the messages of {origin}")
        }
        RouteError::ToItself(region) => format!("{region} is at both ends of a leg"),
        RouteError::Broken { origin, upstream } => {
            format!("{upstream} should ship the messages of {origin}, but gets none")
        }
        RouteError::Loop { origin, destination } => {
            format!("the messages of {origin} for {destination} would come from {destination} itself")
        }
    }
}

/// The stored text of a region set that omits a hop, independent of the error's `Display`.
pub(super) fn stored_omitted_hop(error: &OmitsHop) -> String {
    format!("messages for {} pass {}, which the region set omits", error.destination, error.hop)
}
