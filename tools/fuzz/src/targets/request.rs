//! Fuzzes client and admin requests.
//!
//! Each request survives a round trip, using memory proportional to its size. Converting it gives a named error or a
//! valid value: plain messages become a batch that verifies and contains them, names are valid, and retention settings
//! are unchanged.

mod filled;
mod seeds;
mod tenancy;

use std::fmt::Debug;

use meridian_model::batch::decode_messages;
use meridian_model::{Batch, TopicName, UnixMs};
use meridian_proto::admin::{self, CreateTopicRequest, UpdateTopicRequest};
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::{
    self, ErrorReason, Failure, OpenProducerRequest, PlainMessage, PlainMessages, PublishRequest,
    PublishStreamRequest, ReadRequest,
};
use meridian_proto::{requests, subscription};
use prost::Message;

pub(super) use self::seeds::seeds;
use super::{Verdict, room};
use crate::memory;

/// A message by its name in the `.proto` files, and what is made of it.
pub(super) type Kind = (&'static str, fn(&[u8]) -> Verdict);

/// Messages of a package of which nothing is made here.
macro_rules! plain {
    ($package:ident, $name:literal: $($message:ident),* $(,)?) => {
        &[$((concat!($name, ".", stringify!($message)), plain::<$package::$message>)),*]
    };
}

/// Messages of which something is made here.
const MEANT: &[Kind] = &[
    ("meridian.v1.PublishRequest", publish),
    ("meridian.v1.PublishStreamRequest", publish_stream),
    ("meridian.v1.OpenProducerRequest", open_producer),
    ("meridian.v1.ReadRequest", read),
    ("meridian.v1.LookupTopicRequest", |bytes| {
        topic_of::<v1::LookupTopicRequest>(bytes, |request| &request.topic)
    }),
    ("meridian.v1.GetLogRequest", |bytes| topic_of::<v1::GetLogRequest>(bytes, |request| &request.topic)),
    ("meridian.admin.v1.CreateTopicRequest", create_topic),
    ("meridian.admin.v1.UpdateTopicRequest", update_topic),
    ("meridian.admin.v1.GetTopicRequest", |bytes| {
        topic_of::<admin::GetTopicRequest>(bytes, |request| &request.topic)
    }),
    ("meridian.admin.v1.AddPartitionsRequest", |bytes| {
        topic_of::<admin::AddPartitionsRequest>(bytes, |request| &request.topic)
    }),
    ("meridian.admin.v1.DeleteTopicRequest", |bytes| {
        topic_of::<admin::DeleteTopicRequest>(bytes, |request| &request.topic)
    }),
    ("meridian.v1.SubscribeRequest", subscribe),
    ("meridian.admin.v1.CreateSubscriptionRequest", |bytes| {
        settings_of::<admin::CreateSubscriptionRequest>(bytes, |request| request.settings.as_ref())
    }),
    ("meridian.admin.v1.UpdateSubscriptionRequest", |bytes| {
        settings_of::<admin::UpdateSubscriptionRequest>(bytes, |request| request.settings.as_ref())
    }),
];

const OF_CLIENTS: &[Kind] = plain!(v1, "meridian.v1":
    PullRequest,
    AcknowledgeRequest,
    ModifyDeadlineRequest,
    AwaitRegionsRequest,
    GetCausalTokenRequest,
    AwaitCausalTokenRequest,
    CausalToken,
);

const OF_OPERATORS: &[Kind] = plain!(admin, "meridian.admin.v1":
    CreateTenantRequest,
    DeleteTenantRequest,
    ListTenantsRequest,
    CreateNamespaceRequest,
    DeleteNamespaceRequest,
    ListNamespacesRequest,
    SetNamespacePolicyRequest,
    GetNamespacePolicyRequest,
    ListTopicsRequest,
    DrainNodeRequest,
    DecommissionNodeRequest,
    GetClusterRequest,
    GetUpgradeStatusRequest,
    FinalizeUpgradeRequest,
    GetSubscriptionRequest,
    ListSubscriptionsRequest,
    DeleteSubscriptionRequest,
    SeekSubscriptionRequest,
    SkipMessagesRequest,
    ClearBacklogRequest,
    TakeOverSubscriptionRequest,
    AddLinkRequest,
    ListLinksRequest,
    UpdateLinkRequest,
    RemoveLinkRequest,
    SetRegionLostRequest,
    SetRoutesRequest,
    GetRoutesRequest,
    SetNamespaceRegionsRequest,
    GetNamespaceRegionsRequest,
    GetGeoStatusRequest,
    ListHomesRequest,
    MoveHomeRequest,
    PromoteHomeRequest,
    SettleOrphanedTopicRequest,
    CompareLogsRequest,
    ScrubLogRequest,
    ListTokensRequest,
    RevokeTokenRequest,
    GetCallerRequest,
);

/// What the first byte of an input chooses.
pub(super) fn kinds() -> impl Iterator<Item = &'static Kind> + Clone {
    MEANT.iter().chain(OF_CLIENTS).chain(OF_OPERATORS).chain(tenancy::KINDS)
}

/// The input is the kind of a message, then the message.
pub(super) fn check(input: &[u8]) -> Verdict {
    let Some((kind, message)) = input.split_first() else { return Verdict::Refused };
    kinds().cycle().nth(usize::from(*kind)).map_or(Verdict::Refused, |(_, check)| check(message))
}

/// A message that decodes, and that means the same when it is written and read again.
pub(super) fn decode<M: Message + Default + PartialEq + Debug>(bytes: &[u8]) -> Option<M> {
    // An element of a list may be two bytes on the wire and a struct with a map in memory.
    let message = memory::within(room(bytes, 512), || M::decode(bytes)).ok()?;
    assert_eq!(M::decode(message.encode_to_vec().as_slice()).as_ref(), Ok(&message));
    Some(message)
}

/// A message of which nothing is made here: its fields go on as they are, and the control group judges them.
pub(super) fn plain<M: Message + Default + PartialEq + Debug>(bytes: &[u8]) -> Verdict {
    decode::<M>(bytes).map_or(Verdict::Refused, |_| Verdict::Understood)
}

fn topic_of<M: Message + Default + PartialEq + Debug>(bytes: &[u8], topic: fn(&M) -> &str) -> Verdict {
    let Some(message) = decode::<M>(bytes) else { return Verdict::Refused };
    topic_name(topic(&message)).map_or(Verdict::Refused, |_| Verdict::Understood)
}

/// A name that is accepted is the same topic in every spelling; one that is not is refused by its part.
fn topic_name(name: &str) -> Option<TopicName> {
    match requests::topic_name(name) {
        Ok(topic) => {
            assert_eq!(requests::topic_name(&topic.resource()).as_ref(), Ok(&topic));
            assert_eq!(requests::topic_name(&topic.to_string()).as_ref(), Ok(&topic));
            Some(topic)
        }
        Err(refused) => {
            assert_refused(&refused, ErrorReason::InvalidArgument);
            let field = refused.metadata.get("field").map(String::as_str);
            assert!(matches!(field, Some("tenant" | "namespace" | "topic")), "{refused:?}");
            None
        }
    }
}

fn assert_refused(refused: &Failure, reason: ErrorReason) {
    assert_eq!(refused.reason(), reason, "{refused:?}");
    assert!(!refused.retryable && !refused.message.is_empty(), "{refused:?}");
    assert!(refused.message.len() < 16 * 1024, "{} bytes to say no", refused.message.len());
}

fn publish(bytes: &[u8]) -> Verdict {
    let Some(request) = decode::<PublishRequest>(bytes) else { return Verdict::Refused };
    let named = topic_name(&request.topic).is_some();
    let sound = match request.payload {
        Some(Payload::Messages(messages)) => packs(messages),
        Some(Payload::Batch(batch)) => Batch::verify(batch).is_ok(),
        None => false,
    };
    if named && sound { Verdict::Understood } else { Verdict::Refused }
}

fn packs(messages: PlainMessages) -> bool {
    let sent = messages.clone();
    let packed = match requests::pack(messages, UnixMs(7)) {
        Ok(packed) => packed,
        Err(refused) if sent.messages.is_empty() => {
            assert_refused(&refused, ErrorReason::InvalidArgument);
            return false;
        }
        Err(refused) => {
            assert_refused(&refused, ErrorReason::TooLarge);
            return false;
        }
    };
    let batch = Batch::verify(packed).expect("what the node packs verifies");
    let got = decode_messages(&batch).expect("and decodes");
    assert_eq!(got.len(), sent.messages.len());
    for (got, sent) in got.into_iter().zip(sent.messages) {
        assert_eq!(got.check(), Ok(()));
        let properties = got.properties.into_iter().collect();
        assert_eq!(PlainMessage { key: got.key, properties, body: got.body }, sent);
    }
    true
}

fn publish_stream(bytes: &[u8]) -> Verdict {
    use v1::publish_stream_request::Request;
    let sound = match decode::<PublishStreamRequest>(bytes).and_then(|sent| sent.request) {
        Some(Request::Open(open)) => topic_name(&open.topic).is_some(),
        Some(Request::Batch(sent)) => Batch::verify(sent.batch).is_ok(),
        None => false,
    };
    if sound { Verdict::Understood } else { Verdict::Refused }
}

fn open_producer(bytes: &[u8]) -> Verdict {
    let Some(request) = decode::<OpenProducerRequest>(bytes) else { return Verdict::Refused };
    let name = request.name.is_empty() || meridian_model::name::check("name", &request.name).is_ok();
    if topic_name(&request.topic).is_some() && name { Verdict::Understood } else { Verdict::Refused }
}

fn read(bytes: &[u8]) -> Verdict {
    let Some(request) = decode::<ReadRequest>(bytes) else { return Verdict::Refused };
    // Whatever is asked for, there is a place to begin.
    let _ = (requests::start(request.start), request.format());
    topic_name(&request.topic).map_or(Verdict::Refused, |_| Verdict::Understood)
}

fn create_topic(bytes: &[u8]) -> Verdict {
    let Some(request) = decode::<CreateTopicRequest>(bytes) else { return Verdict::Refused };
    assert_keeps(request.retention);
    topic_name(&request.topic).map_or(Verdict::Refused, |_| Verdict::Understood)
}

fn update_topic(bytes: &[u8]) -> Verdict {
    let Some(request) = decode::<UpdateTopicRequest>(bytes) else { return Verdict::Refused };
    assert_keeps(request.retention);
    match requests::expected_version(&request.etag) {
        Ok(None) => assert!(request.etag.is_empty()),
        Ok(Some(version)) => assert_eq!(requests::expected_version(&version.to_string()), Ok(Some(version))),
        Err(refused) => assert_refused(&refused, ErrorReason::InvalidArgument),
    }
    topic_name(&request.topic).map_or(Verdict::Refused, |_| Verdict::Understood)
}

fn subscribe(bytes: &[u8]) -> Verdict {
    use v1::subscribe_request::Request;
    let Some(request) = decode::<v1::SubscribeRequest>(bytes) else { return Verdict::Refused };
    match request.request {
        Some(Request::Open(open)) if open.create => rules(open.settings.as_ref()),
        Some(_) => Verdict::Understood,
        None => Verdict::Refused,
    }
}

fn settings_of<M: Message + Default + PartialEq + Debug>(
    bytes: &[u8],
    settings: fn(&M) -> Option<&v1::SubscriptionSettings>,
) -> Verdict {
    decode::<M>(bytes).map_or(Verdict::Refused, |message| rules(settings(&message)))
}

/// Rules that are accepted are the same when they are said again.
fn rules(settings: Option<&v1::SubscriptionSettings>) -> Verdict {
    match subscription::rules(settings.unwrap_or(&v1::SubscriptionSettings::default())) {
        Ok(rules) => {
            assert_eq!(subscription::rules(&subscription::rules_to_wire(&rules)), Ok(rules));
            Verdict::Understood
        }
        Err(refused) => {
            assert_refused(&refused, ErrorReason::InvalidArgument);
            Verdict::Refused
        }
    }
}

fn assert_keeps(asked: Option<admin::Retention>) {
    let kept = requests::retention(asked);
    assert_eq!(admin::Retention { age_ms: kept.age_ms, bytes: kept.bytes }, asked.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_request_that_clients_and_operators_may_make_is_looked_at() {
        let files = FileDescriptorSet::decode(meridian_proto::DESCRIPTORS).expect("our own");
        let methods = files.file.iter().flat_map(|file| &file.service).flat_map(|service| &service.method);
        let served: BTreeSet<&str> = methods.map(|method| method.input_type().trim_matches('.')).collect();
        let looked_at: BTreeSet<&str> = kinds().map(|(name, _)| *name).collect();
        assert!(served.len() > 50, "{served:?}");
        assert_eq!(served.difference(&looked_at).collect::<Vec<_>>(), Vec::<&&str>::new());
    }
}
