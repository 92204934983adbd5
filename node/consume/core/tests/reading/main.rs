//! Tests of read sessions and the dispatcher through the public API.

mod dispatch;
mod keys;
mod owners;
mod refusals;
mod session;
mod throughput;
