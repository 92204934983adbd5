//! The [`NodeParts`] that the binary uses: RocksDB on a real disk, and TCP.

use std::sync::Arc;

use meridian_cluster::data_dir::DataDir;
use meridian_model::Clock;
use meridian_net::listen::TcpListen;
use meridian_raft::transport::TcpDial;
use meridian_storage::{Disk, RocksEngine, Writer};

use crate::NodeParts;

impl NodeParts {
    /// Builds the parts from an engine that was opened in `directory`, whose free space the node monitors.
    pub fn on_disk(engine: Arc<RocksEngine>, directory: &DataDir, clock: Arc<dyn Clock>) -> Self {
        let (writer, writes) = Writer::new(engine.clone());
        Self {
            disk: Disk::pooled(engine),
            writer,
            writes,
            writer_thread: true,
            dial: Arc::new(TcpDial),
            listen: Arc::new(TcpListen),
            clock,
            incarnation: directory.incarnation(),
            may_only_join: directory.may_only_join(),
            release_memory: || {},
            data_dir: Some(directory.path().to_path_buf()),
        }
    }
}
