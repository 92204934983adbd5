//! A node's quota state for one tenant. One lock guards it, so a batch pays all of its limits or none.
//!
//! A waiting batch goes through the queues of its topic, namespace and tenant in that order, and enters one only when
//! it is first and covered in those before. A slow topic therefore never holds up its neighbours.

mod account;
mod flow;
mod slots;
mod space;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::TopicName;
use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind};
use meridian_proto::v1::Failure;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::account::Account;
use self::flow::{Amounts, Queued};
pub(crate) use self::slots::SlotUse;
use crate::limits::TenantLimits;
use crate::meter::{Cost, Direction, Throttle};
use crate::protocol::{Claim, Grant, SlotId};

/// How long a key is reported after its last use.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How often a tenant's quotas have intervened on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Batches that waited for a rate.
    pub throttled: u64,
    /// Requests that a storage, backlog, producer or connection limit refused.
    pub refused: u64,
}

/// The state of a request under a hard limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Granted,
    /// It needs a response from the coordinator.
    Pending,
    Refused,
}

/// A batch that waits. It must be admitted by [`Ledger::poll`] or passed to [`Ledger::withdraw`].
pub(crate) struct Waiter {
    direction: Direction,
    batch: Queued,
    /// Its positions in the queues of the topic, namespace and tenant.
    positions: [Option<u64>; 3],
}

impl Waiter {
    /// Notified when polling may succeed earlier than the ledger said.
    pub(crate) fn wake(&self) -> &Notify {
        &self.batch.wake
    }
}

/// The tenant's account, and those of its namespaces and topics that have a quota.
struct Accounts {
    tenant: Account,
    namespaces: BTreeMap<String, Account>,
    topics: BTreeMap<TopicName, Account>,
}

impl Accounts {
    /// The accounts of a topic, its namespace and its tenant.
    fn levels(&mut self, topic: &TopicName) -> [Option<&mut Account>; 3] {
        [self.topics.get_mut(topic), self.namespaces.get_mut(topic.namespace()), Some(&mut self.tenant)]
    }

    /// Like [`Self::levels`], without the missing ones.
    fn path<'a>(&'a mut self, topic: &TopicName) -> impl Iterator<Item = &'a mut Account> + use<'a> {
        self.levels(topic).into_iter().flatten()
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Account> {
        std::iter::once(&mut self.tenant).chain(self.namespaces.values_mut()).chain(self.topics.values_mut())
    }

    fn get(&mut self, resource: &Resource) -> Option<&mut Account> {
        match resource.names() {
            [_] => Some(&mut self.tenant),
            [_, namespace] => self.namespaces.get_mut(namespace),
            _ => self.topics.get_mut(&topic_name(resource)?),
        }
    }

    fn add(&mut self, resource: &Resource, now: Instant) {
        let new = || Account::new(resource.clone(), now);
        if let [_, namespace] = resource.names() {
            self.namespaces.entry(namespace.clone()).or_insert_with(new);
        } else if let Some(topic) = topic_name(resource) {
            self.topics.entry(topic).or_insert_with(new);
        }
    }
}

fn topic_name(resource: &Resource) -> Option<TopicName> {
    let [tenant, namespace, topic] = resource.names() else { return None };
    TopicName::new(tenant, namespace, topic).ok()
}

fn amounts(cost: Cost) -> Amounts {
    [cost.bytes, cost.messages]
}

fn exceeded(resource: &Resource, kind: QuotaKind, limit: u64) -> Failure {
    Failure::quota_exceeded(&QuotaKey { resource: resource.clone(), kind }, limit)
}

pub(crate) struct Ledger {
    accounts: Accounts,
    /// The last ticket or queue position that was issued.
    issued: u64,
    /// Notified when a report should be sent early.
    reporter: Arc<Notify>,
    pub(crate) counters: Counters,
}

impl Ledger {
    /// The ledger of the topic's tenant, without limits.
    pub(crate) fn new(topic: &TopicName, reporter: Arc<Notify>, now: Instant) -> Self {
        let tenant = Account::new(Resource::from(topic).path().nth(1).unwrap_or(Resource::CLUSTER), now);
        let accounts = Accounts { tenant, namespaces: BTreeMap::new(), topics: BTreeMap::new() };
        Self { accounts, issued: 0, reporter, counters: Counters::default() }
    }

    /// Replaces the tenant's quotas.
    pub(crate) fn configure(&mut self, limits: Option<&TenantLimits>, now: Instant) {
        for resource in limits.into_iter().flat_map(BTreeMap::keys) {
            self.accounts.add(resource, now);
        }
        let limits_of = |resource: &Resource| limits.and_then(|limits| limits.get(resource));
        for account in self.accounts.all() {
            let own = limits_of(&account.resource);
            account.configure(own, now);
        }
        self.accounts.namespaces.retain(|_, account| limits_of(&account.resource).is_some());
        self.accounts.topics.retain(|_, account| limits_of(&account.resource).is_some());
    }

    /// The lowest byte and message limits of a topic.
    pub(crate) fn rates(&mut self, topic: &TopicName, direction: Direction) -> (Option<u64>, Option<u64>) {
        let lower = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).min();
        let limits = self.accounts.path(topic).map(|account| account.flow(direction).limits());
        limits.fold((None, None), |lowest, [bytes, messages]| {
            (lower(lowest.0, bytes), lower(lowest.1, messages))
        })
    }

    /// Charges a batch if every rate covers it and nothing waits ahead of it.
    pub(crate) fn admit(
        &mut self,
        topic: &TopicName,
        direction: Direction,
        cost: Cost,
        now: Instant,
    ) -> bool {
        let mut flows =
            self.accounts.levels(topic).map(|account| account.map(|account| account.flow(direction)));
        let mut admitted = true;
        for flow in flows.iter_mut().flatten() {
            flow.touch(now, &self.reporter);
            admitted = admitted && flow.admits(amounts(cost), now, &self.reporter);
        }
        if admitted {
            flows.into_iter().flatten().for_each(|flow| flow.take(amounts(cost), now));
        }
        admitted
    }

    /// The limit that would delay a batch longest. `None` if the topic has no rate limit.
    pub(crate) fn throttle(
        &mut self,
        topic: &TopicName,
        direction: Direction,
        cost: Cost,
    ) -> Option<Throttle> {
        let estimates = self.accounts.path(topic).filter_map(|account| {
            let (wait, kind, limit) = account.flow(direction).estimate(amounts(cost))?;
            Some(Throttle { key: QuotaKey { resource: account.resource.clone(), kind }, limit, wait })
        });
        estimates.max_by_key(|throttle| throttle.wait)
    }

    /// A waiter for a batch that was not admitted. Its first poll queues it.
    pub(crate) fn waiter(&mut self, direction: Direction, cost: Cost) -> Waiter {
        self.issued += 1;
        self.counters.throttled += 1;
        let batch = Queued { ticket: self.issued, amounts: amounts(cost), wake: Arc::default() };
        Waiter { direction, batch, positions: [None; 3] }
    }

    /// Charges a waiting batch and returns `None`, or returns how long it should sleep.
    pub(crate) fn poll(&mut self, topic: &TopicName, waiter: &mut Waiter, now: Instant) -> Option<Duration> {
        self.issued += 1;
        let mut sleep = None;
        for (account, position) in self.accounts.levels(topic).into_iter().zip(&mut waiter.positions) {
            let Some(account) = account else { continue };
            let flow = account.flow(waiter.direction);
            flow.touch(now, &self.reporter);
            flow.save_for(&waiter.batch);
            if sleep.is_none() {
                sleep = flow.queue(&waiter.batch, (position, self.issued), now, &self.reporter);
            } else {
                // A new quota has sent the batch back. Keeping a later position could deadlock two waiters.
                flow.leave(position.take());
            }
        }
        if sleep.is_none() {
            for account in self.accounts.path(topic) {
                account.flow(waiter.direction).take(waiter.batch.amounts, now);
            }
            self.withdraw(topic, waiter, now);
        }
        sleep
    }

    /// Removes a waiter from all queues. Repeating it changes nothing.
    pub(crate) fn withdraw(&mut self, topic: &TopicName, waiter: &mut Waiter, now: Instant) {
        for (account, position) in self.accounts.levels(topic).into_iter().zip(&mut waiter.positions) {
            let Some(account) = account else { continue };
            let flow = account.flow(waiter.direction);
            flow.stop_saving_for(&waiter.batch, now);
            flow.leave(position.take());
        }
    }

    /// Takes `bytes` from all storage and backlog allowances, or returns false if one is used up.
    pub(crate) fn reserve(&mut self, topic: &TopicName, bytes: u64, now: Instant) -> Result<bool, Failure> {
        let mut granted = true;
        for account in self.accounts.path(topic) {
            for (kind, space) in &mut account.space {
                match space.decide(bytes, now, &self.reporter) {
                    Decision::Granted => {}
                    Decision::Pending => granted = false,
                    Decision::Refused => {
                        self.counters.refused += 1;
                        return Err(exceeded(&account.resource, *kind, space.limit));
                    }
                }
            }
        }
        if granted {
            let spaces = self.accounts.path(topic).flat_map(|account| account.space.values_mut());
            spaces.for_each(|space| space.take(bytes));
        }
        Ok(granted)
    }

    /// Requests a slot under all limits of this kind, and returns whether all have granted it. The caller keeps `uses`
    /// between attempts and for as long as it needs the slot.
    pub(crate) fn acquire(
        &mut self,
        topic: &TopicName,
        (kind, id): (QuotaKind, SlotId),
        uses: &mut Vec<SlotUse>,
        now: Instant,
    ) -> Result<bool, Failure> {
        let (mut granted, mut current) = (true, Vec::new());
        for account in self.accounts.path(topic) {
            let Some(slots) = account.slots.get_mut(&kind) else { continue };
            let (decision, slot_use) = slots.request(id, now, &self.reporter);
            if decision == Decision::Refused {
                self.counters.refused += 1;
                return Err(exceeded(&account.resource, kind, slots.limit));
            }
            granted &= decision == Decision::Granted;
            current.push(slot_use);
        }
        *uses = current;
        if granted {
            let limits = self.accounts.path(topic).filter_map(|account| account.slots.get_mut(&kind));
            limits.for_each(|slots| slots.mark_used(id, now));
        }
        Ok(granted)
    }

    /// Adds the claims of the active keys, and returns whether there are any.
    pub(crate) fn claim(&mut self, claims: &mut BTreeMap<QuotaKey, Claim>, now: Instant) -> bool {
        let before = claims.len();
        self.accounts.all().for_each(|account| account.claim(claims, now));
        claims.len() > before
    }

    /// Applies a grant from the response to the report that was sent at `sent`.
    pub(crate) fn grant(&mut self, key: &QuotaKey, grant: &Grant, sent: Instant, now: Instant) {
        if let Some(account) = self.accounts.get(&key.resource) {
            account.grant(key.kind, grant, sent, now);
        }
    }
}
