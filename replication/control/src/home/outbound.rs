//! Builds the tenant metadata messages that this region sends to others, without changing any state.

use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::home::{
    Deletion, NamespaceRevision, NamespaceTold, TenantAsk, TenantDigest, TenantHistory, TenantOffer,
    TenantTold, TopicTold,
};
use meridian_model::link::NamespaceRegions;
use meridian_model::topology::Topic;
use meridian_model::{Region, RegionSet, TopicName, UnixMs, limits};

use super::super::ControlMachine;
use super::{HomeStatus, Subject, TenantHome};

impl ControlMachine {
    /// The region from which `to` receives a home's metadata: its upstream for the home's messages or, if there is
    /// none, its first hop towards the home.
    pub(crate) fn metadata_source<'a>(&'a self, home: &'a Region, to: &'a Region) -> Option<&'a Region> {
        if home == to {
            return None;
        }
        let back = || {
            let routes = self.routes().1?;
            routes.upstream(to, home)?;
            Some(routes.hops(to, home).last().copied().unwrap_or(home))
        };
        self.upstream(home, to).or_else(back)
    }

    /// Whether this region sends a tenant's metadata to `to` over a link at `level`. At level 1 the listing of a
    /// rolled-back home would delete what it lacks, so it is withheld until that home is promoted. A handover is
    /// withheld too if the heir would take over without the tenant's tokens, grants and quotas.
    fn sends_metadata_to(&self, row: &TenantHome, to: &Region, level: FeatureLevel) -> bool {
        if !level.allows(Feature::TopicIds) && self.restored_from(&row.tenant).is_some() {
            return false;
        }
        if !level.allows(Feature::Tenancy) && row.heir.is_some() && self.has_access_rows(&row.tenant) {
            return false;
        }
        let here = self.region();
        let whole = row.misfits.is_empty() || planted!(HomeTellsHalf);
        here == self.metadata_source(&row.at.home, to) && whole && row.reach.contains(to)
    }

    /// The local version of each tenant whose metadata this region sends to `to`.
    pub fn digests(&self, to: &Region, level: FeatureLevel) -> Vec<TenantDigest> {
        let digest = |row: &TenantHome| TenantDigest {
            tenant: row.tenant.clone(),
            at: row.at.clone(),
            changed_at: if level.allows(Feature::TopicIds) { self.changed_at(row) } else { UnixMs(0) },
        };
        self.homes().filter(|row| self.sends_metadata_to(row, to, level)).map(digest).collect()
    }

    /// Builds requests for the tenants of which `from` has a newer version. An update with misfits is requested again
    /// after any local change. Over a link at level 2, a digest that is behind is answered with the local version.
    pub fn asks(&self, from: &Region, digests: &[TenantDigest], level: FeatureLevel) -> Vec<TenantAsk> {
        let Some(here) = self.region() else { return Vec::new() };
        let news = |digest: &TenantDigest| {
            let known = self.home(&digest.tenant);
            self.metadata_source(&digest.at.home, here) == Some(from)
                && known.is_none_or(|row| {
                    let retries = row.at != digest.at || row.tried < self.last_applied().index;
                    (row.takes(&digest.at) && retries) || self.is_refresh(row, &digest.at, digest.changed_at)
                })
        };
        let ask = |digest: &TenantDigest| {
            let behind = level.allows(Feature::TopicIds) && self.is_behind(from, digest);
            let newer = self.home(&digest.tenant).filter(|_| behind).map(|row| row.at.clone());
            let ask =
                || TenantAsk { tenant: digest.tenant.clone(), shared: self.shared_of(&digest.tenant), newer };
            (behind || news(digest)).then(ask)
        };
        digests.iter().filter_map(ask).collect()
    }

    /// The part of a tenant's metadata that `to` may see, with its history if the link's level allows. `None` if this
    /// region has none, is not the source for `to`, or has an older version than `to`.
    pub fn tell(
        &self,
        to: &Region,
        ask: &TenantAsk,
        level: FeatureLevel,
    ) -> Option<(TenantTold, Option<TenantHistory>)> {
        let row = self.home(&ask.tenant).filter(|row| self.sends_metadata_to(row, to, level))?;
        if ask.newer.as_ref().is_some_and(|newer| *newer > row.at) {
            return None;
        }
        let (home, own) = (&row.at.home, self.region() == Some(&row.at.home));
        let of_it = self.all_namespace_regions().filter(|(tenant, _, _)| *tenant == ask.tenant);
        let told = of_it.filter(|(tenant, name, settings)| {
            let home_status = self.home_status(&Subject::namespace(tenant, name));
            [home, to].into_iter().all(|region| settings.regions.contains(region))
                && is_listed(own, home_status)
        });
        let told = told.map(|(tenant, name, settings)| {
            let topics =
                self.live_topics(tenant, name).filter_map(|topic| self.describe_listed_topic(own, topic));
            self.describe_namespace((tenant, name), settings, topics.collect())
        });
        let namespaces: Vec<NamespaceTold> = told.collect();
        let stays = |name: &&String| {
            let regions = self.namespace_regions(&ask.tenant, name).map(|settings| &settings.regions);
            let exists = self.namespaces.contains_key(&(ask.tenant.clone(), (*name).clone()));
            exists && !regions.is_some_and(|regions| regions.contains(to))
        };
        let elsewhere = ask.shared.iter().filter(stays).cloned().collect();
        let (at, base, heir) = (row.at.clone(), row.base.clone(), row.heir.clone());
        let (tenant, asked) = (ask.tenant.clone(), ask.shared.clone());
        let told = TenantTold { tenant, at, base, heir, namespaces, elsewhere, asked };
        let history = level.allows(Feature::TopicIds).then(|| self.history(row, &told));
        Some((told, history))
    }

    /// Includes the deletions in the namespaces that the receiving region shares or is about to share.
    fn history(&self, row: &TenantHome, told: &TenantTold) -> TenantHistory {
        let concerns = |deletion: &&Deletion| {
            told.asked.contains(&deletion.namespace)
                || told.namespaces.iter().any(|listed| listed.namespace == deletion.namespace)
        };
        let deletions = self.ledgers.get(&row.tenant).into_iter().flat_map(|ledger| &ledger.deletions);
        TenantHistory {
            changed_at: self.changed_at(row),
            restored_from: self.restored_from(&row.tenant).cloned(),
            revisions: self.revisions_of(&row.tenant, &told.namespaces),
            deletions: deletions.filter(concerns).cloned().collect(),
        }
    }

    pub(super) fn live_topics<'a>(
        &'a self,
        tenant: &'a str,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Topic> {
        let of_it = move |name: &TopicName| (name.tenant(), name.namespace()) == (tenant, namespace);
        // No valid name sorts before this one.
        let first = TopicName::new(tenant, namespace, "0").ok();
        let topics = first.map(|first| self.topics.range(first..)).into_iter().flatten();
        topics
            .take_while(move |(name, _)| of_it(name))
            .map(|(_, topic)| topic)
            .filter(|topic| !topic.deleting)
    }

    /// Describes a local namespace with the given topics.
    pub(super) fn describe_namespace(
        &self,
        (tenant, namespace): (&str, &str),
        settings: &NamespaceRegions,
        topics: Vec<TopicTold>,
    ) -> NamespaceTold {
        let policy = self.namespace_policy(tenant, namespace);
        NamespaceTold {
            namespace: namespace.to_owned(),
            regions: settings.regions.clone(),
            allowed: settings.allowed.clone(),
            delivery: policy.delivery,
            backlog: policy.backlog,
            topics,
        }
    }

    /// Describes a topic as the home lists it, or returns `None` if the home does not.
    fn describe_listed_topic(&self, own: bool, topic: &Topic) -> Option<TopicTold> {
        let home_status =
            self.home_status(&Subject::topic(&topic.name)).filter(|_| !planted!(HomeTellsStrays));
        if !is_listed(own, home_status) && !planted!(HomeTellsStrays) {
            return None;
        }
        let partitions = match home_status {
            // A held topic is passed on as it is, so that the next region keeps it too.
            Some(HomeStatus::Listed { partitions: partitions @ 1.., .. }) if !own => *partitions,
            _ => topic.partitions.len() as u32,
        };
        Some(TopicTold { partitions, ..self.describe(topic) })
    }

    /// Describes a topic as it is here.
    pub(super) fn describe(&self, topic: &Topic) -> TopicTold {
        TopicTold {
            topic: topic.name.topic().to_owned(),
            birth: self.identity(topic).birth,
            partitions: topic.partitions.len() as u32,
            retention: topic.retention,
            delivery: self.own_delivery(&topic.name),
        }
    }

    /// Builds offers of what each tenant's home does not know, if `to` is the next hop towards that home. Revisions are
    /// included if the link's level allows.
    pub fn offers(&self, to: &Region, level: FeatureLevel) -> Vec<(TenantOffer, Vec<NamespaceRevision>)> {
        let Some(here) = self.region() else { return Vec::new() };
        let is_next_hop = |row: &&TenantHome| {
            row.misfits.is_empty()
                && row.heir.is_none()
                && self.metadata_source(&row.at.home, here) == Some(to)
        };
        let offer = |row: &TenantHome| {
            let offer = self.offer(row, to)?;
            let revisions =
                level.allows(Feature::TopicIds).then(|| self.revisions_of(&row.tenant, &offer.namespaces));
            Some((offer, revisions.unwrap_or_default()))
        };
        self.homes().filter(is_next_hop).filter_map(offer).collect()
    }

    fn offer(&self, row: &TenantHome, to: &Region) -> Option<TenantOffer> {
        let (tenant, home): (&str, &Region) = (&row.tenant, &row.at.home);
        let mut room = limits::HOME_OFFERS_MAX;
        let mut namespaces = Vec::new();
        for (_, name, settings) in self.all_namespace_regions().filter(|(of, _, _)| *of == tenant) {
            let home_status = self.home_status(&Subject::namespace(tenant, name));
            let meant = [home, to].into_iter().all(|region| settings.regions.contains(region));
            if !meant {
                continue;
            }
            // Also of an orphaned namespace: another region may offer a topic in it by way of this one.
            let offered = self.live_topics(tenant, name).filter(|topic| self.is_offered(topic)).take(room);
            let topics: Vec<TopicTold> = offered.map(|topic| self.describe(topic)).collect();
            room -= topics.len();
            let listed = matches!(home_status, Some(HomeStatus::Listed { .. }));
            let ahead = listed && self.revision(&Subject::namespace(tenant, name)).ahead;
            if !topics.is_empty() || home_status == Some(&HomeStatus::Offered) || ahead {
                namespaces.push(self.describe_namespace((tenant, name), settings, topics));
            }
        }
        let at = row.at.clone();
        (!namespaces.is_empty()).then(|| TenantOffer { tenant: tenant.to_owned(), at, namespaces })
    }

    /// Whether the home should know of a topic, or of partitions or newer settings that it has here.
    fn is_offered(&self, topic: &Topic) -> bool {
        let subject = Subject::topic(&topic.name);
        match self.home_status(&subject) {
            Some(HomeStatus::Offered) => true,
            Some(HomeStatus::Listed { partitions: 0, .. } | HomeStatus::Orphaned) | None => false,
            Some(HomeStatus::Listed { partitions, .. }) => {
                topic.partitions.len() as u32 > *partitions
                    || self.revisions.get(&subject).is_some_and(|it| it.ahead)
            }
        }
    }

    /// Whether an offer is current, is meant for this region, and has something new. It is validated when applied.
    pub fn wants(&self, from: &Region, offer: &TenantOffer, revisions: &[NamespaceRevision]) -> bool {
        let missing = |namespace: &NamespaceTold, topic: &TopicTold| {
            let name = TopicName::new(&offer.tenant, &namespace.namespace, &topic.topic);
            let known = name.ok().and_then(|name| self.topic(&name));
            known.is_none_or(|known| !known.deleting && (known.partitions.len() as u32) < topic.partitions)
        };
        let news =
            |namespace: &NamespaceTold| match self.namespace_regions(&offer.tenant, &namespace.namespace) {
                Some(settings) => {
                    settings.regions.contains(from)
                        && namespace.topics.iter().any(|topic| missing(namespace, topic))
                }
                None => {
                    let regions = self.within_reach(&namespace.regions);
                    self.region().is_some_and(|here| self.reachability(here).check_regions(&regions).is_ok())
                }
            };
        let newer = |(namespace, revision): (&NamespaceTold, &NamespaceRevision)| {
            let shared = self.namespace_regions(&offer.tenant, &namespace.namespace);
            shared.is_some_and(|settings| settings.regions.contains(from))
                && self.has_newer_settings(&offer.tenant, namespace, revision)
        };
        self.is_current(from, offer)
            && (offer.namespaces.iter().any(news) || offer.namespaces.iter().zip(revisions).any(newer))
    }

    /// Whether the sender has the same version as this region, and receives the home's metadata from here.
    pub(super) fn is_current(&self, from: &Region, offer: &TenantOffer) -> bool {
        let known = self.home(&offer.tenant).filter(|row| row.heir.is_none() && row.misfits.is_empty());
        known.is_some_and(|row| {
            (row.at == offer.at || planted!(HomeTakesOldOffers))
                && self.metadata_source(&row.at.home, from) == self.region()
        })
    }

    /// Those of a namespace's regions with which this region exchanges messages.
    pub(super) fn within_reach(&self, regions: &RegionSet) -> RegionSet {
        let RegionSet::Only(named) = regions else { return regions.clone() };
        let Some(here) = self.region() else { return regions.clone() };
        let near = |other: &&Region| {
            *other == here || self.upstream(here, other).is_some() || self.upstream(other, here).is_some()
        };
        RegionSet::Only(named.iter().filter(near).cloned().collect())
    }
}

/// Whether a subject is part of the home's listing.
fn is_listed(own: bool, home_status: Option<&HomeStatus>) -> bool {
    match home_status {
        Some(HomeStatus::Listed { .. }) => true,
        Some(HomeStatus::Offered | HomeStatus::Orphaned) => false,
        None => own,
    }
}
