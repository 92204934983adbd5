//! Operations for a leader that maintains subscriptions: commands, start positions, and the rows of delayed batches.

use std::time::Duration;

use meridian_api::ReadError;
use meridian_machine::command::{StartAt, SubscriptionCommand};
use meridian_machine::partition::{DelayedBatch, PartitionMachine, PartitionReply};
use meridian_machine::{Command, Table};
use meridian_model::{Offset, UnixMs};
use meridian_raft::{ProposeError, Reply};
use meridian_storage::Family;
use meridian_storage::engine::{KeyValue, Range};
use meridian_storage::keys::state;

use crate::Partition;

/// Bytes of rows in one read.
const READ_BYTES: usize = 1024 * 1024;

impl Partition<'_> {
    /// Proposes a subscription command and waits until it is applied here. For a shared subscription the entry also
    /// carries the acks for other regions. A refusal is returned as a reply. If the future is dropped, the command
    /// may still take effect.
    pub async fn propose_subscription(
        &self,
        command: SubscriptionCommand,
        timeout: Duration,
    ) -> Result<PartitionReply, ProposeError> {
        match self.propose(&Command::from(self.with_ack_sets(command).await?), timeout).await? {
            // The caller sees the seek of a shared subscription as an ordinary seek.
            (_, Reply::Partition(PartitionReply::EpochBegun { seek_epoch, floor, .. })) => {
                Ok(PartitionReply::Sought { seek_epoch, floor })
            }
            (_, Reply::Partition(reply)) => Ok(reply),
            (_, other) => {
                Err(ProposeError::Indeterminate(format!("unexpected reply from the state machine: {other}")))
            }
        }
    }

    /// A start position at `offset`, with the number of delayed messages below it. Whether the offset is within the
    /// log is decided when the command is applied.
    pub async fn start_at(&self, offset: Offset) -> Result<StartAt, ReadError> {
        let delayed_before = self.delayed_before(offset).await?;
        Ok(StartAt::Offset { offset, delayed_before })
    }

    /// A start position at the first message appended at or after `time`, or at the end of the log if there is none.
    pub async fn start_at_time(&self, time: UnixMs) -> Result<StartAt, ReadError> {
        self.start_at(self.view().offset_at(time).await?).await
    }

    /// Delayed messages below an offset since the log began.
    async fn delayed_before(&self, offset: Offset) -> Result<u64, ReadError> {
        let counted = || self.view().partition(|machine| machine.delayed_messages()).unwrap_or(0);
        // Count first. A batch stored meanwhile then has a row at or beyond the offset, whose rank is used instead.
        let all = counted();
        if all == 0 {
            return Ok(0);
        }
        self.view().written().await?;
        // Below the log's start only relocated batches have rows, and the rows between them are gone.
        let start = self.view().applied().start.min(offset);
        let (before, beyond) =
            (self.delayed_rows(start, offset), self.delayed_rows(offset, Offset(u64::MAX)));
        let found = self.disk().read(move |engine| {
            let last = engine.last(Family::State, &before)?;
            Ok((last, engine.scan(Family::State, &beyond, 1, READ_BYTES)?))
        });
        let (last, next) = found.await.map_err(|error| ReadError::Disk(error.to_string()))?;
        if let Some(row) = last {
            let (batch, rank) = decode(&row)?;
            return Ok(rank + u64::from(batch.count).min(offset.0 - batch.first.offset.0));
        }
        // No row is left below the offset: any delayed messages there were trimmed and their rows swept.
        next.first().map_or(Ok(all), |row| decode(row).map(|(_, rank)| rank))
    }

    /// Up to `batches_max` delayed batches whose first message is in `from..to`, in offset order. No batch is missed
    /// that was stored before the call and is not below the log's start.
    pub async fn delayed_batches(
        &self,
        from: Offset,
        to: Offset,
        batches_max: usize,
    ) -> Result<Vec<DelayedBatch>, ReadError> {
        self.view().written().await?;
        self.delayed_on_disk(from, to, batches_max).await
    }

    /// Up to `batches_max` trimmed delayed batches whose rows remain. Some may have been swept since.
    pub async fn delayed_left_behind(&self, batches_max: usize) -> Result<Vec<DelayedBatch>, ReadError> {
        let (mut from, start) = (Offset(0), self.view().applied().start);
        loop {
            // Relocated batches keep their rows. Their number is limited, so the loop ends.
            let mut found = self.delayed_on_disk(from, start, batches_max).await?;
            let Some(last) = found.last() else { return Ok(found) };
            from = last.first.offset.plus(1);
            let gone =
                |machine: &PartitionMachine, batch: &DelayedBatch| !machine.is_relocated(batch.first.offset);
            self.view().partition(|machine| found.retain(|batch| gone(machine, batch)));
            if !found.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn delayed_on_disk(
        &self,
        from: Offset,
        to: Offset,
        batches_max: usize,
    ) -> Result<Vec<DelayedBatch>, ReadError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let range = self.delayed_rows(from, to);
        let found =
            self.disk().read(move |engine| engine.scan(Family::State, &range, batches_max, READ_BYTES));
        let found = found.await.map_err(|error| ReadError::Disk(error.to_string()))?;
        found.iter().map(|row| decode(row).map(|(batch, _)| batch)).collect()
    }

    fn delayed_rows(&self, from: Offset, to: Offset) -> Range {
        let key = |offset: Offset| state::encode(self.id(), Table::DelayedByOffset, &offset.0.to_be_bytes());
        Range { from: key(from), to: key(to) }
    }
}

fn decode((key, value): &KeyValue) -> Result<(DelayedBatch, u64), ReadError> {
    let damaged = || ReadError::Disk("a row of a delayed batch is malformed".into());
    let (_, _, key) = state::decode(key).map_err(|_| damaged())?;
    DelayedBatch::by_offset(key, value).map_err(|_| damaged())
}
