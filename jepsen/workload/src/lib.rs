//! Clients that load a region under faults and record their operations in a history.
//!
//! The same clients run over real sockets (`jepsen/harness`) and in the simulator (`jepsen/sim`). A [`Region`] connects
//! them, tokio's clock paces them, and a seed makes their choices. They use no other clock, no threads and no unordered
//! maps, so on a simulated runtime the seed determines everything they do.
//!
//! Faults, deadlines, and starting and stopping are left to the harness and the simulator.

mod administer;
mod bounds;
mod caller;
mod chance;
mod follow;
mod once;
pub mod oracle;
mod pages;
pub mod queue;
mod region;
mod scan;
mod scene;
mod sdk_producer;
mod tally;
pub mod tenants;
pub mod wait;
mod wire_producer;

pub use administer::administer;
pub use bounds::{Whose, log, probe};
pub use caller::Caller;
pub use chance::Chance;
pub use follow::follow;
pub use pages::{Pager, read_pages};
pub use region::Region;
pub use scan::{Scanned, agree, scan};
pub use scene::{Manner, Scene};
pub use sdk_producer::produce as produce_by_sdk;
pub use tally::{Counts, Tally};
pub use wire_producer::produce as produce_by_wire;
