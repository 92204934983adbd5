//! Decides whether a call may begin, and checks open calls again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_config::AuthConfig;
use meridian_control::ControlMachine;
use meridian_identity::{Bearer, CredentialError, Identities, parse_authorization};
use meridian_model::access::{Principal, TokenDigest};
use meridian_model::{NodeId, UnixMs};
use meridian_net::acceptor::Peer;
use meridian_net::request_limits::{Account, Accounts};
use meridian_proto::v1::{ErrorReason, Failure};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::audit::{AuditLog, Class, Event};
use crate::confirmation::{ATTEMPT_MAX, Confirmations};
use crate::open_call::unconfirmed;
use crate::pacing::{Pacer, Turn};
use crate::planted::{Fault, is_planted};
use crate::{Caller, Claim, Credential, OpenCall};

/// How often open calls are checked again.
const RECHECK_EVERY: Duration = Duration::from_millis(500);
/// How long a decision holds, from the start of the confirmation on which it rests. It lies above the age at which
/// state is stale plus [`RECHECK_EVERY`], and below the 5 s within which a revocation takes effect.
const LEASE: Duration = Duration::from_millis(4_750);
/// How long a call waits for a confirmation before it is refused for good.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long a call waits for stale state to be confirmed. It is short, because another node may serve the call.
const STALE_WAIT_MAX: Duration = Duration::from_millis(250);

/// The decision to let a call in.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// The authenticated caller.
    pub caller: Caller,
    /// The account against which the call counts. `None` for a cluster administrator.
    pub account: Option<Account>,
    /// When the decision lapses. `None` if it does not rest on confirmed state.
    lease: Option<Instant>,
}

/// Authenticates and authorizes the calls that enter one node. Only a node with `[auth]` has one.
pub struct Gate {
    control: Arc<ControlPlane>,
    identities: Arc<Identities>,
    accepts_certificates: bool,
    confirmations: Confirmations,
    /// The admitted calls. Those that are over are removed at the next check.
    open: Mutex<Vec<Weak<OpenCall>>>,
    pacers: Accounts<Pacer>,
    /// Apart from `pacers`, so that an account's admin calls do not delay a producer that must reopen.
    producer_pacers: Accounts<Pacer>,
    audit: AuditLog,
}

fn unauthenticated(why: impl std::fmt::Display) -> Failure {
    Failure::new(ErrorReason::Unauthenticated, format!("authentication failed: {why}"))
}

fn of_credential(error: &CredentialError) -> Failure {
    match error.is_retryable() {
        true => Failure::new(ErrorReason::Unavailable, format!("cannot authenticate yet: {error}")),
        false => unauthenticated(error),
    }
}

fn token_holder(machine: &ControlMachine, digest: &TokenDigest, now: UnixMs) -> Result<Principal, Failure> {
    match machine.token(digest) {
        Some(token) if token.is_expired(now) => {
            Err(unauthenticated("the token has expired").with("principal", &token.principal))
        }
        Some(token) => Ok(token.principal.clone()),
        None => Err(unauthenticated("the token is unknown or was revoked")),
    }
}

fn certificate_holder(machine: &ControlMachine, name: &str, names: &[String]) -> Result<Principal, Failure> {
    let mut regions = machine.links().map(|link| &link.region).chain(machine.region());
    if regions.any(|region| names.iter().any(|name| name.eq_ignore_ascii_case(region.name()))) {
        return Err(unauthenticated("the certificate names a region, so it cannot identify a client"));
    }
    let principal = Principal::Certificate(name.to_owned());
    principal.check().map_err(|_| unauthenticated("the certificate's name is not a valid principal"))?;
    Ok(principal)
}

/// A token's tenant, or else the principal itself. The two cannot collide, because no tenant's name has a colon.
fn account_of(principal: &Principal) -> Account {
    Account(principal.tenant().map_or_else(|| principal.to_string(), str::to_owned))
}

impl Gate {
    /// Creates the gate of node `own`. The node must run [`Gate::confirm_forever`] and [`Gate::recheck_forever`].
    pub fn new(
        own: NodeId,
        config: &AuthConfig,
        identities: Arc<Identities>,
        control: Arc<ControlPlane>,
    ) -> Self {
        Self {
            control,
            identities,
            accepts_certificates: config.client_certificates,
            confirmations: Confirmations::new(),
            open: Mutex::default(),
            pacers: Accounts::default(),
            producer_pacers: Accounts::default(),
            audit: AuditLog::new(own),
        }
    }

    /// The credentials that are verified without the control state.
    pub fn identities(&self) -> &Arc<Identities> {
        &self.identities
    }

    /// The audit events that wait to be published.
    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// Picks the credential of a call: the `authorization` value if there is one, and otherwise the connection's client
    /// certificate. Fails with `UNAUTHENTICATED`, and audits that, if it is malformed or there is none.
    pub fn credential(
        &self,
        method: &'static str,
        authorization: Option<&[u8]>,
        peer: Option<&Peer>,
    ) -> Result<Credential, Failure> {
        let certified = peer.filter(|_| self.accepts_certificates);
        let credential = match (authorization, certified.and_then(|peer| Some((peer.client_name()?, peer)))) {
            (Some(header), _) => match parse_authorization(header) {
                Ok(Bearer::ApiToken(digest)) => Ok(Credential::ApiToken(digest)),
                Ok(Bearer::Jwt(token)) => Ok(Credential::Jwt(Arc::from(token))),
                Err(error) => Err(of_credential(&error)),
            },
            (None, Some((name, peer))) => {
                Ok(Credential::Certificate { name: name.to_owned(), names: peer.names().to_vec() })
            }
            (None, None) => Err(unauthenticated(
                "the call has no `authorization` header, and no certificate that identifies a client",
            )),
        };
        credential.inspect_err(|failure| self.record_refusal(method, failure))
    }

    /// Decides on a call, and audits a refusal. Cancel safe.
    ///
    /// Fails with `UNAUTHENTICATED` or `PERMISSION_DENIED` only on state that was confirmed after this call began, so a
    /// new token or grant works at once. Fails with `UNAVAILABLE` if the state cannot be confirmed.
    pub async fn admit(&self, claim: &Claim) -> Result<Admitted, Failure> {
        let refusal = match self.check(claim) {
            Ok(admitted) => return Ok(admitted),
            Err(refusal) => refusal,
        };
        // Only API tokens become valid through the control state.
        let is_final = refusal.reason() == ErrorReason::Unauthenticated
            && !matches!(claim.credential, Credential::ApiToken(_));
        let decision = match is_final {
            true => Err(refusal),
            false => {
                let wait = if refusal.retryable { STALE_WAIT_MAX } else { REFUSAL_WAIT_MAX };
                let is_confirmed = self.confirmations.next(wait).await;
                self.check(claim)
                    .map_err(|again| if is_confirmed || again.retryable { again } else { unconfirmed() })
            }
        };
        decision.inspect_err(|failure| self.record_refusal(claim.method, failure))
    }

    /// Decides on the local state, without waiting or auditing.
    pub(crate) fn check(&self, claim: &Claim) -> Result<Admitted, Failure> {
        let now = self.control.clocks().now();
        match &claim.credential {
            Credential::ApiToken(digest) if self.identities.is_bootstrap(digest) => {
                Ok(Admitted { caller: Caller::bootstrap(), account: None, lease: None })
            }
            Credential::ApiToken(digest) => {
                self.authorize(claim, |machine| token_holder(machine, digest, now))
            }
            Credential::Jwt(token) => {
                // Verified first, so that no signature is checked under the lock of the control state.
                let principal =
                    self.identities.verify_jwt(token, now).map_err(|error| of_credential(&error))?;
                self.authorize(claim, |_| Ok(principal))
            }
            Credential::Certificate { name, names } => {
                self.authorize(claim, |machine| certificate_holder(machine, name, names))
            }
        }
    }

    fn authorize(
        &self,
        claim: &Claim,
        identify: impl FnOnce(&ControlMachine) -> Result<Principal, Failure>,
    ) -> Result<Admitted, Failure> {
        // Read before the state, which is then at least as new.
        let lease = match claim.accepts_stale {
            true => None,
            false => Some(self.confirmations.current_as_of().ok_or_else(unconfirmed)? + LEASE),
        };
        let decide = |machine: &ControlMachine| -> Result<Admitted, Failure> {
            let caller = Caller::authenticated(identify(machine)?);
            claim.needs.iter().try_for_each(|need| need.check(&caller, machine))?;
            let limited = caller.principal().filter(|_| !caller.is_cluster_administrator(machine));
            let account = limited.map(account_of);
            Ok(Admitted { caller, account, lease })
        };
        self.control.with_state(decide).unwrap_or_else(|| Err(unconfirmed()))
    }

    /// Registers an admitted call, which is then checked again twice a second for as long as it is held.
    pub fn watch(&self, claim: Claim, admitted: &Admitted) -> Arc<OpenCall> {
        if is_planted(Fault::StreamsOutliveRevocation) {
            return Arc::new(OpenCall::new(claim, None));
        }
        let call = Arc::new(OpenCall::new(claim, admitted.lease));
        self.open.lock().push(Arc::downgrade(&call));
        call
    }

    /// Waits until `account` may begin another admin call. Cancel safe.
    pub(crate) async fn turn(&self, account: &Account) -> Turn {
        self.pacers.get(account).turn().await
    }

    /// Waits until `account` may open another named producer. Only the rate is limited, so that calls which wait for an
    /// unavailable partition do not hold up other topics. Cancel safe.
    pub(crate) async fn pace_named_producer(&self, account: &Account) {
        self.producer_pacers.get(account).turn().await;
    }

    /// Audits an admitted call that changes the cluster's metadata.
    pub(crate) fn record_administrative(&self, account: Option<&Account>, event: Event) {
        self.audit.record_administrative(account, self.control.clocks().now(), event);
    }

    /// Audits a failure if it is the caller's and not this node's.
    pub(crate) fn record_refusal(&self, method: &'static str, failure: &Failure) {
        let class = match failure.reason() {
            ErrorReason::PermissionDenied => Class::Denied,
            ErrorReason::Unauthenticated => Class::Unauthenticated,
            _ => return,
        };
        self.audit.record(class, self.control.clocks().now(), Event::refused(method, failure));
    }

    /// Confirms the control state forever.
    pub async fn confirm_forever(self: Arc<Self>) {
        let control = &*self.control;
        self.confirmations.run(move || async move { control.linearizable(ATTEMPT_MAX).await.is_ok() }).await;
    }

    /// Checks the open calls again forever, and ends those that would no longer be admitted.
    pub async fn recheck_forever(self: Arc<Self>) {
        loop {
            let next = Instant::now() + RECHECK_EVERY;
            let mut calls = std::mem::take(&mut *self.open.lock());
            calls.retain(|call| call.strong_count() > 0);
            for call in &calls {
                if let Some(call) = call.upgrade().filter(|call| !call.has_ended()) {
                    self.recheck(&call);
                }
                tokio::task::coop::consume_budget().await;
            }
            self.open.lock().append(&mut calls);
            tokio::time::sleep_until(next).await;
        }
    }

    fn recheck(&self, call: &OpenCall) {
        match self.check(&call.claim) {
            Ok(admitted) => call.renew(admitted.lease),
            Err(failure) => {
                self.record_refusal(call.claim.method, &failure);
                call.end(failure);
            }
        }
    }
}
