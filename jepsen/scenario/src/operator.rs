//! Runs a series of events under load, and verifies at the end every topic that they wrote.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use meridian_history::{Fault, FaultEffect, FaultPhase, Recorder};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, Reason};
use meridian_workload::{Chance, Region};

use crate::deployment::Deployment;
use crate::event::Event;
use crate::health::await_healed;
use crate::ledger::Ledger;
use crate::publisher::{Load, Publisher, Sender};
use crate::retry::retry;

/// The logical client under which events are recorded.
const PROCESS: u64 = 3_000_000;
/// The region in which shared topics are created and changed.
pub(crate) const HOME: usize = 0;

/// What a run did.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Events that took effect, by name.
    pub events: BTreeMap<&'static str, u64>,
    /// Messages that were acked on the run's own topics.
    pub acked: u64,
}

/// The state of a run. The events are its methods, in `events/`.
pub(crate) struct Operator<'a, D> {
    pub(crate) deployment: &'a D,
    pub(crate) recorder: &'a Recorder,
    pub(crate) chance: Chance,
    /// The topic that every region publishes to throughout the run.
    pub(crate) load: Ledger,
    /// Its publishers, by region.
    publishers: BTreeMap<usize, Publisher>,
    /// Topics of finished events, with the regions that must hold them.
    finished: Vec<(Ledger, Vec<usize>)>,
    /// Topics whose operations are in the history, and which therefore need a final scan.
    pub(crate) recorded: Vec<String>,
    topics: u64,
}

/// Performs the events in order while every region publishes. Afterwards no fault is active and all nodes run.
///
/// Events, and the operations of [`Event::OneWayDelay`], go into the history of `recorder`, which the caller must have
/// checked. All other messages are checked here.
///
/// # Errors
/// If an event does not take effect, a region does not heal, the SDK reports an error, or a replica does not hold exactly
/// the acked messages.
pub async fn run(
    deployment: &impl Deployment,
    recorder: &Recorder,
    chance: Chance,
    events: &[Event],
) -> Result<Report> {
    let mut operator = Operator {
        deployment,
        recorder,
        chance,
        load: Ledger::new("load"),
        publishers: BTreeMap::new(),
        finished: Vec::new(),
        recorded: Vec::new(),
        topics: 0,
    };
    operator.load = operator.create_topic("load", 2).await?;
    for region in operator.all_regions() {
        operator.start_load(region).await?;
    }
    let mut report = Report::default();
    for event in events {
        let (name, target) = (event.name().to_owned(), "deployment".to_owned());
        let pending =
            recorder.invoke(PROCESS, Fault { name, target, phase: FaultPhase::Installed, effect: None });
        Box::pin(operator.perform(*event)).await.with_context(|| format!("event {event}"))?;
        pending.ok(FaultEffect::Installed);
        *report.events.entry(event.name()).or_default() += 1;
    }
    report.acked = Box::pin(operator.finish()).await.context("final verification")?;
    Ok(report)
}

impl<'a, D: Deployment> Operator<'a, D> {
    async fn perform(&mut self, event: Event) -> Result<()> {
        let regions = self.all_regions();
        ensure!(event.fits(regions.len()), "it cannot be performed on {} regions", regions.len());
        let region = self.chance.pick(&regions);
        match event {
            Event::WipedDisk => Box::pin(self.wipe_disk(region)).await?,
            Event::RolledBackDisk => Box::pin(self.roll_back_disk(region)).await?,
            Event::NewAddresses => Box::pin(self.change_addresses(region)).await?,
            Event::RestoreRegion => Box::pin(self.restore_region(region)).await?,
            Event::OneWayDelay => Box::pin(self.delay_one_way()).await?,
            Event::LinkEndpoints => Box::pin(self.change_endpoints(region)).await?,
            Event::RetentionBySize => Box::pin(self.retain_by_size()).await?,
            Event::RetentionByAge => self.during_fault(region, Self::change_retention_by_age).await?,
            Event::DeadLetterChange => self.during_fault(region, Self::change_dead_letter_topic).await?,
            Event::AddPartitions => self.during_fault(region, Self::add_partitions).await?,
            Event::RecreateWhileCut => self.during_fault(region, Self::recreate_while_cut).await?,
        }
        for region in regions {
            await_healed(self.region(region)).await?;
        }
        self.await_load(10).await
    }

    /// Performs an event that stops no node, with a fault that begins within its first second.
    pub(crate) async fn during_fault(
        &mut self,
        region: usize,
        event: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let (deployment, mut chance) = (self.deployment, Chance::new(self.chance.any()));
        let fault = async {
            tokio::time::sleep(Duration::from_millis(chance.between(0, 1_000))).await;
            deployment.inject_fault(region, chance).await
        };
        let (fault, event) = tokio::join!(Box::pin(fault), Box::pin(event(self)));
        fault.and(event)
    }

    async fn finish(mut self) -> Result<u64> {
        for region in self.all_regions() {
            self.stop_load(region).await?;
        }
        self.finished.push((self.load.clone(), self.all_regions()));
        for (ledger, regions) in &self.finished {
            self.verify(ledger, regions).await?;
        }
        self.scan_recorded().await?;
        Ok(self.finished.iter().map(|(ledger, _)| ledger.acked() as u64).sum())
    }

    pub(crate) fn all_regions(&self) -> Vec<usize> {
        (0..self.deployment.regions().len()).collect()
    }

    pub(crate) fn region(&self, region: usize) -> &'a D::Region {
        &self.deployment.regions()[region]
    }

    /// A client with its own request ids and no cached routes.
    pub(crate) fn client(&mut self, region: usize) -> Result<Client> {
        Ok(self.region(region).client(self.chance.any())?)
    }

    pub(crate) async fn inject_fault(&mut self, region: usize) -> Result<()> {
        Box::pin(self.deployment.inject_fault(region, Chance::new(self.chance.any()))).await
    }

    /// Lets between `low_ms` and `high_ms` pass, as part of the schedule.
    pub(crate) async fn pause(&mut self, low_ms: u64, high_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.chance.between(low_ms, high_ms))).await;
    }

    pub(crate) async fn start_load(&mut self, region: usize) -> Result<()> {
        let publisher = self.start_publisher(&self.load.clone(), region).await?;
        self.publishers.insert(region, publisher);
        Ok(())
    }

    pub(crate) async fn stop_load(&mut self, region: usize) -> Result<()> {
        self.publishers.remove(&region).context("the region has no publisher")?.stop().await
    }

    /// Waits until every running publisher of the load has had `more` further acks.
    pub(crate) async fn await_load(&mut self, more: u64) -> Result<()> {
        for publisher in self.publishers.values_mut() {
            publisher.await_acks(more).await?;
        }
        Ok(())
    }

    pub(crate) async fn start_publisher(&mut self, ledger: &Ledger, region: usize) -> Result<Publisher> {
        Publisher::start(ledger, &self.client(region)?, region, Load::LIGHT).await
    }

    /// Publishes `count` small messages in a region.
    pub(crate) async fn publish(&mut self, ledger: &Ledger, region: usize, count: u64) -> Result<()> {
        Sender::open(ledger, &self.client(region)?, region).await?.send(count, Load::LIGHT.filler_bytes).await
    }

    /// Creates a topic whose name begins with `prefix` in the home, and waits until every region has it.
    pub(crate) async fn create_topic(&mut self, prefix: &str, partitions: u32) -> Result<Ledger> {
        let ledger = self.create_in_home(prefix, partitions).await?;
        for region in self.all_regions() {
            self.await_partitions(ledger.topic(), region, partitions).await?;
        }
        Ok(ledger)
    }

    pub(crate) async fn create_in_home(&mut self, prefix: &str, partitions: u32) -> Result<Ledger> {
        self.topics += 1;
        let (name, admin) = (format!("{prefix}-{}", self.topics), self.client(HOME)?.admin());
        retry(&format!("{name} to be created"), async || {
            match admin.create_topic(NewTopic::new(&name, partitions)).await {
                Err(error) if error.refusal() != Some(Reason::AlreadyExists) => Err(error.into()),
                _ => Ok(()),
            }
        })
        .await?;
        Ok(Ledger::new(&name))
    }

    pub(crate) async fn await_partitions(&mut self, topic: &str, region: usize, count: u32) -> Result<()> {
        let admin = self.client(region)?.admin();
        retry(&format!("{topic} to have {count} partitions in region {region}"), async || {
            let found = admin.get_topic(topic).await?.partitions.len();
            ensure!(found == count as usize, "it has {found}");
            Ok(())
        })
        .await
    }

    pub(crate) async fn verify(&self, ledger: &Ledger, regions: &[usize]) -> Result<()> {
        for region in regions {
            ledger.verify(self.region(*region), *region).await?;
        }
        Ok(())
    }

    /// Verifies a topic that gets no more messages: now, and again after all later events.
    pub(crate) async fn close_topic(&mut self, ledger: Ledger, regions: Vec<usize>) -> Result<()> {
        self.verify(&ledger, &regions).await?;
        self.finished.push((ledger, regions));
        Ok(())
    }
}
