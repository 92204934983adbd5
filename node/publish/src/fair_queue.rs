//! A pure weighted fair queue that decides when each tenant's batches may be appended.
//!
//! It bounds the cost in flight to a window, so that the queues behind it stay short, and hands out room in the order
//! of start-time fair queueing (Goyal, Vin and Cheng, 1996). Each tenant has a tag, which advances by cost over weight;
//! the virtual time is the tag of the last batch that got room.
//!
//! A stream offers one batch at a time, so a backlogged tenant may have no waiter at the moment when room becomes free.
//! Its tag then falls behind the virtual time, and it catches up outside the window. The same rule lets a tenant below
//! its share pass without waiting.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The window is the cost that the node completes in this time.
const LATENCY_TARGET: Duration = Duration::from_millis(25);
/// The bounds of the window. The lower one keeps a node busy whose rounds take longer than the target.
const WINDOW_BYTES_MIN: u64 = 1024 * 1024;
const WINDOW_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// How often the window is adjusted.
const ADJUST_EVERY: Duration = Duration::from_millis(100);
/// How long a tenant counts as active after its last request.
const ACTIVE_FOR: Duration = Duration::from_secs(5);
/// How far a tag may be behind or ahead of the virtual time, in windows.
const LAG_WINDOWS_MAX: u64 = 2;
/// Virtual time per byte at weight 1.
const TICKS_PER_BYTE: u128 = 1 << 16;

/// A request for room.
pub(crate) struct Claim {
    pub(crate) tenant: Arc<str>,
    /// In bytes.
    pub(crate) cost: u64,
}

struct Tenant<W> {
    weight: u64,
    /// The virtual time at which the tenant's next batch is due. It does not change while the tenant is in `due`.
    tag: u128,
    in_flight: u64,
    /// Not empty only while `in_flight` is positive, so a later release always serves it.
    waiters: VecDeque<(u64, W)>,
    seen_at: Duration,
}

/// The queue of one node. `W` identifies a waiter. Times are measured from any fixed moment.
pub(crate) struct FairQueue<W> {
    /// The active tenants.
    tenants: BTreeMap<Arc<str>, Tenant<W>>,
    /// The tenants that have waiters, by tag.
    due: BTreeSet<(u128, Arc<str>)>,
    total_weight: u64,
    virtual_time: u128,
    in_flight: u64,
    window: u64,
    /// The cost released since `adjusted_at`.
    completed: u64,
    adjusted_at: Duration,
}

fn ticks(cost: u64, weight: u64) -> u128 {
    u128::from(cost) * TICKS_PER_BYTE / u128::from(weight)
}

impl<W> Tenant<W> {
    /// Whether the tenant has so little in flight that it proceeds whatever the others do. Without this rule, a
    /// partition that has lost its quorum would fill the window and stop every tenant.
    fn is_below_floor(&self, cost: u64, window: u64, total_weight: u64) -> bool {
        self.in_flight == 0 || self.in_flight + cost <= window * self.weight / total_weight / 2
    }

    fn start(&mut self, cost: u64) {
        self.tag += ticks(cost, self.weight);
        self.in_flight += cost;
    }
}

impl<W> FairQueue<W> {
    pub(crate) fn new() -> Self {
        Self {
            tenants: BTreeMap::new(),
            due: BTreeSet::new(),
            total_weight: 0,
            virtual_time: 0,
            in_flight: 0,
            window: WINDOW_BYTES_MIN,
            completed: 0,
            adjusted_at: Duration::ZERO,
        }
    }

    /// Records that the tenant is active. Returns whether another tenant is too.
    pub(crate) fn touch(&mut self, name: &Arc<str>, weight: u32, now: Duration) -> bool {
        self.adjust(now);
        let weight = u64::from(weight.max(1));
        let new = || Tenant { weight: 0, tag: 0, in_flight: 0, waiters: VecDeque::new(), seen_at: now };
        let tenant = self.tenants.entry(Arc::clone(name)).or_insert_with(new);
        self.total_weight = self.total_weight - tenant.weight + weight;
        (tenant.weight, tenant.seen_at) = (weight, now);
        self.tenants.len() > 1
    }

    /// Returns `true` if the claim is in flight from now on. Otherwise it queues `waiter()`, which a later
    /// [`FairQueue::release`] returns. The claims of one tenant proceed in order.
    pub(crate) fn offer(
        &mut self,
        claim: &Claim,
        weight: u32,
        now: Duration,
        waiter: impl FnOnce() -> W,
    ) -> bool {
        let is_shared = self.touch(&claim.tenant, weight, now);
        let Some(tenant) = self.tenants.get_mut(&claim.tenant) else { return true };
        if tenant.waiters.is_empty() {
            let lag = ticks(LAG_WINDOWS_MAX * self.window, tenant.weight);
            tenant.tag = tenant.tag.clamp(self.virtual_time.saturating_sub(lag), self.virtual_time + lag);
            let has_room = !is_shared || (self.in_flight < self.window && self.due.is_empty());
            if has_room {
                self.virtual_time = self.virtual_time.max(tenant.tag);
            }
            let is_behind = tenant.tag < self.virtual_time;
            if has_room || is_behind || tenant.is_below_floor(claim.cost, self.window, self.total_weight) {
                tenant.start(claim.cost);
                self.in_flight += claim.cost;
                return true;
            }
            self.due.insert((tenant.tag, Arc::clone(&claim.tenant)));
        }
        tenant.waiters.push_back((claim.cost, waiter()));
        false
    }

    /// Ends a claim that was in flight. Returns the waiters whose claims are in flight from now on.
    pub(crate) fn release(&mut self, claim: &Claim, now: Duration) -> Vec<(Claim, W)> {
        let mut started = Vec::new();
        let Some(tenant) = self.tenants.get_mut(&claim.tenant) else { return started };
        tenant.in_flight -= claim.cost;
        tenant.seen_at = now;
        self.in_flight -= claim.cost;
        self.completed += claim.cost;
        self.adjust(now);
        while self.in_flight < self.window || self.tenants.len() < 2 {
            let Some((tag, name)) = self.due.first().cloned() else { break };
            let Some(next) = self.start_waiter(name) else { break };
            self.virtual_time = self.virtual_time.max(tag);
            started.push(next);
        }
        while self.has_waiter_below_floor(&claim.tenant) {
            started.extend(self.start_waiter(Arc::clone(&claim.tenant)));
        }
        started
    }

    fn has_waiter_below_floor(&self, name: &Arc<str>) -> bool {
        self.tenants.get(name).is_some_and(|tenant| {
            let next = tenant.waiters.front();
            next.is_some_and(|(cost, _)| tenant.is_below_floor(*cost, self.window, self.total_weight))
        })
    }

    fn start_waiter(&mut self, name: Arc<str>) -> Option<(Claim, W)> {
        let tenant = self.tenants.get_mut(&name)?;
        let (cost, waiter) = tenant.waiters.pop_front()?;
        self.due.remove(&(tenant.tag, Arc::clone(&name)));
        tenant.start(cost);
        self.in_flight += cost;
        tenant.tag =
            tenant.tag.min(self.virtual_time + ticks(LAG_WINDOWS_MAX * self.window + cost, tenant.weight));
        if !tenant.waiters.is_empty() {
            self.due.insert((tenant.tag, Arc::clone(&name)));
        }
        Some((Claim { tenant: name, cost }, waiter))
    }

    /// Forgets inactive tenants, and moves the window towards throughput times the target. By Little's law, a full
    /// window therefore grows while appends take less than the target, and shrinks while they take longer.
    fn adjust(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.adjusted_at);
        if elapsed < ADJUST_EVERY {
            return;
        }
        let measured = u128::from(self.completed) * LATENCY_TARGET.as_micros() / elapsed.as_micros();
        self.window = ((self.window + measured as u64) / 2).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        (self.completed, self.adjusted_at) = (0, now);
        self.tenants.retain(|_, tenant| {
            tenant.in_flight > 0 || !tenant.waiters.is_empty() || now < tenant.seen_at + ACTIVE_FOR
        });
        self.total_weight = self.tenants.values().map(|tenant| tenant.weight).sum();
    }
}

#[cfg(test)]
#[path = "fair_queue_tests.rs"]
mod tests;
