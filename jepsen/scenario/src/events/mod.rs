//! The events, as methods of the operator.

mod delay;
mod links;
mod restart;
mod restore;
mod retention;
mod settings;
