//! The geo-replication settings: links to other regions, and the regions of a namespace.

use serde::{Deserialize, Serialize};

use crate::{Region, RegionSet, UnixMs};

/// The point in existing logs from which a new link replicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShipFrom {
    /// All retained messages.
    #[default]
    Retained,
    /// Messages appended at or after this time. Older ones are recorded as skipped.
    Time(UnixMs),
}

/// The token that a link presents to the remote region, and the tokens that it accepts from it.
///
/// Two tokens are accepted during a rotation, so that the regions need not switch at the same moment.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTokens {
    /// The token to present. If empty, this region authenticates by certificate alone.
    pub shown: String,
    /// The BLAKE3 hashes of the accepted tokens, at most [`LINK_TOKENS_MAX`](crate::limits::LINK_TOKENS_MAX).
    pub believed: Vec<[u8; 32]>,
}

impl LinkTokens {
    /// The hash under which an accepted token is stored.
    pub fn hash(token: &str) -> [u8; 32] {
        *blake3::hash(token.as_bytes()).as_bytes()
    }

    /// Whether a presented token is accepted. The hashes are compared in constant time.
    pub fn believes(&self, shown: &str) -> bool {
        let shown = blake3::hash(shown.as_bytes());
        self.believed.iter().fold(false, |found, hash| (shown == blake3::Hash::from_bytes(*hash)) | found)
    }
}

impl std::fmt::Debug for LinkTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LinkTokens({} accepted)", self.believed.len())
    }
}

/// A link to another region. Both sending and receiving require one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The remote region.
    pub region: Region,
    /// The `host:port` addresses of its geo listeners, at most
    /// [`LINK_ENDPOINTS_MAX`](crate::limits::LINK_ENDPOINTS_MAX).
    pub endpoints: Vec<String>,
    /// The tokens by which the regions authenticate each other.
    pub tokens: LinkTokens,
    /// The bandwidth cap for all nodes of this region together, in bytes per second. `None` means unlimited.
    pub bytes_per_second: Option<u64>,
    /// Whether an operator has paused sending.
    pub paused: bool,
    /// Which of the messages from before the link's creation are replicated.
    pub ship_from: ShipFrom,
    /// The control index of the last change, which serves as the etag.
    pub version: u64,
}

/// The geo-replication settings of a namespace. A namespace without them is not replicated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRegions {
    /// The regions that receive the namespace's messages, including this one.
    pub regions: RegionSet,
    /// The residency rule: the regions in which the messages may be stored.
    pub allowed: RegionSet,
    /// The control index of the last change, which serves as the etag.
    pub version: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_accepted_while_its_hash_is_listed() {
        let hash = |token: &str| *blake3::hash(token.as_bytes()).as_bytes();
        let tokens = LinkTokens { shown: "new".into(), believed: vec![hash("new"), hash("old")] };
        assert!(tokens.believes("new") && tokens.believes("old") && !tokens.believes("other"));
        assert!(!LinkTokens::default().believes(""));
        assert!(!format!("{tokens:?}").contains("new"), "a secret is not printed");
    }
}
