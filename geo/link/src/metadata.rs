//! The source of the tenant metadata that the control group sends to other regions.

use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::TenantAsk;

use crate::MetadataMessage;

/// Provides the control group's metadata. It is active on one node per region: the control leader.
pub trait MetadataSource: Send + Sync + 'static {
    /// Returns a number that grows whenever the metadata may have changed, or `None` if this node is not the leader.
    fn revision(&self) -> Option<u64>;

    /// Returns the digests and offers that region `to` gets without requesting them. `level` is the link's.
    fn announcements(&self, to: &Region, level: FeatureLevel) -> Vec<MetadataMessage>;

    /// Returns the metadata of a tenant that region `to` may see, or `None` if this node has none to give it.
    fn tenant(&self, to: &Region, ask: &TenantAsk, level: FeatureLevel) -> Option<MetadataMessage>;
}

/// A source without metadata.
impl MetadataSource for () {
    fn revision(&self) -> Option<u64> {
        None
    }

    fn announcements(&self, _: &Region, _: FeatureLevel) -> Vec<MetadataMessage> {
        Vec::new()
    }

    fn tenant(&self, _: &Region, _: &TenantAsk, _: FeatureLevel) -> Option<MetadataMessage> {
        None
    }
}
