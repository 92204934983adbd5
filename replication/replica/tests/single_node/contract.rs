//! Runs the conformance checks on a real Raft log.

use meridian_api::conformance::{OriginsSubject, Subject, audits, origins};
use meridian_model::{GroupId, UnixMs};

use crate::partition::{GROUP, Partition, region};

async fn check(partition: &Partition) -> usize {
    let (append, read) = (&*partition.registry, &*partition.registry);
    let log = Subject { append, read, group: GROUP, absent: GroupId(999), opened_at: UnixMs(1_000_000) };
    let subject = OriginsSubject { log, origins: &*partition.registry, here: region("here") };
    origins(&subject).await + audits(&subject, &*partition.registry).await
}

/// GEO-1, GEO-3, GEO-5: on a new partition, after a trim, and after reopening.
#[tokio::test(flavor = "multi_thread")]
async fn partition_passes_origin_conformance() {
    let partition = Partition::in_region("here").await;
    let checks = check(&partition).await;
    partition.segments_of(4).await;
    partition.publish(3, 10).await;
    partition.trim().await;
    assert!(partition.look(|machine| machine.start()).0 > 0, "something was trimmed");
    check(&partition).await;
    let partition = partition.again().await;
    println!("{checks} checks, again behind a trim, and again after {}", check(&partition).await);
}
