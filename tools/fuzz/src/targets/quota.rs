//! Fuzzes the messages between nodes and the quota coordinator, and the reports and leases of global limits.
//!
//! Neither side panics, and memory is proportional to the input. A coordinator that knows all leases never grants more
//! than a whole rate. An accepted report or lease names at most a whole limit, and parses the same way again.

use std::time::Duration;

use meridian_geo_replicator::{normalized_lease, normalized_reports};
use meridian_model::quota::{QuotaKind, Share};
use meridian_model::{NodeId, TopicName};
use meridian_proto::geo as pb;
use meridian_quota::Replay;
use prost::Message;

use super::{Verdict, room};
use crate::{frames, memory};

/// The first byte of an input whose frames go to a coordinator that has just been elected, and to a node.
const ELECTED: u8 = 0;
/// Likewise, after the leases of all earlier coordinators have ended.
const RECOVERED: u8 = 1;
/// The first byte of an input whose rest is a `LeaseSharesRequest`.
const REPORTS: u8 = 2;
/// Likewise for a `LeaseSharesResponse`.
const LEASES: u8 = 3;

/// The lowest bit of a frame's first byte marks a response. The others count the steps that pass before the frame.
const RESPONSE: u8 = 1;
/// The first byte of a request after three steps.
const REQUEST: u8 = 3 << 1;
const STEP: Duration = Duration::from_millis(50);

fn replay(node: u64, kind: u8) -> Replay {
    let mut replay = Replay::new(NodeId(node), TopicName::parse("acme/air/flights").expect("a name"));
    if kind == RECOVERED {
        replay.wait(Duration::from_secs(5));
    }
    replay
}

pub(super) fn check(input: &[u8]) -> Verdict {
    let accepted = memory::within(room(input, 2048), || match input.split_first() {
        Some((&kind, messages)) if kind == ELECTED || kind == RECOVERED => check_messages(kind, messages),
        Some((&REPORTS, request)) => check_reports(request),
        Some((&LEASES, response)) => check_leases(response),
        _ => false,
    });
    if accepted { Verdict::Understood } else { Verdict::Refused }
}

fn check_messages(kind: u8, messages: &[u8]) -> bool {
    let (mut replay, mut accepted) = (replay(0, kind), true);
    for frame in frames::split(messages) {
        let Some((&tag, message)) = frame.split_first() else { return false };
        replay.wait(STEP * u32::from(tag >> 1));
        // The node uses what it was granted, and has claims for the next response.
        replay.report();
        accepted &=
            if (tag & 1) == RESPONSE { replay.receive(message) } else { replay.answer(message).is_some() };
        // A new coordinator has to trust what nodes claim to hold.
        let leased = replay.most_leased();
        assert!(kind == ELECTED || leased <= u64::from(Share::WHOLE.0), "{leased} millionths are leased");
    }
    accepted
}

fn check_reports(request: &[u8]) -> bool {
    let Ok(request) = pb::LeaseSharesRequest::decode(request) else { return false };
    let Some(reports) = normalized_reports(&request.reports) else { return false };
    assert_eq!(reports.len(), request.reports.len());
    assert!(reports.iter().all(|report| report.in_use.max(report.demand) <= Share::WHOLE.0), "{reports:?}");
    assert_eq!(normalized_reports(&reports), Some(reports));
    true
}

fn check_leases(response: &[u8]) -> bool {
    let Ok(response) = pb::LeaseSharesResponse::decode(response) else { return false };
    response.leases.iter().all(|sent| {
        let Some(lease) = normalized_lease(sent) else { return false };
        assert!(lease.share <= Share::WHOLE.0, "{lease:?}");
        assert_eq!(&lease, sent);
        true
    })
}

/// Two nodes that compete for the same quotas, then a request for the usage.
fn exchange(kind: u8) -> Vec<u8> {
    let (mut coordinator, mut nodes) = (replay(0, kind), [0, 1].map(|node| replay(node, kind)));
    let mut messages = Vec::new();
    for turn in 0..8 {
        coordinator.wait(STEP * 3);
        let node = &mut nodes[turn % 2];
        node.wait(STEP * 6);
        let report = node.report();
        let response = coordinator.answer(&report).expect("a response");
        assert!(node.receive(&response));
        messages.push([vec![REQUEST], report].concat());
        messages.push([vec![RESPONSE], response].concat());
    }
    let request = coordinator.usage_request();
    let response = coordinator.answer(&request).expect("a response");
    messages.extend([[vec![REQUEST], request].concat(), [vec![RESPONSE], response].concat()]);
    [vec![kind], frames::join(messages)].concat()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let quota = QuotaKind::PublishBytes.name().into();
    let limit = Some(pb::SharedLimit { resource: "acme/air".into(), quota, home_epoch: 2 });
    let report = pb::ShareReport { limit: limit.clone(), serial: 3, in_use: 250_000, demand: Share::WHOLE.0 };
    let request = pb::LeaseSharesRequest { reports: vec![report; 2], ..Default::default() };
    let response =
        pb::LeaseSharesResponse { leases: vec![pb::ShareLease { limit, serial: 4, share: 500_000 }] };
    vec![
        exchange(ELECTED),
        exchange(RECOVERED),
        [vec![REPORTS], request.encode_to_vec()].concat(),
        [vec![LEASES], response.encode_to_vec()].concat(),
    ]
}
