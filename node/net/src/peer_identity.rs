//! The node identities that the caller of a request has proved.

use meridian_raft::transport::PeerIdentity;
use tonic::Request;

use crate::acceptor;

/// The nodes that the caller may act as, according to its certificate.
pub fn peer_identity<T>(request: &Request<T>) -> PeerIdentity {
    match request.extensions().get::<acceptor::Peer>().and_then(acceptor::Peer::nodes) {
        Some(nodes) => PeerIdentity::Certified(nodes.to_vec()),
        None => PeerIdentity::Unauthenticated,
    }
}
