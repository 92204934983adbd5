//! The stream window, which limits the partial batches in flight on one stream.
//!
//! A batch has a high fixed cost on the nodes. While ack latency is near its minimum, every batch is sent at once. When
//! it is much higher, something is saturated: the window shrinks, and the waiting batches grow, so that fewer of them
//! carry the same messages. Taking delay as the sign of a queue follows TCP Vegas (Brakmo and Peterson, 1995). Full
//! batches cannot grow, so they never wait.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The minimum and maximum window size, in batches.
const PERMITS: (usize, usize) = (16, 1_024);
/// The minimum time and number of acks between two adjustments.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const ACKS_MIN: u32 = 8;
/// The window shrinks when the mean ack latency exceeds the best latency times this factor, plus this margin.
const LATENCY_MAX: (u32, Duration) = (4, Duration::from_millis(10));
/// A batch that has waited this long is sent without a permit, because those ahead may belong to leaderless partitions.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The best latency is remembered for one to two of these periods.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The window of one stream.
pub(super) struct Window {
    free: Arc<Semaphore>,
    size: Mutex<Size>,
}

/// A permit for one batch, released on drop.
pub(super) struct WindowPermit {
    window: Arc<Window>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Window {
    pub(super) fn new() -> Arc<Self> {
        let size = Mutex::new(Size { controller: Controller::new(Instant::now()), permits: PERMITS.1 });
        Arc::new(Self { free: Arc::new(Semaphore::new(PERMITS.1)), size })
    }

    /// Returns a permit if one is free and no other batch waits for it.
    pub(super) fn try_enter(self: &Arc<Self>) -> Option<WindowPermit> {
        let permit = Arc::clone(&self.free).try_acquire_owned().ok()?;
        Some(WindowPermit { window: Arc::clone(self), permit: Some(permit) })
    }

    /// Waits for a permit, in arrival order. Cancellation safe.
    pub(super) async fn enter(self: Arc<Self>) -> WindowPermit {
        let permit = tokio::time::timeout(WAIT_MAX, Arc::clone(&self.free).acquire_owned()).await;
        WindowPermit { window: self, permit: permit.ok().and_then(Result::ok) }
    }

    /// Whether the window is below its maximum because acks were recently slow.
    pub(super) fn is_narrowed(&self) -> bool {
        self.size.lock().controller.permits < PERMITS.1
    }

    /// Records the latency of an ack.
    pub(super) fn acked(&self, took: Duration) {
        let mut size = self.size.lock();
        let used = size.permits.saturating_sub(self.free.available_permits());
        size.controller.acked(Instant::now(), took, used);
        self.resize(&mut size);
    }

    /// Restores the maximum size. Used when no acks arrive, so that no permits would be released.
    pub(super) fn open(&self) {
        let mut size = self.size.lock();
        size.controller.permits = PERMITS.1;
        self.resize(&mut size);
    }

    fn resize(&self, size: &mut Size) {
        let (permits, wanted) = (size.permits, size.controller.permits);
        if wanted > permits {
            self.free.add_permits(wanted - permits);
            size.permits = wanted;
        } else {
            // Permits in use are removed when they are released.
            size.permits -= self.free.forget_permits(permits - wanted);
        }
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let mut size = self.window.size.lock();
        if size.permits > size.controller.permits {
            permit.forget();
            size.permits -= 1;
        }
    }
}

impl fmt::Debug for WindowPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WindowPermit")
    }
}

/// The actual number of permits, and the controller that holds the target.
struct Size {
    permits: usize,
    controller: Controller,
}

/// Derives the window size from ack latency.
struct Controller {
    permits: usize,
    /// The lowest latency of the current period and of the previous one.
    best: [Duration; 2],
    best_since: Instant,
    adjusted_at: Instant,
    acks: u32,
    waited: Duration,
}

impl Controller {
    fn new(now: Instant) -> Self {
        let (best, waited) = ([Duration::MAX; 2], Duration::ZERO);
        Self { permits: PERMITS.1, best, best_since: now, adjusted_at: now, acks: 0, waited }
    }

    /// Records an ack. `used` is the number of permits in use.
    fn acked(&mut self, now: Instant, took: Duration, used: usize) {
        if now - self.best_since >= REMEMBERED_FOR {
            (self.best, self.best_since) = ([Duration::MAX, self.best[0]], now);
        }
        self.best[0] = self.best[0].min(took);
        (self.acks, self.waited) = (self.acks + 1, self.waited + took);
        if now - self.adjusted_at < CHECK_INTERVAL || self.acks < ACKS_MIN {
            return;
        }
        let (times, more) = LATENCY_MAX;
        let best = self.best[0].min(self.best[1]);
        let permits = match self.waited / self.acks > best * times + more {
            // Shrink from what is in use, since unused permits say nothing about the load.
            true => self.permits.min(used) * 3 / 4,
            false => self.permits * 3 / 2,
        };
        self.permits = permits.clamp(PERMITS.0, PERMITS.1);
        (self.adjusted_at, self.acks, self.waited) = (now, 0, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Feeds ten seconds of acks with the given latency.
    fn feed(controller: &mut Controller, from: Instant, took: impl Fn(usize) -> Duration) -> Instant {
        (0..1_000).fold(from, |now, _| {
            let used = controller.permits.min(300);
            controller.acked(now, took(used), used);
            now + ms(10)
        })
    }

    #[test]
    fn window_shrinks_only_when_ack_latency_rises() {
        let begun = Instant::now();
        let mut near = Controller::new(begun);
        let now = feed(&mut near, begun, |_| ms(2));
        assert_eq!(near.permits, PERMITS.1);
        let now = feed(&mut near, now, |used| ms(2) * used as u32);
        assert_eq!(near.permits, PERMITS.0, "each batch costs 2 ms, however many go at once");
        feed(&mut near, now, |_| ms(3));
        assert_eq!(near.permits, PERMITS.1);
        let mut far = Controller::new(begun);
        feed(&mut far, begun, |_| ms(150));
        assert_eq!(far.permits, PERMITS.1, "distance is not queueing");
    }

    #[tokio::test(start_paused = true)]
    async fn window_permits_are_fifo_and_shrink_on_release() {
        let window = Window::new();
        let mut taken: Vec<WindowPermit> = (0..100).map(|_| window.try_enter().expect("free")).collect();
        window.acked(ms(1));
        for _ in 0..20 {
            tokio::time::advance(CHECK_INTERVAL).await;
            (0..ACKS_MIN).for_each(|_| window.acked(ms(500)));
        }
        assert!(window.try_enter().is_none(), "100 are taken, {} should be", PERMITS.0);
        let mut first = Arc::clone(&window).enter().boxed();
        let mut second = Arc::clone(&window).enter().boxed();
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        taken.truncate(PERMITS.0);
        assert!((&mut first).now_or_never().is_none(), "they were too many");
        taken.pop();
        let first = first.now_or_never().expect("its turn");
        assert!((&mut second).now_or_never().is_none() && window.try_enter().is_none());
        let begun = Instant::now();
        drop(second.await);
        assert_eq!(begun.elapsed(), WAIT_MAX, "the wait is bounded");
        let third = Arc::clone(&window).enter();
        drop(first);
        assert!(third.now_or_never().is_some());
        taken.clear();
        assert_eq!(
            std::iter::from_fn(|| window.try_enter()).take(PERMITS.1).collect::<Vec<_>>().len(),
            PERMITS.0
        );
    }
}
