//! The Rust client for Meridian, a message cluster for streams and queues that replicates between regions.
//!
//! The SDK is asynchronous and runs on Tokio. Add it as a path or Git dependency on the Meridian repository:
//!
//! ```toml
//! [dependencies]
//! meridian-sdk = { path = "../meridian/client/sdk" } # or { git = "URL of the repository" }
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! # Example
//!
//! Start a local cluster with `meridian dev` and create the topic with `meridian topic create flights`. Then:
//!
//! ```no_run
//! # async fn demo() -> Result<(), meridian_sdk::Error> {
//! use meridian_sdk::{Client, ClientConfig, Item, Message, Start};
//!
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7171"])).await?;
//! let producer = client.producer("flights").build().await?;
//! let delivery = producer.send(Message::new("hello").with_key("SFO")).await?;
//! println!("stored at offset {}", delivery.await?.offset);
//!
//! let mut reader = client.reader("flights").start(Start::Earliest).open().await?;
//! while let Some(item) = reader.next().await {
//!     if let Item::Record(record) = item? {
//!         println!("{} {:?}", record.offset, record.body);
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Overview
//!
//! Everything starts from a [`Client`].
//!
//! | To | Use | Guarantee |
//! |---|---|---|
//! | Publish | [`Producer`] | Each message is stored once despite retries, in order per key. |
//! | Read a topic as a log | [`Reader`] | Offset order per partition, without repeats or silent gaps. |
//! | Consume a subscription | [`Consumer`] | Each message is delivered at least once, until it is settled. |
//! | Administer the cluster | [`Admin`] | Retries do not apply a change twice. |
//! | Fail over between regions | [`regional::RegionalClient`] | Publishes are duplicated only if you opt in. |
//!
//! # Errors
//!
//! The client follows leader changes and retries transient failures by itself. Other failures are reported as an
//! [`Error`]. After [`Error::Indeterminate`] the operation may have taken effect, so check before repeating it.
//! Upper-case names in this documentation, such as `NOT_FOUND`, are values of [`Error::reason`].
//!
//! # TLS
//!
//! Connections are plaintext by default. For TLS 1.3, with or without a client certificate, pass a [`ClientTls`] to
//! [`ClientConfig::with_tls`].
//!
//! # Authentication and quotas
//!
//! A cluster that requires authentication identifies the client by its certificate, or by the [`AuthToken`] passed to
//! [`Client::connect_with_token`]. `UNAUTHENTICATED`, `PERMISSION_DENIED` and `QUOTA_EXCEEDED` are not retried.
//!
//! A rate quota slows a client and fails nothing: [`Producer::send`] waits for room in the buffer, and
//! [`Producer::throttled`] names the quota. [`Admin`] manages tokens, grants and quotas.
//!
//! # Simulation
//!
//! Timers use [`tokio::time`], connections come from a [`Connector`], and randomness comes from [`ClientConfig::seed`],
//! so a deterministic simulation can control all three.
#![forbid(unsafe_code)]

mod address;
pub mod admin;
mod auth_token;
mod backoff;
mod call;
mod channels;
mod client;
mod cluster_identity;
mod config;
mod connector;
pub mod consumer;
mod error;
mod log;
mod metadata;
mod node_channel;
mod once;
mod peek;
pub mod producer;
mod random;
pub mod reader;
pub mod regional;
mod regions;
mod tls;

pub use admin::{Action, Admin, QuotaChanges, QuotaKind, QuotaScope, QuotaSource};
pub use auth_token::AuthToken;
pub use client::Client;
pub use config::{ClientConfig, SystemClock};
pub use connector::{ConnectError, Connector, TcpConnector, default_endpoint};
pub use consumer::{Consumer, ConsumerBuilder};
pub use error::{Error, Refused};
pub use log::LogInfo;
pub use metadata::{PartitionRoute, TopicRoute};
pub use once::PublishedOnce;
pub use peek::Peeked;
pub use producer::{Delivery, OneWay, Producer, ProducerBuilder, Receipt, Throttled};
pub use reader::{BatchItem, BatchReader, Item, Reader, ReaderBuilder, Record, Start};
pub use regions::{CausalToken, Reach, Reached};
pub use tls::{ClientCertificate, ClientTls};

pub use meridian_model::{
    Batch, Clock, ClusterId, Codec, GroupId, LogId, Message, MessageId, NodeId, Offset, ProducerId, Region,
    RegionSet, SubscriptionId, TopicName, UnixMs, When,
    link::ShipFrom,
    subscription::{Backoff, SubscriptionKind, SubscriptionRules},
    topology::{BacklogPolicy, DeliveryPolicy, Retention},
};
pub use meridian_proto::v1::ErrorReason as Reason;
