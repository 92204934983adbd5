//! The outcome that is reported for each ack id is the one that is stored.

use meridian_sdk::admin::{NewSubscription, SubscriptionSettings};
use meridian_sdk::{Backoff, Client, ClientConfig, Error, Reason, Start};

use crate::cluster::Region;
use crate::queue::{self, NAME, ids, one_attempt, unlimited};
use crate::wait::until;

const JOBS: &str = "jobs";

/// Settings under which a nacked message does not come again during the test.
fn slow_retries() -> SubscriptionSettings {
    let mut settings = unlimited();
    settings.rules.backoff = Backoff::Linear { step_ms: 3_600_000, max_ms: 3_600_000 };
    settings
}

/// A region whose topic has `messages` messages.
async fn jobs(settings: SubscriptionSettings, messages: u64) -> (Region, Client) {
    let region = Region::start().await;
    let client = region.client();
    region.topic(JOBS).await;
    region.topic("dead").await;
    queue::subscribe(&client, JOBS, settings).await;
    queue::publish(&client, JOBS, messages).await;
    (region, client)
}

fn at_node(region: &Region, node: u64) -> Client {
    Client::new(ClientConfig::new([region.address(node)])).expect("a good address")
}

/// The reason of each refusal; `None` for a success.
fn reasons(outcomes: Result<Vec<Result<(), Error>>, Error>) -> Vec<Option<Reason>> {
    let reason = |error: Error| error.refusal().unwrap_or(Reason::Unspecified);
    outcomes.expect("answered").into_iter().map(|outcome| outcome.err().map(reason)).collect()
}

/// The backlog and the number of messages with a failed attempt.
async fn stored(client: &Client) -> (u64, u64) {
    let now = queue::standing(client, JOBS, "the leader answers", |_| true).await;
    (now.backlog_messages, now.failed_messages)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_bad_id_does_not_change_the_outcome_of_the_others() {
    let (_region, client) = jobs(slow_retries(), 5).await;
    let ids = ids(&queue::pull(&client, JOBS, 5).await);
    let named = |indexes: &[usize]| indexes.iter().map(|index| ids[*index].clone()).collect::<Vec<_>>();
    let ended = Some(Reason::LeaseEnded);
    assert_eq!(reasons(client.refuse(JOBS, NAME, named(&[0])).await), [None]);
    assert_eq!(reasons(client.extend(JOBS, NAME, named(&[1, 0, 2])).await), [None, ended, None]);
    assert_eq!(reasons(client.refuse(JOBS, NAME, named(&[0, 1, 1])).await), [ended, None, None]);
    assert_eq!(stored(&client).await, (5, 2));
    assert_eq!(reasons(client.acknowledge(JOBS, NAME, named(&[2, 0, 3])).await), [None, ended, None]);
    assert_eq!(stored(&client).await, (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_ack_succeeds_at_any_node_and_without_the_node_that_was_pulled_from() {
    let (mut region, _) = jobs(unlimited(), 1_000).await;
    let (first, second) = (at_node(&region, 1), at_node(&region, 2));
    let ids = ids(&queue::pull(&first, JOBS, 1_000).await);
    for client in [&second, &first, &second] {
        assert_eq!(reasons(client.acknowledge(JOBS, NAME, ids.clone()).await), [None; 1_000]);
    }
    // While a leader is elected the outcome is unknown, but it is never a refusal for good.
    let repeat = async || {
        let outcomes = second.acknowledge(JOBS, NAME, ids.clone()).await.ok()?;
        let errors: Vec<Error> = outcomes.into_iter().filter_map(Result::err).collect();
        assert!(errors.iter().all(Error::retryable), "{:?}", errors.first());
        errors.is_empty().then_some(())
    };
    region.kill(1).await;
    until("the ack succeeds while the node is down", &repeat).await;
    region.start_node(1).await;
    region.formed().await;
    until("the ack succeeds after the restart", &repeat).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_ack_of_a_dead_letter_is_refused_and_a_repeated_one_is_not() {
    let (_region, client) = jobs(one_attempt("dead"), 2).await;
    let ids = ids(&queue::pull(&client, JOBS, 2).await);
    assert_eq!(reasons(client.refuse(JOBS, NAME, ids[..1].to_vec()).await), [None]);
    for _ in 0..2 {
        let outcomes = client.acknowledge(JOBS, NAME, ids.clone()).await;
        assert_eq!(reasons(outcomes), [Some(Reason::LeaseEnded), None]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_ack_is_refused_after_a_seek_brought_the_message_back() {
    let (_region, client) = jobs(unlimited(), 1).await;
    let ids = ids(&queue::pull(&client, JOBS, 1).await);
    assert_eq!(reasons(client.acknowledge(JOBS, NAME, ids.clone()).await), [None]);
    client.admin().seek_subscription(JOBS, NAME, None, Start::Earliest).await.expect("moved");
    assert_eq!(reasons(client.acknowledge(JOBS, NAME, ids).await), [Some(Reason::StaleDelivery)]);
    assert_eq!(stored(&client).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn id_is_refused_under_another_topic_or_subscription() {
    let (_region, client) = jobs(unlimited(), 1).await;
    queue::subscribe(&client, "dead", unlimited()).await;
    let other = NewSubscription::new(JOBS, "other");
    client.admin().create_subscription(other).await.expect("created");
    let ids = ids(&queue::pull(&client, JOBS, 1).await);
    let invalid = [Some(Reason::InvalidArgument)];
    for (topic, name) in [("dead", NAME), (JOBS, "other")] {
        assert_eq!(reasons(client.acknowledge(topic, name, ids.clone()).await), invalid);
        assert_eq!(reasons(client.refuse(topic, name, ids.clone()).await), invalid);
        assert_eq!(reasons(client.extend(topic, name, ids.clone()).await), invalid);
    }
    let unknown = client.acknowledge(JOBS, "unknown", ids.clone()).await.expect_err("no such subscription");
    assert_eq!(unknown.refusal(), Some(Reason::NotFound));
    assert_eq!(stored(&client).await, (1, 0));
    assert_eq!(reasons(client.acknowledge(JOBS, NAME, ids).await), [None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ack_that_names_no_topic_or_subscription_is_accepted() {
    use meridian_proto::v1::AcknowledgeRequest;
    use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;

    let (region, client) = jobs(unlimited(), 2).await;
    let ack_ids = ids(&queue::pull(&at_node(&region, 1), JOBS, 2).await);
    for node in [2, 1] {
        let address = format!("http://{}", region.address(node));
        let mut plain = SubscribeServiceClient::connect(address).await.expect("connects");
        let request = AcknowledgeRequest { ack_ids: ack_ids.clone(), ..Default::default() };
        let refused = plain.acknowledge(request).await.expect("answered").into_inner().refused;
        assert!(refused.is_empty(), "at node {node}: {refused:?}");
    }
    assert_eq!(stored(&client).await, (0, 0));
}
