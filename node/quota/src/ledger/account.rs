//! A node's state for the quotas of one tenant, namespace or topic.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind};
use tokio::time::Instant;

use super::flow::Flow;
use super::slots::Slots;
use super::space::Space;
use crate::limits::Limit;
use crate::meter::Direction;
use crate::protocol::{Claim, Grant};

/// How long a producer counts after its last use, so that one that sends unary requests counts between them.
const PRODUCER_LINGER: Duration = Duration::from_secs(3);

pub(super) struct Account {
    pub(super) resource: Resource,
    publish: Flow,
    deliver: Flow,
    /// These two have an entry for each kind with a limit.
    pub(super) space: BTreeMap<QuotaKind, Space>,
    pub(super) slots: BTreeMap<QuotaKind, Slots>,
}

impl Account {
    pub(super) fn new(resource: Resource, now: Instant) -> Self {
        Self {
            resource,
            publish: Flow::new([QuotaKind::PublishBytes, QuotaKind::PublishMessages], now),
            deliver: Flow::new([QuotaKind::DeliverBytes, QuotaKind::DeliverMessages], now),
            space: BTreeMap::new(),
            slots: BTreeMap::new(),
        }
    }

    pub(super) fn flow(&mut self, direction: Direction) -> &mut Flow {
        match direction {
            Direction::Publish => &mut self.publish,
            Direction::Deliver => &mut self.deliver,
        }
    }

    pub(super) fn configure(&mut self, limits: Option<&BTreeMap<QuotaKind, Limit>>, now: Instant) {
        let limit_of = |kind: QuotaKind| limits.and_then(|limits| limits.get(&kind)).copied();
        self.publish.configure(limit_of, now);
        self.deliver.configure(limit_of, now);
        self.space.retain(|kind, _| limit_of(*kind).is_some());
        self.slots.retain(|kind, _| limit_of(*kind).is_some());
        for (&kind, &Limit { value, .. }) in limits.into_iter().flatten() {
            match kind {
                QuotaKind::Storage | QuotaKind::Backlog => {
                    self.space.entry(kind).or_insert_with(|| Space::new(value, now)).set_limit(value);
                }
                QuotaKind::Producers | QuotaKind::Connections => {
                    let linger = if kind == QuotaKind::Producers { PRODUCER_LINGER } else { Duration::ZERO };
                    self.slots.entry(kind).or_insert_with(|| Slots::new(value, linger)).limit = value;
                }
                _ => {}
            }
        }
    }

    /// Adds the claims of the active keys.
    pub(super) fn claim(&mut self, claims: &mut BTreeMap<QuotaKey, Claim>, now: Instant) {
        let key = |kind: QuotaKind| QuotaKey { resource: self.resource.clone(), kind };
        for (kind, rate) in
            [self.publish.claims(now), self.deliver.claims(now)].into_iter().flatten().flatten()
        {
            claims.insert(key(kind), Claim::Rate(rate));
        }
        for (kind, space) in &mut self.space {
            claims.extend(space.claim(now).map(|claim| (key(*kind), Claim::Space(claim))));
        }
        for (kind, slots) in &mut self.slots {
            claims.extend(slots.claim(now).map(|claim| (key(*kind), Claim::Slots(claim))));
        }
    }

    pub(super) fn grant(&mut self, kind: QuotaKind, grant: &Grant, sent: Instant, now: Instant) {
        match grant {
            Grant::Rate(rate) => {
                self.publish.grant(kind, rate, sent, now);
                self.deliver.grant(kind, rate, sent, now);
            }
            Grant::Space { usage, allowance } => {
                if let Some(space) = self.space.get_mut(&kind) {
                    space.grant(*usage, *allowance);
                }
            }
            Grant::Slots { granted, refused } => {
                if let Some(slots) = self.slots.get_mut(&kind) {
                    slots.grant(granted, refused, now);
                }
            }
        }
    }
}
