//! Administers API tokens and grants.

use std::fmt;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{UnixMs, limits};
use meridian_proto::admin as wire;
use meridian_proto::admin::access_service_client::AccessServiceClient;

use super::{Action, Admin, PAGE_ROWS};
use crate::Error;
use crate::call::{Call, Repeat};
use crate::node_channel::NodeChannel;

/// An API token without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenInfo {
    /// The public id, 16 hexadecimal digits.
    pub id: String,
    /// Whom the token identifies: `token:TENANT/NAME` or `token:NAME`.
    pub principal: String,
    /// When it was created.
    pub created_at: UnixMs,
    /// When it expires, if ever.
    pub expires_at: Option<UnixMs>,
}

/// The outcome of [`Admin::create_token`]. Its `Debug` output omits the secret.
#[derive(Clone)]
#[non_exhaustive]
pub struct CreatedToken {
    /// The token.
    pub token: TokenInfo,
    /// The value for [`AuthToken::new`](crate::AuthToken::new). It cannot be retrieved again.
    pub secret: String,
    /// The control index at which the change took effect.
    pub control_index: u64,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken")
            .field("token", &self.token)
            .field("control_index", &self.control_index)
            .finish_non_exhaustive()
    }
}

/// Allows a principal an action on a resource and on everything in it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GrantInfo {
    /// Who is allowed.
    pub principal: String,
    /// What is allowed.
    pub action: Action,
    /// `TENANT[/NAMESPACE[/TOPIC[/SUBSCRIPTION]]]`, or `*` for the cluster.
    pub resource: String,
}

/// The caller as the cluster sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallerInfo {
    /// The caller's principal. `None` if authentication is off.
    pub principal: Option<String>,
    /// Its first 1,000 grants.
    pub grants: Vec<GrantInfo>,
    /// Whether it may do everything.
    pub cluster_administrator: bool,
}

impl Admin {
    /// Creates an API token for `TENANT/NAME`, or for `NAME`, a principal of the cluster. Without a `lifetime` it does
    /// not expire. A principal can have several tokens, and may do nothing until it has a [grant](Admin::grant).
    ///
    /// Each call creates another token, so it is not retried after an unknown outcome and fails with
    /// [`Error::Indeterminate`]. [`Admin::tokens`] then shows whether there is a token to revoke.
    pub async fn create_token(
        &self,
        principal: &str,
        lifetime: Option<Duration>,
    ) -> Result<CreatedToken, Error> {
        let what = format!("create a token for {principal}");
        let lifetime_ms = lifetime.map(|lifetime| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX));
        let request = wire::CreateTokenRequest { principal: principal.into(), lifetime_ms };
        let usual = self.shared.usual(&what, None);
        let attempt_timeout = usual.attempt_timeout.max(usual.timeout);
        let policy = Call { attempt_timeout, repeat: Repeat::Unsafe, ..usual };
        let call = self.shared.call_as(policy, |channel| {
            let request = request.clone();
            async move { service(channel).create_token(request).await }.boxed()
        });
        let wire::CreateTokenResponse { token, secret, control_index } = call.await?;
        let token = token.ok_or_else(|| Error::internal(format!("{what}: the response has no token")))?;
        Ok(CreatedToken { token: token_from_wire(token), secret, control_index })
    }

    /// Lists the tokens that the caller administers, or only those of `tenant`.
    pub async fn tokens(&self, tenant: Option<&str>) -> Result<Vec<TokenInfo>, Error> {
        let (mut tokens, mut page_token) = (Vec::new(), String::new());
        loop {
            let tenant = tenant.unwrap_or_default().to_string();
            let request = wire::ListTokensRequest { tenant, page_size: PAGE_ROWS, page_token };
            let call = self.shared.call("list tokens", |channel| {
                let request = request.clone();
                async move { service(channel).list_tokens(request).await }.boxed()
            });
            let page = call.await?;
            tokens.extend(page.tokens.into_iter().map(token_from_wire));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(tokens);
            }
        }
    }

    /// Revokes the token with this id. Its open streams end within 5 s. Returns the control index of the change.
    pub async fn revoke_token(&self, id: &str) -> Result<u64, Error> {
        // The id is not quoted, in case it is a secret that was passed by mistake.
        if id.len() != 16 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Error::invalid(
                "id",
                "must be a token's id of 16 hexadecimal digits, not its secret",
            ));
        }
        let what = format!("revoke token {id}");
        let request = wire::RevokeTokenRequest { id: id.into(), request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).revoke_token(request).await }.boxed()
        });
        call.await.map(|response| response.control_index)
    }

    /// Allows a principal an action on a resource and on everything in it. Returns the control index of the change.
    ///
    /// A principal is `[token:]TENANT/NAME`, `[token:]NAME`, `jwt:SUBJECT` or `cert:NAME`. A resource is
    /// `TENANT[/NAMESPACE[/TOPIC[/SUBSCRIPTION]]]`, or `*` for the cluster. Only its tenant must exist.
    pub async fn grant(
        &self,
        principal: &str,
        action: impl Into<Action>,
        resource: &str,
    ) -> Result<u64, Error> {
        let action = action.into();
        let what = format!("grant {action} on {resource} to {principal}");
        let grant = Some(grant_to_wire(principal, action, resource));
        let request = wire::AddGrantRequest { grant, request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).add_grant(request).await }.boxed()
        });
        call.await.map(|response| response.control_index)
    }

    /// Removes exactly this grant, or fails with `NOT_FOUND`. Open streams that depend on it end within 5 s. Returns
    /// the control index of the change.
    pub async fn revoke(
        &self,
        principal: &str,
        action: impl Into<Action>,
        resource: &str,
    ) -> Result<u64, Error> {
        let action = action.into();
        let what = format!("revoke {action} on {resource} from {principal}");
        let grant = Some(grant_to_wire(principal, action, resource));
        let request = wire::RemoveGrantRequest { grant, request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).remove_grant(request).await }.boxed()
        });
        call.await.map(|response| response.control_index)
    }

    /// Lists the grants on `resource` and on everything in it, or, for `None`, on all that the caller administers.
    pub async fn grants(&self, resource: Option<&str>) -> Result<Vec<GrantInfo>, Error> {
        let (mut grants, mut page_token) = (Vec::new(), String::new());
        loop {
            let resource = resource.unwrap_or_default().to_string();
            let request = wire::ListGrantsRequest { resource, page_size: PAGE_ROWS, page_token };
            let call = self.shared.call("list grants", |channel| {
                let request = request.clone();
                async move { service(channel).list_grants(request).await }.boxed()
            });
            let page = call.await?;
            grants.extend(grants_from_wire(page.grants)?);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(grants);
            }
        }
    }

    /// Returns the caller's principal and grants.
    pub async fn caller(&self) -> Result<CallerInfo, Error> {
        let call = self.shared.call("get the caller", |channel| {
            async move { service(channel).get_caller(wire::GetCallerRequest {}).await }.boxed()
        });
        let wire::GetCallerResponse { principal, grants, cluster_administrator } = call.await?;
        let principal = Some(principal).filter(|principal| !principal.is_empty());
        Ok(CallerInfo { principal, grants: grants_from_wire(grants)?, cluster_administrator })
    }
}

fn service(channel: NodeChannel) -> AccessServiceClient<NodeChannel> {
    AccessServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX)
}

fn token_from_wire(token: wire::Token) -> TokenInfo {
    let wire::Token { id, principal, created_at_ms, expires_at_ms } = token;
    TokenInfo { id, principal, created_at: UnixMs(created_at_ms), expires_at: expires_at_ms.map(UnixMs) }
}

fn grant_to_wire(principal: &str, action: Action, resource: &str) -> wire::Grant {
    let action = match action {
        Action::Produce => wire::Action::Produce,
        Action::Consume => wire::Action::Consume,
        Action::Administer => wire::Action::Administer,
    };
    wire::Grant { principal: principal.into(), action: action as i32, resource: resource.into() }
}

/// An unknown action is an error, because a list that omitted the grant would mislead an audit.
fn grants_from_wire(grants: Vec<wire::Grant>) -> Result<Vec<GrantInfo>, Error> {
    let convert = |grant: wire::Grant| {
        let action = match grant.action() {
            wire::Action::Produce => Action::Produce,
            wire::Action::Consume => Action::Consume,
            wire::Action::Administer => Action::Administer,
            wire::Action::Unspecified => {
                return Err(Error::internal("a grant has an action that this client is too old to know"));
            }
        };
        Ok(GrantInfo { principal: grant.principal, action, resource: grant.resource })
    };
    grants.into_iter().map(convert).collect()
}
