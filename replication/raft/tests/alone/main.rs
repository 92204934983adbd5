//! A partition of one replica, in this process, on a disk in memory: what it has of other regions, and what it keeps for
//! subscriptions.

mod audit;
mod contract;
mod disk;
mod foreign;
mod frames;
mod kept;
mod partition;
mod precedence;
mod reading;
mod remains;
mod tail;
