//! Admission control: rejects invalid batches and sheds load before anything is proposed.

use std::sync::Arc;

use bytes::Bytes;
use meridian_model::{Batch, BatchError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// An admitted batch. It holds a permit for its size from the node's in-flight budget until it is dropped.
#[derive(Debug)]
pub struct Admitted {
    batch: Batch,
    permit: OwnedSemaphorePermit,
}

impl Admitted {
    /// The verified batch.
    pub fn batch(&self) -> &Batch {
        &self.batch
    }

    /// The batch, and the permit to hold until the append completes.
    pub fn into_parts(self) -> (Batch, OwnedSemaphorePermit) {
        (self.batch, self.permit)
    }
}

/// Why a batch was not admitted. Nothing of it was stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The batch is malformed, fails its checksum or has an undeliverable message.
    #[error("invalid batch: {0}")]
    Corrupt(#[from] BatchError),
    /// The node's in-flight budget is exhausted, or its disk is too far behind.
    #[error("this node is overloaded: too many bytes are in flight or waiting for the disk; try again")]
    Busy,
}

/// Reports the node's storage load.
pub trait Health: Send + Sync + 'static {
    /// Bytes that wait to be written to disk.
    fn backlog_bytes(&self) -> u64;
}

/// The admission control of one node.
pub struct Admission {
    bytes: Arc<Semaphore>,
    health: Arc<dyn Health>,
    backlog_bytes_max: u64,
}

impl Admission {
    /// Admits up to `inflight_bytes` at a time, and nothing while the disk backlog exceeds `backlog_bytes_max`.
    pub fn new(inflight_bytes: usize, backlog_bytes_max: u64, health: Arc<dyn Health>) -> Self {
        Self { bytes: Arc::new(Semaphore::new(inflight_bytes)), health, backlog_bytes_max }
    }

    /// Reserves the batch's size from the budget and verifies the batch. This is the only way to get an
    /// [`Admitted`].
    pub fn admit(&self, bytes: Bytes) -> Result<Admitted, Refused> {
        if self.health.backlog_bytes() > self.backlog_bytes_max {
            return Err(Refused::Busy);
        }
        let permit = u32::try_from(bytes.len()).map_err(|_| Refused::Busy)?;
        let permit = Arc::clone(&self.bytes).try_acquire_many_owned(permit).map_err(|_| Refused::Busy)?;
        let batch = Batch::verify(bytes)?;
        batch.check_deliverable()?;
        Ok(Admitted { batch, permit })
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{BatchBuilder, Codec, Message};

    use super::*;

    struct Disk(u64);

    impl Health for Disk {
        fn backlog_bytes(&self) -> u64 {
            self.0
        }
    }

    fn batch() -> Bytes {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new("hello"));
        builder.build().expect("a batch").into_bytes()
    }

    #[test]
    fn permit_is_released_on_drop() {
        let admission = Admission::new(batch().len(), 10, Arc::new(Disk(0)));
        let first = admission.admit(batch()).expect("admitted");
        assert_eq!(admission.admit(batch()).err(), Some(Refused::Busy));
        drop(first);
        assert!(admission.admit(batch()).is_ok());
    }

    #[test]
    fn corrupt_batch_is_refused_and_holds_no_permit() {
        let admission = Admission::new(batch().len(), 10, Arc::new(Disk(0)));
        let mut damaged = batch().to_vec();
        *damaged.last_mut().expect("bytes") ^= 1;
        assert!(matches!(admission.admit(damaged.into()), Err(Refused::Corrupt(BatchError::PayloadCrc))));
        assert!(admission.admit(batch()).is_ok());
    }

    #[test]
    fn disk_backlog_closes_admission() {
        let admission = Admission::new(1 << 20, 10, Arc::new(Disk(11)));
        assert_eq!(admission.admit(batch()).err(), Some(Refused::Busy));
    }
}
