//! Raises the format of this node's storage to a feature level.

use std::io;
use std::path::PathBuf;

use meridian_model::feature::FeatureLevel;
use meridian_storage::{Disk, EngineError};
use tokio::sync::Mutex;

use crate::data_dir;

/// The feature level whose formats this node may store. It only rises.
pub struct StorageFormat {
    disk: Disk,
    directory: Option<PathBuf>,
    level: Mutex<FeatureLevel>,
}

impl StorageFormat {
    /// Reads the data directory's level and raises the engine to it.
    pub async fn open(disk: Disk, directory: Option<PathBuf>) -> Result<Self, EngineError> {
        let stored = directory.as_deref().map(data_dir::format_level).transpose().map_err(format_error)?;
        let format = Self { disk, directory, level: Mutex::new(FeatureLevel::BASE) };
        format.raise(stored.unwrap_or(FeatureLevel::BASE)).await?;
        Ok(format)
    }

    /// Raises the format to `level`. The data directory is marked first, so that an older binary refuses it before the
    /// engine writes anything that such a binary would treat as corruption.
    pub async fn raise(&self, level: FeatureLevel) -> Result<(), EngineError> {
        let mut current = self.level.lock().await;
        if level <= *current {
            return Ok(());
        }
        let directory = self.directory.clone();
        let raising = self.disk.read(move |engine| {
            if let Some(directory) = directory {
                data_dir::raise_format(&directory, level).map_err(format_error)?;
            }
            engine.raise_format(level)
        });
        raising.await?;
        *current = level;
        Ok(())
    }
}

fn format_error(error: io::Error) -> EngineError {
    EngineError::Io(format!("cannot read or update the data directory's format: {error}"))
}
