//! Requests that name principals, resources and quotas. A name that is accepted survives a round trip through its text.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use meridian_model::access::{ParseError, Principal, Resource};
use meridian_model::quota::QuotaKind;
use meridian_proto::admin;
use meridian_proto::v1::{ErrorReason, Failure};
use prost::Message;

use super::{Kind, assert_refused, decode};
use crate::targets::Verdict;

pub(super) const KINDS: &[Kind] = &[
    ("meridian.admin.v1.CreateTokenRequest", |bytes| {
        verdict::<admin::CreateTokenRequest>(bytes, |request| parses::<Principal>(&request.principal))
    }),
    ("meridian.admin.v1.AddGrantRequest", |bytes| {
        verdict::<admin::AddGrantRequest>(bytes, |request| request.grant.as_ref().is_some_and(grant_parses))
    }),
    ("meridian.admin.v1.RemoveGrantRequest", |bytes| {
        verdict::<admin::RemoveGrantRequest>(bytes, |request| {
            request.grant.as_ref().is_some_and(grant_parses)
        })
    }),
    ("meridian.admin.v1.ListGrantsRequest", |bytes| {
        verdict::<admin::ListGrantsRequest>(bytes, |request| {
            request.resource.is_empty() || parses::<Resource>(&request.resource)
        })
    }),
    ("meridian.admin.v1.SetQuotasRequest", |bytes| {
        verdict::<admin::SetQuotasRequest>(bytes, |request| {
            parses::<Resource>(&request.resource)
                && request.changes.iter().all(|change| parses::<QuotaKind>(&change.quota))
        })
    }),
    ("meridian.admin.v1.GetQuotasRequest", |bytes| {
        verdict::<admin::GetQuotasRequest>(bytes, |request| parses::<Resource>(&request.resource))
    }),
];

/// Valid requests, each with its position in [`KINDS`].
pub(super) fn seeds() -> Vec<(u8, Vec<u8>)> {
    let grant = |principal: &str, resource: &str| {
        let (principal, resource) = (principal.into(), resource.into());
        Some(admin::Grant { principal, action: admin::Action::Consume.into(), resource })
    };
    let token = admin::CreateTokenRequest { principal: "token:acme/alice".into(), lifetime_ms: Some(60_000) };
    let add = admin::AddGrantRequest { grant: grant("jwt:auth0|7", "acme/a/b/c"), request_id: "r1".into() };
    let remove = admin::RemoveGrantRequest { grant: grant("cert:ops.example", "*"), request_id: "r2".into() };
    let list = admin::ListGrantsRequest { resource: "acme".into(), page_size: 7, page_token: "acme".into() };
    let change = |kind: QuotaKind| admin::QuotaChange {
        quota: kind.name().into(),
        limit: Some(*kind.range().end()),
        scope: admin::QuotaScope::Region.into(),
    };
    let changes = QuotaKind::ALL.map(change).to_vec();
    let set = admin::SetQuotasRequest { resource: "acme".into(), changes, request_id: "r3".into() };
    let get = admin::GetQuotasRequest { resource: "acme/air/flights".into() };
    vec![
        (0, token.encode_to_vec()),
        (1, add.encode_to_vec()),
        (2, remove.encode_to_vec()),
        (3, list.encode_to_vec()),
        (4, set.encode_to_vec()),
        (5, get.encode_to_vec()),
    ]
}

fn verdict<M: Message + Default + PartialEq + Debug>(bytes: &[u8], is_valid: fn(&M) -> bool) -> Verdict {
    decode::<M>(bytes).filter(is_valid).map_or(Verdict::Refused, |_| Verdict::Understood)
}

fn grant_parses(grant: &admin::Grant) -> bool {
    parses::<Principal>(&grant.principal) && parses::<Resource>(&grant.resource)
}

fn parses<T: FromStr<Err = ParseError> + Display + PartialEq + Debug>(text: &str) -> bool {
    match text.parse::<T>() {
        Ok(value) => {
            assert_eq!(value.to_string().parse::<T>(), Ok(value));
            true
        }
        Err(error) => {
            assert_refused(&Failure::from(error), ErrorReason::InvalidArgument);
            false
        }
    }
}
