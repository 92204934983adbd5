//! The client against a cluster that does what it is told.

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
