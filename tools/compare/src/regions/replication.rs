//! The geo-replication loads, which measure how fast messages arrive in the other region.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use meridian_harness::regions::Regions;
use meridian_harness::wait;
use meridian_sdk::Region;
use meridian_sdk::admin::NewTopic;
use serde_json::Value;

use super::report::{CatchUp, Figures, PublishDuringCatchUp};
use super::{ARRIVE_MAX, FAR, HERE, RegionPair, THERE};
use crate::ProgressLog;
use crate::cluster::is_sound;

const PARTITIONS: u32 = 6;
/// How long a partition may be without a leader.
const LED_MAX: Duration = Duration::from_secs(30);
/// How often progress is polled. Each poll makes every leader ask a quorum, so polling faster would add load.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The measured part of a backlog: a link needs a moment to start, and the last frame is never full.
const COUNTED: (f64, f64) = (0.1, 0.95);
/// Number of alternating runs, so that both variants see the same conditions.
const ROUNDS: usize = 5;
/// The same for catch-up with and without delay. It is even, so that each variant goes first equally often.
const DISTANT_ROUNDS: usize = 6;
/// The publish rate during catch-up, as a fraction of the maximum.
const FIFTH: f64 = 0.2;
/// Duration factor of those loads: a disk may stall every few seconds, and both variants must see such stalls.
const LONGER: u64 = 2;

fn number(report: &Value, pointer: &str) -> Result<f64> {
    report
        .pointer(pointer)
        .and_then(Value::as_f64)
        .with_context(|| format!("the load's report has no {pointer}"))
}

fn sound(report: &Value) -> Result<()> {
    let (errors, verified) = (&report["errors"], &report["verified"]);
    ensure!(is_sound(report), "a load had errors or wrong data: errors {errors}, verification {verified}");
    Ok(())
}

/// Creates a topic in both regions.
async fn create(pair: &RegionPair, topic: &str) -> Result<()> {
    pair.regions.create_topic(NewTopic::new(topic, PARTITIONS)).await
}

/// Deletes a topic in its home region, which deletes it in both.
async fn delete(pair: &RegionPair, topic: &str) -> Result<()> {
    pair.here.admin().delete_topic(topic).await?;
    Ok(())
}

/// Counts a topic's messages in a region. Retries, because a disk stall can briefly leave a partition leaderless.
async fn stored(regions: &Regions, region: &str, topic: &str) -> Result<u64> {
    let cluster = regions.cluster(region)?;
    let mut sum = 0;
    for partition in 0..PARTITIONS {
        let what = format!("the end of {topic}[{partition}] in {region}");
        sum += wait::until(&what, LED_MAX, async || {
            cluster.any_log(topic, partition).await.ok().map(|log| log.log_end)
        })
        .await?;
    }
    Ok(sum)
}

/// Builds a backlog by publishing at the maximum rate with the link paused. Returns the load's report.
async fn build_backlog(pair: &RegionPair, topic: &str) -> Result<Value> {
    // A paused link does not replicate topic metadata either.
    pair.pause(false).await?;
    create(pair, topic).await?;
    pair.pause(true).await?;
    let report = pair.load("publish", &["--topic", topic, "--existing", "--warm-up", "0s"]).await?;
    sound(&report)?;
    Ok(report)
}

/// Resumes the link and, while `counts` is set, measures the replication rates of `topic` and `beside`.
async fn ship(pair: &RegionPair, topic: &str, beside: Option<&str>, counts: &Cell<bool>) -> Result<CatchUp> {
    let all = stored(&pair.regions, HERE, topic).await?;
    let carried = || pair.regions.carried_bytes(HERE, THERE);
    let before = carried()?;
    pair.pause(false).await?;
    let begun = Instant::now();
    let (mut from, mut to, mut newest) = (None, None, 0);
    loop {
        let there = stored(&pair.regions, THERE, topic).await?;
        // The load deletes its topic before it returns.
        newest = fresh(pair, beside).await.max(newest);
        let now = (Instant::now(), there, newest);
        if from.is_none() && there as f64 >= COUNTED.0 * all as f64 {
            from = Some(now);
        }
        if to.is_none() && (there as f64 >= COUNTED.1 * all as f64 || !counts.get()) {
            to = Some(now);
        }
        if there >= all {
            break;
        }
        ensure!(
            begun.elapsed() < ARRIVE_MAX,
            "only {there} of {all} messages of topic {topic} were replicated in {} s",
            ARRIVE_MAX.as_secs()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let ((began, first, first_fresh), (ended, last, last_fresh)) =
        from.zip(to).context("nothing was replicated")?;
    let seconds = ended.saturating_duration_since(began).as_secs_f64();
    let rate = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;
    Ok(CatchUp {
        messages: all,
        took_s: begun.elapsed().as_secs_f64(),
        per_s: rate(first, last),
        fresh_per_s: rate(first_fresh, last_fresh),
        carried_bytes: carried()? - before,
    })
}

/// Counts a topic's messages in the destination region, which may not know the topic yet.
async fn fresh(pair: &RegionPair, topic: Option<&str>) -> u64 {
    let (Some(topic), Ok(cluster)) = (topic, pair.regions.cluster(THERE)) else { return 0 };
    let mut sum = 0;
    for partition in 0..PARTITIONS {
        sum += cluster.any_log(topic, partition).await.map_or(0, |log| log.log_end);
    }
    sum
}

/// Measures catch-up after a pause, alternately with and without delay.
pub(super) async fn backlog(pair: &RegionPair, progress: &ProgressLog, figures: &mut Figures) -> Result<()> {
    for round in 0..DISTANT_ROUNDS {
        let mut places = [(Duration::ZERO, "near"), (FAR, "far")];
        if round % 2 == 1 {
            places.reverse();
        }
        for (one_way, name) in places {
            let topic = &format!("{name}-{round}");
            let report = build_backlog(pair, topic).await?;
            let alone = number(&report, "/messages_per_s")?;
            figures.alone.push(alone);
            pair.distance(one_way);
            let shipped = ship(pair, topic, None, &Cell::new(true)).await?;
            progress.print(format!(
                "{alone:.0} messages/s of 1 KiB with the link paused; catch-up at {:.0}/s, {} ms round trip",
                shipped.per_s,
                2 * one_way.as_millis()
            ));
            if one_way.is_zero() { &mut figures.near } else { &mut figures.far }.push(shipped);
            pair.distance(Duration::ZERO);
            delete(pair, topic).await?;
        }
    }
    Ok(())
}

/// Measures replication lag at half the maximum replicated rate.
pub(super) async fn lag(pair: &RegionPair, progress: &ProgressLog, figures: &mut Figures) -> Result<()> {
    pair.distance(FAR);
    let there = pair.servers(THERE)?;
    let raw = ["--there", &there, "--kind", "exclusive", "--batches", "--ack", "cumulative"];
    let highest = pair.load("consume", &[&raw[..], &["--ahead", "200000"]].concat()).await?;
    sound(&highest)?;
    let linked = number(&highest, "/received_per_s")?;
    progress.print(format!("{linked:.0} messages/s published in one region and received in the other"));
    let rate = format!("{:.0}", (linked / 2.0).max(1.0));
    let half = pair.load("consume", &[&raw[..], &["--rate", &rate]].concat()).await?;
    sound(&half)?;
    let (ack, receive) =
        (number(&half, "/publish_latency/p99_us")?, number(&half, "/receive_latency/p99_us")?);
    progress.print(format!(
        "  at half that rate: acked within {:.1} ms, received remotely within {:.1} ms (p99, {} ms one way)",
        ack / 1e3,
        receive / 1e3,
        FAR.as_millis()
    ));
    figures.linked_per_s = Some(linked);
    figures.lag = Some((ack, receive));
    figures.one_way_us = FAR.as_secs_f64() * 1e6;
    figures.loads.extend([highest, half]);
    pair.distance(Duration::ZERO);
    Ok(())
}

/// Measures publishing at a fifth of the maximum rate, with the link paused and during catch-up.
pub(super) async fn beside(pair: &RegionPair, progress: &ProgressLog, figures: &mut Figures) -> Result<()> {
    for round in 0..ROUNDS {
        // Use new names each round: the other region may still have a topic that was just deleted here.
        let [waits, beside] = ["waits", "beside"].map(|name| format!("{name}-{round}"));
        let piled = build_backlog(pair, &waits).await?;
        figures.alone.push(number(&piled, "/messages_per_s")?);
        let rate = figures.highest() * FIFTH;
        let rate_text = format!("{rate:.0}");
        let at_a_fifth = ["--rate", rate_text.as_str()];
        pair.await_idle().await;
        let seconds = LONGER * pair.seconds;
        let paused = pair.load_for(seconds, "publish", &at_a_fifth).await?;
        pair.await_idle().await;
        let counts = Cell::new(true);
        let publishing = async {
            let args = [&at_a_fifth[..], &["--topic", &beside]].concat();
            let report = pair.load_for(seconds, "publish", &args).await;
            counts.set(false);
            report
        };
        let shipping = async {
            // Wait for the load to start: the link throttles itself only while there are publishers.
            while !stored(&pair.regions, HERE, &beside).await.is_ok_and(|messages| messages > 0) {
                ensure!(counts.get(), "the load published nothing");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            ship(pair, &waits, Some(&beside), &counts).await
        };
        let (busy, shipped) = tokio::join!(publishing, shipping);
        let (busy, shipped) = (busy?, shipped?);
        sound(&paused)?;
        sound(&busy)?;
        let measured = PublishDuringCatchUp {
            published_per_s: rate,
            shipped_per_s: shipped.per_s,
            fresh_per_s: shipped.fresh_per_s,
            paused_us: number(&paused, "/latency/p99_us")?,
            shipping_us: number(&busy, "/latency/p99_us")?,
        };
        progress.print(format!(
            "publishing {rate:.0} messages/s: p99 {:.1} ms with the link paused, {:.1} ms while replicating \
             {:.0} messages/s of backlog and {:.0} new ones",
            measured.paused_us / 1e3,
            measured.shipping_us / 1e3,
            shipped.per_s,
            shipped.fresh_per_s
        ));
        figures.beside.push(measured);
        figures.loads.extend([paused, busy]);
        delete(pair, &waits).await?;
    }
    Ok(())
}

/// Measures an audit of the hash chains of many small messages.
pub(super) async fn audit(
    pair: &RegionPair,
    progress: &ProgressLog,
    messages: u64,
    figures: &mut Figures,
) -> Result<()> {
    let (mut topics, mut all) = (Vec::new(), 0);
    pair.pause(false).await?;
    while all < messages {
        let topic = format!("audited-{}", topics.len());
        create(pair, &topic).await?;
        let load = ["--topic", &topic, "--existing", "--size", "32", "--warm-up", "0s"];
        sound(&pair.load("publish", &load).await?)?;
        all += stored(&pair.regions, HERE, &topic).await?;
        topics.push(topic);
    }
    progress.print(format!("published {all} messages of 32 B"));
    for topic in &topics {
        let (all, begun) = (stored(&pair.regions, HERE, topic).await?, Instant::now());
        while stored(&pair.regions, THERE, topic).await? < all {
            ensure!(begun.elapsed() < ARRIVE_MAX, "not all {all} messages of topic {topic} were replicated");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let there = Region::parse(THERE).context("invalid region name")?;
    let begun = Instant::now();
    for (topic, partition) in
        topics.iter().flat_map(|topic| (0..PARTITIONS).map(move |number| (topic, number)))
    {
        for log in pair.here.admin().compare_logs(topic, partition, &there).await? {
            ensure!(
                log.differs_at.is_none() && log.end_there == Some(log.end_here),
                "the regions differ in {topic}[{partition}]: {log:?}"
            );
        }
    }
    let took = begun.elapsed();
    progress
        .print(format!("the hash chains of {all} messages match; compared in {:.2} s", took.as_secs_f64()));
    figures.audit = Some((all, took.as_secs_f64()));
    for topic in &topics {
        delete(pair, topic).await?;
    }
    Ok(())
}
