//! Serves consumers: streaming sessions, pulls, cursor operations, dead letters and expiry.

pub mod attach;
pub mod cursors;
pub mod dead_letters;
pub mod expiry;
mod failures;
pub mod idle;
pub mod pull;
pub mod reading;
pub mod replicated;
pub mod service;
pub mod session;
pub mod settings;
