//! The acceptor of the metrics listener. Nobody authenticates there, so every connection stays on probation: idle ones
//! are evicted for new ones, and hold a bounded number of file descriptors.

use std::io;
use std::sync::Arc;

use super::probation::Probation;
use super::{Incoming, ProbationBounds, Refusals, next_connection};
use crate::listen::{Bound, Io};

/// A listener for `axum::serve` with a bound on its connections.
pub(crate) struct HttpListener {
    name: &'static str,
    address: String,
    incoming: Incoming,
    probation: Arc<Probation>,
    refusals: Refusals,
}

impl HttpListener {
    /// `name` is for logs.
    pub(crate) fn new(name: &'static str, bound: Bound, bounds: ProbationBounds) -> Self {
        let Bound { address, incoming } = bound;
        Self {
            name,
            address,
            incoming,
            probation: Probation::new(name, bounds),
            refusals: Refusals::default(),
        }
    }
}

impl axum::serve::Listener for HttpListener {
    type Io = Box<dyn Io>;
    type Addr = String;

    async fn accept(&mut self) -> (Self::Io, String) {
        let Some(accepted) = next_connection(self.name, &mut self.incoming, &self.refusals).await else {
            return std::future::pending().await;
        };
        let remote = accepted.remote.map(|remote| remote.to_string()).unwrap_or_default();
        (self.probation.admit(accepted).await.0, remote)
    }

    fn local_addr(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}
