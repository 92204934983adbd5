//! Builds openraft's configuration from a group's timing.

use std::io;
use std::sync::Arc;

use meridian_api::GroupConfig;
use openraft::{Config, SnapshotPolicy};

/// With `stays_leader`, a replica that led when it stopped resumes leading at once. That is only safe if it lost
/// no state: after a crash it could have lost applied entries and would serve stale reads.
pub(crate) fn openraft_config(
    timing: &GroupConfig,
    name: String,
    stays_leader: bool,
) -> Result<Arc<Config>, io::Error> {
    let config = Config {
        cluster_name: name,
        // The heartbeat ticker sends all heartbeats. This value only sets how rarely a group may check its
        // election timer, and how long a heartbeat may take.
        heartbeat_interval: timing.election_ms_min - 1,
        enable_heartbeat: false,
        election_timeout_min: timing.election_ms_min,
        election_timeout_max: timing.election_ms_max,
        install_snapshot_timeout: 600_000,
        max_payload_entries: 256,
        // Purge is retention: a snapshot is taken when a trim was applied, and never otherwise.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        api_channel_size: Some(1_024),
        notification_channel_size: Some(1_024),
        state_machine_channel_size: Some(256),
        // A follower that lost entries and does not notice, as one of an older version, gets them again. Without
        // this its leader panics or stops replicating to it.
        allow_log_reversion: Some(true),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(stays_leader),
        // The heartbeat ticker does this itself, because openraft would suppress the heartbeats of quiesced
        // groups.
        quorum_loss_probe_interval: None,
        backoff: "20ms 40ms ...500ms".into(),
        ..Config::default()
    };
    Ok(Arc::new(config.validate().map_err(io::Error::other)?))
}
