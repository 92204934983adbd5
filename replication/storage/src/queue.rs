//! The writer's FIFO queue, which wakes the writer only for items that cannot wait for its next timeout.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The state of the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Running, or about to run. It checks the queue again before it sleeps.
    Awake,
    /// Sleeping with a timeout.
    Dozing,
    /// Sleeping until a sender wakes it.
    Asleep,
    /// Dropped.
    Closed,
}

struct Waiting<T> {
    items: VecDeque<T>,
    state: State,
}

/// Creates an unbounded queue. Senders must apply backpressure by other means.
pub(crate) fn queue<T>() -> (QueueSender<T>, QueueReceiver<T>) {
    let waiting = Arc::new(Mutex::new(Waiting { items: VecDeque::new(), state: State::Awake }));
    let (bell, rung) = mpsc::channel(1);
    (QueueSender { waiting: Arc::clone(&waiting), bell }, QueueReceiver { waiting, rung })
}

/// The sending half.
pub(crate) struct QueueSender<T> {
    waiting: Arc<Mutex<Waiting<T>>>,
    bell: mpsc::Sender<()>,
}

impl<T> Clone for QueueSender<T> {
    fn clone(&self) -> Self {
        Self { waiting: Arc::clone(&self.waiting), bell: self.bell.clone() }
    }
}

impl<T> QueueSender<T> {
    /// Appends an item. With `can_wait`, a receiver that sleeps with a timeout is not woken. Returns the item if the
    /// receiver was dropped.
    pub(crate) fn put(&self, item: T, can_wait: bool) -> Result<(), T> {
        let mut waiting = self.waiting.lock();
        let wakes = match waiting.state {
            State::Closed => return Err(item),
            State::Awake => false,
            State::Dozing => !can_wait,
            State::Asleep => true,
        };
        waiting.items.push_back(item);
        if wakes {
            waiting.state = State::Awake;
            drop(waiting);
            // A full channel means that a wake-up is already pending.
            let _ = self.bell.try_send(());
        }
        Ok(())
    }

    /// Whether the receiver sleeps and no urgent item is queued.
    pub(crate) fn is_resting(&self) -> bool {
        matches!(self.waiting.lock().state, State::Dozing | State::Asleep)
    }
}

/// The receiving half.
pub(crate) struct QueueReceiver<T> {
    waiting: Arc<Mutex<Waiting<T>>>,
    rung: mpsc::Receiver<()>,
}

impl<T> QueueReceiver<T> {
    /// Waits for an item or until `due`. Returns `false` if the queue is empty and all senders were dropped.
    pub(crate) async fn wait(&mut self, due: Option<Instant>) -> bool {
        while self.sleeps(due.is_some()) {
            let rung = match due {
                None => self.rung.recv().await,
                Some(due) => match tokio::time::timeout_at(due, self.rung.recv()).await {
                    Ok(rung) => rung,
                    Err(_) => break,
                },
            };
            if rung.is_none() {
                return !self.waiting.lock().items.is_empty();
            }
        }
        self.waiting.lock().state = State::Awake;
        true
    }

    fn sleeps(&self, wakes_up: bool) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.items.is_empty() {
            waiting.state = if wakes_up { State::Dozing } else { State::Asleep };
        }
        waiting.items.is_empty()
    }

    /// Takes the oldest item.
    pub(crate) fn take(&mut self) -> Option<T> {
        self.waiting.lock().items.pop_front()
    }
}

impl<T> Drop for QueueReceiver<T> {
    fn drop(&mut self) {
        let left = {
            let mut waiting = self.waiting.lock();
            waiting.state = State::Closed;
            std::mem::take(&mut waiting.items)
        };
        // Drop the items without the lock, because their destructors may call `put`.
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SOON: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn receiver_with_a_timeout_is_woken_only_for_urgent_items() {
        let (inlet, mut outlet) = queue();
        let began = Instant::now();
        let taking = tokio::spawn(async move {
            let mut taken = Vec::new();
            for _ in 0..2 {
                assert!(outlet.wait(Some(Instant::now() + SOON)).await);
                taken.push((began.elapsed(), std::iter::from_fn(|| outlet.take()).collect::<Vec<_>>()));
            }
            taken
        });
        tokio::time::sleep(SOON / 4).await;
        inlet.put(1, true).unwrap();
        tokio::time::sleep(SOON / 4).await;
        inlet.put(2, false).unwrap();
        tokio::time::sleep(SOON / 4).await;
        inlet.put(3, true).unwrap();
        assert_eq!(taking.await.unwrap(), [(SOON / 2, vec![1, 2]), (SOON * 3 / 2, vec![3])]);
        assert_eq!(inlet.put(4, false), Err(4), "nobody takes any more");
    }

    #[tokio::test(start_paused = true)]
    async fn receiver_without_a_timeout_is_woken_for_every_item() {
        let (inlet, mut outlet) = queue();
        let taking = tokio::spawn(async move {
            let mut taken = Vec::new();
            while outlet.wait(None).await {
                taken.extend(outlet.take());
            }
            taken
        });
        for item in 0..5 {
            tokio::time::sleep(SOON).await;
            inlet.put(item, item % 2 == 0).unwrap();
        }
        inlet.put(5, true).unwrap();
        drop(inlet);
        assert_eq!(taking.await.unwrap(), [0, 1, 2, 3, 4, 5], "those left behind are taken as well");
    }
}
