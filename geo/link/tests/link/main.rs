//! Links at work between regions in one process, on stopped time.

mod acks;
mod entrance;
mod levels;
mod peers;
mod recreation;
mod rerouting;
mod schedules;
mod settings;
mod stalls;
mod stories;
mod world;
