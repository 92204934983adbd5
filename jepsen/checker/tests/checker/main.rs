//! What the checkers let pass, and what they find.

mod command;
mod correct_log;
mod correct_passes;
mod demonstration;
mod lost_tail;
mod no_pass_unexamined;
mod planted_is_found;
mod plants;
mod queue;
mod queue_plants;
mod scale;
mod scene;
mod shared_acks;
mod subscriptions_random;
mod subscriptions_stories;
mod tenants;
