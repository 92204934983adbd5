//! The writer batches what groups queue during one write into the next synced write, in order.

mod syncer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_model::GroupId;
use meridian_storage::{Durability, Engine, Family, MemoryEngine, WriteSet, Writer};

const GROUPS: u64 = 200;

fn row(group: u64) -> WriteSet {
    let mut set = WriteSet::default();
    set.put(Family::Log, group.to_be_bytes().to_vec(), b"an entry".to_vec());
    set
}

/// LOG-1 at a bearable price: a sync serves every group that waits for one.
#[tokio::test]
async fn writes_queued_during_a_sync_share_the_next_one() {
    let engine = Arc::new(MemoryEngine::default());
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    tokio::spawn(writer.with_latency(Duration::from_millis(5)).run());
    let order = Arc::new(AtomicU64::new(0));
    let mut done = Vec::new();
    for group in 0..GROUPS {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let order = Arc::clone(&order);
        handle.submit(row(group), Durability::Synced, move |result| {
            result.expect("written");
            assert_eq!(order.fetch_add(1, Ordering::SeqCst), group, "completed in the order of the queue");
            let _ = sender.send(());
        });
        done.push(receiver);
        if group == 0 {
            // The first one is on its way to the disk when the others arrive.
            tokio::task::yield_now().await;
        }
    }
    for receiver in done {
        receiver.await.expect("completed");
    }
    let (writes, syncs) = engine.counts();
    println!("{GROUPS} groups: {writes} writes, {syncs} of them synced");
    assert!(syncs <= 2, "{syncs} syncs for what waited during one");
    engine.crash();
    for group in 0..GROUPS {
        let found = engine.get(Family::Log, &group.to_be_bytes()).expect("reads");
        assert!(found.is_some(), "group {group} was told that it is durable");
    }
}

/// Durable with the next sync, and no sync of its own.
#[tokio::test]
async fn ordered_write_becomes_durable_with_a_later_sync() {
    let engine = Arc::new(MemoryEngine::default());
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    tokio::spawn(writer.run());
    handle.write(row(1), Durability::Ordered).await.expect("written");
    assert_eq!(engine.counts().1, 0);
    handle.write(row(2), Durability::Synced).await.expect("written");
    assert_eq!(engine.counts().1, 1);
    engine.crash();
    assert!(engine.get(Family::Log, &1u64.to_be_bytes()).expect("reads").is_some(), "ahead in the queue");
}

fn state(group: u64, row: &str, value: u64) -> WriteSet {
    let mut set = WriteSet::default();
    set.put(Family::State, format!("{group} {row}").into_bytes(), value.to_be_bytes().to_vec());
    set
}

fn stored(engine: &MemoryEngine, group: u64, row: &str) -> Option<u64> {
    let found = engine.get(Family::State, format!("{group} {row}").as_bytes()).expect("reads")?;
    Some(u64::from_be_bytes((*found).try_into().expect("a number")))
}

/// What can be made again costs no write of its own while others come, and a row that changes often is written once.
#[tokio::test(start_paused = true)]
async fn rows_that_are_held_back_are_merged_and_join_a_later_write() {
    const GROUP: GroupId = GroupId(1);
    let engine = Arc::new(MemoryEngine::default());
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    tokio::spawn(writer.run());
    let told = Arc::new(AtomicU64::new(0));
    for number in 1..=10 {
        let told = Arc::clone(&told);
        handle.hold(GROUP, state(1, "last", number), move |result| {
            result.expect("written");
            told.store(number, Ordering::SeqCst);
        });
        handle.write(row(number), Durability::Ahead).await.expect("written");
    }
    assert_eq!((engine.counts(), stored(&engine, 1, "last")), ((10, 10), None), "only what could not wait");
    tokio::time::sleep(Duration::from_millis(1_050)).await;
    assert_eq!(engine.counts(), (10, 10), "others may be written soon");
    handle.write(row(11), Durability::Ahead).await.expect("written");
    assert_eq!((engine.counts(), stored(&engine, 1, "last")), ((11, 11), Some(10)));
    assert_eq!(told.load(Ordering::SeqCst), 10);
    handle.hold(GROUP, state(1, "last", 11), |result| result.expect("written"));
    tokio::time::sleep(Duration::from_millis(1_150)).await;
    assert_eq!((engine.counts(), stored(&engine, 1, "last")), ((12, 11), Some(11)), "and if none is");
}

/// The writer sleeps while little is to be held back. That is no disk that hangs, and much of it wakes the writer at
/// once.
#[tokio::test(start_paused = true)]
async fn backlog_of_a_sleeping_writer_is_small_and_no_stall() {
    let engine = Arc::new(MemoryEngine::default());
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    tokio::spawn(writer.run());
    let hold = |bytes: usize| {
        let mut set = WriteSet::default();
        set.put(Family::State, b"row".to_vec(), vec![7; bytes]);
        handle.hold(GroupId(1), set, |result| result.expect("written"));
    };
    hold(10);
    tokio::time::sleep(Duration::from_millis(1)).await;
    hold(1_000);
    let stalled =
        tokio::time::timeout(Duration::from_millis(900), handle.stalled(Duration::from_millis(100)));
    assert!(stalled.await.is_err(), "nothing hangs");
    assert!(handle.backlog_bytes() >= 1_000, "the writer sleeps");
    hold(70_000);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        (handle.backlog_bytes(), engine.counts()),
        (0, (0, 0)),
        "it has seen everything, and holds it back"
    );
}

/// Whoever needs what is held back gets it: one group's by asking, everybody's behind any write that may speak of it.
#[tokio::test(start_paused = true)]
async fn held_writes_are_written_early_when_needed() {
    let engine = Arc::new(MemoryEngine::default());
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    let writing = tokio::spawn(writer.run());
    let hold = |group: u64, value| {
        handle.hold(GroupId(group), state(group, "row", value), |result| result.expect("written"));
    };
    let rows = || [1, 2, 3].map(|group| stored(&engine, group, "row"));
    (1..=3).for_each(|group| hold(group, 1));
    handle.release(GroupId(2));
    handle.write(row(1), Durability::Ahead).await.expect("written");
    assert_eq!(rows(), [None, Some(1), None]);
    handle.write(state(3, "row", 9), Durability::Ordered).await.expect("written");
    assert_eq!(rows(), [Some(1), Some(1), Some(9)], "in the order in which they were queued");
    hold(1, 2);
    let frozen = handle.freeze().await.expect("frozen");
    hold(1, 3);
    let key = b"1 row";
    assert_eq!(frozen.get(Family::State, key).expect("reads").as_deref(), Some(&2u64.to_be_bytes()[..]));
    drop(handle);
    writing.await.expect("ended");
    assert_eq!(rows()[0], Some(3), "nothing is left behind at the end");
}
