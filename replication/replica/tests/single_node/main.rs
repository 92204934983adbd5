//! Tests of a partition with one replica, in one process and on an in-memory disk.

mod audit;
mod contract;
mod disk;
mod foreign;
mod frames;
mod kept;
mod partition;
mod reading;
mod tail;
mod unsafe_recovery;
