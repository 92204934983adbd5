//! Reading what subscriptions still wait for, wherever it stands: also below the log's start, where a trim left it
//! further up.

use meridian_commitlog::{ReadError, StoredBatch};
use meridian_machine::command::append_batch_at;
use meridian_machine::partition::Relocated;
use meridian_model::Offset;

use crate::types::Payload;
use crate::view::GroupView;

impl GroupView {
    /// As [`GroupView::read`]; below the log's start the batches that stand further up, with holes between them, and
    /// then what the log begins with. The first one may begin behind `from`: then nothing is kept of what is between.
    pub async fn read_kept(&self, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        loop {
            let start = self.readable()?.start;
            let further_up = self.further_up(from, start, bytes);
            let read = match further_up.is_empty() {
                true => self.read(from.max(self.first_readable(start)), bytes).await,
                false => self.read_again(&further_up).await,
            };
            // Retention may have been faster: then it stands elsewhere by now.
            let moved = self.readable()?.start > start || self.further_up(from, start, bytes) != further_up;
            match read {
                Err(_) if moved => {}
                read => return read,
            }
        }
    }

    /// The batch that holds a message that a subscription waits for. `None`: it is gone.
    pub async fn kept(&self, offset: Offset) -> Result<Option<StoredBatch>, ReadError> {
        let read = self.read_kept(offset, 1).await?;
        let holds =
            |batch: &StoredBatch| batch.base <= offset && offset < batch.base.plus(batch.count.into());
        Ok(read.into_iter().next().filter(holds))
    }

    fn further_up(&self, from: Offset, start: Offset, bytes: usize) -> Vec<Relocated> {
        if from >= start {
            return Vec::new();
        }
        let lost = self.gap().filter(|gap| gap.lost.is_some()).map_or(0..0, |gap| gap.entries);
        let found = self.partition(|machine| {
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

    async fn read_again(&self, further_up: &[Relocated]) -> Result<Vec<StoredBatch>, ReadError> {
        let mut batches = Vec::with_capacity(further_up.len());
        for batch in further_up {
            let entries = self.log().read(batch.index, batch.index + 1, usize::MAX).await;
            let entries = entries.map_err(|error| ReadError::Disk(error.to_string()))?;
            let entry = entries.first().map(|entry| &entry.payload);
            let Some(Payload::Normal(command)) = entry else {
                return Err(self.damaged("a batch that was carried up the log is not there"));
            };
            let bytes = append_batch_at(&command.0, batch.position);
            let bytes = bytes.map_err(|_| self.damaged("a batch that was carried up is another"))?;
            let (base, count, appended_at) = (batch.base, batch.count, batch.appended_at);
            batches.push(StoredBatch { base, count, appended_at, bytes });
        }
        Ok(batches)
    }
}
