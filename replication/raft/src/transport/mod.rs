//! The transport between the nodes of a region, which multiplexes many groups over few connections.
//!
//! A node has two bidirectional gRPC streams to each peer: a bulk stream for entries, and an urgent one for heartbeats
//! and votes, so that a large append never delays them. The calls of all groups share these streams and are coalesced
//! into frames; answers are matched by id. Each snapshot has its own stream.

mod address_book;
mod client;
mod commit_filter;
mod dial;
mod fetch;
#[cfg(test)]
mod isolation_tests;
mod links;
mod peer_stream;
mod rate_limiter;
mod service;
mod snapshot_client;
mod snapshot_service;

pub use address_book::{AddressBook, AddressSource};
pub use client::GroupNetwork;
pub(crate) use client::MetricsSlot;
pub use dial::{Credentials, Dial, TcpDial, TlsDial, endpoint};
pub(crate) use fetch::fetch_entry;
pub use links::{ClusterIdInterceptor, Links, PeerChannel};
pub use rate_limiter::RateLimiter;
pub use service::ExchangeStream;
pub use service::{PeerIdentity, RaftService};

/// The response header of an exchange that holds a `DiskGreeting`.
const DISK_GREETING_HEADER: &str = "meridian-disk-bin";

/// The version of the protocol between nodes.
pub const PROTOCOL_VERSION: u32 = 1;
