//! Tests of links between regions in one process, with paused time.

mod acks;
mod levels;
mod peers;
mod receiver;
mod recreation;
mod rerouting;
mod scenarios;
mod schedules;
mod settings;
mod stalls;
mod world;
