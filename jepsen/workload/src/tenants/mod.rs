//! Tenants that publish under a quota, share a node, probe each other and lose their access (TEN-1 to TEN-4).
//!
//! The cluster must have `[auth]` with the [`bootstrap_token`], and no tenants yet. A history holds one scenario:
//! [`Tenants::limits`] or [`Tenants::fairness`]. All its clients run in the calling task.

mod fairness;
mod limits;
mod operator;
mod probe;
mod publish;
mod receive;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use meridian_history::{Call, Pending, Recorder};
use meridian_model::access::token_from;
use meridian_sdk::admin::CreatedToken;
use meridian_sdk::{AuthToken, Client};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

pub use limits::REVOKE_AFTER;

use crate::chance::Chance;
use crate::region::Region;

/// How long a client waits for the response to a call.
const PATIENCE: Duration = Duration::from_secs(3);
/// The pause before a client tries again after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The token that the nodes' `auth.bootstrap_token_file` must contain.
pub fn bootstrap_token() -> String {
    token_from([7; 32])
}

/// The clients and the operator of one run.
pub struct Tenants<R> {
    connect: Box<dyn Fn() -> R>,
    recorder: Recorder,
    /// Has the bootstrap token.
    operator: Client,
    chance: RefCell<Chance>,
    next_process: Cell<u64>,
    /// The encoded size of every batch.
    batch_bytes: u64,
}

/// A principal with one token and one grant, which is to administer its tenant.
struct Account {
    tenant: &'static str,
    principal: String,
    created: CreatedToken,
    header: AsciiMetadataValue,
}

impl Account {
    /// A request that presents the token.
    fn sign<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", self.header.clone());
        request
    }
}

impl<R: Region> Tenants<R> {
    /// Prepares a run. Each call of `connect` must return connections of its own, so that tenants share none.
    ///
    /// # Errors
    /// Only for a malformed address.
    pub fn new(connect: impl Fn() -> R + 'static, recorder: Recorder, mut chance: Chance) -> Result<Self> {
        let operator = client_with(&connect(), chance.any(), &bootstrap_token())?;
        Ok(Self {
            connect: Box::new(connect),
            recorder,
            operator,
            chance: RefCell::new(chance),
            next_process: Cell::new(0),
            batch_bytes: publish::batch(0).len() as u64,
        })
    }

    /// Begins an operation. Many overlap, so each has a logical client of its own.
    fn invoke<C: Call>(&self, call: C) -> Pending<C> {
        self.recorder.invoke(self.next_process.replace(self.next_process.get() + 1), call)
    }
}

fn client_with(region: &impl Region, seed: u64, secret: &str) -> Result<Client> {
    let config = region.client(seed)?.config().clone();
    Ok(Client::new_with_token(config, AuthToken::new(secret))?)
}

/// Runs the clients until `script` completes, and then drops them.
async fn while_running<T>(clients: Vec<LocalBoxFuture<'_, ()>>, script: LocalBoxFuture<'_, T>) -> T {
    let mut clients: FuturesUnordered<_> = clients.into_iter().collect();
    let running = async {
        while clients.next().await.is_some() {}
        std::future::pending::<T>().await
    };
    tokio::select! {
        biased;
        done = script => done,
        never = running => never,
    }
}
