//! The dispatcher's event handlers, one concern per file.

mod ack;
mod attempts;
mod commit;
mod delivery;
mod fetch;
mod join;
mod leave;
mod ownership;
mod seek;
mod timers;
mod transitions;
