//! Linearizable reads are confirmed only by calls that were sent after the read began.

use std::sync::Arc;
use std::time::Duration;

use meridian_raft::Group;

use crate::cluster::{NODES, Region, Settings};
use crate::delay_proxy::DelayingDial;
use crate::ledger::agreed;
use crate::producer::Sender;
use crate::wait::{PATIENCE, until};

/// A lease that outlasts the steps of a test on a busy machine.
const ELECTION_MS: (u64, u64) = (4_000, 5_000);
/// How long a read that must fail is given to succeed.
const READ_MAX: Duration = Duration::from_secs(1);

/// The answers to an append arrive after the read began. The first commits the entry, which makes the leader send the
/// commit index to the other follower; that follower's old answer must not count for this new request.
#[tokio::test(flavor = "multi_thread")]
async fn delayed_answers_do_not_confirm_a_later_read() {
    let mut region = Region::unpowered(Settings { election_ms: Some(ELECTION_MS), ..Settings::default() });
    let dial = DelayingDial::new(&region).await;
    region.dial_with(1, Arc::clone(&dial) as _);
    for node in NODES {
        region.start_node(node).await;
    }
    region.formed().await;
    let topic = region.topic("delayed").await;
    region.make_leader(1, &topic).await;
    let address = region.address(1);
    let mut sender = Sender::open(&address, &topic.name.resource(), "").await.expect("opens");
    let (first, second) = (sender.batch(1, 16), sender.batch(1, 16));
    sender.publish_surely(std::slice::from_ref(&address), first).await;
    agreed(&region, &topic).await;
    let [leader, followers @ ..] = NODES.map(|node| region.group(node, &topic).expect("a replica"));
    let applied = leader.linearizable(PATIENCE).await.expect("a quorum answers").index;

    for node in [2, 3] {
        dial.to(node).hold_responses.send_replace(true);
    }
    let publishing = tokio::spawn(async move { sender.publish(&address, second).await });
    let has_entry = |group: &Arc<Group>| Some(group.positions().1) > applied;
    until("both followers have the entry", async || {
        (followers.iter().all(has_entry) || publishing.is_finished()).then_some(())
    })
    .await;
    for node in [2, 3] {
        dial.to(node).hold_requests.send_replace(true);
    }
    let release_answers = async {
        // Answered after the read, which is polled first, has reached openraft.
        leader.is_pristine().await;
        dial.to(2).hold_responses.send_replace(false);
        let mut state = leader.view().watch();
        let _ = tokio::time::timeout(READ_MAX, state.wait_for(|now| now.index > applied)).await;
        dial.to(3).hold_responses.send_replace(false);
    };
    let (read, ()) = futures::join!(leader.linearizable(READ_MAX), release_answers);
    assert!(read.is_err(), "no follower has heard from the leader since the read began: {read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_reads_succeed_in_a_quiesced_group_with_a_follower_down() {
    let mut region = Region::start().await;
    let topic = region.topic("quiesced").await;
    region.make_leader(1, &topic).await;
    let leader = region.group(1, &topic).expect("a replica");
    until("the group is quiesced", async || leader.is_quiesced().then_some(())).await;
    region.kill(3).await;
    let last = leader.positions().1;
    for read in futures::future::join_all((0..50).map(|_| leader.linearizable(PATIENCE))).await {
        assert_eq!(read.expect("two of three voters answer").index, Some(last));
    }
}
