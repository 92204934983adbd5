//! Raises the format of this node's storage to a feature level.

use std::io;
use std::path::PathBuf;

use meridian_model::feature::FeatureLevel;
use meridian_storage::{Disk, EngineError};
use tokio::sync::Mutex;

use crate::folder;

/// The feature level whose formats this node may store. It only rises.
pub(crate) struct StorageFormat {
    disk: Disk,
    directory: Option<PathBuf>,
    level: Mutex<FeatureLevel>,
}

impl StorageFormat {
    /// Tells the engine the level that the data directory already has.
    pub(crate) async fn open(disk: Disk, directory: Option<PathBuf>) -> Result<Self, EngineError> {
        let stored = directory.as_deref().map(folder::format_level).transpose().map_err(failed)?;
        let format = Self { disk, directory, level: Mutex::new(FeatureLevel::BASE) };
        format.raise(stored.unwrap_or(FeatureLevel::BASE)).await?;
        Ok(format)
    }

    /// Marks the data directory first, so that an older binary refuses it before the engine writes anything that
    /// the older binary would take for damage.
    pub(crate) async fn raise(&self, level: FeatureLevel) -> Result<(), EngineError> {
        let mut current = self.level.lock().await;
        if level <= *current {
            return Ok(());
        }
        let directory = self.directory.clone();
        let raising = self.disk.read(move |engine| {
            if let Some(directory) = directory {
                folder::raise_format(&directory, level).map_err(failed)?;
            }
            engine.raise_format(level)
        });
        raising.await?;
        *current = level;
        Ok(())
    }
}

fn failed(error: io::Error) -> EngineError {
    EngineError::Io(format!("the format of the data directory: {error}"))
}
