//! Flipping bits in the files of a node that is down.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::journal::{self, Record};
use crate::chance::Chance;

/// What is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    /// What tables get from a record in the middle of the journal.
    Rows,
    /// The length of a record in the middle of the journal.
    Length,
    /// What tables get from its last record.
    LastRows,
    /// The length of its last record: it looks like one that was never finished.
    LastLength,
    /// A byte of a table.
    Table,
    /// A byte of a message that lies in the journal alone.
    Message,
}

impl Damage {
    /// Every kind.
    pub const ALL: [Self; 6] =
        [Self::Rows, Self::Length, Self::LastRows, Self::LastLength, Self::Table, Self::Message];

    /// Its name in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rows => "flip-rows",
            Self::Length => "flip-length",
            Self::LastRows => "flip-last-rows",
            Self::LastLength => "flip-last-length",
            Self::Table => "flip-table",
            Self::Message => "flip-message",
        }
    }
}

/// What was done to which file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Injury {
    /// The file.
    pub file: PathBuf,
    /// Its size.
    pub bytes: usize,
    /// The byte.
    pub at: usize,
    /// The bit, from 0.
    pub bit: u8,
}

/// Flips one bit under `data`.
///
/// # Errors
/// If there is no file of that kind, or nothing in it to flip.
pub fn injure(data: &Path, damage: Damage, chance: &mut Chance) -> Result<Injury> {
    let file = match damage {
        Damage::Table => largest(data, "sst")?,
        // The last file is read again at the next start; tables have what is in those before.
        Damage::Message => journal_file(data, 1)?,
        _ => journal_file(data, 0)?,
    };
    let mut bytes = fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
    let (at, bit) = match damage {
        // The first half of a table is data; its end holds indexes and the footer.
        Damage::Table => {
            let at = chance.between(bytes.len() as u64 / 8, bytes.len() as u64 / 2);
            (at as usize, chance.between(0, 7) as u8)
        }
        _ => in_journal(&bytes, damage, chance).with_context(|| format!("in {}", file.display()))?,
    };
    let byte = bytes.get_mut(at).context("the file is empty")?;
    *byte ^= 1 << bit;
    fs::write(&file, &bytes)?;
    fs::File::open(&file)?.sync_all()?;
    Ok(Injury { bytes: bytes.len(), file, at, bit })
}

fn in_journal(bytes: &[u8], damage: Damage, chance: &mut Chance) -> Result<(usize, u8)> {
    let records = journal::records(bytes);
    let eligible: Vec<&Record> = match damage {
        // Whoever has values was synced, so it must not go missing.
        Damage::LastRows | Damage::LastLength => {
            records.iter().rfind(|record| !record.values.is_empty()).into_iter().collect()
        }
        Damage::Message => records.iter().filter(|record| !record.values.is_empty()).collect(),
        _ => records.iter().take(records.len().saturating_sub(3)).skip(3).collect(),
    };
    if eligible.is_empty() {
        bail!("none of {} records fits {damage:?}", records.len());
    }
    let record = chance.pick(&eligible);
    let mut within = |range: &std::ops::Range<usize>| {
        (chance.between(range.start as u64, range.end as u64 - 1) as usize, chance.between(0, 7) as u8)
    };
    match damage {
        // A high bit: the record seems to be longer than the file.
        Damage::Length | Damage::LastLength => Ok((record.length_at() + 2, 6)),
        Damage::Message => Ok(within(&record.values)),
        _ => Ok(within(&record.rows)),
    }
}

/// The file of the journal below `data` that has something in it and `before` others like it behind.
fn journal_file(data: &Path, before: usize) -> Result<PathBuf> {
    let mut files = files(data, "journal")?;
    files.retain(|(_, path)| fs::read(path).is_ok_and(|bytes| !journal::records(&bytes).is_empty()));
    // They are named by number.
    files.sort_by(|(_, one), (_, other)| other.cmp(one));
    let file = files.into_iter().nth(before).map(|(_, path)| path);
    file.with_context(|| format!("{} has too few journal files", data.display()))
}

/// The largest file below a folder with this extension.
fn largest(folder: &Path, extension: &str) -> Result<PathBuf> {
    let largest = files(folder, extension)?.into_iter().max().filter(|(bytes, _)| *bytes > 0);
    largest.map(|(_, path)| path).with_context(|| format!("no .{extension} file below {}", folder.display()))
}

/// Every file below the node's engine with this extension, and its size.
fn files(data: &Path, extension: &str) -> Result<Vec<(u64, PathBuf)>> {
    let mut found: Vec<(u64, PathBuf)> = Vec::new();
    let mut folders = vec![data.join("engine")];
    while let Some(next) = folders.pop() {
        let entries = fs::read_dir(&next).with_context(|| format!("listing {}", next.display()))?;
        for entry in entries.flatten() {
            let (path, meta) = (entry.path(), entry.metadata()?);
            if meta.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|e| e == extension) {
                found.push((meta.len(), path));
            }
        }
    }
    Ok(found)
}
