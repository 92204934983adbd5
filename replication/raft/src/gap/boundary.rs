//! Moves the snapshot boundary and the purge point of a replica behind the entries that its log lacks.

use std::io;

use meridian_model::GroupId;
use meridian_storage::keys::{entry, log, meta};
use meridian_storage::{Disk, Durability, Engine, Family, WriteSet, WriterHandle};

use crate::snapshot::{boundary_of, encode_boundary};
use crate::tables::invalid;
use crate::types::{log_id, term_of};

/// Makes the stored log of `group` begin right after its purge point. Call it before the log is opened.
///
/// A follower that needs a missing entry then gets a snapshot. A placeholder entry would instead be applied by that
/// follower, whose tables would differ from then on.
pub(crate) async fn skip_missing_entries(
    group: GroupId,
    writer: &WriterHandle,
    disk: &Disk,
) -> io::Result<()> {
    let planned = disk.read(move |engine| Ok(plan(&**engine, group))).await?;
    match planned.inspect_err(|error| disk.report_if_damage(group, error))? {
        Some(set) => Ok(writer.write(set, Durability::Synced).await?),
        None => Ok(()),
    }
}

/// `None` if no entry is missing.
fn plan(engine: &dyn Engine, group: GroupId) -> io::Result<Option<WriteSet>> {
    let fact = |fact| engine.get(Family::Meta, &meta::encode(group, fact));
    let (Some(purged), None) = (fact(meta::MetaKey::Purged)?, fact(meta::MetaKey::Installing)?) else {
        return Ok(None);
    };
    let (purged_term, purged_index) = meta::decode_position(&purged).map_err(invalid)?;
    let stored = (boundary_of(fact(meta::MetaKey::Applied)?)?, boundary_of(fact(meta::MetaKey::Boundary)?)?);
    let (Some((applied, applied_members)), Some((mut boundary, boundary_members))) = stored else {
        return Ok(None);
    };
    let next = engine.scan(Family::Log, &log::range(group, purged_index + 1, u64::MAX), 1, 1)?.pop();
    let next = next.map(|(_, value)| entry::decode(value)).transpose().map_err(invalid)?;
    let last_missing = next.as_ref().map_or(applied.index, |next| next.index.saturating_sub(1));
    // If the missing entry was the last of the log, Raft may have purged it at an earlier start, without a snapshot.
    let purged_beyond_boundary = boundary.index < purged_index && purged_index <= applied.index;
    if last_missing <= purged_index && !purged_beyond_boundary {
        return Ok(None);
    }
    if last_missing > applied.index {
        let why = format!("{group}: entry {last_missing} is missing from the log and was not applied");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    let mut set = WriteSet::default();
    if last_missing > boundary.index {
        tracing::warn!(%group, index = last_missing, "the first entry of the log is missing; peers are asked for it");
        // Every term begins with a blank entry, so any other entry has the term of its predecessor.
        boundary = match next {
            _ if last_missing == applied.index => applied,
            Some(next) if next.kind != entry::EntryKind::Blank => log_id(next.term, last_missing),
            _ => log_id(purged_term.max(term_of(&boundary)), last_missing),
        };
        // If the missing entry changed the membership, either that is in force or a later change is in the log.
        let in_force = applied_members.log_id().is_some_and(|set_at| set_at.index <= last_missing);
        let members = if in_force { applied_members } else { boundary_members };
        set.put(
            Family::Meta,
            meta::encode(group, meta::MetaKey::Boundary),
            encode_boundary(&boundary, &members),
        );
    }
    let position = meta::encode_position(term_of(&boundary), boundary.index);
    set.put(Family::Meta, meta::encode(group, meta::MetaKey::Purged), position);
    set.delete_range(Family::Log, log::range(group, 0, boundary.index + 1));
    Ok(Some(set))
}
