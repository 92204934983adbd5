//! Tests of the SDK against a scripted fake cluster.

mod connecting;
mod consuming;
mod exactly_once;
mod failover;
mod fake_cluster;
mod one_way;
mod overload;
mod reading;
mod refusals;
mod regional;
