//! Spawns the tasks that a node cannot work without, and reports the first one that panics.

use std::any::Any;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A supervised task panicked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {task} task panicked: {message}")]
pub struct TaskPanicked {
    /// The name under which it was spawned.
    pub task: &'static str,
    /// The panic's message.
    pub message: String,
}

/// One per node; clones share it. Nothing is restarted, because a task that panicked may have left shared state
/// half changed. The node stops instead, and its peers take over.
#[derive(Clone, Default)]
pub struct Supervisor {
    first: watch::Sender<Option<TaskPanicked>>,
}

impl Supervisor {
    /// Spawns a task. Returning or being aborted is not a failure.
    pub fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        // Boxed, so that tokio's task machinery is compiled once and not for each kind of task.
        self.spawn_boxed(name, Box::pin(task))
    }

    fn spawn_boxed(&self, task: &'static str, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let first = self.first.clone();
        tokio::spawn(async move {
            let Err(panic) = AssertUnwindSafe(work).catch_unwind().await else { return };
            let panicked = TaskPanicked { task, message: message_of(&*panic) };
            first.send_modify(|first| {
                first.get_or_insert(panicked);
            });
        })
    }

    /// Waits until a task has panicked. Cancel safe.
    pub async fn panicked(&self) -> TaskPanicked {
        let mut first = self.first.subscribe();
        loop {
            if let Some(panicked) = first.borrow_and_update().clone() {
                return panicked;
            }
            // `self` holds a sender, so the channel cannot close.
            let _ = first.changed().await;
        }
    }
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_first_panic_is_reported() {
        let supervisor = Supervisor::default();
        supervisor.spawn("finished", async {}).await.expect("returns");
        let aborted = supervisor.spawn("aborted", std::future::pending());
        aborted.abort();
        assert!(aborted.await.is_err());
        assert_eq!(supervisor.panicked().now_or_never(), None);

        let offset = 7;
        supervisor.spawn("retention", async move { panic!("offset {offset}") }).await.expect("caught");
        supervisor.spawn("heartbeat", async { panic!("later") }).await.expect("caught");
        assert_eq!(supervisor.panicked().await.to_string(), "the retention task panicked: offset 7");
    }
}
