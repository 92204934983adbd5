//! A node's listeners: accepting connections, request limits, TLS and authentication.

pub mod acceptor;
pub mod authentication;
pub mod call_outcome;
pub mod cluster_check;
pub mod descriptors;
pub mod listen;
pub mod peer_identity;
pub mod request_limits;
pub mod servers;
pub mod tls;
