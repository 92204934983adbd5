//! Producer settings and their validation.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_model::{Codec, Region, limits};

use crate::Error;

/// The settings of one producer.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) name: Option<String>,
    pub(super) codec: Codec,
    pub(super) batch_bytes_max: usize,
    pub(super) batch_messages_max: u32,
    pub(super) linger: Duration,
    pub(super) in_flight_max: usize,
    /// `None` selects the default of [`buffer_bytes`].
    pub(super) buffer_bytes_max: Option<usize>,
    pub(super) delivery_timeout: Duration,
    /// Empty means all regions of the namespace.
    pub(super) regions: BTreeSet<Region>,
}

/// The limits of a batch that are in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchLimits {
    /// Bytes before compression.
    pub(super) bytes: usize,
    pub(super) messages: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: None,
            codec: Codec::Lz4,
            batch_bytes_max: 512 * 1024,
            batch_messages_max: 8_192,
            linger: Duration::ZERO,
            in_flight_max: 16,
            buffer_bytes_max: None,
            delivery_timeout: Duration::from_secs(120),
            regions: BTreeSet::new(),
        }
    }
}

impl Settings {
    /// Rejects settings that the cluster would reject anyway.
    pub(super) fn check(&self) -> Result<(), Error> {
        if let Some(name) = &self.name {
            meridian_model::name::check("producer", name)
                .map_err(|error| Error::invalid("producer", error))?;
        }
        within("batch_bytes_max", self.batch_bytes_max, limits::BATCH_BYTES_MAX)?;
        within("batch_messages_max", self.batch_messages_max as usize, limits::BATCH_MESSAGES_MAX as usize)?;
        within("in_flight_max", self.in_flight_max, limits::PRODUCER_INFLIGHT_BATCHES_MAX)?;
        if let Some(bytes) = self.buffer_bytes_max {
            within("buffer_bytes_max", bytes, u32::MAX as usize)?;
        }
        if self.regions.len() > limits::REGIONS_MAX {
            let most = limits::REGIONS_MAX;
            return Err(Error::invalid(
                "regions",
                format!("{} regions exceed the limit of {most}", self.regions.len()),
            ));
        }
        if self.delivery_timeout.is_zero() {
            return Err(Error::invalid("delivery_timeout", "must be greater than zero"));
        }
        Ok(())
    }
}

/// The default buffer size. All partitions share the buffer, and a Raft round costs about the same however small the
/// batch, so each partition gets room for a quarter of a full batch.
pub(super) fn buffer_bytes(partitions: u32) -> usize {
    const PARTITION_BYTES: usize = 128 * 1024;
    const BUFFER_BYTES: (usize, usize) = (32 * 1024 * 1024, 128 * 1024 * 1024);
    (partitions as usize).saturating_mul(PARTITION_BYTES).clamp(BUFFER_BYTES.0, BUFFER_BYTES.1)
}

fn within(field: &'static str, value: usize, max: usize) -> Result<(), Error> {
    match (1..=max).contains(&value) {
        true => Ok(()),
        false => Err(Error::invalid(field, format!("{value} is not between 1 and {max}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_buffer_scales_with_partitions() {
        const MIB: usize = 1024 * 1024;
        let buffers = [0, 6, 256, 512, 1_024, u32::MAX].map(buffer_bytes);
        assert_eq!(buffers, [32 * MIB, 32 * MIB, 32 * MIB, 64 * MIB, 128 * MIB, 128 * MIB]);
    }
}
