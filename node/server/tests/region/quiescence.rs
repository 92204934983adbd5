//! Quiesced groups keep their leader without heartbeats, accept writes at once, and detect failures in time.

use std::time::{Duration, Instant};

use meridian_model::Offset;
use meridian_sdk::admin::TopicInfo;

use crate::cluster::{ELECTION_MS_MAX, NODES, Region};
use crate::producer::{HANG, Sender};
use crate::wait::until;

/// No leader of a quiet group is replaced later than this: two of its beats and a half are missed first where only its
/// copy stops.
const REPLACED_MAX: Duration = Duration::from_secs(12);

struct QuiescedGroup {
    region: Region,
    topic: TopicInfo,
    sender: Sender,
    leader: u64,
}

impl QuiescedGroup {
    /// A region with one topic, whose group has taken one message and then rests.
    async fn start() -> Self {
        let region = Region::start().await;
        let topic = region.topic("quiet").await;
        region.make_leader(1, &topic).await;
        let sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
        let mut quiet = Self { region, topic, sender, leader: 1 };
        quiet.publish().await;
        quiet.rests().await;
        quiet
    }

    async fn publish(&mut self) {
        let batch = self.sender.batch(1, 64);
        let address = self.region.address(self.leader);
        self.sender.publish(&address, batch).await.expect("stored at the first try");
    }

    /// Waits until every replica that runs knows that the group is quiet, and the lease has run out.
    async fn rests(&self) {
        until("the group is quiet, and its leader's lease has run out", async || {
            let quiet =
                |node: &u64| self.region.group(*node, &self.topic).is_some_and(|group| group.is_quiesced());
            let leader = self.region.group(self.leader, &self.topic)?;
            let unasked = leader.unanswered()? > Duration::from_millis(ELECTION_MS_MAX);
            (unasked && self.region.running().iter().all(quiet)).then_some(())
        })
        .await;
    }

    fn term(&self) -> u64 {
        self.region.group(self.leader, &self.topic).expect("it runs").positions().0
    }

    /// Waits until another leader takes what comes.
    async fn replaced(&mut self) -> Duration {
        let began = Instant::now();
        let old = self.leader;
        self.leader = until("another one leads", async || {
            let leads =
                |node: &u64| self.region.group(*node, &self.topic).is_some_and(|group| group.is_leader());
            self.region.running().into_iter().filter(|node| *node != old).find(leads)
        })
        .await;
        let took = began.elapsed();
        self.publish().await;
        took
    }
}

/// LOG-2: a quiet group is no slower to take a message than to be asked once whether it still has its leader.
#[tokio::test(flavor = "multi_thread")]
async fn quiesced_group_accepts_a_publish_without_retry() {
    let mut quiet = QuiescedGroup::start().await;
    let term = quiet.term();
    for _ in 0..3 {
        quiet.publish().await;
        quiet.rests().await;
    }
    assert_eq!(quiet.term(), term, "nobody was elected meanwhile");
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_rejoins_a_quiesced_group_without_an_election() {
    let mut quiet = QuiescedGroup::start().await;
    let term = quiet.term();
    quiet.region.kill(2).await;
    quiet.region.start_node(2).await;
    until("the replica knows its leader", async || {
        quiet.region.group(2, &quiet.topic)?.leader().filter(|leader| leader.0 == 1)
    })
    .await;
    quiet.rests().await;
    assert_eq!(quiet.term(), term, "nobody was elected meanwhile");
    quiet.publish().await;
}

/// Whoever holds a replica before it is renewed holds it afterwards, and the leader stays in office.
#[tokio::test(flavor = "multi_thread")]
async fn quiesced_replicas_are_renewed_without_disturbing_readers() {
    const WORK: u64 = 120;
    let mut quiet = QuiescedGroup::start().await;
    let term = quiet.term();
    let copies = NODES.map(|node| quiet.region.group(node, &quiet.topic).expect("it runs"));
    for _ in 0..WORK {
        quiet.publish().await;
    }
    assert!(copies.iter().all(|copy| copy.entries_taken() >= WORK), "they have worked");
    let readers = copies.each_ref().map(|copy| copy.view().watch());
    let renewed = async || copies.iter().all(|copy| copy.entries_taken() == 0).then_some(());
    until("every replica is renewed", renewed).await;
    quiet.publish().await;
    let end = Offset(quiet.sender.next);
    for mut reader in readers {
        let seen = tokio::time::timeout(HANG, reader.wait_for(|applied| applied.end == end));
        assert!(seen.await.expect("it comes in time").is_ok(), "the replica was opened anew");
    }
    assert_eq!(quiet.term(), term, "nobody was elected meanwhile");
}

/// LOG-2: what comes at that very moment waits for the new instances, and is taken.
#[tokio::test(flavor = "multi_thread")]
async fn publish_during_renewal_succeeds_without_retry() {
    let mut quiet = QuiescedGroup::start().await;
    let term = quiet.term();
    let copies = NODES.map(|node| quiet.region.group(node, &quiet.topic).expect("it runs"));
    let mut renewed = 0;
    for _ in 0..5 {
        quiet.rests().await;
        let renewing = copies.each_ref().map(|copy| copy.renew(|| {}));
        let (outcomes, ()) = tokio::join!(futures::future::join_all(renewing), quiet.publish());
        renewed += outcomes.into_iter().filter(|outcome| *outcome.as_ref().expect("it goes on")).count();
    }
    println!("{renewed} of 15 renewals beside a message");
    assert!(renewed > 5, "{renewed}");
    assert_eq!(quiet.term(), term, "nobody was elected meanwhile");
}

#[tokio::test(flavor = "multi_thread")]
async fn quiesced_group_replaces_a_dead_leader() {
    let mut quiet = QuiescedGroup::start().await;
    quiet.region.kill(1).await;
    let took = quiet.replaced().await;
    println!("another one led after {took:?}");
    assert!(took < REPLACED_MAX, "{took:?}");
}

/// The node lives and says so, but its copy of the group does not.
#[tokio::test(flavor = "multi_thread")]
async fn quiesced_group_has_a_leader_after_its_leading_replica_stops() {
    let quiet = QuiescedGroup::start().await;
    let group = quiet.region.group(1, &quiet.topic).expect("it runs");
    group.shutdown().await;
    let began = Instant::now();
    until("a leader takes what comes", async || {
        let batch = quiet.sender.batch_at(quiet.sender.next, 1, 64);
        for node in NODES {
            if quiet.sender.publish(&quiet.region.address(node), batch.clone()).await.is_ok() {
                return Some(());
            }
        }
        None
    })
    .await;
    println!("a leader took it after {:?}", began.elapsed());
    assert!(began.elapsed() < 2 * REPLACED_MAX, "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn quiesced_leader_reports_the_loss_of_its_quorum() {
    let mut quiet = QuiescedGroup::start().await;
    quiet.region.kill(2).await;
    quiet.region.kill(3).await;
    until("it no longer calls itself leader", async || {
        quiet.region.status(1, &quiet.topic).await?.leader.is_none().then_some(())
    })
    .await;
    let batch = quiet.sender.batch_at(quiet.sender.next, 1, 64);
    let address = quiet.region.address(1);
    let published = quiet.sender.publish(&address, batch);
    let refused = tokio::time::timeout(crate::producer::HANG, published).await.expect("it answers");
    assert!(refused.is_err_and(|failure| failure.retryable), "there is no quorum");
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_does_not_restore_a_leader_that_was_restarted() {
    let mut region = Region::start().await;
    let topic = region.topic("restarted").await;
    region.make_leader(1, &topic).await;
    until("the group is quiesced", async || region.group(1, &topic).filter(|group| group.is_quiesced()))
        .await;
    for node in NODES {
        region.kill(node).await;
    }
    region.start_node(1).await;
    let group = until("the replica is open", async || region.group(1, &topic)).await;
    until("it is renewed", async || group.renew_while_active().await.expect("runs").then_some(())).await;
    // An instance publishes its metrics before it answers its first question.
    assert!(!group.is_pristine().await);
    assert!(!group.is_leader(), "nobody has elected it since its restart");
}
