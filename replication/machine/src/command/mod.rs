//! The payload of a normal Raft entry: `[format version][machine][kind]`, then the command.
//!
//! An unknown command is an error and is never skipped: a replica that cannot apply an entry stops.

mod append;
mod ingest;
mod origin;
mod partition;
pub(crate) mod relocate;
pub(crate) mod rules_codec;
mod settlement_codec;
mod sharing;
mod subscription;
pub(crate) mod subscription_codec;

pub use append::{AppendItem, append_batch_at, append_batches, leaf};
pub use ingest::ingested;
pub use origin::OriginCommand;
pub use partition::{PartitionCommand, PartitionPolicy};
pub use relocate::RelocateItem;
pub use sharing::SharingCommand;
pub use subscription::{LiveDelayed, SettlePart, StartAt, SubscriptionCommand};

use bytes::Bytes;

use crate::wire::OutOfBytes;

/// The format this build writes, and the only one it reads.
pub const FORMAT_VERSION: u8 = 1;
/// Bytes before the command: format version, machine, kind.
pub(crate) const PREFIX_BYTES: usize = 3;
const MACHINE_PARTITION: u8 = 0;
const MACHINE_CONTROL: u8 = 1;

/// A command to one of the state machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A command to a partition.
    Partition(PartitionCommand),
    /// A command to the control group.
    Control(ControlEntry),
}

/// A control command in encoded form. `ControlCommand::decode` in `meridian-control` decodes and validates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlEntry {
    /// The kind byte of the prefix.
    pub kind: u8,
    /// The bytes after the prefix.
    pub body: Bytes,
}

impl Command {
    /// Encodes the entry into one buffer. This is the one place where batches are copied.
    pub fn encode(&self) -> Bytes {
        match self {
            Command::Partition(command) => command.encode(),
            Command::Control(entry) => {
                Bytes::from([&control_prefix(entry.kind)[..], &entry.body[..]].concat())
            }
        }
    }

    /// Decodes an entry. Batches are slices of `entry`, and are neither copied nor verified. Of a control
    /// command only the prefix is read: see [`ControlEntry`].
    pub fn decode(entry: Bytes) -> Result<Command, CommandError> {
        let &[version, machine, kind] = entry.first_chunk::<PREFIX_BYTES>().ok_or(CommandError::Truncated)?;
        if version != FORMAT_VERSION {
            return Err(CommandError::Version(version));
        }
        match machine {
            MACHINE_PARTITION => PartitionCommand::decode(kind, entry).map(Command::Partition),
            MACHINE_CONTROL => Ok(Command::Control(ControlEntry { kind, body: entry.slice(PREFIX_BYTES..) })),
            _ => Err(CommandError::Machine(machine)),
        }
    }
}

impl From<PartitionCommand> for Command {
    fn from(command: PartitionCommand) -> Self {
        Command::Partition(command)
    }
}

impl From<SubscriptionCommand> for Command {
    fn from(command: SubscriptionCommand) -> Self {
        Command::Partition(PartitionCommand::Subscription(command))
    }
}

impl From<OriginCommand> for PartitionCommand {
    fn from(command: OriginCommand) -> Self {
        PartitionCommand::Origin(command)
    }
}

impl From<SharingCommand> for PartitionCommand {
    fn from(command: SharingCommand) -> Self {
        PartitionCommand::Sharing(command)
    }
}

/// The prefix of a partition's command.
fn partition_prefix(kind: u8) -> [u8; PREFIX_BYTES] {
    [FORMAT_VERSION, MACHINE_PARTITION, kind]
}

/// The prefix of a control command.
fn control_prefix(kind: u8) -> [u8; PREFIX_BYTES] {
    [FORMAT_VERSION, MACHINE_CONTROL, kind]
}

/// A failure to decode a command. Not retryable: the replica must stop before this entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The entry is too short, or has trailing bytes.
    #[error("the entry is truncated or has trailing bytes")]
    Truncated,
    /// Written by a newer build.
    #[error("command format {0} is not supported by this build")]
    Version(u8),
    /// The machine byte names neither a partition nor the control group.
    #[error("state machine {0} is not supported by this build")]
    Machine(u8),
    /// A command of a newer feature level.
    #[error("command kind {kind} is not supported by this build")]
    Kind {
        /// The kind byte.
        kind: u8,
    },
    /// The fields contradict each other.
    #[error("malformed command: {0}")]
    Malformed(&'static str),
    /// The entry is a command, but holds no batches: neither an append nor an ingest nor a relocation.
    #[error("the entry holds no batches")]
    NotAppend,
    /// The entry holds fewer batches.
    #[error("batch {position} was requested, but the entry holds only {count} batches")]
    Position {
        /// The requested position, from 0.
        position: u32,
        /// The number of batches in the entry.
        count: u32,
    },
}

impl From<OutOfBytes> for CommandError {
    fn from(OutOfBytes: OutOfBytes) -> Self {
        CommandError::Truncated
    }
}

#[cfg(test)]
mod origin_tests;
#[cfg(test)]
mod subscription_tests;
#[cfg(test)]
mod tests;
