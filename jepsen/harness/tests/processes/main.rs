//! Real processes under real faults, one story after another.

mod clear_errors;
mod clock;
mod control;
mod damage;
mod lost_region;
mod membership;
mod moving;
mod operators;
mod overload;
mod parted;
mod partitions;
mod power_loss;
mod process_faults;
mod queue_words;
mod queues;
mod regions;
mod residency;
mod restored;
mod retention;
mod sweep;
mod tenants;
mod upgrade;
mod waiting;
