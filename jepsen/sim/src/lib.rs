//! Simulates a region on one thread: three real nodes, clients and faults, with simulated networks, disks and clocks.
//!
//! Only the product's environment is replaced. Connections are turmoil's, the disk is an in-memory engine that loses
//! unsynced writes, and wall clocks are skewed and jump. One seed determines everything: [`run`] produces the same
//! history and trace hash each time, so a failure is reproducible.
//!
//! A run forms a cluster, runs clients under faults, heals everything, requires the region to serve again, and reads
//! every replica from start to end. `meridian-checker` checks the history.
//!
//! [`Spec::of_regions`] simulates several such regions over links that are delayed and cut, while leaders and whole
//! regions die. With [`Spec::of_operators`], faults accompany operator events instead of following a schedule.
//! [`Spec::of_tenants`] runs tenants with tokens and quotas.
//!
//! Real sockets, disks and processes (see `jepsen/harness`), RocksDB and TLS are not covered.
// Hosts are named by their number everywhere: in plans, traces and tables.
#![allow(clippy::needless_range_loop)]

mod clock;
mod course;
mod disk;
mod fault;
mod interpose;
mod links;
mod nemesis;
mod net;
mod node;
mod operators;
mod outcome;
mod plan;
mod plant;
mod regions;
mod run;
mod sweep;
mod tenants;
mod trace;
mod witness;
mod workload;

pub use outcome::Outcome;
pub use plant::Plant;
pub use run::{Spec, run};
pub use sweep::{Summary, run_apart, sweep};
pub use tenants::TenantScenario;
