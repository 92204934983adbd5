//! Regions that tell each other of tenants (CTL-1): stories, and random schedules of up to four of them.

mod golden;
mod restores;
mod schedule;
mod stories;
mod world;
