//! Tests that messages round-trip through protobuf and that malformed ones are rejected.

use bytes::Bytes;
use meridian_api::OriginRoute;
use meridian_geo_link::{
    AckMessage, AckPayload, Envelope, Hello, IngestRequest, IngestResponse, LogCoverage, LogHeartbeat,
    MetadataMessage, PartitionName, ReceiverMessage, Refusal, RouteHandover, SenderMessage,
    SharedSubscriptionKey, StreamRejection, WatermarkRequest, Welcome,
};
use meridian_geo_protocol::audit::HeadAt;
use meridian_geo_protocol::coverage::Divergence;
use meridian_geo_protocol::link::Heartbeat;
use meridian_geo_protocol::{AckEpoch, AckSet, AckUpdate, Refused, RouteEpoch};
use meridian_model::access::{Action, ApiToken, Grant, TokenDigest};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    Birth, Deletion, HomeVersion, NamespaceRevision, NamespaceTold, TenantAccess, TenantAsk, TenantDigest,
    TenantHistory, TenantOffer, TenantTold, TopicClaim, TopicIdentity, TopicRevision, TopicTold,
};
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource};
use meridian_model::subscription;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use meridian_model::{
    ClusterId, GroupId, Head, LogId, Offset, Region, RegionSet, TopicId, TopicName, UnixMs,
};
use meridian_proto::geo as pb;
use prost::Message;

use super::*;

fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

fn envelopes() -> [Envelope; 2] {
    let bytes = Bytes::from_static(b"frame");
    [Envelope { raw_bytes: None, bytes: bytes.clone() }, Envelope { raw_bytes: Some(9), bytes }]
}

fn refusals() -> Vec<Refusal> {
    let divergence = Divergence { at: Offset(3), ours: Head([1; 32]), theirs: Head([2; 32]) };
    vec![
        Refused::Gap { watermark: Offset(7), head: Head([3; 32]) }.into(),
        Refused::Diverged(divergence).into(),
        Refused::WrongRoute { upstream: region("a"), epoch: RouteEpoch(4) }.into(),
        Refused::ForeignOrigin.into(),
        Refused::Residency { at: Offset(9) }.into(),
        Refused::Oversized { bytes_max: 5 }.into(),
        Refusal::NoLeader,
        Refusal::Full,
        Refusal::PartitionMissing,
        Refusal::TopicMissing,
        Refusal::OtherTopic,
        Refusal::Damaged("how".into()),
    ]
}

fn identity() -> TopicIdentity {
    TopicIdentity { birth: Birth { region: region("c"), group: GroupId(5) }, id: Some(TopicId::from_u128(6)) }
}

fn claimed() -> Option<TopicClaim> {
    Some(TopicClaim { identity: identity(), home: region("a"), epoch: 2 })
}

fn history() -> TenantHistory {
    let topics = vec![TopicRevision { id: identity().id, settings_at: UnixMs(3) }, TopicRevision::default()];
    let deletion = |topic| Deletion { namespace: "n".into(), topic };
    TenantHistory {
        changed_at: UnixMs(4),
        restored_from: Some(HomeVersion { epoch: 1, home: region("a"), version: 2 }),
        revisions: vec![NamespaceRevision { settings_at: UnixMs(2), topics }],
        deletions: vec![deletion(Some(("y".into(), identity()))), deletion(None)],
    }
}

#[test]
fn malformed_deletion_records_are_refused() {
    let broken: [fn(&mut pb::TenantHistory); 5] = [
        |sent| sent.deletions[0].identity = None,
        |sent| sent.deletions[0].topic.clear(),
        |sent| sent.deletions[1].namespace = "a b".into(),
        |sent| sent.revisions[0].topics[0].id = Bytes::from_static(b"short"),
        |sent| {
            sent.deletions = vec![sent.deletions[1].clone(); meridian_model::limits::HOME_DELETIONS_MAX + 1]
        },
    ];
    for change in broken {
        let mut sent = super::history::history(history());
        change(&mut sent);
        assert_eq!(super::history::history_from(sent), None);
    }
}

fn tenant_access() -> TenantAccess {
    let token = |byte, expires_at| ApiToken {
        digest: TokenDigest([byte; 32]),
        principal: "token:t/alice".parse().expect("a principal"),
        created_at: UnixMs(3),
        expires_at,
    };
    let grant = Grant {
        principal: "jwt:a:b/c".parse().expect("a principal"),
        resource: "t/n/x/s".parse().expect("a resource"),
        action: Action::Consume,
    };
    let quota = |kind, scope, source| {
        (QuotaKey { resource: "t".parse().expect("a resource"), kind }, Quota { limit: 5, scope, source })
    };
    TenantAccess {
        tokens: vec![token(1, None), token(2, Some(UnixMs(9)))],
        grants: vec![grant],
        quotas: vec![
            quota(QuotaKind::PublishBytes, QuotaScope::Global, QuotaSource::Set),
            quota(QuotaKind::Topics, QuotaScope::Region, QuotaSource::Default),
        ],
    }
}

#[test]
fn malformed_tokens_grants_and_quotas_are_refused() {
    let broken: [fn(&mut pb::TenantAccess); 6] = [
        |sent| sent.tokens[0].digest = Bytes::from_static(b"short"),
        |sent| sent.tokens[0].principal = "token:a b".into(),
        |sent| sent.grants[0].action = "own".into(),
        |sent| sent.grants[0].resource.clear(),
        |sent| sent.quotas[0].quota = "luck".into(),
        |sent| sent.grants = vec![sent.grants[0].clone(); meridian_model::limits::GRANTS_TENANT_MAX + 1],
    ];
    for change in broken {
        let mut sent = super::access::access(tenant_access());
        change(&mut sent);
        assert_eq!(super::access::access_from(sent), None);
    }
}

fn metadata() -> [MetadataMessage; 4] {
    let at = |version| HomeVersion { epoch: 3, home: region("a"), version };
    let retention = Retention { age_ms: Some(7), bytes: None };
    let delivery = DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(8) };
    let birth = Birth { region: region("c"), group: GroupId(5) };
    let topics = vec![TopicTold { topic: "x".into(), birth, partitions: 4, retention, delivery }];
    let (regions, allowed) = (RegionSet::only([&region("a"), &region("b")]), RegionSet::Everywhere);
    let (namespace, backlog) = ("n".into(), BacklogPolicy::Drop);
    let namespaces = vec![NamespaceTold { namespace, regions, allowed, delivery, backlog, topics }];
    let told = |base, heir| TenantTold {
        tenant: "t".into(),
        at: at(9),
        base,
        heir,
        namespaces: namespaces.clone(),
        elsewhere: vec!["m".into()],
        asked: vec!["m".into(), "n".into()],
    };
    let offer = TenantOffer { tenant: "t".into(), at: at(9), namespaces: namespaces.clone() };
    [
        MetadataMessage::Digests(vec![TenantDigest { tenant: "t".into(), at: at(2), changed_at: UnixMs(4) }]),
        MetadataMessage::Tenant(Box::new(told(None, None)), None, None),
        MetadataMessage::Tenant(
            Box::new(told(Some(at(1)), Some(region("b")))),
            Some(Box::new(history())),
            Some(Box::new(tenant_access())),
        ),
        MetadataMessage::Offer(Box::new(offer), history().revisions),
    ]
}

fn acks() -> [AckMessage; 2] {
    let topic = TopicName::new("t", "n", "x").expect("a name");
    let birth = subscription::Birth { at: UnixMs(1), region: region("a"), index: 2 };
    let of = SharedSubscriptionKey {
        place: PartitionName { topic, partition: 4 },
        subscription: "s".into(),
        birth,
    };
    let epoch = AckEpoch { counter: 5, region: region("b") };
    let log = LogId::from_u128(8);
    let acked = AckSet::below([(log, Offset(7))]);
    let told = AckUpdate { epoch, deleted: false, whole: true, acked };
    let covered = vec![LogCoverage { log, to: HeadAt { offset: Offset(9), head: Head([6; 32]) } }];
    let settings = Bytes::from_static(b"settings");
    let digest = AckPayload::Digest([7; 32]);
    [
        AckMessage { of: of.clone(), claim: claimed(), about: AckPayload::Update(told), covered, settings },
        AckMessage { of, claim: None, about: digest, covered: Vec::new(), settings: Bytes::new() },
    ]
}

fn sender_messages() -> Vec<SenderMessage> {
    let (from, to, cluster) = (region("a"), region("b"), ClusterId::from_u128(3));
    let topic = TopicName::new("t", "n", "x").expect("a name");
    let place = PartitionName { topic, partition: 4 };
    let (log, origin, epoch) = (LogId::from_u128(8), region("c"), RouteEpoch(2));
    let heartbeat = Heartbeat { at: UnixMs(5), end: Offset(6), bytes: 0 };
    let asked = WatermarkRequest {
        lane: 1,
        session: 2,
        place,
        claim: claimed(),
        log,
        origin,
        epoch,
        leaving: Some(Offset(7)),
    };
    let mut said = vec![
        SenderMessage::Hello(Hello {
            version: 1,
            from,
            to,
            cluster,
            token: "secret".into(),
            level: FeatureLevel::LATEST,
        }),
        SenderMessage::Ask(WatermarkRequest { leaving: None, claim: None, ..asked.clone() }),
        SenderMessage::Ask(asked),
        SenderMessage::Leave { lane: 3 },
        SenderMessage::Beats(vec![LogHeartbeat { lane: 1, heartbeat }]),
        SenderMessage::Probe { probe: 11 },
    ];
    said.extend(metadata().map(SenderMessage::Metadata));
    said.extend(acks().map(|acks| SenderMessage::Acks(Box::new(acks))));
    said.extend(envelopes().map(|frame| SenderMessage::Frame { lane: 1, session: 2, frame }));
    said
}

#[test]
fn sender_messages_round_trip() {
    for each in sender_messages() {
        let bytes = said(each.clone()).encode_to_vec();
        let decoded = pb::LinkRequest::decode(&bytes[..]).expect("decodes");
        assert_eq!(said_from(decoded), Some(each));
    }
}

#[test]
fn receiver_messages_round_trip() {
    let welcome = Welcome { region: region("b"), cluster: ClusterId::from_u128(9), level: FeatureLevel(7) };
    let watermark =
        ReceiverMessage::Watermark { lane: 1, session: 2, watermark: Offset(3), head: Head([4; 32]) };
    let mut answers =
        vec![ReceiverMessage::Welcome(welcome), watermark, ReceiverMessage::Probed { probe: 5 }];
    answers.extend(StreamRejection::ALL.map(ReceiverMessage::Rejected));
    answers.push(ReceiverMessage::Asks(vec![TenantAsk {
        tenant: "t".into(),
        shared: vec!["n".into()],
        newer: history().restored_from,
    }]));
    answers.extend(refusals().into_iter().map(|why| ReceiverMessage::Refused { lane: 1, session: 2, why }));
    for each in answers {
        let bytes = heard(each.clone()).encode_to_vec();
        let decoded = pb::LinkResponse::decode(&bytes[..]).expect("decodes");
        assert_eq!(heard_from(decoded), Some(each));
    }
}

#[test]
fn ingest_messages_round_trip() {
    let upstream = region("a");
    let opening = OriginRoute {
        log: LogId::from_u128(1),
        origin: region("c"),
        upstream: upstream.clone(),
        epoch: RouteEpoch(2),
    };
    let hands_over = RouteHandover::AtBarrier { next: region("d"), epoch: RouteEpoch(3), barrier: Offset(4) };
    let handovers = [RouteHandover::AwaitOrigin, RouteHandover::Immediate, hands_over];
    let ask = |succession| IngestRequest::Ask { session: 3, opening: opening.clone(), handover: succession };
    let mut requests: Vec<IngestRequest> = handovers.map(ask).into();
    requests.extend(envelopes().map(|frame| IngestRequest::Frame { session: 4, frame }));
    for each in requests {
        let sent = brought(7, each.clone()).brought.expect("said");
        assert_eq!(request_from(sent, &upstream), Some(each));
    }
    let mut results: Vec<_> = refusals().into_iter().map(Err).collect();
    results.push(Ok((Offset(1), Head([5; 32]))));
    for result in results {
        let each = IngestResponse { session: 6, result };
        let sent = answer(7, each.clone()).answer.expect("said");
        assert_eq!(answer_from(sent), Some(each));
    }
}

#[test]
fn malformed_messages_are_rejected() {
    let mut hello = sender_messages().remove(0);
    if let SenderMessage::Hello(hello) = &mut hello {
        hello.token = "t".into();
    }
    let break_it = |change: fn(&mut pb::Hello)| {
        let mut sent = said(hello.clone());
        if let Some(pb::link_request::Said::Hello(hello)) = &mut sent.said {
            change(hello);
        }
        said_from(sent)
    };
    assert_eq!(break_it(|hello| hello.from_region = "a b".into()), None);
    assert_eq!(break_it(|hello| hello.to_region.clear()), None);
    assert_eq!(break_it(|hello| hello.cluster_id = Bytes::from_static(b"short")), None);
    assert_eq!(said_from(pb::LinkRequest { said: None }), None);
    let frame = pb::ShippedFrame { lane: 1, session: 2, frame: None };
    assert_eq!(said_from(pb::LinkRequest { said: Some(pb::link_request::Said::Frame(frame)) }), None);
    let unknown = pb::Refusal { reason: 99, ..Default::default() };
    let refused = pb::Refused { lane: 1, session: 2, why: Some(unknown) };
    assert_eq!(
        heard_from(pb::LinkResponse { heard: Some(pb::link_response::Heard::Refused(refused)) }),
        None
    );
}

#[test]
fn handshake_without_a_level_is_at_the_base_level() {
    let cluster_id = Bytes::from_static(&[3; 16]);
    let (from_region, to_region) = ("a".to_owned(), "b".to_owned());
    let sent = pb::Hello {
        version: 1,
        from_region,
        to_region,
        cluster_id: cluster_id.clone(),
        ..Default::default()
    };
    assert_eq!(hello_from(sent).expect("a hello").level, FeatureLevel::BASE);
    let sent = pb::Welcome { region: "b".into(), cluster_id, ..Default::default() };
    let heard = heard_from(pb::LinkResponse { heard: Some(pb::link_response::Heard::Welcome(sent)) });
    assert!(
        matches!(heard, Some(ReceiverMessage::Welcome(Welcome { level: FeatureLevel::BASE, .. }))),
        "{heard:?}"
    );
}
