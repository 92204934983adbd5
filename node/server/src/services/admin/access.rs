//! `AccessService`: creates and revokes API tokens, and adds and removes grants.

use std::collections::BTreeMap;

use meridian_access::Caller;
use meridian_control::{ControlChange, ControlMachine};
use meridian_model::access::{Action, ApiToken, Grant, Principal, Resource, TokenDigest, token_from};
use meridian_proto::admin as pb;
use meridian_proto::admin::access_service_server::AccessService;
use meridian_proto::v1::{ErrorReason, Failure};
use rand::TryRng;
use rand::rngs::SysRng;
use tonic::{Request, Response, Status};

use super::visibility::Visibility;
use super::{Admin, PAGE_MAX, page_of};

/// The number of hexadecimal digits in a token's id.
const ID_DIGITS: usize = 16;

/// Handles `AccessService`.
#[derive(Clone)]
pub(crate) struct AccessAdmin {
    pub(crate) admin: Admin,
}

/// What a request to revoke a token finds.
enum Revocation {
    /// The token exists.
    Due(Principal, TokenDigest),
    /// The same request revoked it at this control index.
    Done(u64),
}

impl AccessAdmin {
    async fn create(&self, request: pb::CreateTokenRequest) -> Result<pb::CreateTokenResponse, Failure> {
        let principal: Principal = request.principal.parse()?;
        check_not_bootstrap(&principal)?;
        let secret = new_secret()?;
        let (digest, lifetime_ms) = (TokenDigest::of(&secret), request.lifetime_ms);
        let change = ControlChange::CreateToken { principal: principal.clone(), digest, lifetime_ms };
        let control_index = self.admin.change(change).await?.index;
        // The token was created even if this node's replica lags, so the secret must not be lost to an error.
        let stored = self.admin.control.with_state(|machine| machine.token(&digest).map(token_to_wire));
        let unseen = || pb::Token { id: digest.id(), principal: principal.to_string(), ..Default::default() };
        let token = Some(stored.flatten().unwrap_or_else(unseen));
        Ok(pb::CreateTokenResponse { token, secret, control_index })
    }

    async fn tokens(
        &self,
        caller: &Caller,
        request: pb::ListTokensRequest,
    ) -> Result<pb::ListTokensResponse, Failure> {
        let tenant = Some(request.tenant.as_str()).filter(|tenant| !tenant.is_empty());
        if let Some(tenant) = tenant {
            meridian_model::name::check("tenant", tenant).map_err(|why| {
                Failure::new(ErrorReason::InvalidArgument, why.to_string()).with("field", "tenant")
            })?;
        }
        let looking = self.admin.look_now(|machine| {
            let mut visible = Visibility::new(caller, machine);
            let named = owners(machine).filter(|owner| tenant.is_none() || *owner == tenant);
            let managed = named.filter(|owner| visible.administers_all_of(*owner));
            let listed = managed.flat_map(|owner| machine.tokens_of(owner));
            let keyed = |token: &ApiToken| {
                let token = token_to_wire(token);
                (format!("{} {}", token.principal, token.id), token)
            };
            listed.map(keyed).collect::<BTreeMap<_, _>>()
        });
        let (found, _) = looking.await?;
        let (tokens, next_page_token) = page_of(found, request.page_size, &request.page_token);
        Ok(pb::ListTokensResponse { tokens, next_page_token })
    }

    async fn revoke(
        &self,
        caller: &Caller,
        request: pb::RevokeTokenRequest,
    ) -> Result<pb::RevokeTokenResponse, Failure> {
        let pb::RevokeTokenRequest { id, request_id } = request;
        let prefix = parse_id(&id)?;
        let looking = self.admin.look_now(|machine| find_revocation(caller, machine, prefix, &request_id));
        let (found, _) = looking.await?;
        let control_index = match found {
            Some(Revocation::Due(principal, digest)) => {
                self.admin.change(ControlChange::RevokeToken { principal, digest, request_id }).await?.index
            }
            Some(Revocation::Done(index)) => index,
            None => {
                let why = format!("token {id} does not exist");
                return Err(Failure::new(ErrorReason::NotFound, why).with("field", "id"));
            }
        };
        Ok(pb::RevokeTokenResponse { control_index })
    }

    async fn grants(
        &self,
        caller: &Caller,
        request: pb::ListGrantsRequest,
    ) -> Result<pb::ListGrantsResponse, Failure> {
        let within: Resource = match request.resource.as_str() {
            "" => Resource::CLUSTER,
            text => text.parse()?,
        };
        let looking = self.admin.look_now(|machine| {
            let mut visible = Visibility::new(caller, machine);
            let named =
                owners(machine).filter(|owner| within.tenant().is_none() || *owner == within.tenant());
            let seen: Vec<Option<&str>> = named.filter(|owner| visible.sees(owner.as_slice())).collect();
            let listed = seen
                .into_iter()
                .flat_map(|owner| machine.grants_on(owner))
                .filter(|grant| within.contains(&grant.resource) && visible.administers(&grant.resource));
            let key = |grant: &Grant| format!("{} {} {}", grant.resource, grant.principal, grant.action);
            listed.map(|grant| (key(grant), grant_to_wire(grant))).collect::<BTreeMap<_, _>>()
        });
        let (found, _) = looking.await?;
        let (grants, next_page_token) = page_of(found, request.page_size, &request.page_token);
        Ok(pb::ListGrantsResponse { grants, next_page_token })
    }

    async fn describe(&self, caller: &Caller) -> Result<pb::GetCallerResponse, Failure> {
        let looking = self.admin.look_now(|machine| {
            let grants = caller.principal().into_iter().flat_map(|principal| machine.grants_of(principal));
            pb::GetCallerResponse {
                principal: caller.principal().map(ToString::to_string).unwrap_or_default(),
                grants: grants.take(PAGE_MAX).map(grant_to_wire).collect(),
                cluster_administrator: caller.is_cluster_administrator(machine),
            }
        });
        Ok(looking.await?.0)
    }
}

/// Everything that has tokens and grants: the cluster, as `None`, and each tenant.
fn owners(machine: &ControlMachine) -> impl Iterator<Item = Option<&str>> {
    std::iter::once(None).chain(machine.tenants().map(|tenant| Some(tenant.name.as_str())))
}

/// Finds nothing for a token that the caller does not administer, whether it exists or has been revoked.
fn find_revocation(
    caller: &Caller,
    machine: &ControlMachine,
    prefix: [u8; 8],
    request_id: &str,
) -> Option<Revocation> {
    let mut visible = Visibility::new(caller, machine);
    let managed: Vec<Option<&str>> =
        owners(machine).filter(|owner| visible.administers_all_of(*owner)).collect();
    let mut tokens = managed.iter().flat_map(|owner| machine.tokens_of(*owner));
    if let Some(token) = tokens.find(|token| token.digest.0.starts_with(&prefix)) {
        return Some(Revocation::Due(token.principal.clone(), token.digest));
    }
    let id = format!("{:016x}", u64::from_be_bytes(prefix));
    let (tenant, index) = machine.remembered_revocation(&id, request_id)?;
    managed.contains(&tenant).then_some(Revocation::Done(index))
}

/// Parses a token's id. The error does not quote the text, which may be a secret that was given by mistake.
fn parse_id(id: &str) -> Result<[u8; 8], Failure> {
    let is_id = id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u64::from_str_radix(id, 16).ok().filter(|_| is_id);
    number.map(u64::to_be_bytes).ok_or_else(|| {
        let why = format!("must be {ID_DIGITS} hexadecimal digits, as `meridian token list` shows them");
        Failure::invalid("id", why)
    })
}

/// Refuses the bootstrap token's principal, so that its name in an audit event always means that token.
fn check_not_bootstrap(principal: &Principal) -> Result<(), Failure> {
    if *principal != Caller::bootstrap_principal() {
        return Ok(());
    }
    let why = format!(
        "{principal} is reserved for the bootstrap token, which needs no grants; choose another name"
    );
    Err(Failure::invalid("principal", why))
}

fn new_secret() -> Result<String, Failure> {
    let mut random = [0; 32];
    SysRng.try_fill_bytes(&mut random).map_err(|error| {
        let why = format!("the operating system gave no random bytes for the token: {error}");
        Failure::new(ErrorReason::Unavailable, why)
    })?;
    Ok(token_from(random))
}

fn token_to_wire(token: &ApiToken) -> pb::Token {
    pb::Token {
        id: token.digest.id(),
        principal: token.principal.to_string(),
        created_at_ms: token.created_at.0,
        expires_at_ms: token.expires_at.map(|at| at.0),
    }
}

fn parse_grant(wire: Option<pb::Grant>) -> Result<Grant, Failure> {
    let wire = wire.ok_or_else(|| Failure::invalid("grant", "is required"))?;
    let action = match wire.action() {
        pb::Action::Produce => Action::Produce,
        pb::Action::Consume => Action::Consume,
        pb::Action::Administer => Action::Administer,
        pb::Action::Unspecified => {
            return Err(Failure::invalid("action", "must be produce, consume or administer"));
        }
    };
    Ok(Grant { principal: wire.principal.parse()?, resource: wire.resource.parse()?, action })
}

fn grant_to_wire(grant: &Grant) -> pb::Grant {
    let action = match grant.action {
        Action::Produce => pb::Action::Produce,
        Action::Consume => pb::Action::Consume,
        Action::Administer => pb::Action::Administer,
    };
    let (principal, resource) = (grant.principal.to_string(), grant.resource.to_string());
    pb::Grant { principal, action: action.into(), resource }
}

#[tonic::async_trait]
impl AccessService for AccessAdmin {
    async fn create_token(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> Result<Response<pb::CreateTokenResponse>, Status> {
        Ok(Response::new(self.create(request.into_inner()).await?))
    }

    async fn list_tokens(
        &self,
        request: Request<pb::ListTokensRequest>,
    ) -> Result<Response<pb::ListTokensResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.tokens(&caller, request.into_inner()).await?))
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Result<Response<pb::RevokeTokenResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.revoke(&caller, request.into_inner()).await?))
    }

    async fn add_grant(
        &self,
        request: Request<pb::AddGrantRequest>,
    ) -> Result<Response<pb::AddGrantResponse>, Status> {
        let pb::AddGrantRequest { grant, request_id } = request.into_inner();
        let grant = parse_grant(grant)?;
        check_not_bootstrap(&grant.principal)?;
        let changed = self.admin.change(ControlChange::AddGrant { grant, request_id }).await?;
        Ok(Response::new(pb::AddGrantResponse { control_index: changed.index }))
    }

    async fn remove_grant(
        &self,
        request: Request<pb::RemoveGrantRequest>,
    ) -> Result<Response<pb::RemoveGrantResponse>, Status> {
        let pb::RemoveGrantRequest { grant, request_id } = request.into_inner();
        let grant = parse_grant(grant)?;
        let changed = self.admin.change(ControlChange::RemoveGrant { grant, request_id }).await?;
        Ok(Response::new(pb::RemoveGrantResponse { control_index: changed.index }))
    }

    async fn list_grants(
        &self,
        request: Request<pb::ListGrantsRequest>,
    ) -> Result<Response<pb::ListGrantsResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.grants(&caller, request.into_inner()).await?))
    }

    async fn get_caller(
        &self,
        request: Request<pb::GetCallerRequest>,
    ) -> Result<Response<pb::GetCallerResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.describe(&caller).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_id_parses_to_the_start_of_its_digest() {
        let digest = TokenDigest::of(&new_secret().expect("random bytes"));
        assert!(digest.0.starts_with(&parse_id(&digest.id()).expect("an id")));
    }

    #[test]
    fn invalid_token_id_is_refused_without_quoting_it() {
        let secret = new_secret().expect("random bytes");
        for text in ["+123456789abcdef", "0123456789abcde", "0123456789abcdeg", &secret] {
            let failure = parse_id(text).expect_err("not an id");
            assert_eq!(failure.reason(), ErrorReason::InvalidArgument);
            assert!(!failure.message.contains(text), "{failure:?}");
        }
    }
}
