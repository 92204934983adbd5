//! The port to what the control group tells other regions.

use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::TenantAsk;

use crate::Tidings;

/// Speaks for the control group: on one node of a region, the one that leads it.
pub trait Teller: Send + Sync + 'static {
    /// Grows whenever there may be something new to tell. `None`: another node speaks.
    fn mark(&self) -> Option<u64>;

    /// What a region is told without being asked: digests, and what is offered to it. `level` is the link's.
    fn tidings(&self, to: &Region, level: FeatureLevel) -> Vec<Tidings>;

    /// What a region may know of a tenant. `None`: nothing, or not from here.
    fn tell(&self, to: &Region, ask: &TenantAsk, level: FeatureLevel) -> Option<Tidings>;
}

/// Nobody speaks.
impl Teller for () {
    fn mark(&self) -> Option<u64> {
        None
    }

    fn tidings(&self, _: &Region, _: FeatureLevel) -> Vec<Tidings> {
        Vec::new()
    }

    fn tell(&self, _: &Region, _: &TenantAsk, _: FeatureLevel) -> Option<Tidings> {
        None
    }
}
