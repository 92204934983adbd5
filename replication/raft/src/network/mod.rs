//! The network between the nodes of a region: few connections, many groups.
//!
//! Each pair of nodes has two lanes, each a bidirectional gRPC stream: bulk for entries, urgent for heartbeats
//! and votes, so that a large append never delays them. Calls of all groups share a lane and are coalesced
//! into frames; answers come back by id. Snapshots have a stream of their own.

mod address_book;
mod client;
mod dial;
mod fetch;
mod lane;
#[cfg(test)]
mod lanes_apart;
mod links;
mod news;
mod pace;
mod service;
mod snapshot_client;
mod snapshot_service;

pub use address_book::{AddressBook, AddressSource};
pub use client::GroupNetwork;
pub(crate) use client::Standing;
pub use dial::{Credentials, Dial, TcpDial, TlsDial, endpoint};
pub(crate) use fetch::fetch_entry;
pub use links::{Links, NameCluster, PeerChannel};
pub use pace::Pace;
pub use service::ExchangeStream;
pub use service::{RaftService, Speaker};

/// The response header of an exchange that holds a `DiskGreeting`.
const DISK_GREETING_HEADER: &str = "meridian-disk-bin";

/// The version of the protocol between nodes.
pub const PROTOCOL_VERSION: u32 = 1;
