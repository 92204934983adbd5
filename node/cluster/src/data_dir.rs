//! The data directory: its owner, lock and format, and the quarantine of damaged data.

mod format;
mod quarantine;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use meridian_model::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use format::BASE_FORMAT;
pub use format::FORMAT;
pub(crate) use format::{format_level, raise_format};
use quarantine::{finish_quarantine, quarantine_number, remove_if_exists};
pub use quarantine::{is_rejoining, new_quarantine, note_rejoining, quarantines, replaced_through};

const IDENTITY: &str = "meridian.json";
const CONDEMNED: &str = "CONDEMNED";

/// The contents of `meridian.json` in the data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The disk format.
    pub format: u32,
    /// The node that owns the directory.
    pub node: NodeId,
    /// The name of the node's cluster.
    pub cluster: String,
    /// The directory's incarnation, in hexadecimal.
    pub incarnation: String,
    /// Set after a quarantine. This incarnation may join the cluster but never form one; otherwise a region whose disks
    /// were all damaged would silently restart empty.
    #[serde(default)]
    pub may_only_join: bool,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds its lock.
    #[error("data directory {0} is in use by another process; stop that process first")]
    InUse(PathBuf),
    /// It belongs to another node.
    #[error("{path} belongs to {owner}, not to {asked}; check node.data and node.id")]
    OtherNode {
        /// The identity file.
        path: PathBuf,
        /// The node that owns the directory.
        owner: NodeId,
        /// The configured node.
        asked: NodeId,
    },
    /// It belongs to another cluster.
    #[error("{path} belongs to cluster {owner:?}, not to {asked:?}; check node.data and cluster.name")]
    OtherCluster {
        /// The identity file.
        path: PathBuf,
        /// The cluster that owns the directory.
        owner: String,
        /// The configured cluster.
        asked: String,
    },
    /// A newer build wrote it.
    #[error("{path} has format {format}, but this build supports formats up to {FORMAT}; use a newer build")]
    NewerFormat {
        /// The identity file.
        path: PathBuf,
        /// The directory's format.
        format: u32,
    },
    /// The named quarantine does not exist or is incomplete.
    #[error("{0} is not a restorable quarantine; run `meridian recover` to list the quarantines")]
    NothingToRestore(PathBuf),
    /// The node has requested new replicas, so the quarantined ones cannot be restored.
    #[error(
        "cannot restore this quarantine in {0}: the node has requested new replicas from the cluster, and the \
         quarantined ones no longer vote"
    )]
    Replaced(PathBuf),
    /// Its identity file is damaged.
    #[error("{path} is damaged: {why}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parse error.
        why: String,
    },
    /// A file system operation failed.
    #[error("{path}: {error}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

/// An open data directory, locked against other processes until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    incarnation: Incarnation,
    may_only_join: bool,
    _lock: File,
}

impl DataDir {
    /// Opens or creates the data directory of `node`. `draw` generates the incarnation if a new one is needed.
    pub fn open(
        path: &Path,
        node: NodeId,
        cluster: &str,
        draw: impl FnOnce() -> u128,
    ) -> Result<Self, DataDirError> {
        let io = |error| DataDirError::Io { path: path.to_path_buf(), error };
        if !path.exists() {
            meridian_storage::directory::create(path).map_err(io)?;
        }
        let lock = lock(path)?;
        let file = path.join(IDENTITY);
        let (incarnation, may_only_join) = match fs::read(&file) {
            Ok(bytes) => {
                let (identity, incarnation) = check(&file, &bytes, node, cluster)?;
                if identity.format < BASE_FORMAT {
                    // Raise the format before writing anything that earlier builds cannot read.
                    write(path, &Identity { format: BASE_FORMAT, ..identity.clone() }).map_err(io)?;
                }
                (incarnation, identity.may_only_join)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let had_quarantine = finish_quarantine(path).map_err(io)?;
                (
                    create_identity(path, node, cluster, Incarnation::from_u128(draw()), had_quarantine)?,
                    had_quarantine,
                )
            }
            Err(error) => return Err(io(error)),
        };
        Ok(Self { path: path.to_path_buf(), incarnation, may_only_join, _lock: lock })
    }

    /// Starts a new incarnation if the engine's directory is missing or empty: the old replicas are gone, and their ids
    /// must not vote again. Must be called before the engine is opened.
    pub fn renew_if_engine_is_gone(
        &mut self,
        node: NodeId,
        cluster: &str,
        draw: impl FnOnce() -> u128,
    ) -> Result<(), DataDirError> {
        let has_engine = match fs::read_dir(self.engine()) {
            Ok(mut entries) => {
                entries.any(|entry| !entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(DataDirError::Io { path: self.engine(), error }),
        };
        if !has_engine {
            let incarnation = Incarnation::from_u128(draw());
            self.incarnation = create_identity(&self.path, node, cluster, incarnation, self.may_only_join)?;
        }
        Ok(())
    }

    /// The directory's current incarnation.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Whether this incarnation may join a cluster but never form one.
    pub fn may_only_join(&self) -> bool {
        self.may_only_join
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of the storage engine's directory.
    pub fn engine(&self) -> PathBuf {
        self.path.join("engine")
    }

    /// Moves the data into a new quarantine directory, whose path is returned, and starts a new incarnation with an
    /// empty engine. No data is deleted.
    pub fn quarantine(
        &mut self,
        node: NodeId,
        cluster: &str,
        draw: impl FnOnce() -> u128,
    ) -> Result<PathBuf, DataDirError> {
        let io = |error| DataDirError::Io { path: self.path.clone(), error };
        let target = new_quarantine(&self.path).map_err(io)?;
        self.move_into(&target).map_err(io)?;
        self.incarnation = create_identity(&self.path, node, cluster, Incarnation::from_u128(draw()), true)?;
        self.may_only_join = true;
        remove_if_exists(&self.path.join(CONDEMNED)).map_err(io)?;
        Ok(target)
    }

    /// Restores the identity and engine from the quarantine `name`. The current data moves to a new quarantine, whose
    /// path is returned. Refused if the node has requested new replicas since `name` was quarantined.
    pub fn restore(&mut self, name: &str) -> Result<PathBuf, DataDirError> {
        let io = |error| DataDirError::Io { path: self.path.clone(), error };
        let from = self.path.join(name);
        let complete = from.join(IDENTITY).exists() && from.join("engine").exists();
        if quarantine_number(name.as_ref()).is_none() || !complete {
            return Err(DataDirError::NothingToRestore(from));
        }
        if quarantine_number(name.as_ref()) <= replaced_through(&self.path) {
            return Err(DataDirError::Replaced(self.path.clone()));
        }
        let target = new_quarantine(&self.path).map_err(io)?;
        self.move_into(&target).map_err(io)?;
        // The identity moves last, so that the quarantine still has it after a crash in between.
        fs::rename(from.join("engine"), self.engine()).map_err(io)?;
        fs::rename(from.join(IDENTITY), self.path.join(IDENTITY)).map_err(io)?;
        File::open(&self.path).and_then(|directory| directory.sync_all()).map_err(io)?;
        Ok(target)
    }

    /// Moves the identity first, so that after a crash in between the next `open` completes the quarantine.
    fn move_into(&self, target: &Path) -> io::Result<()> {
        fs::rename(self.path.join(IDENTITY), target.join(IDENTITY))?;
        if self.engine().exists() {
            fs::rename(self.engine(), target.join("engine"))?;
        }
        Ok(())
    }

    /// Marks the data as damaged, so that the next start does not trust it.
    pub fn condemn(path: &Path, why: &str) -> io::Result<()> {
        fs::write(path.join(CONDEMNED), format!("{why}\n"))?;
        File::open(path)?.sync_all()
    }

    /// The reason given to [`Self::condemn`], if the data is marked as damaged. The mark stays until the data is
    /// quarantined.
    pub fn condemned(&self) -> Option<String> {
        let why = fs::read_to_string(self.path.join(CONDEMNED)).ok()?;
        Some(why.trim().to_string())
    }
}

/// Takes an exclusive `flock` on the lock file. Released binaries take the same lock, so the kind must not change.
fn lock(path: &Path) -> Result<File, DataDirError> {
    let io = |error| DataDirError::Io { path: path.to_path_buf(), error };
    let lock =
        OpenOptions::new().create(true).truncate(false).write(true).open(path.join("lock")).map_err(io)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(std::fs::TryLockError::WouldBlock) => Err(DataDirError::InUse(path.to_path_buf())),
        Err(std::fs::TryLockError::Error(error)) => Err(io(error)),
    }
}

fn create_identity(
    path: &Path,
    node: NodeId,
    cluster: &str,
    incarnation: Incarnation,
    may_only_join: bool,
) -> Result<Incarnation, DataDirError> {
    let (cluster, hex) = (cluster.to_string(), incarnation.to_string());
    let identity = Identity { format: BASE_FORMAT, node, cluster, incarnation: hex, may_only_join };
    write(path, &identity).map_err(|error| DataDirError::Io { path: path.to_path_buf(), error })?;
    Ok(incarnation)
}

fn write(path: &Path, identity: &Identity) -> io::Result<()> {
    let temporary = path.join("meridian.json.new");
    fs::write(&temporary, serde_json::to_vec_pretty(identity)?)?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, path.join(IDENTITY))?;
    File::open(path)?.sync_all()
}

fn check(
    file: &Path,
    bytes: &[u8],
    node: NodeId,
    cluster: &str,
) -> Result<(Identity, Incarnation), DataDirError> {
    let path = file.to_path_buf();
    let damaged = |why: String| DataDirError::Damaged { path: path.clone(), why };
    // Check the format first, because a newer one may have other fields.
    let value: serde_json::Value =
        serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
    let format = value
        .get("format")
        .and_then(serde_json::Value::as_u64)
        .ok_or_else(|| damaged("the format field is missing".into()))?;
    if format > u64::from(FORMAT) {
        return Err(DataDirError::NewerFormat { path, format: format as u32 });
    }
    let identity: Identity = serde_json::from_value(value).map_err(|error| damaged(error.to_string()))?;
    if identity.node != node {
        return Err(DataDirError::OtherNode { path, owner: identity.node, asked: node });
    }
    if identity.cluster != cluster {
        return Err(DataDirError::OtherCluster { path, owner: identity.cluster, asked: cluster.into() });
    }
    let number =
        u128::from_str_radix(&identity.incarnation, 16).map_err(|error| damaged(error.to_string()))?;
    Ok((identity, Incarnation::from_u128(number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);

    #[test]
    fn directory_keeps_its_incarnation_and_owner() {
        let temp = tempfile::tempdir().expect("a directory");
        let first = DataDir::open(temp.path(), N1, "c", || 7).expect("opens");
        assert!(matches!(DataDir::open(temp.path(), N1, "c", || 8), Err(DataDirError::InUse(_))));
        drop(first);
        let again = DataDir::open(temp.path(), N1, "c", || 8).expect("opens");
        assert_eq!(again.incarnation(), Incarnation::from_u128(7));
        drop(again);
        let other = DataDir::open(temp.path(), NodeId(2), "c", || 8);
        assert!(matches!(other, Err(DataDirError::OtherNode { .. })));
        let other = DataDir::open(temp.path(), N1, "d", || 8);
        assert!(matches!(other, Err(DataDirError::OtherCluster { .. })));
    }

    #[test]
    fn newer_format_is_refused() {
        let temp = tempfile::tempdir().expect("a directory");
        fs::write(temp.path().join(IDENTITY), r#"{"format": 99, "surprise": true}"#).expect("writes");
        let refused = DataDir::open(temp.path(), N1, "c", || 8);
        assert!(matches!(refused, Err(DataDirError::NewerFormat { format: 99, .. })));
    }

    #[test]
    fn quarantine_starts_a_new_incarnation_and_deletes_nothing() {
        let temp = tempfile::tempdir().expect("a directory");
        let mut directory = DataDir::open(temp.path(), N1, "c", || 7).expect("opens");
        fs::create_dir(directory.engine()).expect("makes");
        fs::write(directory.engine().join("data"), "x").expect("writes");
        let target = directory.quarantine(N1, "c", || 9).expect("moves");
        assert!(target.join("engine/data").exists());
        assert!(!directory.engine().exists());
        assert_eq!(directory.incarnation(), Incarnation::from_u128(9));
        drop(directory);
        let again = DataDir::open(temp.path(), N1, "c", || 8).expect("opens");
        assert!(again.may_only_join(), "an incarnation after damage never forms a cluster");
    }

    #[test]
    fn quarantine_is_restorable_until_new_replicas_are_requested() {
        let temp = tempfile::tempdir().expect("a directory");
        let mut directory = DataDir::open(temp.path(), N1, "c", || 7).expect("opens");
        fs::create_dir(directory.engine()).expect("makes");
        fs::write(directory.engine().join("data"), "old").expect("writes");
        directory.quarantine(N1, "c", || 9).expect("moves");
        fs::create_dir(directory.engine()).expect("makes");
        assert!(matches!(directory.restore("quarantine-2"), Err(DataDirError::NothingToRestore(_))));
        assert!(matches!(directory.restore("../elsewhere"), Err(DataDirError::NothingToRestore(_))));
        note_rejoining(temp.path()).expect("notes");
        assert!(matches!(directory.restore("quarantine-1"), Err(DataDirError::Replaced(_))));
        fs::remove_file(temp.path().join(quarantine::REJOINING)).expect("forgets");
        let target = directory.restore("quarantine-1").expect("restores");
        assert!(target.join(IDENTITY).exists(), "the intermediate incarnation is kept too");
        assert_eq!(fs::read_to_string(directory.engine().join("data")).expect("reads"), "old");
        drop(directory);
        let again = DataDir::open(temp.path(), N1, "c", || 8).expect("opens");
        assert_eq!((again.incarnation(), again.may_only_join()), (Incarnation::from_u128(7), false));
    }

    /// A data directory with an engine that is marked as damaged.
    fn condemned(path: &Path) -> DataDir {
        let directory = DataDir::open(path, N1, "c", || 7).expect("opens");
        fs::create_dir(directory.engine()).expect("makes");
        fs::write(directory.engine().join("data"), "damaged").expect("writes");
        DataDir::condemn(path, "a bit").expect("marks");
        directory
    }

    #[test]
    fn interrupted_quarantine_is_completed_and_the_node_may_only_join() {
        for steps in 1..=3 {
            let temp = tempfile::tempdir().expect("a directory");
            let directory = condemned(temp.path());
            assert_eq!(directory.condemned().as_deref(), Some("a bit"), "until it is quarantined");
            let target = new_quarantine(temp.path()).expect("makes");
            if steps > 1 {
                fs::rename(temp.path().join(IDENTITY), target.join(IDENTITY)).expect("moves");
            }
            if steps > 2 {
                fs::rename(directory.engine(), target.join("engine")).expect("moves");
            }
            drop(directory);
            let again = DataDir::open(temp.path(), N1, "c", || 9).expect("opens");
            if steps == 1 {
                assert_eq!(again.condemned().as_deref(), Some("a bit"), "nothing was moved yet");
                continue;
            }
            assert!(again.may_only_join() && again.condemned().is_none(), "after {steps} steps");
            assert!(target.join("engine/data").exists() && !again.engine().exists(), "after {steps} steps");
            assert_eq!(again.incarnation(), Incarnation::from_u128(9));
        }
    }

    #[test]
    fn replaced_incarnation_stays_unrestorable_after_another_quarantine() {
        let temp = tempfile::tempdir().expect("a directory");
        let mut directory = condemned(temp.path());
        directory.quarantine(N1, "c", || 9).expect("moves");
        note_rejoining(temp.path()).expect("notes");
        fs::create_dir(directory.engine()).expect("makes");
        directory.quarantine(N1, "c", || 10).expect("moves");
        assert!(!is_rejoining(temp.path()), "the second incarnation was not replaced");
        assert!(matches!(directory.restore("quarantine-1"), Err(DataDirError::Replaced(_))));
        directory.restore("quarantine-2").expect("restores");
        assert_eq!(directory.path(), temp.path());
    }
}
