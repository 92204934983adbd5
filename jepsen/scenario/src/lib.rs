//! Operator events: what people do to a cluster under load, such as replacing disks, restoring backups and changing
//! settings.
//!
//! Each [`Event`] is written once, against the [`Deployment`] port, and runs both in the simulator and on real
//! processes. [`run`] performs events one after the other, each with a crash or network fault during or right after it.
//! An event fails the run unless it is observed to take effect.
//!
//! Events stay within the fault budget. One disk of a region is wiped or rolled back at a time, and the next event waits
//! until every Raft group has three voters that have caught up. A disk is rolled back only to a state older than one that
//! both peers have seen. After a restore, only the restored region's writes that are newer than the backup may be
//! missing, and from the other region only if they were never shipped.

mod deployment;
mod event;
mod events;
mod health;
mod ledger;
mod operator;
mod publisher;
mod retry;

pub use deployment::{Delay, Deployment, Direction, RouteBytes};
pub use event::Event;
pub use health::await_healed;
pub use ledger::Ledger;
pub use operator::{Report, run};
pub use publisher::{Load, Publisher};
