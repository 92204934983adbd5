//! A node's listeners: accepting connections, request limits and TLS.

pub mod acceptor;
pub mod budget;
pub mod call_outcome;
pub mod cluster_check;
pub mod descriptors;
pub mod listen;
pub mod peer_identity;
pub mod request_limits;
pub mod servers;
pub mod tls;
