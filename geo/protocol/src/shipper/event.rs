//! The shipper's events and actions.

use meridian_model::{Head, Offset};

use super::Reading;
use crate::coverage::{Divergence, Refused};
use crate::frame::{Frame, FrameError};
use crate::route::RouteEpoch;

/// An input to the shipper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// There is a stream to the destination.
    Connected,
    /// The stream has closed.
    Disconnected,
    /// The log's local committed end, confirmed by a quorum. Without the confirmation, a leader that has not caught up
    /// would mistake a destination that is ahead of it for a divergence.
    End(Offset),
    /// The destination's reply to a watermark request or to a frame.
    Watermark {
        /// The session of the request or frame.
        session: u64,
        /// The destination's watermark (exclusive).
        watermark: Offset,
        /// The chain head at the watermark.
        head: Head,
    },
    /// The destination refused a frame.
    Refused {
        /// The frame's session.
        session: u64,
        /// The reason.
        why: Refused,
    },
    /// The watchdog reports that a reply is overdue.
    Silence,
    /// A read finished.
    Read(Reading),
    /// The current route.
    Route {
        /// The route epoch.
        epoch: RouteEpoch,
        /// Whether this region is the upstream.
        ours: bool,
    },
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Ask the destination for its watermark of the log.
    Ask {
        /// The session, which the reply must echo.
        session: u64,
    },
    /// Read pieces and answer with [`Event::Read`].
    Read {
        /// The session, which the result must echo.
        session: u64,
        /// The first offset to read.
        from: Offset,
        /// The approximate number of bytes to read. At least one piece is read.
        bytes: usize,
    },
    /// Send a frame.
    Send {
        /// The session, which the reply must echo.
        session: u64,
        /// The frame.
        frame: Frame,
    },
    /// The shipper has stopped, for the given reason.
    Stop(Stopped),
}

/// The reason why a shipper stopped itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stopped {
    /// The histories differ: an operator must decide.
    #[error("the log's histories have diverged: {0}")]
    Diverged(Divergence),
    /// The destination has offsets beyond the end of this log, so the log was rolled back.
    #[error("the destination's watermark {watermark} is beyond the local log's end {end}")]
    Ahead {
        /// The destination's watermark.
        watermark: Offset,
        /// The local end offset.
        end: Offset,
    },
    /// This region is not the upstream. An [`Event::Route`] that makes it the upstream restarts the shipper.
    #[error("this region is not the destination's upstream under its current route")]
    NotUpstream,
    /// The destination does not accept this log: it was deleted there, or never opened.
    #[error("the destination does not accept this origin log")]
    Foreign,
    /// The destination refused a batch that the sender's filter passed, so their residency rules differ.
    #[error("the destination's residency rule refuses the batch at offset {at}")]
    Residency {
        /// The batch's first offset.
        at: Offset,
    },
    /// A single batch exceeds the destination's size limit.
    #[error("the batch at offset {at} exceeds the destination's frame size limit")]
    Oversized {
        /// The batch's first offset.
        at: Offset,
    },
    /// The data read does not form a valid frame, so the local log is corrupt.
    #[error("the local log does not form a valid frame: {0}")]
    Source(FrameError),
}
