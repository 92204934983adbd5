//! A tenant's tokens, grants and quotas on the wire.
//!
//! The control group checks that each entry belongs to the tenant and that a limit is in its range.

use bytes::Bytes;
use meridian_model::access::{ApiToken, Grant, TokenDigest};
use meridian_model::home::TenantAccess;
use meridian_model::quota::{Quota, QuotaKey, QuotaScope, QuotaSource};
use meridian_model::{UnixMs, limits};
use meridian_proto::geo as pb;

pub(super) fn access(access: TenantAccess) -> pb::TenantAccess {
    let token = |token: ApiToken| pb::TenantToken {
        digest: Bytes::copy_from_slice(&token.digest.0),
        principal: token.principal.to_string(),
        created_at_ms: token.created_at.0,
        expires_at_ms: token.expires_at.map(|at| at.0),
    };
    let grant = |grant: Grant| pb::TenantGrant {
        principal: grant.principal.to_string(),
        resource: grant.resource.to_string(),
        action: grant.action.name().to_owned(),
    };
    let quota = |(key, quota): (QuotaKey, Quota)| pb::TenantQuota {
        resource: key.resource.to_string(),
        quota: key.kind.name().to_owned(),
        limit: quota.limit,
        global: quota.scope == QuotaScope::Global,
        from_default: quota.source == QuotaSource::Default,
    };
    pb::TenantAccess {
        tokens: access.tokens.into_iter().map(token).collect(),
        grants: access.grants.into_iter().map(grant).collect(),
        quotas: access.quotas.into_iter().map(quota).collect(),
    }
}

pub(super) fn access_from(sent: pb::TenantAccess) -> Option<TenantAccess> {
    if sent.tokens.len() > limits::TOKENS_TENANT_MAX
        || sent.grants.len() > limits::GRANTS_TENANT_MAX
        || sent.quotas.len() > limits::QUOTAS_TENANT_MAX
    {
        return None;
    }
    Some(TenantAccess {
        tokens: sent.tokens.into_iter().map(token_from).collect::<Option<_>>()?,
        grants: sent.grants.into_iter().map(grant_from).collect::<Option<_>>()?,
        quotas: sent.quotas.into_iter().map(quota_from).collect::<Option<_>>()?,
    })
}

fn token_from(sent: pb::TenantToken) -> Option<ApiToken> {
    Some(ApiToken {
        digest: TokenDigest(sent.digest[..].try_into().ok()?),
        principal: sent.principal.parse().ok()?,
        created_at: UnixMs(sent.created_at_ms),
        expires_at: sent.expires_at_ms.map(UnixMs),
    })
}

fn grant_from(sent: pb::TenantGrant) -> Option<Grant> {
    Some(Grant {
        principal: sent.principal.parse().ok()?,
        resource: sent.resource.parse().ok()?,
        action: sent.action.parse().ok()?,
    })
}

fn quota_from(sent: pb::TenantQuota) -> Option<(QuotaKey, Quota)> {
    let key = QuotaKey { resource: sent.resource.parse().ok()?, kind: sent.quota.parse().ok()? };
    let scope = if sent.global { QuotaScope::Global } else { QuotaScope::Region };
    let source = if sent.from_default { QuotaSource::Default } else { QuotaSource::Set };
    Some((key, Quota { limit: sent.limit, scope, source }))
}
