//! JWTs and client certificates identify principals, which have only what they are granted.

use meridian_model::Clock;
use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1::ErrorReason;
use serde_json::{Value, json};

use super::connection::Connection;
use super::credentials::{AUDIENCE, ISSUER, jwt, jwt_key};
use super::requests::{add_grant, publish, read};
use super::secured::Secured;

const TOPIC: &str = "acme/prod/orders";

/// The claims of a JWT that expires at `expires`, in seconds since the Unix epoch.
fn claims(issuer: &str, audience: &str, expires: u64) -> Value {
    json!({ "iss": issuer, "aud": audience, "sub": "billing.example", "exp": expires })
}

/// Checks that `caller` is `principal`, and can publish only once it has that grant.
async fn assert_identifies(root: &Connection, caller: &Connection, principal: &str) {
    assert_eq!(caller.get::<pb::GetCallerResponse, _>(pb::GetCallerRequest {}).await.principal, principal);
    caller.refused(ErrorReason::PermissionDenied, publish(TOPIC, 8)).await;
    root.run(add_grant(principal, Action::Produce, TOPIC)).await;
    caller.run(publish(TOPIC, 8)).await;
    caller.refused(ErrorReason::PermissionDenied, read(TOPIC)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jwt_and_client_certificate_are_separate_principals() {
    let cluster = Secured::start().await;
    let (root, key) = (&cluster.root, &cluster.credentials.jwt_key);
    root.tenant("acme", &["orders"]).await;
    let now = cluster.region.clock.now().0 / 1_000;
    let valid = claims(ISSUER, AUDIENCE, now + 3_600);
    let plain = cluster.connect(cluster.region.address(2), &[]).await;
    assert_identifies(root, &plain.with_token(&jwt("EdDSA", &valid, key)), "jwt:billing.example").await;
    let certified = cluster.connect(cluster.region.address(3), &["billing.example"]).await;
    assert_identifies(root, &certified, "cert:billing.example").await;

    let unsigned = jwt("none", &valid, key).rsplit_once('.').map(|(signed, _)| format!("{signed}."));
    let rejected = [
        jwt("EdDSA", &claims(ISSUER, AUDIENCE, now - 3_600), key),
        jwt("EdDSA", &claims("https://other.example", AUDIENCE, now + 3_600), key),
        jwt("EdDSA", &claims(ISSUER, "other", now + 3_600), key),
        jwt("EdDSA", &valid, &jwt_key()),
        jwt("ES256", &valid, key),
        jwt("HS256", &valid, key),
        unsigned.expect("three parts"),
        "malformed.bearer.credential".into(),
    ];
    for token in rejected {
        // A valid certificate does not make up for an invalid token.
        for connection in [&plain, &certified] {
            let caller = connection.with_token(&token);
            let failure = caller.refused(ErrorReason::Unauthenticated, publish(TOPIC, 8)).await;
            assert!(!failure.retryable && !failure.message.contains(&token), "{failure:?}");
        }
    }
    assert_eq!(root.stored(TOPIC).await, 2);
}
