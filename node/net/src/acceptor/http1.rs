//! The acceptor of the metrics listener.
//!
//! No client authenticates there, so every connection stays on probation. Old connections are evicted for new ones,
//! which bounds the file descriptors that they hold.

use std::io;
use std::sync::Arc;

use super::probation::Probation;
use super::{Incoming, ProbationBounds, RefusalLog, next_connection};
use crate::listen::{Bound, Io};

/// A listener for `axum::serve` with a bound on its connections.
pub struct HttpListener {
    name: &'static str,
    address: String,
    incoming: Incoming,
    probation: Arc<Probation>,
    refusals: RefusalLog,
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
            refusals: RefusalLog::default(),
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
