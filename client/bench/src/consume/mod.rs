//! `meridian bench consume`: measures messages on the client, from the publish call to the consumer's ack.

mod args;
mod consumer;
mod report;
mod seen;
mod target;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use meridian_cli::{Console, GlobalArgs};
use meridian_sdk::Consumer;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::publish::bodies::Bodies;
use crate::publish::lead::LeadLimit;
use crate::publish::load::{self, Plan, Tally};
use crate::publish::{progress, unique_topic_name};
use crate::stamps::{STAMP_BYTES, Stamps};
use crate::units::Rate;
use crate::{BenchError, table};
pub(crate) use args::ConsumeArgs;
use args::{AckArg, KindArg};
use consumer::{ConsumerPlan, ConsumerStats, ConsumerWorker};
use report::{Report, StalledBacklog, Subscription};
use target::Target;

pub(crate) const EXAMPLES: &str = "\
Examples:
  meridian bench consume --consumers 8                              shared, with individual acks
  meridian bench consume --consumers 8 --kind key-shared --keys 10000
  meridian bench consume --kind exclusive --batches --ack cumulative --subscriptions 100
  meridian bench consume --consumers 8 --rate 20000                 a fixed rate
  meridian bench consume --there us-1:7171 --rate 20000             consumed in another region

Latency is measured from a message's scheduled send time (with --rate max, from the send call) to its receipt.
At the end, every subscription must have received and settled every acknowledged message.
With --ahead, producers wait for the slowest subscription, so that the measured throughput is end to end.
A topic is created for the run and deleted afterwards.";

/// Interval for reporting consumer progress to the producers, and for checking whether the run is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) async fn run(args: ConsumeArgs, global: &GlobalArgs) -> Result<(), BenchError> {
    if args.size < STAMP_BYTES {
        return Err(BenchError::Usage(format!("--size must be at least {STAMP_BYTES} bytes")));
    }
    if args.ahead.is_some() && args.rate != Rate::Max {
        return Err(BenchError::Usage("--ahead requires --rate max".into()));
    }
    let client = global.connect().await?;
    let topic = args.topic.clone().unwrap_or_else(unique_topic_name);
    let there = match args.there.is_empty() {
        true => client.clone(),
        false => {
            let there = GlobalArgs { server: args.there.clone(), ..global.clone() };
            there.warn_if_token_is_exposed(&mut Console::standard());
            there.connect().await?
        }
    };
    let target = Target { client, there, topic, timeout: global.timeout };
    target.create(&args).await?;
    let interrupted = async {
        let _ = tokio::signal::ctrl_c().await;
        Err(BenchError::Local("interrupted".into()))
    };
    let outcome = tokio::select! {
        outcome = Box::pin(measure(&args, &target)) => outcome,
        error = interrupted => error,
    };
    if !args.keep {
        target.delete().await?;
    }
    let report = outcome?;
    table::print(global.output, &report.table(), &report)?;
    report.check_passed()
}

async fn measure(args: &ConsumeArgs, target: &Target) -> Result<Report, BenchError> {
    let stamps = Stamps::new(args.seed, args.size);
    let behind = match args.backlog {
        0 => None,
        messages => Some(build_backlog(args, target, &stamps, messages).await?),
    };
    if args.before > 0 {
        preload(args, target, &stamps, args.before).await?;
    }
    let latest = args.backlog + args.before > 0;
    let mut consumers = Vec::new();
    for number in 0..args.subscriptions {
        let name = format!("bench-{number}");
        target.subscribe(&name, args.kind, latest).await?;
        let mut own = Vec::new();
        for _ in 0..args.consumers {
            own.push(target.consumer(args, &name).await?);
        }
        consumers.push((name, own));
    }
    let producers = target.producers(args).await?;
    let lead = args.ahead.map(|most| Arc::new(LeadLimit::new(most)));
    let begin = Instant::now() + Duration::from_millis(20);
    let warm = begin + args.warm_up;
    let plan = Plan { rate: args.rate, each: None, lead, ..plan(args, &stamps, begin, warm + args.duration) };
    let plan = Arc::new(Plan { warm, ..plan });
    let tally = Arc::new(Tally::new());
    let task = ConsumerPlan { stamps, ack: args.ack, begin, warm, end: plan.end };
    let pool = ConsumerPool::start(Arc::new(task), consumers);
    let leading = tokio::spawn(follow(Arc::clone(&plan), pool.arrived.clone()));
    let bar = progress(plan.end - begin);
    load::run(&plan, &tally, producers).await?;
    bar.finish_and_clear();
    leading.abort();
    let acked = tally.ledger.lock().acked;
    let settled = pool.until_settled(args, target, acked).await;
    let took = plan.end.elapsed();
    let found = pool.stop().await?;
    let behind = match behind {
        None => None,
        Some((at_first, hangs)) => {
            let at_last = target.backlog(STALLED_SUBSCRIPTION).await?;
            drop(hangs);
            Some(StalledBacklog { at_first, at_last })
        }
    };
    Ok(Report::new(args, &target.topic, &tally, &found, &settled?, (took, behind)))
}

/// The name of the stalled subscription of `--backlog`.
const STALLED_SUBSCRIPTION: &str = "behind";

/// Builds a backlog for a subscription whose consumer never receives. Returns the backlog and that consumer.
async fn build_backlog(
    args: &ConsumeArgs,
    target: &Target,
    stamps: &Stamps,
    messages: u64,
) -> Result<(u64, Consumer), BenchError> {
    target.subscribe(STALLED_SUBSCRIPTION, KindArg::Shared, false).await?;
    let shared = ConsumeArgs { kind: KindArg::Shared, batches: false, ..args.clone() };
    let hangs = target.consumer(&shared, STALLED_SUBSCRIPTION).await?;
    preload(args, target, stamps, messages).await?;
    Ok((target.backlog(STALLED_SUBSCRIPTION).await?, hangs))
}

/// Publishes this many messages at the maximum rate.
async fn preload(
    args: &ConsumeArgs,
    target: &Target,
    stamps: &Stamps,
    messages: u64,
) -> Result<(), BenchError> {
    let producers = target.producers(args).await?;
    let begin = Instant::now();
    let each = Some(messages.div_ceil(u64::from(args.producers)));
    let tally = Arc::new(Tally::new());
    let long = begin + Duration::from_secs(3600);
    load::run(&Arc::new(Plan { each, ..plan(args, stamps, begin, long) }), &tally, producers).await?;
    let failed = tally.ledger.lock().failed();
    if failed > 0 {
        return Err(BenchError::Unsound(format!(
            "{failed} messages published to topic {} before the run were not acknowledged",
            target.topic
        )));
    }
    Ok(())
}

fn plan(args: &ConsumeArgs, stamps: &Stamps, begin: Instant, end: Instant) -> Plan {
    Plan {
        bodies: Bodies::Stamped(stamps.clone()),
        rate: Rate::Max,
        keys: args.keys,
        producers: args.producers,
        in_flight: None,
        each: None,
        lead: None,
        sticky_bytes: args.batch,
        begin,
        warm: begin,
        end,
    }
}

/// Reports the progress of the slowest subscription to the producers.
async fn follow(plan: Arc<Plan>, arrived: Vec<Arc<AtomicU64>>) {
    let Some(lead) = &plan.lead else { return };
    while Instant::now() < plan.end {
        tokio::time::sleep(POLL_INTERVAL).await;
        lead.arrived(slowest(&arrived));
    }
    lead.open();
}

fn slowest(arrived: &[Arc<AtomicU64>]) -> u64 {
    arrived.iter().map(|arrived| arrived.load(Ordering::Relaxed)).min().unwrap_or(0)
}

/// All running consumers.
struct ConsumerPool {
    names: Vec<String>,
    /// Messages received by each subscription.
    arrived: Vec<Arc<AtomicU64>>,
    working: JoinSet<(usize, ConsumerStats)>,
    stop: watch::Sender<bool>,
}

impl ConsumerPool {
    fn start(task: Arc<ConsumerPlan>, consumers: Vec<(String, Vec<Consumer>)>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (mut names, mut arrived, mut working) = (Vec::new(), Vec::new(), JoinSet::new());
        for (number, (name, own)) in consumers.into_iter().enumerate() {
            let came = Arc::<AtomicU64>::default();
            for consumer in own {
                let worker = ConsumerWorker::new(Arc::clone(&task), consumer, Arc::clone(&came));
                let stopped = stopped.clone();
                working.spawn(async move { (number, worker.run(stopped).await) });
            }
            names.push(name);
            arrived.push(came);
        }
        Self { names, arrived, working, stop }
    }

    /// Waits until every acknowledged message is received and settled, or `--settle` expires. Returns the remaining
    /// backlog of each subscription.
    async fn until_settled(
        &self,
        args: &ConsumeArgs,
        target: &Target,
        acked: u64,
    ) -> Result<Vec<u64>, BenchError> {
        let until = Instant::now() + args.settle;
        while slowest(&self.arrived) < acked && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let mut left = Vec::new();
        for name in &self.names {
            loop {
                let backlog = target.backlog(name).await?;
                if backlog == 0 || Instant::now() >= until {
                    left.push(backlog);
                    break;
                }
                tokio::time::sleep(100 * POLL_INTERVAL).await;
            }
        }
        Ok(left)
    }

    async fn stop(mut self) -> Result<Vec<Subscription>, BenchError> {
        let _ = self.stop.send(true);
        let mut found: Vec<Subscription> = self.names.iter().map(|_| Subscription::default()).collect();
        while let Some(stats) = self.working.join_next().await {
            let (number, stats) = stats.map_err(|error| BenchError::Local(error.to_string()))?;
            found[number].add(&stats);
        }
        Ok(found)
    }
}
