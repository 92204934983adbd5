//! The names of the properties that the server adds to a dead letter.

use crate::limits;

/// The topic of the original message.
pub const TOPIC: &str = "meridian.dead.topic";
/// The partition of the original message.
pub const PARTITION: &str = "meridian.dead.partition";
/// The log id of the original message.
pub const LOG: &str = "meridian.dead.log";
/// The offset of the original message.
pub const OFFSET: &str = "meridian.dead.offset";
/// The subscription that dead-lettered the message.
pub const SUBSCRIPTION: &str = "meridian.dead.subscription";
/// The number of failed attempts, including those in a retry topic.
pub const ATTEMPTS: &str = "meridian.dead.attempts";
/// Why the original message could not be decoded. If this is present, the dead letter has no content.
pub const UNREADABLE: &str = "meridian.dead.unreadable";

/// All dead-letter properties. They do not count towards [`limits::PROPERTIES_MAX`], so that any valid message can be
/// dead-lettered.
pub const PROPERTIES: [&str; 7] = [TOPIC, PARTITION, LOG, OFFSET, SUBSCRIPTION, ATTEMPTS, UNREADABLE];

/// The maximum number of properties of a message, including dead-letter properties.
pub(crate) const PROPERTIES_ALL_MAX: usize = limits::PROPERTIES_MAX + PROPERTIES.len();
