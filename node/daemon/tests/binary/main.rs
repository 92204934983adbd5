//! The `meridian` binary as its users meet it: as processes, through its command line and its listeners.

mod attacks;
mod authority;
mod callers;
mod delayed;
mod descriptors;
mod dev;
mod founders;
mod geo_listener;
mod golden;
mod measuring;
mod operators;
mod process;
mod readers;
mod regions;
mod rollback;
mod serve;
mod strangers;
mod subscriptions;
mod tls;
mod untaken;
mod upgrade;
mod victim;
mod watching;
mod wire;
