//! Recovers from the journal the log entry that release d5f08dd could drop from the tables when it purged a log.
//!
//! That release could delete the row of the first entry that a purge keeps. The entry itself stays in its journal file
//! until the file is recycled, and the head of its record names its key.

use bytes::Bytes;
use meridian_model::GroupId;

use super::store::Store;
use crate::engine::{EngineError, Family, WriteSet};
use crate::journal::FileValues;
use crate::keys::{entry, log, meta};

/// Restores the entry before `first`, the key of the first row of a log, if the purge point says that it belongs to the
/// log and a journal file still has it. Returns its key then.
pub(super) fn entry_before(store: &Store, first: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    let Ok((group, first_index)) = log::decode(first) else { return Ok(None) };
    let purged = store.get(Family::Meta, &meta::encode(group, meta::MetaKey::Purged))?;
    let purged = purged.and_then(|position| meta::decode_position(&position).ok());
    let Some((_, purged_index)) = purged.filter(|(_, index)| first_index.checked_sub(2) == Some(*index))
    else {
        return Ok(None);
    };
    let index = purged_index + 1;
    // The journal also holds entries that were truncated. An entry with the term of its successor is not one of those.
    let next = store.get(Family::Log, first).ok().flatten().and_then(|value| entry::decode(value).ok());
    let Some(value) = next.and_then(|next| find(store, group, next.term, index)) else { return Ok(None) };
    let (key, mut set) = (log::encode(group, index), WriteSet::default());
    set.put(Family::Log, key.clone(), value.into());
    store.begin(&[set], true)?;
    store.settle()?;
    tracing::warn!(%group, index, "a log entry that retention had dropped by mistake was recovered from the journal");
    Ok(Some(key))
}

/// The stored entry with this term and index, from any journal file that can be read.
fn find(store: &Store, group: GroupId, term: u64, index: u64) -> Option<Bytes> {
    let (key, files) = (log::encode(group, index), store.files());
    let (view, ()) = files.view(|| ());
    let candidates = store.files_spanning(&key).into_iter();
    let values = candidates.filter_map(|file| FileValues::of(files, &view, file).ok()).flatten().flatten();
    values
        .filter(|(found, _)| found[..] == key[..])
        .filter_map(|(_, location)| files.read(&view, &location).ok())
        .find(|value| {
            entry::decode(value.clone()).is_ok_and(|found| (found.term, found.index) == (term, index))
        })
}
