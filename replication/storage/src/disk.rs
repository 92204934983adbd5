//! Runs blocking reads off the async runtime's threads, and collects reports of corruption.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_model::GroupId;
use tokio::sync::watch;

use crate::engine::{Engine, EngineError};

/// A read handle to the engine. Blocking calls run on the blocking pool or, in a simulation, inline.
#[derive(Clone)]
pub struct Disk {
    engine: Arc<dyn Engine>,
    inline: bool,
    damage: watch::Sender<Option<String>>,
    damaged_groups: watch::Sender<BTreeMap<GroupId, String>>,
}

impl Disk {
    /// Creates a handle whose reads run on the runtime's blocking pool.
    pub fn pooled(engine: Arc<dyn Engine>) -> Self {
        Self::new(engine, false)
    }

    /// Creates a handle whose reads run inline, for in-memory engines and deterministic tests.
    pub fn inline(engine: Arc<dyn Engine>) -> Self {
        Self::new(engine, true)
    }

    fn new(engine: Arc<dyn Engine>, inline: bool) -> Self {
        let (damage, damaged_groups) = (watch::Sender::new(None), watch::Sender::default());
        Self { engine, inline, damage, damaged_groups }
    }

    /// The engine itself, for callers that may block.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// Runs a blocking read. If the future is cancelled, the read still runs to completion.
    pub async fn read<R, F>(&self, read: F) -> Result<R, EngineError>
    where
        R: Send + 'static,
        F: FnOnce(&Arc<dyn Engine>) -> Result<R, EngineError> + Send + 'static,
    {
        let result = match self.inline {
            true => read(&self.engine),
            false => {
                let engine = Arc::clone(&self.engine);
                let reading = tokio::task::spawn_blocking(move || read(&engine));
                reading.await.unwrap_or(Err(EngineError::Closed))
            }
        };
        if let Err(EngineError::Corruption(why)) = &result {
            self.report_damage(why);
        }
        result
    }

    /// Reports corruption that affects the whole node, which must stop serving from this disk.
    pub fn report_damage(&self, why: &str) {
        self.damage.send_if_modified(|damage| {
            let first = damage.is_none();
            damage.get_or_insert_with(|| why.to_string());
            first
        });
    }

    /// Reports `error`, from reading the log of `group`, if it indicates corruption. Damaged messages stop only the
    /// group's local replica. Engine corruption and damage to the control group stop the node.
    pub fn report_if_damage(&self, group: GroupId, error: &std::io::Error) {
        if error.kind() != std::io::ErrorKind::InvalidData {
            return;
        }
        let engine = error.get_ref().and_then(|inner| inner.downcast_ref::<EngineError>());
        if matches!(engine, Some(EngineError::Corruption(_))) || group.is_control() {
            return self.report_damage(&error.to_string());
        }
        self.report_damaged_group(group, &error.to_string());
    }

    /// Reports that the local replica of a group has damaged messages.
    pub fn report_damaged_group(&self, group: GroupId, why: &str) {
        self.damaged_groups.send_if_modified(|groups| groups.insert(group, why.to_string()).is_none());
    }

    /// Whether the local replica of a group has damaged messages.
    pub fn is_damaged(&self, group: GroupId) -> bool {
        self.damaged_groups.borrow().contains_key(&group)
    }

    /// Watches the groups with damaged messages, each with the reason.
    pub fn damaged_groups(&self) -> watch::Receiver<BTreeMap<GroupId, String>> {
        self.damaged_groups.subscribe()
    }

    /// Clears the report for a group whose data was removed or quarantined, so that later damage is reported again.
    pub fn forget_damage(&self, group: GroupId) {
        self.damaged_groups.send_if_modified(|groups| groups.remove(&group).is_some());
    }

    /// Waits for a report of node-wide corruption and returns the reason. Cancel safe.
    pub async fn damaged(&self) -> String {
        let mut damage = self.damage.subscribe();
        match damage.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }
}
