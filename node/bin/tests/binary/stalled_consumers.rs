//! Stalled consumers with large credit stay within the read budget, and others proceed once they are gone.

use std::time::Duration;

use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;
use meridian_proto::v1::{
    SubscribeOpen, SubscribeRequest, SubscribeResponse, SubscriptionKind, SubscriptionStart,
    subscription_start,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt;

use crate::victim::{Victim, client, request};

const CONSUMERS: usize = 200;
/// The flow-control window of a stalled consumer, in bytes. Each message is 1 MB.
const TAKEN: u32 = 1_000;
const LARGE: usize = 1_000_000;
const BUDGET_KIB: u64 = 16 * 1024;

/// Both ends of a stream.
struct Consumer {
    _requests: mpsc::Sender<SubscribeRequest>,
    answers: Streaming<SubscribeResponse>,
}

async fn subscribe(address: &str, subscription: String, window: u32) -> Result<Consumer, Status> {
    let start = SubscriptionStart { at: Some(subscription_start::At::Earliest(true)) };
    let open = SubscribeOpen {
        topics: vec!["t".into()],
        subscription,
        kind: SubscriptionKind::Exclusive as i32,
        create: true,
        start: Some(start),
        credit_messages: 1_000_000,
        credit_bytes: 1 << 32,
        ..SubscribeOpen::default()
    };
    let endpoint = Channel::from_shared(format!("http://{address}")).expect("an address");
    let channel = endpoint.initial_stream_window_size(window).connect().await.expect("it listens");
    let mut client = SubscribeServiceClient::new(channel).max_decoding_message_size(16 << 20);
    let (requests, outgoing) = mpsc::channel(1);
    requests.try_send(SubscribeRequest { request: Some(Request::Open(open)) }).expect("there is a place");
    let answers = client.subscribe(ReceiverStream::new(outgoing)).await?.into_inner();
    Ok(Consumer { _requests: requests, answers })
}

/// Consumes with a large window until the first large message arrives.
async fn first_large(address: &str, subscription: String) -> Result<(), Status> {
    let mut consumer = subscribe(address, subscription, 1 << 20).await?;
    loop {
        let answer = consumer.answers.message().await?.expect("the stream goes on");
        let Some(Response::Messages(frame)) = answer.response else { continue };
        let mut bodies = frame.messages.iter().filter_map(|delivered| delivered.message.as_ref());
        if bodies.any(|message| message.body.len() == LARGE) {
            return Ok(());
        }
    }
}

#[test]
fn stalled_consumers_stay_within_the_read_budget() {
    let victim = Victim::new(&format!("reading_bytes = {}", BUDGET_KIB * 1024));
    let address = victim.address();
    victim.runtime.block_on(async {
        let mut client = client(&address).await;
        for _ in 0..10 {
            client.publish(request(LARGE)).await.expect("published");
        }
    });
    let before = victim.kib();
    let stalled = victim.runtime.block_on(async {
        let mut stalled = Vec::new();
        for number in 0..CONSUMERS {
            stalled.push(subscribe(&address, format!("s{number}"), TAKEN).await.expect("it begins"));
        }
        stalled
    });
    let refused = victim.runtime.block_on(first_large(&address, "late".into())).expect_err("no room");
    let grown = victim.kib().saturating_sub(before);
    println!("{} consumers that stand still took {grown} KiB, then: {}", stalled.len(), refused.message());
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    assert!(refused.get_details_retry_info().is_some(), "{refused:?}");
    // The streams and the log cache that all consumers share add to the budget.
    assert!(grown < 4 * BUDGET_KIB, "{grown} KiB");
    drop(stalled);
    let mut tries = 0;
    // Use a new subscription each time: a rejected consumer's slot is kept in case it reconnects.
    while victim.runtime.block_on(first_large(&address, format!("later{tries}"))).is_err() {
        tries += 1;
        assert!(tries < 5, "nobody gets anything although nobody stands still");
        std::thread::sleep(Duration::from_millis(100));
    }
    victim.survives("consumers that stand still", 5 * BUDGET_KIB, ());
}
