//! Causal tokens: records how much of each region's log a partition holds, and waits until it holds that much.

use std::time::Duration;

use meridian_api::{OriginRefusal, Origins, OriginsError, ReadCommitted};
use meridian_cluster::failures::{of_origins, of_read};
use meridian_machine::partition::OwnLog;
use meridian_model::{GroupId, LogId, Offset, Region, TopicName};
use meridian_proto::v1::{
    AwaitCausalTokenResponse, CausalMark, CausalToken, ErrorReason, Failure, GetCausalTokenResponse,
};
use prost::Message;
use tokio::time::Instant;

use super::RegionsHandler;
use crate::services::errors::partition_moved;

/// How long a quorum may take to confirm the leader.
const CONFIRM_MAX: Duration = Duration::from_secs(3);
/// Interval for checking again while no entry is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl RegionsHandler {
    /// The token of a partition that this node leads, confirmed by a quorum. It covers local logs and those of other
    /// regions.
    pub(super) async fn partition_token(
        &self,
        partition: u32,
        group: GroupId,
    ) -> Result<GetCausalTokenResponse, Failure> {
        self.confirm(group).await?;
        let region =
            self.routing.control.with_state(|machine| machine.region().map(ToString::to_string)).flatten();
        let region = region.unwrap_or_default();
        let mark = |log: LogId, origin: String, end: Offset| CausalMark {
            partition,
            log_id: log.0.to_vec().into(),
            origin,
            end: end.0,
        };
        let own = self.own_logs(group)?.into_iter();
        let mut marks: Vec<CausalMark> = own.map(|own| mark(own.log, region.clone(), own.end)).collect();
        let others = match self.registry.origins(group) {
            Err(OriginsError::Refused(OriginRefusal::NoRegion)) => Vec::new(),
            others => others.map_err(|error| of_origins(&error))?,
        };
        marks.extend(others.into_iter().map(|origin| {
            let coverage = origin.coverage;
            mark(origin.log, coverage.origin.to_string(), coverage.watermark)
        }));
        Ok(GetCausalTokenResponse { token: CausalToken { marks }.encode_to_vec().into() })
    }

    /// Waits until a partition that this node leads holds everything that `token` covers.
    pub(super) async fn await_token(
        &self,
        topic: &TopicName,
        group: GroupId,
        token: &CausalToken,
        until: Instant,
    ) -> Result<AwaitCausalTokenResponse, Failure> {
        let gone = || partition_moved(&self.routing, group);
        let replica = self.registry.get(group).ok_or_else(gone)?;
        self.confirm(group).await?;
        let mut applied = replica.view().watch();
        loop {
            applied.mark_unchanged();
            let mut missing = 0;
            for mark in &token.marks {
                let lacks = mark.end.saturating_sub(self.held(topic, group, mark)?.0);
                if lacks > 0 {
                    self.check_not_lost(&mark.origin)?;
                }
                missing += lacks;
            }
            if missing == 0 || Instant::now() >= until {
                return Ok(AwaitCausalTokenResponse { reached: missing == 0, missing_messages: missing });
            }
            if !replica.is_leader() {
                return Err(gone());
            }
            let look = tokio::time::sleep_until(until.min(Instant::now() + POLL_INTERVAL));
            tokio::select! {
                _ = applied.changed() => {}
                () = look => {}
            }
        }
    }

    /// The logs of messages published in this region, according to the local replica.
    fn own_logs(&self, group: GroupId) -> Result<Vec<OwnLog>, Failure> {
        // This fails while the replica is catching up.
        self.registry.bounds(group).map_err(|error| of_read(&error))?;
        let group = self.registry.get(group);
        let logs = group.and_then(|group| group.view().partition(|machine| machine.own_logs().collect()));
        Ok(logs.unwrap_or_default())
    }

    /// The offset, exclusive, up to which this region holds the mark's log. Fails if the mark can never be reached.
    fn held(&self, topic: &TopicName, group: GroupId, mark: &CausalMark) -> Result<Offset, Failure> {
        let log = LogId(
            mark.log_id[..]
                .try_into()
                .map_err(|_| Failure::invalid("token", "a log id must be 16 bytes long"))?,
        );
        if let Some(own) = self.own_logs(group)?.into_iter().find(|own| own.log == log) {
            return match own.sealed && mark.end > own.end.0 {
                true => Err(Failure::new(
                    ErrorReason::NotFound,
                    format!("the token covers messages of topic {topic} that this region has abandoned"),
                )),
                false => Ok(own.end),
            };
        }
        match self.registry.origin(group, log) {
            Ok(origin) => Ok(origin.coverage.watermark),
            Err(OriginsError::Refused(OriginRefusal::Unknown | OriginRefusal::NoRegion)) => {
                self.check_replicated(topic, &mark.origin).map(|()| Offset(0))
            }
            Err(error) => Err(of_origins(&error)),
        }
    }

    /// Fails if `origin` is marked as lost: its remaining messages arrive only if it returns, so they are not waited
    /// for.
    fn check_not_lost(&self, origin: &str) -> Result<(), Failure> {
        let since =
            |region: Region| self.routing.control.with_state(|machine| machine.lost_since(&region)).flatten();
        match Region::parse(origin).and_then(since) {
            None => Ok(()),
            Some(_) => {
                let why = format!(
                    "region {origin} is marked as lost, and the token covers messages that have not arrived from it"
                );
                Err(Failure::new(ErrorReason::RegionLost, why).with("region", origin))
            }
        }
    }

    /// Fails unless the topic's messages from `origin` are replicated to this region.
    fn check_replicated(&self, topic: &TopicName, origin: &str) -> Result<(), Failure> {
        let comes = self.routing.control.with_state(|machine| {
            let (here, origin) = (machine.region()?, Region::parse(origin)?);
            let configured = machine.namespace_regions(topic.tenant(), topic.namespace())?;
            (configured.regions.contains(&origin) && machine.upstream(&origin, here).is_some()).then_some(())
        });
        comes.flatten().ok_or_else(|| {
            let why = format!("topic {topic} is not replicated from region {origin:?} to this region");
            Failure::new(ErrorReason::RegionNotReplicated, why).with("region", origin)
        })
    }

    async fn confirm(&self, group: GroupId) -> Result<(), Failure> {
        let gone = || partition_moved(&self.routing, group);
        let group = self.registry.get(group).ok_or_else(gone)?;
        let confirmed = group.linearizable(CONFIRM_MAX).await;
        confirmed.map(drop).map_err(|error| Failure::new(ErrorReason::Unavailable, error.to_string()))
    }
}
