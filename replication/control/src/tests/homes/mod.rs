//! Tenant metadata replication (CTL-1): scenarios, and random schedules of up to four regions.

mod access;
mod golden;
mod restores;
mod schedule;
mod stories;
mod world;
