//! The management of API tokens and grants.

use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1::ErrorReason;

use super::connection::Connection;
use super::requests::{add_grant, create_namespace, create_token, remove_grant, revoke_token};
use super::secured::Secured;

/// Every token that a caller is shown, fetched in pages of two.
async fn tokens(caller: &Connection) -> Vec<pb::Token> {
    let (mut tokens, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = pb::ListTokensRequest { page_size: 2, page_token, ..Default::default() };
        let page: pb::ListTokensResponse = caller.get(request).await;
        tokens.extend(page.tokens);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return tokens;
        }
    }
}

/// Every grant that a caller is shown, fetched in pages of one.
async fn grants(caller: &Connection) -> Vec<String> {
    let (mut grants, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = pb::ListGrantsRequest { page_size: 1, page_token, ..Default::default() };
        let page: pb::ListGrantsResponse = caller.get(request).await;
        grants.extend(page.grants.iter().map(|grant| format!("{} {}", grant.principal, grant.resource)));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return grants;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_token_and_grant_work_at_once_on_every_node() {
    let cluster = Secured::start().await;
    cluster.root.tenant("acme", &[]).await;
    let nodes = cluster.each_node().await;
    for round in 0..9 {
        let (principal, name) = (format!("token:acme/user-{round}"), format!("namespace-{round}"));
        let root = nodes[round / 3].with_token(&cluster.credentials.bootstrap_token);
        let user = nodes[round % 3].with_token(&root.token(&principal, &[]).await.secret);
        let caller: pb::GetCallerResponse = user.get(pb::GetCallerRequest {}).await;
        assert_eq!(caller, pb::GetCallerResponse { principal: principal.clone(), ..Default::default() });
        root.run(add_grant(&principal, Action::Administer, &format!("acme/{name}"))).await;
        user.run(create_namespace("acme", &name)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_administrator_manages_only_its_own_tokens_and_grants() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &[]).await;
    root.tenant("umbrella", &[]).await;
    let admin = root.user("acme/admin", &[(Action::Administer, "acme")]).await;
    let stranger = root.user("umbrella/admin", &[(Action::Administer, "umbrella")]).await;
    let team = admin.user("acme/team", &[(Action::Administer, "acme/prod")]).await;
    let app = admin.token("acme/app", &[(Action::Produce, "acme/prod/orders")]).await;

    let principals: Vec<String> = tokens(&admin).await.into_iter().map(|token| token.principal).collect();
    assert_eq!(principals, ["token:acme/admin", "token:acme/app", "token:acme/team"]);
    assert_eq!((tokens(root).await.len(), tokens(&team).await.len()), (4, 0));
    let of_namespace = ["token:acme/team acme/prod", "token:acme/app acme/prod/orders"];
    assert_eq!(grants(&team).await, of_namespace);
    assert_eq!(grants(&admin).await, ["token:acme/admin acme", of_namespace[0], of_namespace[1]]);
    assert_eq!(grants(&stranger).await, ["token:umbrella/admin umbrella"]);

    let revoke = pb::RevokeTokenRequest { request_id: "once".into(), ..revoke_token(&app) };
    let hidden = stranger.refused(ErrorReason::NotFound, revoke.clone()).await;
    assert_eq!(team.refused(ErrorReason::NotFound, revoke.clone()).await, hidden);
    root.with_token(&app.secret).run(pb::GetCallerRequest {}).await;
    let first: pb::RevokeTokenResponse = admin.get(revoke.clone()).await;
    assert_eq!(admin.get::<pb::RevokeTokenResponse, _>(revoke.clone()).await, first, "a retry");
    assert_eq!(admin.refused(ErrorReason::NotFound, revoke_token(&app)).await, hidden);
    assert_eq!(stranger.refused(ErrorReason::NotFound, revoke).await, hidden);
    assert_eq!(tokens(&admin).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn last_cluster_administrator_cannot_be_removed() {
    let cluster = Secured::start().await;
    let first = cluster.root.token("first", &[(Action::Administer, "*")]).await;
    let admin = cluster.root.with_token(&first.secret);
    admin.refused(ErrorReason::Conflict, remove_grant("first", Action::Administer, "*")).await;
    admin.refused(ErrorReason::Conflict, revoke_token(&first)).await;
    assert!(admin.get::<pb::GetCallerResponse, _>(pb::GetCallerRequest {}).await.cluster_administrator);

    let second = admin.user("second", &[(Action::Administer, "*")]).await;
    second.run(revoke_token(&first)).await;
    second.refused(ErrorReason::Conflict, remove_grant("second", Action::Administer, "*")).await;
    second.run(remove_grant("first", Action::Administer, "*")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_token_or_grant_changes_nothing_and_no_secret_is_shown() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &[]).await;
    let app = root.token("acme/app", &[(Action::Consume, "acme")]).await;
    let before = (tokens(root).await, grants(root).await);

    let invalid = ErrorReason::InvalidArgument;
    for principal in ["", "a/b/c", "user:alice", "jwt:alice", "cert:alice"] {
        root.refused(invalid, create_token(principal)).await;
    }
    for lifetime_ms in [Some(0), Some(u64::MAX)] {
        root.refused(invalid, pb::CreateTokenRequest { lifetime_ms, ..create_token("acme/app") }).await;
    }
    root.refused(ErrorReason::NotFound, create_token("missing/app")).await;
    let wrong_grants = [
        pb::AddGrantRequest::default(),
        add_grant("acme/app", Action::Unspecified, "acme"),
        add_grant("acme/app", Action::Produce, "acme/*"),
        add_grant("acme/app", Action::Administer, "*"),
        add_grant("user:app", Action::Produce, "acme"),
    ];
    for grant in wrong_grants {
        root.refused(invalid, grant).await;
    }
    root.refused(ErrorReason::NotFound, add_grant("acme/app", Action::Produce, "missing")).await;
    root.refused(ErrorReason::NotFound, remove_grant("acme/app", Action::Produce, "acme")).await;
    assert_eq!((tokens(root).await, grants(root).await), before);

    let mistaken = pb::RevokeTokenRequest { id: app.secret.clone(), request_id: String::new() };
    let mistyped = root.with_token(&format!("{}0", app.secret));
    let shown = [
        format!("{before:?}"),
        format!("{:?}", root.refused(invalid, mistaken).await),
        format!("{:?}", mistyped.refused(ErrorReason::Unauthenticated, pb::GetCallerRequest {}).await),
        format!(
            "{:?}",
            root.with_token(&app.secret).refused(ErrorReason::PermissionDenied, create_token("a")).await
        ),
    ];
    for text in shown {
        assert!(!text.contains(&app.secret[4..20]), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_principal_gets_no_token_and_no_grant() {
    let cluster = Secured::start().await;
    let (root, invalid) = (&cluster.root, ErrorReason::InvalidArgument);
    for principal in ["bootstrap", "token:bootstrap"] {
        let token = root.refused(invalid, create_token(principal)).await;
        assert!(token.message.contains("token:bootstrap is reserved"), "{token:?}");
        let grant = root.refused(invalid, add_grant(principal, Action::Administer, "*")).await;
        assert_eq!(grant.message, token.message);
    }
    root.tenant("acme", &[]).await;
    root.token("acme/bootstrap", &[(Action::Produce, "acme")]).await;
    assert_eq!(grants(root).await, ["token:acme/bootstrap acme"]);
}
