//! The quarantines in a data directory, and which of them can still be restored.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::{CONDEMNED, IDENTITY};

const QUARANTINE: &str = "quarantine-";
pub(super) const REJOINING: &str = "REJOINING";

/// Quarantines an engine that an interrupted quarantine or restore left without an identity. Returns whether the
/// directory had an earlier incarnation, in which case the new one may only join.
pub(super) fn finish_quarantine(path: &Path) -> io::Result<bool> {
    let incarnations: Vec<PathBuf> = quarantines(path)?
        .into_iter()
        .map(|(_, directory)| directory)
        .filter(|directory| has_identity(directory))
        .collect();
    let (engine, bare) =
        (path.join("engine"), incarnations.iter().rev().find(|directory| !directory.join("engine").exists()));
    if let Some(directory) = bare.filter(|_| engine.exists()) {
        fs::rename(&engine, directory.join("engine"))?;
    }
    if !incarnations.is_empty() {
        remove_if_exists(&path.join(CONDEMNED))?;
    }
    Ok(!incarnations.is_empty())
}

fn has_identity(directory: &Path) -> bool {
    directory.join(IDENTITY).exists()
}

/// The number and path of every quarantine in the data directory `path`, in ascending order.
pub fn quarantines(path: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = fs::read_dir(path)?.flatten();
    let numbered = entries.filter_map(|entry| Some((quarantine_number(&entry.file_name())?, entry.path())));
    let mut found: Vec<_> = numbered.collect();
    found.sort();
    Ok(found)
}

/// Creates an empty quarantine directory with the next number.
pub fn new_quarantine(path: &Path) -> io::Result<PathBuf> {
    let last = quarantines(path)?.last().map_or(0, |(number, _)| *number);
    let directory = path.join(format!("{QUARANTINE}{}", last + 1));
    fs::create_dir(&directory)?;
    File::open(path)?.sync_all()?;
    Ok(directory)
}

/// Parses the number from a quarantine directory's name.
pub(super) fn quarantine_number(name: &std::ffi::OsStr) -> Option<u64> {
    name.to_str()?.strip_prefix(QUARANTINE)?.parse().ok()
}

/// The highest quarantine number (inclusive) that cannot be restored because the node requested new replicas.
pub fn replaced_through(path: &Path) -> Option<u64> {
    fs::read_to_string(path.join(REJOINING)).ok()?.trim().parse().ok()
}

/// Whether this incarnation has requested new replicas or is cleared to, which supersedes all earlier incarnations.
pub fn is_rejoining(path: &Path) -> bool {
    replaced_through(path) >= Some(last_incarnation(path).unwrap_or(0))
}

/// Durably marks all quarantined incarnations as replaced. Must be called before new replicas are requested.
pub fn note_rejoining(path: &Path) -> io::Result<()> {
    let through = last_incarnation(path)?;
    let temporary = path.join("REJOINING.new");
    fs::write(&temporary, format!("{through}\n"))?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, path.join(REJOINING))?;
    File::open(path)?.sync_all()
}

/// The number of the last quarantine that holds an identity, or 0 if there is none.
fn last_incarnation(path: &Path) -> io::Result<u64> {
    let incarnations = quarantines(path)?.into_iter().filter(|(_, directory)| has_identity(directory));
    Ok(incarnations.map(|(number, _)| number).max().unwrap_or(0))
}

pub(super) fn remove_if_exists(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
