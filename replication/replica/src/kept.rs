//! Reads the messages that subscriptions still need, including relocated batches below the log's start.

use meridian_api::{ReadError, StoredBatch};
use meridian_machine::command::append_batch_at;
use meridian_machine::partition::Relocated;
use meridian_model::Offset;

use crate::Partition;

impl Partition<'_> {
    /// Like [`meridian_raft::GroupView::read`], but below the log's start it returns the relocated batches, which may
    /// have gaps, and then the start of the log. If the first batch begins after `from`, nothing in between is
    /// retained.
    pub async fn read_kept(&self, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        loop {
            let start = self.view().readable()?.start;
            let relocated = self.relocated(from, start, bytes);
            let read = match relocated.is_empty() {
                true => self.view().read(from.max(self.view().first_readable(start)), bytes).await,
                false => self.read_relocated(&relocated).await,
            };
            // Retention may have moved the batches during the read.
            let moved =
                self.view().readable()?.start > start || self.relocated(from, start, bytes) != relocated;
            match read {
                Err(_) if moved => {}
                read => return read,
            }
        }
    }

    /// The retained or relocated batch that holds `offset`. `None` if it was removed.
    pub async fn kept(&self, offset: Offset) -> Result<Option<StoredBatch>, ReadError> {
        let read = self.read_kept(offset, 1).await?;
        let holds =
            |batch: &StoredBatch| batch.base <= offset && offset < batch.base.plus(batch.count.into());
        Ok(read.into_iter().next().filter(holds))
    }

    fn relocated(&self, from: Offset, start: Offset, bytes: usize) -> Vec<Relocated> {
        if from >= start {
            return Vec::new();
        }
        let lost = self.view().lost_entries();
        let found = self.view().partition(|machine| {
            let mut total = 0;
            let below = machine.relocated_from(from).take_while(|batch| batch.base < start);
            let fits = below.filter(|batch| !lost.contains(&batch.index)).take_while(|batch| {
                let fits = total == 0 || total + batch.bytes as usize <= bytes;
                total += batch.bytes as usize;
                fits
            });
            fits.copied().collect()
        });
        found.unwrap_or_default()
    }

    async fn read_relocated(&self, relocated: &[Relocated]) -> Result<Vec<StoredBatch>, ReadError> {
        let mut batches = Vec::with_capacity(relocated.len());
        for batch in relocated {
            let Some(command) = self.view().command_at(batch.index).await? else {
                return Err(self.view().damaged("the log entry of a relocated batch is missing"));
            };
            let bytes = append_batch_at(&command, batch.position);
            let bytes = bytes
                .map_err(|_| self.view().damaged("the log entry of a relocated batch does not hold it"))?;
            let (base, count, appended_at) = (batch.base, batch.count, batch.appended_at);
            batches.push(StoredBatch { base, count, appended_at, bytes });
        }
        Ok(batches)
    }
}
