//! Tests real `meridian` processes under real faults.
//!
//! Clients publish, read and administer while the harness kills and pauses nodes, partitions the network, cuts power
//! and corrupts files. The checker then verifies the clients' history.
//!
//! A run counts only if every planned fault is known to have taken effect. It ends by healing everything, waiting for
//! the replicas to converge, and reading each of them from start to end.

pub mod arena;
pub mod chance;
pub mod cluster;
pub mod deployment;
pub mod disk;
pub mod fault;
pub mod net;
pub mod probe;
pub mod program;
pub mod regions;
pub mod run;
pub mod shell;
mod shim;
pub mod sweep;
mod syscall;
pub mod wait;
pub mod workload;
