//! Reads the commands of selected log entries, without reading the entries far between them.

use std::io;

use bytes::Bytes;
use meridian_machine::IndexRow;
use meridian_machine::command::append_batch_at;

use crate::types::Payload;
use crate::view::GroupView;

/// Entries whose indexes differ by at most this much are fetched in one read.
const GAP_MAX: u64 = 4;
/// Bytes of entries that are read at once.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// Where entries are read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// From memory if they are there, sharing their bytes with the log; otherwise from disk.
    Any,
    /// Always from disk, to check what is stored there.
    Disk,
}

/// The commands of the entries at `indexes`, which must be ascending.
pub async fn commands(view: &GroupView, indexes: &[u64], source: Source) -> Result<Vec<Bytes>, io::Error> {
    let mut commands = Vec::with_capacity(indexes.len());
    let mut rest = indexes;
    while let Some(first) = rest.first() {
        let to = *first + near(rest);
        let entries = match source {
            Source::Any => view.log().read(*first, to, READ_BYTES).await?,
            Source::Disk => view.log().read_disk(*first, to, READ_BYTES).await?,
        };
        let found = rest.iter().take_while(|index| **index < *first + entries.len() as u64).count();
        if found == 0 {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("entry {first} is not in the log")));
        }
        for index in &rest[..found] {
            commands.push(command(&entries[(index - first) as usize].payload)?);
        }
        rest = &rest[found..];
    }
    Ok(commands)
}

/// The batches that these index rows point to. The rows must be in order.
pub async fn bytes_of(view: &GroupView, rows: &[IndexRow], source: Source) -> Result<Vec<Bytes>, io::Error> {
    let mut indexes: Vec<u64> = rows.iter().map(|row| row.index).collect();
    indexes.dedup();
    let mut commands = commands(view, &indexes, source).await?.into_iter();
    let (mut bytes, mut open) = (Vec::with_capacity(rows.len()), None::<(u64, Bytes)>);
    for row in rows {
        let command = match open.take().filter(|(index, _)| *index == row.index) {
            Some((_, command)) => command,
            None => commands.next().ok_or_else(|| invalid("index rows are out of order"))?,
        };
        bytes.push(append_batch_at(&command, row.position).map_err(invalid)?);
        open = Some((row.index, command));
    }
    Ok(bytes)
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The number of entries to read at once, from the first of `indexes` to the last one that is near enough.
fn near(indexes: &[u64]) -> u64 {
    let far = indexes.windows(2).position(|pair| pair[1] - pair[0] > GAP_MAX);
    let last = far.map_or(indexes.last(), |at| indexes.get(at));
    last.zip(indexes.first()).map_or(0, |(last, first)| last - first + 1)
}

fn command(payload: &Payload) -> Result<Bytes, io::Error> {
    match payload {
        Payload::Normal(command) => Ok(command.0.clone()),
        _ => Err(invalid("a log entry holds no command")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_entries_are_read_separately() {
        assert_eq!((near(&[7]), near(&[7, 8, 11]), near(&[7, 8, 13])), (1, 5, 2));
        assert_eq!(near(&[7, 12, 13]), 1);
    }
}
