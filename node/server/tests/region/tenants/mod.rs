//! Identities, permissions, quotas and the isolation of tenants, tested through the API of one region.

mod audit;
mod connection;
mod consumers;
mod credentials;
mod identities;
mod isolation;
mod limits;
mod matrix;
mod matrix_rows;
mod pacing;
mod rates;
mod refusals;
mod requests;
mod revocation;
mod secured;
mod tokens;

pub(crate) use self::refusals::refusals;
