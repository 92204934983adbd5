//! Implements [`Audit`] over the partitions of this node.

use async_trait::async_trait;
use meridian_api::{Audit, OriginsError, Scrubbed};
use meridian_geo_protocol::audit::{AskHeads, Heads};
use meridian_model::{GroupId, LogId, OffsetRange};

use super::reading::ReadRetries;
use super::{heads, scrub};
use crate::Replicas;

#[async_trait]
impl Audit for Replicas {
    async fn heads(&self, group: GroupId, log: LogId, ask: AskHeads) -> Result<Heads, OriginsError> {
        let group = self.replica(group)?;
        let mut attempts = ReadRetries::begin(&group, log)?;
        loop {
            let done = heads::heads(&group, log, ask).await;
            if !attempts.overtaken(&done)? {
                return done;
            }
        }
    }

    async fn scrub(
        &self,
        group: GroupId,
        log: LogId,
        range: OffsetRange,
        bytes: usize,
    ) -> Result<Scrubbed, OriginsError> {
        let group = self.replica(group)?;
        let mut attempts = ReadRetries::begin(&group, log)?;
        loop {
            let done = scrub::scrub(&group, log, range, bytes).await;
            if !attempts.overtaken(&done)? {
                return done;
            }
        }
    }
}
