//! Records client operations and their results as JSON lines, the only input of a checker.
//!
//! A history file has a header line, one line per operation, and an end line. The header has the schema version and
//! every option that the run derived from its seed. The end line has the number of operations, so that a truncated file
//! is detected.
//!
//! A harness holds a [`Recorder`], which client tasks clone. They call [`Recorder::invoke`] before sending a request
//! and a method of [`Pending`] when the response arrives. An operation that is never completed (a cancelled task, a
//! crashed client) is recorded as `info`: its outcome is unknown, and the checker allows for both.
//!
//! This crate does not depend on sockets, runtimes or servers, so the simulator and the real-process harness record the
//! same lines.

mod clock;
mod control;
mod delivery;
mod fault;
mod line;
mod memory;
mod message;
mod op;
mod position;
mod publish;
mod read;
mod reader;
mod recorder;
mod settlement;
mod subscription;
mod tenant;
mod writer;

pub use clock::{Clock, MonotonicClock};
pub use control::{Control, ControlAnswer, ControlOp};
pub use delivery::{Ack, AckOf, Deliver, Delivery, Epochs, Extend, Holder, LeaseEnd, Nack, Settled};
pub use fault::{Fault, FaultEffect, FaultPhase};
pub use line::{End, Header, SCHEMA, SCHEMA_VERSION, SCHEMA_VERSION_MIN};
pub use memory::Memory;
pub use message::{BadMessageId, MessageId, Seen, Sent, Times};
pub use op::{Call, Kind, Op, OpId, Outcome};
pub use position::{Chain, ChainHead, EndOffset, LogStart};
pub use publish::{Appended, OpenProducer, Publish};
pub use read::{FinalRead, Page, Read, Scan, Skip, SkipReason};
pub use reader::{History, ReadError, Reader};
pub use recorder::{Pending, RecordError, Recorder};
pub use settlement::{DeadLetter, DeadLetters, Drain, Drained, FinalState, SettledState, Source, Span};
pub use subscription::{Done, Join, Part, Parting, Place, Seek, Sought, Subscribe, SubscriptionKind};
pub use tenant::{Access, Admit, Admitted, Canaries, Load, Offer, Probe, Quota, Receive, Revoke, SetQuota};
pub use writer::Writer;
