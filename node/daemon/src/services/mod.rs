//! The gRPC services of a node. Each is thin: it speaks the wire and calls the rooms.

mod admin;
mod answers;
mod attach;
mod dead_letters;
mod expiry;
mod forward;
mod idle;
mod metadata;
mod open_producer;
mod peer;
mod pinned_log;
mod publish;
mod pulling;
mod read;
mod reading;
mod regions;
mod standing;
mod subscribe;
mod subscribing;

pub(crate) use admin::{
    Admin, GeoAdmin, Subscriptions, subscription_settings, subscription_settings_to_wire,
};
pub(crate) use answers::of_route;
pub(crate) use dead_letters::DeadLetters;
pub(crate) use expiry::Expiry;
pub(crate) use forward::Forwarder;
pub(crate) use idle::IdleSubscriptions;
pub(crate) use metadata::Metadata;
pub(crate) use open_producer::Producers;
pub(crate) use peer::{Peer, speaker};
pub(crate) use publish::Publish;
pub(crate) use pulling::Pullers;
pub(crate) use read::Read;
pub(crate) use reading::Pages;
pub(crate) use regions::RegionsOf;
pub(crate) use standing::{Standings, Watched};
pub(crate) use subscribe::Subscribe;
pub(crate) use subscribing::Ways;
