//! The gate: authenticates callers, checks their permissions, and records audit events.
//!
//! [`Gate`] makes the decisions and knows no protocol. The layers in [`grpc`] apply it to the client and admin
//! listeners. Handlers find the result in a [`Caller`].

pub mod audit;
mod caller;
mod claim;
mod confirmation;
mod gate;
pub mod grpc;
mod open_call;
mod pacing;
pub mod planted;

pub use caller::Caller;
pub use claim::{Claim, Credential, Need};
pub use gate::{Admitted, Gate};
pub use open_call::{OpenCall, Side};
