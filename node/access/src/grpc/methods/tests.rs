//! The table covers every public method, and finds the resources that the handlers use.

use std::collections::BTreeSet;

use meridian_proto::v1::{ErrorReason, subscribe_request};
use prost_types::FileDescriptorSet;

use super::*;
use crate::Need;

const PUBLISH: &str = "v1.PublishService/Publish";
const SUBSCRIBE: &str = "v1.SubscribeService/Subscribe";

fn inspect(method: &str, encoded: Vec<u8>) -> Inspected {
    let method = find(&format!("/meridian.{method}")).expect("a method");
    (method.inspect.as_ref().expect("it reads a message"))(encoded.into()).expect("a valid encoding")
}

fn needs(method: &str, request: &impl Message) -> Vec<String> {
    let describe = |need: &Need| match need {
        Need::Action(action, resource) => format!("{action} {resource}"),
        Need::Visibility(resource) => format!("see {resource}"),
    };
    inspect(method, request.encode_to_vec()).expect("valid names").needs.iter().map(describe).collect()
}

fn open(topics: &[&str], create: bool) -> v1::SubscribeRequest {
    let settings = v1::SubscriptionSettings {
        dead_letter_topic: Some("dead".into()),
        retry_topic: Some(String::new()),
        ..Default::default()
    };
    let open = v1::SubscribeOpen {
        topics: topics.iter().map(ToString::to_string).collect(),
        subscription: "s".into(),
        create,
        settings: Some(settings),
        ..Default::default()
    };
    v1::SubscribeRequest { request: Some(subscribe_request::Request::Open(open)) }
}

#[test]
fn table_has_exactly_the_public_methods() {
    let mut declared = BTreeSet::from([REFLECTION.to_owned()]);
    for file in FileDescriptorSet::decode(meridian_proto::DESCRIPTORS).expect("descriptors").file {
        for service in &file.service {
            for declaration in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), declaration.name());
                let method = find(&path).unwrap_or_else(|| panic!("{path} is not in the table"));
                assert_eq!(
                    declaration.input_type(),
                    format!(".{}.{}Request", file.package(), declaration.name())
                );
                assert_eq!(method.kind == Kind::Stream, declaration.server_streaming(), "{path}");
                declared.insert(path);
            }
        }
    }
    assert_eq!(METHODS.keys().cloned().collect::<BTreeSet<_>>(), declared);
}

#[test]
fn omitted_tenant_and_namespace_are_the_default_ones() {
    let publish =
        v1::PublishRequest { topic: "prod/orders".into(), partition: Some(3), ..Default::default() };
    assert_eq!(needs(PUBLISH, &publish), ["produce default/prod/orders"]);
    let policy = admin::SetNamespacePolicyRequest::default();
    assert_eq!(needs("admin.v1.AdminService/SetNamespacePolicy", &policy), ["administer default/default"]);
    let list = admin::ListNamespacesRequest::default();
    assert_eq!(needs("admin.v1.AdminService/ListNamespaces", &list), ["see default"]);
}

#[test]
fn repeated_topic_field_is_checked_with_the_value_that_the_handler_gets() {
    let named =
        |topic: &str| v1::PublishRequest { topic: topic.into(), ..Default::default() }.encode_to_vec();
    let encoded = [named("a/b/mine"), named("c/d/theirs")].concat();
    let handled = v1::PublishRequest::decode(encoded.as_slice()).expect("valid").topic;
    let checked = inspect(PUBLISH, encoded).expect("valid names").needs;
    assert_eq!(checked[0].resource().to_string(), handled);
}

#[test]
fn consumer_needs_each_subscription_and_the_namespace_of_a_pattern() {
    let request = open(&["a/b/t", "a/c/*", "a/d/pre*", "pre*", "tenants/a/namespaces/e/topics/*"], false);
    let expected =
        ["consume a/b/t/s", "consume a/c", "consume a/d", "consume default/default", "consume a/e"];
    assert_eq!(needs(SUBSCRIBE, &request), expected);
}

#[test]
fn dead_letter_topic_needs_produce_and_is_not_relative_to_the_source() {
    let expected = ["consume a/b/t/s", "produce default/default/dead"];
    assert_eq!(needs(SUBSCRIBE, &open(&["a/b/t"], true)), expected);
    let settings = Some(v1::SubscriptionSettings { retry_topic: Some("x/y/z".into()), ..Default::default() });
    let (topic, subscription) = ("a/b/t".to_owned(), "s".to_owned());
    let update = admin::UpdateSubscriptionRequest { topic, subscription, settings, ..Default::default() };
    let expected = ["administer a/b/t/s", "produce x/y/z"];
    assert_eq!(needs("admin.v1.SubscriptionService/UpdateSubscription", &update), expected);
}

#[test]
fn only_a_named_producer_is_paced() {
    let method = "v1.PublishService/OpenProducer";
    for (name, is_paced) in [("", false), ("till", true)] {
        let request =
            v1::OpenProducerRequest { topic: "a/b/t".into(), name: name.into(), ..Default::default() };
        assert_eq!(needs(method, &request), ["produce a/b/t"]);
        assert_eq!(inspect(method, request.encode_to_vec()).expect("valid").opens_named_producer, is_paced);
    }
}

#[test]
fn token_is_created_by_an_administrator_of_its_owner() {
    for (principal, expected) in [("acme/alice", "administer acme"), ("root", "administer *")] {
        let request = admin::CreateTokenRequest { principal: principal.into(), lifetime_ms: None };
        assert_eq!(needs("admin.v1.AccessService/CreateToken", &request), [expected]);
    }
}

#[test]
fn request_without_a_valid_resource_is_refused() {
    for topics in [&[][..], &["*"], &["a/b/c/d"], &["a/b/t", "a/*/t"]] {
        let failure = inspect(SUBSCRIBE, open(topics, false).encode_to_vec()).expect_err("invalid");
        assert_eq!(failure.reason(), ErrorReason::InvalidArgument, "{topics:?}");
    }
    for stream in [SUBSCRIBE, "v1.PublishService/PublishStream"] {
        assert_eq!(inspect(stream, Vec::new()).expect_err("no `open`").reason(), ErrorReason::Protocol);
    }
}

#[test]
fn audit_details_hold_no_secret() {
    let secret = meridian_model::access::token_from([7; 32]);
    let link = admin::AddLinkRequest { region: "us".into(), token: secret.clone(), ..Default::default() };
    let link = inspect("admin.v1.GeoAdminService/AddLink", link.encode_to_vec()).expect("valid");
    assert_eq!(link.details, BTreeMap::from([("region", "us".to_owned())]));
    let revoke = admin::RevokeTokenRequest { id: secret, request_id: String::new() };
    assert!(
        inspect("admin.v1.AccessService/RevokeToken", revoke.encode_to_vec())
            .expect("valid")
            .details
            .is_empty()
    );
}
