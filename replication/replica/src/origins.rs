//! Implements [`Origins`] over the partitions of this node.

mod audit;
mod heads;
mod own;
mod reading;
mod relayed;
mod rows;
mod scrub;

use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use meridian_api::{
    IngestTicket, Ingested, Origin, OriginRefusal, OriginRoute, Origins, OriginsError, ReadOrigin,
};
use meridian_geo_protocol::shipper::Reading;
use meridian_geo_protocol::{RouteEpoch, Verified};
use meridian_machine::Command;
use meridian_machine::command::{OriginCommand, PartitionCommand};
use meridian_machine::partition::{
    IngestOutcome, IngestRefusal, OriginView, OwnLog, PartitionMachine, PartitionReply,
};
use meridian_model::limits::GEO_FRAME_BYTES_MAX;
use meridian_model::{GroupId, LogId, Region, UnixMs};
use meridian_raft::{Group, Reply};

use crate::{AsPartition, Partition, Replicas};

/// How long a command or a linearizable read waits for a quorum.
const COMMAND_MAX: Duration = Duration::from_secs(10);

fn origin_of(view: &OriginView<'_>) -> Origin {
    Origin { log: view.log, coverage: view.coverage.clone(), start: view.start }
}

fn frame_refused(refusal: IngestRefusal) -> OriginRefusal {
    match refusal {
        IngestRefusal::Sealed => OriginRefusal::Sealed,
        IngestRefusal::Chain { at } => OriginRefusal::Chain { at },
        IngestRefusal::Protocol(refused) => OriginRefusal::Frame(refused),
    }
}

fn refused(refusal: OriginRefusal) -> OriginsError {
    match refusal {
        // Only `SetRegions` is refused like this, and `Origins` never proposes it.
        OriginRefusal::StaleControl { .. }
        | OriginRefusal::OtherRegion
        | OriginRefusal::TooManyRegions
        | OriginRefusal::TooManyStamps => {
            OriginsError::Indeterminate(format!("unexpected refusal from the state machine: {refusal}"))
        }
        refusal => refusal.into(),
    }
}

fn unexpected(reply: &PartitionReply) -> OriginsError {
    OriginsError::Indeterminate(format!("unexpected reply from the state machine: {reply:?}"))
}

impl Partition<'_> {
    fn origins<R>(
        &self,
        look: impl FnOnce(&PartitionMachine) -> Result<R, OriginsError>,
    ) -> Result<R, OriginsError> {
        let seen = self.view().partition(look);
        seen.unwrap_or_else(|| Err(OriginsError::Unavailable("the group is not a partition".into())))
    }

    /// The partition's own log with this id. `None` for any other log.
    fn own_log(&self, log: LogId) -> Result<Option<OwnLog>, OriginsError> {
        self.origins(|machine| Ok(machine.own_log(log)))
    }

    fn origin(&self, log: LogId) -> Result<Origin, OriginsError> {
        self.origins(|machine| {
            machine.origin(log).map(|view| origin_of(&view)).ok_or(OriginRefusal::Unknown.into())
        })
    }

    async fn command_origin(
        &self,
        command: impl FnOnce(UnixMs) -> OriginCommand,
    ) -> Result<PartitionReply, OriginsError> {
        let command = Command::Partition(PartitionCommand::Origin(command(self.stamp())));
        match self.propose(&command, COMMAND_MAX).await? {
            (_, Reply::Partition(PartitionReply::OriginRefused(refusal))) => Err(refused(refusal)),
            (_, Reply::Partition(reply)) => Ok(reply),
            (_, other) => {
                Err(OriginsError::Indeterminate(format!("unexpected reply from the state machine: {other}")))
            }
        }
    }

    /// Refuses a frame that must not reach the log or is certain to be refused. A refusal is confirmed with a
    /// linearizable read, so that a new leader that has not applied everything yet does not turn a link away.
    async fn admit(&self, upstream: &Region, frame: &Verified) -> Result<(), OriginsError> {
        let judge = || {
            self.origins(|machine| {
                let admitted = machine.admit(upstream, frame.frame(), GEO_FRAME_BYTES_MAX);
                admitted.map_err(|refusal| frame_refused(refusal).into())
            })
        };
        match judge() {
            Err(OriginsError::Refused(_)) => {
                self.linearizable(COMMAND_MAX).await?;
                judge()
            }
            judged => judged,
        }
    }
}

impl Replicas {
    fn replica(&self, group: GroupId) -> Result<std::sync::Arc<Group>, OriginsError> {
        let absent = || OriginsError::Unavailable(format!("{group} has no replica on this node"));
        self.get(group).ok_or_else(absent)
    }
}

#[async_trait]
impl Origins for Replicas {
    fn origin(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError> {
        self.replica(group)?.partition().origin(log)
    }

    fn origins(&self, group: GroupId) -> Result<Vec<Origin>, OriginsError> {
        self.replica(group)?
            .partition()
            .origins(|machine| Ok(machine.origins().map(|view| origin_of(&view)).collect()))
    }

    async fn watermark(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError> {
        let group = self.led(group)?;
        group.linearizable(COMMAND_MAX).await?;
        let origin = group.partition().origin(log)?;
        match origin.coverage.closed {
            true => Err(OriginRefusal::Unknown.into()),
            false => Ok(origin),
        }
    }

    async fn open(&self, group: GroupId, opening: OriginRoute) -> Result<Origin, OriginsError> {
        let (group, OriginRoute { log, origin, upstream, epoch }) = (self.led(group)?, opening);
        let open = |stamp| OriginCommand::OpenOrigin { stamp, log, origin, upstream, epoch };
        match group.partition().command_origin(open).await? {
            PartitionReply::OriginOpened { .. } => group.partition().origin(log),
            other => Err(unexpected(&other)),
        }
    }

    async fn reroute(
        &self,
        group: GroupId,
        log: LogId,
        upstream: Region,
        epoch: RouteEpoch,
    ) -> Result<Origin, OriginsError> {
        let group = self.led(group)?;
        let reroute = |stamp| OriginCommand::Reroute { stamp, log, upstream, epoch };
        match group.partition().command_origin(reroute).await? {
            PartitionReply::OriginOpened { .. } => group.partition().origin(log),
            other => Err(unexpected(&other)),
        }
    }

    async fn close(&self, group: GroupId, log: LogId, epoch: RouteEpoch) -> Result<(), OriginsError> {
        let group = self.led(group)?;
        match group
            .partition()
            .command_origin(|stamp| OriginCommand::CloseOrigin { stamp, log, epoch })
            .await?
        {
            PartitionReply::OriginClosed => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn ingest(
        &self,
        group: GroupId,
        upstream: Region,
        frame: Verified,
    ) -> Result<IngestTicket, OriginsError> {
        let group = self.led(group)?;
        group.partition().admit(&upstream, &frame).await?;
        let outcome = group.frames().push(upstream, frame).await?;
        let ticket = async move {
            match outcome.await {
                Ok(Ok(IngestOutcome::Stored { watermark, head, .. })) => {
                    Ok(Ingested { watermark, head, known: false })
                }
                Ok(Ok(IngestOutcome::Known { watermark, head })) => {
                    Ok(Ingested { watermark, head, known: true })
                }
                Ok(Ok(IngestOutcome::Refused(refusal))) => Err(frame_refused(refusal).into()),
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(OriginsError::Indeterminate("the group stopped".into())),
            }
        };
        Ok(ticket.boxed())
    }

    async fn read_origin(
        &self,
        group: GroupId,
        log: LogId,
        read: ReadOrigin,
    ) -> Result<Reading, OriginsError> {
        reading::read(&*self.replica(group)?, log, read).await
    }
}
