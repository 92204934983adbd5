//! Reads a partition's own log, or one that it relays, for sending to another region.

use meridian_api::{OriginRefusal, OriginsError, ReadError, ReadOrigin};
use meridian_geo_protocol::shipper::Reading;
use meridian_machine::shipping::{ShipRequest, ShippingError};
use meridian_model::{LogId, Offset};
use meridian_raft::Group;

use super::{own, relayed};
use crate::{AsPartition, Partition};

/// The maximum number of attempts of a read that retention keeps overtaking.
const ATTEMPTS_MAX: usize = 16;

pub(super) fn asked(read: ReadOrigin) -> ShipRequest {
    ShipRequest { session: read.session, from: read.from, expired_before: read.expired_before }
}

pub(super) fn damaged(why: impl std::fmt::Display) -> OriginsError {
    OriginsError::Disk(why.to_string())
}

pub(super) fn of_rows(error: ShippingError) -> OriginsError {
    damaged(error)
}

pub(super) fn of_read(error: ReadError) -> OriginsError {
    match error {
        ReadError::Unavailable(why) => OriginsError::Unavailable(why),
        other => damaged(other),
    }
}

/// Pieces of a log from an offset on.
pub(super) async fn read(group: &Group, log: LogId, read: ReadOrigin) -> Result<Reading, OriginsError> {
    let mut attempts = ReadRetries::begin(group, log)?;
    loop {
        let done = match group.partition().own_log(log)? {
            Some(own) => own::read(group, own, read).await,
            None => relayed::read(group, log, read).await,
        };
        if !attempts.overtaken(&done)? {
            return done;
        }
    }
}

impl Partition<'_> {
    /// The local offset of the first batch of origin log `log` that ends after its offset `beyond`. Retention must
    /// keep it for a region that has the log up to `beyond`. `None` if there is no such batch yet. Cancel safe.
    pub async fn first_beyond(&self, log: LogId, beyond: Offset) -> Result<Option<Offset>, OriginsError> {
        let mut attempts = ReadRetries::begin(self, log)?;
        loop {
            let done = relayed::here(self, log, beyond).await;
            if !attempts.overtaken(&done)? {
                return done;
            }
        }
    }
}

/// Retries a read that failed while retention trimmed the log, in which case missing data is not damage.
pub(super) struct ReadRetries<'a> {
    group: &'a Group,
    log: LogId,
    /// The log's start when the current attempt began.
    start: (Offset, Offset),
    left: usize,
}

impl<'a> ReadRetries<'a> {
    pub(super) fn begin(group: &'a Group, log: LogId) -> Result<Self, OriginsError> {
        group.view().readable().map_err(of_read)?;
        Ok(Self { group, log, start: start(group, log)?, left: ATTEMPTS_MAX })
    }

    /// Whether to try again.
    pub(super) fn overtaken<R>(&mut self, done: &Result<R, OriginsError>) -> Result<bool, OriginsError> {
        if !matches!(done, Err(OriginsError::Disk(_))) {
            return Ok(false);
        }
        let now = start(self.group, self.log)?;
        if std::mem::replace(&mut self.start, now) == now {
            return Ok(false);
        }
        self.left -= 1;
        match self.left {
            0 => Err(OriginsError::Unavailable(
                "retention trimmed the log during every attempt to read it".into(),
            )),
            _ => Ok(true),
        }
    }
}

/// The first retained offset of a log, and that of the partition.
fn start(group: &Group, log: LogId) -> Result<(Offset, Offset), OriginsError> {
    group.partition().origins(|machine| match machine.own_log(log) {
        Some(own) => Ok((own.start, machine.start())),
        None => {
            let view = machine.origin(log).ok_or(OriginRefusal::Unknown)?;
            Ok((view.start, machine.start()))
        }
    })
}
