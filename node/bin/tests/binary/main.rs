//! Tests of the `meridian` binary as real processes, through its command line and its listeners.

mod admin_listener;
mod attacks;
mod bench;
mod callers;
mod closed_stdout;
mod cluster;
mod delayed;
mod descriptors;
mod dev;
mod geo_listener;
mod golden;
mod observability;
mod process;
mod quick_start;
mod regions;
mod rollback;
mod serve;
mod stalled_consumers;
mod stalled_readers;
mod subscriptions;
mod test_ca;
mod tls;
mod upgrade;
mod victim;
mod wire;
mod wrong_cluster;
