//! Tests of the SDK against a scripted fake cluster.

mod authentication;
mod connecting;
mod consuming;
mod exactly_once;
mod failover;
mod fake_cluster;
mod one_way;
mod overload;
mod quotas;
mod reading;
mod refusals;
mod regional;
