//! Reads the index of delayed messages by time, whose rows the state machine writes and never reads.

use meridian_api::{CursorError, DelayedPage};
use meridian_machine::Table;
use meridian_model::{Offset, Place, UnixMs};
use meridian_raft::Group;
use meridian_storage::Family;
use meridian_storage::engine::Range;
use meridian_storage::keys::state;

use crate::AsPartition;

/// Batches in one page.
const PAGE_BATCHES: usize = 256;

fn unavailable(error: impl std::fmt::Display) -> CursorError {
    CursorError::Unavailable(error.to_string())
}

fn malformed() -> CursorError {
    CursorError::Unavailable("a row of the index of delayed messages is malformed".into())
}

/// Rows of one table, from a key on, up to the end of the table.
fn rows_from(group: &Group, table: Table, key: &[u8]) -> Range {
    let end = Range::prefix(&state::encode(group.id(), table, &[]));
    Range { from: state::encode(group.id(), table, key), ..end }
}

/// Rows of one table below a key.
fn rows_below(group: &Group, table: Table, key: &[u8]) -> Range {
    let all = Range::prefix(&state::encode(group.id(), table, &[]));
    Range { to: state::encode(group.id(), table, key), ..all }
}

/// Decodes a row into the position of the batch's first message and its message count.
fn by_time(key: &[u8], value: &[u8]) -> Result<(Place, u32), CursorError> {
    let (_, _, key) = state::decode(key).map_err(|_| malformed())?;
    let (at, offset) = key.split_at_checked(8).ok_or_else(malformed)?;
    let at = u64::from_be_bytes(at.try_into().map_err(|_| malformed())?);
    let offset = u64::from_be_bytes(offset.try_into().map_err(|_| malformed())?);
    let messages = u32::from_le_bytes(value.try_into().map_err(|_| malformed())?);
    Ok((Place { deliver_at: UnixMs(at), offset: Offset(offset) }, messages))
}

fn key_of(place: Place) -> Vec<u8> {
    [place.deliver_at.0, place.offset.0].map(u64::to_be_bytes).concat()
}

/// The first position and message count of the batches with messages from `from` on: at most `batches_max + 1`.
pub(crate) async fn batches_from(
    group: &Group,
    from: Place,
    batches_max: usize,
) -> Result<Vec<(Place, u32)>, CursorError> {
    group.view().written().await.map_err(unavailable)?;
    let behind = Place { offset: from.offset.plus(1), ..from };
    let below = rows_below(group, Table::DelayedByTime, &key_of(behind));
    let onward = rows_from(group, Table::DelayedByTime, &key_of(behind));
    let found = group.disk().read(move |engine| {
        let first = engine.last(Family::State, &below)?;
        Ok((first, engine.scan(Family::State, &onward, batches_max, usize::MAX)?))
    });
    let (first, onward) = found.await.map_err(unavailable)?;
    let mut rows = Vec::with_capacity(onward.len() + 1);
    for (key, value) in first.iter().chain(&onward) {
        let (place, messages) = by_time(key, value)?;
        let reaches = place.deliver_at > from.deliver_at
            || (place.deliver_at == from.deliver_at && place.offset.plus(u64::from(messages)) > from.offset);
        if reaches {
            rows.push((place, messages));
        }
    }
    Ok(rows)
}

/// Batches that are due, from position `from` on. The first may also hold earlier messages.
pub(crate) async fn page(
    group: &Group,
    from: Place,
    through: UnixMs,
    bytes: usize,
) -> Result<DelayedPage, CursorError> {
    let rows = batches_from(group, from, PAGE_BATCHES + 1).await?;
    let (mut page, mut total) = (DelayedPage::default(), 0);
    for (read, (place, _)) in rows.iter().enumerate() {
        if place.deliver_at > through {
            page.due_next = Some(place.deliver_at);
            return Ok(page);
        }
        if read >= PAGE_BATCHES || (total > 0 && total >= bytes) {
            page.next = Some(*place);
            return Ok(page);
        }
        // The row of a trimmed batch remains for a while.
        if let Some(batch) = group.partition().kept(place.offset).await.map_err(unavailable)? {
            total += batch.bytes.len();
            page.batches.push(batch);
        }
    }
    Ok(page)
}
