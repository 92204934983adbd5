//! The refusals of a partition's state machine, which the traits return unchanged.
//!
//! These types are serializable. Add variants at the end, because postcard encodes a variant by its position.

mod origin;
mod subscription;

pub use origin::OriginRefusal;
pub use subscription::{SubscriptionBound, SubscriptionRefusal};
