//! Simulated regions, operator actions, and a network that loses, duplicates and reorders messages.

use std::collections::{BTreeMap, BTreeSet};

use meridian_geo_protocol::Routes;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    NamespaceRevision, TenantAccess, TenantAsk, TenantDigest, TenantHistory, TenantOffer, TenantTold,
};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention, Topic};
use meridian_model::{Region, TopicName};

use super::super::linking::{link, name_region, put, region, route};
use super::super::{Cluster, finish};
use crate::{ControlChange, ControlDone, ControlRefusal, ReceivedMetadata};

/// By which ways regions are linked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Mesh,
    Star,
    Chain,
}

#[derive(Clone, Debug)]
pub(super) enum Said {
    Digests(Vec<TenantDigest>),
    Asks(Vec<TenantAsk>),
    Told(Box<TenantTold>, Option<TenantHistory>, Option<TenantAccess>),
    Offer(TenantOffer, Vec<NamespaceRevision>),
}

/// Something on its way.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) from: Region,
    pub(super) to: Region,
    pub(super) said: Said,
}

/// What a region shares of its tenant, as far as it should be the same everywhere.
pub(super) type Shared = BTreeMap<TopicName, (u32, Retention, DeliveryPolicy, BacklogPolicy)>;

pub(super) struct World {
    pub(super) regions: BTreeMap<Region, Cluster>,
    pub(super) wire: Vec<Letter>,
    /// Names of topics that somebody was allowed to delete.
    pub(super) deleted: BTreeSet<TopicName>,
    /// What no schedule may bring about.
    pub(super) broken: Option<String>,
    /// Off where letters are reordered: a real stream keeps their order, so there a late digest means a rollback.
    pub(super) watches_digests: bool,
    /// Regions that heard a digest older than what they know, since they last followed.
    seen_behind: BTreeSet<Region>,
    /// The seed of the log ids that were drawn last.
    seed: u128,
}

impl World {
    /// Linked regions that share nothing yet. In a star the first one is the centre.
    pub(super) fn new(names: &[&str], shape: Shape) -> Self {
        let all: Vec<Region> = names.iter().map(|name| region(name)).collect();
        let routes = match shape {
            Shape::Mesh => None,
            Shape::Star => Some(Routes::star(&all[0], &all[1..])),
            Shape::Chain => Some(Routes::chain(&all)),
        };
        let routes = routes.map(|routes| routes.expect("a table"));
        let mut regions = BTreeMap::new();
        for (at, here) in all.iter().enumerate() {
            let mut cluster = Cluster::formed();
            cluster.ok(name_region(here.name()));
            let near = |other: usize| match shape {
                Shape::Mesh => true,
                Shape::Star => at == 0 || other == 0,
                Shape::Chain => at.abs_diff(other) == 1,
            };
            for (_, other) in all.iter().enumerate().filter(|(other, _)| *other != at && near(*other)) {
                cluster.ok(put(link(other.name()), None));
            }
            if let Some(routes) = &routes {
                cluster.ok(route(2, routes));
            }
            regions.insert(here.clone(), cluster);
        }
        Self {
            regions,
            wire: Vec::new(),
            deleted: BTreeSet::new(),
            broken: None,
            watches_digests: true,
            seen_behind: BTreeSet::new(),
            seed: 0,
        }
    }

    pub(super) fn at(&mut self, name: &str) -> &mut Cluster {
        self.regions.get_mut(&region(name)).expect("a region")
    }

    /// Raises a region to the latest feature level.
    pub(super) fn finalize(&mut self, name: &str) {
        let checked = self.at(name).machine.nodes().map(|record| (record.node, record.incarnation)).collect();
        self.ok(name, ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked });
    }

    /// Puts an image of a region in its place. Every clock is a minute later then.
    pub(super) fn restore(&mut self, name: &str, image: Cluster) {
        let idle_ms = self.at(name).idle_ms + 60_000;
        *self.at(name) = image;
        self.regions.values_mut().for_each(|cluster| cluster.idle_ms = idle_ms);
        self.wire.clear();
    }

    fn level(&self, one: &Region, other: &Region) -> FeatureLevel {
        self.regions[one].machine.feature_level().min(self.regions[other].machine.feature_level())
    }

    fn draw(&mut self) -> u128 {
        self.seed += 1;
        self.seed
    }

    /// An operator asks for something.
    pub(super) fn asks(
        &mut self,
        name: &str,
        mut change: ControlChange,
    ) -> Result<ControlDone, ControlRefusal> {
        if let ControlChange::CreateTopic { seed, .. } = &mut change {
            *seed = self.draw();
        }
        let deletes = match &change {
            ControlChange::DeleteTopic { name, .. } => Some(name.clone()),
            ControlChange::SettleOrphan { topic, adopt: false, .. } => Some(topic.clone()),
            _ => None,
        };
        let result = self.at(name).apply(change).result;
        self.deleted.extend(deletes.filter(|_| result.is_ok()));
        result
    }

    pub(super) fn ok(&mut self, name: &str, change: ControlChange) {
        self.asks(name, change).expect("accepted");
    }

    /// Every region says to each linked one what there is to say.
    pub(super) fn speak(&mut self) {
        for (from, cluster) in &self.regions {
            for to in cluster.machine.links().map(|link| link.region.clone()) {
                let level = self.level(from, &to);
                let mut say = |said| self.wire.push(Letter { from: from.clone(), to: to.clone(), said });
                say(Said::Digests(cluster.machine.digests(&to, level)));
                for (offer, revisions) in cluster.machine.offers(&to, level) {
                    say(Said::Offer(offer, revisions));
                }
            }
        }
    }

    /// A letter arrives.
    pub(super) fn deliver(&mut self, Letter { from, to, said }: Letter) {
        let (level, seed) = (self.level(&from, &to), self.draw());
        let machine = &self.regions[&to].machine;
        let answer = |said| Letter { from: to.clone(), to: from.clone(), said };
        match said {
            Said::Digests(digests) => {
                if digests.iter().any(|digest| machine.is_behind(&from, digest)) && self.watches_digests {
                    self.seen_behind.insert(to.clone());
                }
                let asks = machine.asks(&from, &digests, level);
                self.wire.extend((!asks.is_empty()).then(|| answer(Said::Asks(asks))));
            }
            Said::Asks(asks) => {
                let told = asks.iter().filter_map(|ask| machine.tell(&from, ask, level));
                self.wire.extend(told.map(|(told, history)| {
                    let access = machine.access_for(&told, level);
                    answer(Said::Told(Box::new(told), history, access))
                }));
                let lost = |ask: TenantAsk| {
                    let past = ask.newer.filter(|newer| machine.has_lost(&ask.tenant, newer))?;
                    Some(ControlChange::AdvanceHomeVersion { tenant: ask.tenant, past })
                };
                if let Some(change) = asks.into_iter().find_map(lost) {
                    self.take(&to, change);
                }
            }
            Said::Told(told, history, access) => {
                let seen_behind = self.seen_behind.contains(&to);
                let change = machine.follow_command(
                    ReceivedMetadata { from, told: *told, history, access, seen_behind },
                    2,
                    seed,
                );
                if self.take(&to, change) {
                    self.seen_behind.remove(&to);
                }
            }
            Said::Offer(offer, revisions) if machine.wants(&from, &offer, &revisions) => {
                let (offer, copies) = (Box::new(offer), 2);
                let change = match revisions.is_empty() {
                    true => ControlChange::TakeOffer { from, offer, replica_count: copies, seed },
                    false => ControlChange::TakeOfferWithRevisions {
                        from,
                        offer,
                        revisions,
                        replica_count: copies,
                        seed,
                    },
                };
                self.take(&to, change);
            }
            Said::Offer(..) => {}
        }
    }

    /// What other regions say deletes nothing that no operator deleted. Whether the change was accepted.
    fn take(&mut self, to: &Region, change: ControlChange) -> bool {
        let Some(cluster) = self.regions.get_mut(to) else { return false };
        assert!(
            change.feature_level() <= cluster.machine.feature_level(),
            "{change:?} above the level of {to}"
        );
        let live = |cluster: &Cluster| -> BTreeSet<TopicName> {
            cluster.machine.topics().filter(|topic| !topic.deleting).map(|topic| topic.name.clone()).collect()
        };
        let before = live(cluster);
        // Most is refused, because as much is known.
        let accepted = cluster.apply(change).result.is_ok();
        let after = live(cluster);
        let destroyed = before.difference(&after).find(|name| !self.deleted.contains(*name));
        if let Some(name) = destroyed {
            self.broken = Some(format!("{to} lost {name}, which nobody deleted"));
        }
        accepted
    }

    /// The partitions of topics that are being deleted are sealed, so they go.
    pub(super) fn finish_deletions(&mut self) {
        for cluster in self.regions.values_mut() {
            let deleting = |topic: &&Topic| topic.deleting;
            let gone: Vec<String> =
                cluster.machine.topics().filter(deleting).map(|topic| topic.name.to_string()).collect();
            for name in &gone {
                cluster.ok(finish(name));
            }
        }
    }

    /// Everything that is said arrives, until nothing changes any more. Whether that comes.
    pub(super) fn settle(&mut self) -> bool {
        self.wire.clear();
        for _ in 0..40 {
            self.finish_deletions();
            let before: Vec<_> =
                self.regions.values().map(|cluster| cluster.machine.last_applied()).collect();
            self.speak();
            while !self.wire.is_empty() {
                let letter = self.wire.remove(0);
                self.deliver(letter);
            }
            let after = self.regions.values().map(|cluster| cluster.machine.last_applied());
            if after.eq(before) {
                return true;
            }
        }
        false
    }

    /// The topics of the namespaces that a region shares with others.
    pub(super) fn shared(&self, here: &Region, with: &Region) -> Shared {
        let machine = &self.regions[here].machine;
        // Where the home has no part, each region is told for itself.
        let Some(home) = machine.home("default").map(|row| &row.at.home) else { return Shared::new() };
        let shared = |topic: &&Topic| {
            let said = machine.namespace_regions(topic.name.tenant(), topic.name.namespace());
            let all = [home, here, with];
            !topic.deleting
                && said.is_some_and(|said| all.into_iter().all(|region| said.regions.contains(region)))
        };
        let policy = |topic: &Topic| {
            let (partitions, name) = (topic.partitions.len() as u32, &topic.name);
            (partitions, topic.retention, machine.delivery(name), machine.backlog_policy(name))
        };
        machine.topics().filter(shared).map(|topic| (topic.name.clone(), policy(topic))).collect()
    }

    /// Whether every two regions share the same, under the same home.
    pub(super) fn agree(&self) -> Result<(), String> {
        for (one, cluster) in &self.regions {
            for (other, theirs) in &self.regions {
                let (ours, others) = (self.shared(one, other), self.shared(other, one));
                if ours != others {
                    let row = |cluster: &Cluster| cluster.machine.home("default").cloned();
                    let rows = (row(cluster), row(theirs));
                    let said = |cluster: &Cluster| {
                        format!("{:?}", cluster.machine.all_namespace_regions().collect::<Vec<_>>())
                    };
                    return Err(format!(
                        "{one} has {:?}, {other} has {:?}; {rows:?}; {} {}",
                        ours.keys(),
                        others.keys(),
                        said(cluster),
                        said(theirs)
                    ));
                }
                let homes = |cluster: &Cluster| cluster.machine.home("default").map(|row| row.at.clone());
                if !ours.is_empty() && homes(cluster) != homes(theirs) {
                    return Err(format!("{one} knows {:?}, {other} {:?}", homes(cluster), homes(theirs)));
                }
            }
        }
        Ok(())
    }
}
