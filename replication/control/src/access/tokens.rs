//! API tokens, which are stored as hashes.

use std::collections::{BTreeMap, BTreeSet};

use meridian_machine::{Effect, Table};
use meridian_model::UnixMs;
use meridian_model::access::{ApiToken, Principal, TokenDigest};
use meridian_model::limits::TOKEN_LIFETIME_MS_MAX;

use super::{CLUSTER, check_principal, unindex};
use crate::row::Stored;
use crate::{ControlDone, ControlMachine, ControlRefusal};

impl Stored for ApiToken {
    const TABLE: Table = Table::Token;

    fn key(&self) -> Vec<u8> {
        self.digest.0.to_vec()
    }
}

/// Every token, indexed by digest and by tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tokens {
    by_digest: BTreeMap<TokenDigest, ApiToken>,
    by_tenant: BTreeMap<String, BTreeSet<TokenDigest>>,
}

impl Tokens {
    pub(super) fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    /// The digest must be new.
    pub(super) fn insert(&mut self, token: ApiToken) {
        let tenant = token.principal.tenant().unwrap_or(CLUSTER);
        self.by_tenant.entry(tenant.to_owned()).or_default().insert(token.digest);
        self.by_digest.insert(token.digest, token);
    }

    fn add(&mut self, token: ApiToken, effects: &mut Vec<Effect>) {
        effects.push(token.put());
        self.insert(token);
    }

    fn remove(&mut self, digest: &TokenDigest, effects: &mut Vec<Effect>) {
        let Some(token) = self.by_digest.remove(digest) else { return };
        unindex(&mut self.by_tenant, token.principal.tenant().unwrap_or(CLUSTER), digest);
        effects.push(token.delete());
    }
}

impl ControlMachine {
    /// The token with this digest, even if it has expired.
    pub fn token(&self, digest: &TokenDigest) -> Option<&ApiToken> {
        self.access.tokens.by_digest.get(digest)
    }

    /// Every token, by digest.
    pub fn tokens(&self) -> impl Iterator<Item = &ApiToken> {
        self.access.tokens.by_digest.values()
    }

    /// The tokens of a tenant's principals, or with `None` those of the cluster's own, by digest.
    pub fn tokens_of(&self, tenant: Option<&str>) -> impl Iterator<Item = &ApiToken> + use<'_> {
        let digests = self.access.tokens.by_tenant.get(tenant.unwrap_or(CLUSTER));
        digests.into_iter().flatten().filter_map(move |digest| self.token(digest))
    }

    pub(crate) fn create_token(
        &mut self,
        principal: &Principal,
        digest: TokenDigest,
        lifetime_ms: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_holder(principal)?;
        if lifetime_ms.is_some_and(|lifetime_ms| !(1..=TOKEN_LIFETIME_MS_MAX).contains(&lifetime_ms)) {
            let why = format!("must be in the range 1 to {TOKEN_LIFETIME_MS_MAX} ms");
            return Err(ControlRefusal::invalid("lifetime_ms", why));
        }
        let tenant = principal.tenant();
        self.check_owner(tenant)?;
        match self.token(&digest) {
            Some(known) if known.principal == *principal => return Ok(ControlDone::Changed),
            Some(_) => return Err(ControlRefusal::already_exists(format!("token {}", digest.id()))),
            None => {}
        }
        self.check_not_restored(tenant)?;
        self.make_room_for_token(tenant, effects)?;
        let created_at = self.core.last_stamp;
        let expires_at = lifetime_ms.map(|lifetime_ms| UnixMs(created_at.0.saturating_add(lifetime_ms)));
        let token = ApiToken { digest, principal: principal.clone(), created_at, expires_at };
        self.access.tokens.add(token, effects);
        self.access_changed(tenant, effects);
        Ok(ControlDone::Changed)
    }

    /// At the limit, drops the token that expired first. Other expired tokens stay, so that their holders are told why
    /// they are refused.
    fn make_room_for_token(
        &mut self,
        tenant: Option<&str>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let what = if tenant.is_some() { "tokens of a tenant" } else { "tokens of the cluster" };
        let have = self.tokens_of(tenant).count();
        let Err(full) = ControlRefusal::at_limit(what, have, self.bounds.tokens_tenant_max) else {
            return Ok(());
        };
        let expired = self.tokens_of(tenant).filter(|token| token.is_expired(self.core.last_stamp));
        let oldest = expired.min_by_key(|token| token.expires_at).ok_or(full)?.digest;
        self.access.tokens.remove(&oldest, effects);
        Ok(())
    }

    pub(crate) fn revoke_token(
        &mut self,
        principal: &Principal,
        digest: &TokenDigest,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_holder(principal)?;
        let tenant = principal.tenant();
        self.check_owner(tenant)?;
        if self.token(digest).is_none_or(|token| token.principal != *principal) {
            return Err(ControlRefusal::not_found(format!("token {}", digest.id())));
        }
        if tenant.is_none() {
            self.check_administrator_remains(None, Some(digest))?;
        }
        self.access.tokens.remove(digest, effects);
        self.access_changed(tenant, effects);
        Ok(ControlDone::Changed)
    }

    pub(super) fn replace_tokens(&mut self, tenant: &str, tokens: &[ApiToken], effects: &mut Vec<Effect>) {
        let is_own = |token: &ApiToken| token.principal.tenant() == Some(tenant);
        let acceptable = tokens.iter().filter(|token| {
            is_own(token) && token.principal.check().is_ok() && self.token(&token.digest).is_none_or(is_own)
        });
        let wanted: BTreeMap<TokenDigest, &ApiToken> =
            acceptable.take(self.bounds.tokens_tenant_max).map(|token| (token.digest, token)).collect();
        let stale = self.tokens_of(Some(tenant)).filter(|token| wanted.get(&token.digest) != Some(token));
        let stale: Vec<TokenDigest> = stale.map(|token| token.digest).collect();
        stale.iter().for_each(|digest| self.access.tokens.remove(digest, effects));
        for token in wanted.into_values() {
            if self.token(&token.digest).is_none() {
                self.access.tokens.add(token.clone(), effects);
            }
        }
    }
}

/// Refuses a principal that cannot hold a token.
pub(super) fn check_holder(principal: &Principal) -> Result<(), ControlRefusal> {
    check_principal(principal)?;
    match principal {
        Principal::Token { .. } => Ok(()),
        Principal::Jwt(_) | Principal::Certificate(_) => Err(ControlRefusal::invalid(
            "principal",
            "a token's principal must be token:TENANT/NAME or token:NAME",
        )),
    }
}
