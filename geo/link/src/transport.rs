//! The transport trait, which opens streams to other regions.

use async_trait::async_trait;
use meridian_model::Region;
use tokio::sync::mpsc;

use crate::{ReceiverMessage, SenderMessage};

/// Messages buffered per stream and direction, in addition to the network's buffers. Kept small, because buffered
/// messages are past the fair scheduler.
pub const STREAM_MESSAGES: usize = 4;

/// A bidirectional stream to a region. It ends when either half closes; in-flight messages may then be lost.
#[derive(Debug)]
pub struct LinkStream {
    /// The bounded channel to the other region.
    pub outgoing: mpsc::Sender<SenderMessage>,
    /// The bounded channel from the other region.
    pub incoming: mpsc::Receiver<ReceiverMessage>,
}

/// The reason why a stream could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkTransportError {
    /// The endpoint is unreachable.
    #[error("{0}")]
    Unreachable(String),
    /// One side rejected the other's certificate.
    #[error("{0}")]
    Unauthorized(String),
}

/// Opens streams to other regions.
#[async_trait]
pub trait LinkTransport: Send + Sync + 'static {
    /// Opens a stream to one endpoint of `region`. Until it ends, messages are delivered in order, without duplicates
    /// or gaps. Cancel safe.
    async fn open(&self, region: &Region, endpoint: &str) -> Result<LinkStream, LinkTransportError>;
}
