//! Fetches the entries of a gap from peers, or gives their messages up.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_api::ReadError;
use meridian_model::{Head, OffsetRange};
use tokio::time::Instant;

use super::{Gap, LostMessages};
use crate::group::Group;
use crate::transport::fetch_entry;
use crate::types::{Entry, LogId, term_of};

/// How long readers wait for a peer that is down or too old to be asked, before they are told to skip the gap.
const SILENT_PEER_WAIT_MAX: Duration = Duration::from_secs(300);
/// How often peers are asked after the messages were given up.
const ASK_AGAIN_EVERY: Duration = Duration::from_secs(30);

/// The other replicas' answers about one entry.
enum Answers {
    Found(Entry),
    /// All of them lack it.
    Nowhere,
    /// None that answered has it, and not all have answered.
    Unknown,
}

impl Group {
    /// One attempt to close the gap at the start of the log, if there is one. To be called about once a second.
    pub fn repair_gap(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let (view, log) = (self.view(), self.view().log());
            let Some(gap) = view.gap().filter(|gap| gap.ask_at <= Instant::now()) else { return Ok(()) };
            // Until then, a purge would delete what is restored.
            let Some(boundary) = log.purged().await.filter(|purged| purged.index == gap.boundary) else {
                return Ok(());
            };
            let index = gap.entries.end - 1;
            if log.read(index, index + 1, 1).await?.is_empty() {
                let entry = match self.ask_peers(index, boundary).await {
                    Answers::Found(entry) => entry,
                    Answers::Unknown if gap.found_at.elapsed() < SILENT_PEER_WAIT_MAX => return Ok(()),
                    Answers::Nowhere | Answers::Unknown => {
                        return self.give_up(gap).await.map_err(io::Error::other);
                    }
                };
                if !log.restore(&entry, boundary).await? {
                    return Ok(());
                }
                tracing::info!(group = %self.id(), index, "a missing log entry was restored from a peer");
            }
            let rest = Gap { entries: gap.entries.start..index, lost: None, ..gap };
            view.update_gap(rest);
            Ok(())
        })
    }

    async fn ask_peers(&self, index: u64, boundary: LogId) -> Answers {
        let (voters, learners) = self.members();
        let mut silent = voters.is_empty();
        for (replica, node) in voters.into_iter().chain(learners).filter(|(id, _)| *id != self.replica()) {
            match fetch_entry(&self.parts().links, self.id(), (replica, node), index).await {
                // With the boundary's term it is the committed entry. A peer may hold one that is yet to be truncated.
                Ok(Some(entry))
                    if (entry.log_id.index, term_of(&entry.log_id)) == (index, term_of(&boundary)) =>
                {
                    return Answers::Found(entry);
                }
                Ok(_) => {}
                Err(why) => {
                    tracing::debug!(group = %self.id(), %node, index, why, "a peer cannot be asked for an entry");
                    silent = true;
                }
            }
        }
        if silent { Answers::Unknown } else { Answers::Nowhere }
    }

    async fn give_up(&self, gap: Gap) -> Result<(), ReadError> {
        let lost = self.messages_before(gap.entries.end).await?;
        if gap.lost.is_none() && !lost.offsets.is_empty() {
            let (group, from, to) = (self.id(), lost.offsets.from, lost.offsets.to);
            tracing::error!(
                %group, %from, %to,
                "no reachable replica has these acknowledged messages; they are skipped"
            );
        }
        self.view().update_gap(Gap { lost: Some(lost), ask_at: Instant::now() + ASK_AGAIN_EVERY, ..gap });
        Ok(())
    }

    /// The messages from the start of the log on that lie in entries below `index`.
    async fn messages_before(&self, index: u64) -> Result<LostMessages, ReadError> {
        let applied = self.view().readable()?;
        let mut found =
            LostMessages { offsets: OffsetRange::new(applied.start, applied.start), head: Head([0; 32]) };
        while found.offsets.to < applied.end {
            let rows = self.view().rows_from(found.offsets.to, applied.end).await?;
            let Some((base, row)) = rows.iter().take_while(|(_, row)| row.index < index).last() else {
                break;
            };
            (found.offsets.to, found.head) = (base.plus(u64::from(row.count)), Head(row.head));
        }
        Ok(found)
    }
}
