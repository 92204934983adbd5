//! How many small batches a stream carries at once.
//!
//! A batch costs the nodes much however little is in it. While acks come about as fast as they can, everything goes at
//! once. Where they take much longer something is full: then only some batches are on their way, and the others gather
//! more meanwhile, so that fewer of them carry the same messages. Where they take a little longer, batches wait for company
//! (`company.rs`). Delay as the sign of a queue: after TCP Vegas
//! (Brakmo and Peterson, 1995). Full batches can't gather more, so they never wait.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The fewest and the most places of a stream.
const PLACES: (usize, usize) = (16, 1_024);
/// How often they are counted anew, and how many acks tell something.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const ACKS_MIN: u32 = 8;
/// Acks may take so many times as long as at best, and so much more.
const WAITS_MAX: (u32, Duration) = (4, Duration::from_millis(10));
/// Where acks take so much longer than at best, nodes are busy: small batches wait longer for company, by the first step and
/// up to so long. Otherwise they wait less, by the second.
const QUICK_MAX: Duration = Duration::from_millis(1);
const PATIENCE_STEPS: (Duration, Duration) = (Duration::from_millis(1), Duration::from_micros(100));
const PATIENCE_MAX: Duration = Duration::from_millis(5);
/// Whoever has waited so long goes without a place: batches before it may be stuck in partitions without a leader.
const TURN_MAX: Duration = Duration::from_secs(1);
/// The best ack counts for one to two of these.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The places of one stream.
pub(super) struct Window {
    free: Arc<Semaphore>,
    size: Mutex<Size>,
}

/// A place for one batch, until it is dropped.
pub(super) struct Place {
    window: Arc<Window>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Window {
    pub(super) fn new() -> Arc<Self> {
        let size = Mutex::new(Size { pace: Pace::new(Instant::now()), places: PLACES.1 });
        Arc::new(Self { free: Arc::new(Semaphore::new(PLACES.1)), size })
    }

    /// A place, if one is free and nobody waits for it.
    pub(super) fn try_enter(self: &Arc<Self>) -> Option<Place> {
        let permit = Arc::clone(&self.free).try_acquire_owned().ok()?;
        Some(Place { window: Arc::clone(self), permit: Some(permit) })
    }

    /// Waits for a place; who asked first gets the first. Cancel safe.
    pub(super) async fn enter(self: Arc<Self>) -> Place {
        let permit = tokio::time::timeout(TURN_MAX, Arc::clone(&self.free).acquire_owned()).await;
        Place { window: self, permit: permit.ok().and_then(Result::ok) }
    }

    /// Whether acks have lately taken much longer than at best.
    pub(super) fn is_narrowed(&self) -> bool {
        self.size.lock().pace.places < PLACES.1
    }

    /// How long a batch may wait for more messages than it has.
    pub(super) fn patience(&self) -> Duration {
        self.size.lock().pace.patience
    }

    /// An ack came, so long after its batch was sent.
    pub(super) fn acked(&self, took: Duration) {
        let mut size = self.size.lock();
        let used = size.places.saturating_sub(self.free.available_permits());
        size.pace.acked(Instant::now(), took, used);
        self.resize(&mut size);
    }

    /// No acks come, so no places become free: everybody gets one.
    pub(super) fn open(&self) {
        let mut size = self.size.lock();
        size.pace.places = PLACES.1;
        self.resize(&mut size);
    }

    fn resize(&self, size: &mut Size) {
        let (places, wanted) = (size.places, size.pace.places);
        if wanted > places {
            self.free.add_permits(wanted - places);
            size.places = wanted;
        } else {
            // Those that are taken go when they are given back.
            size.places -= self.free.forget_permits(places - wanted);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let mut size = self.window.size.lock();
        if size.places > size.pace.places {
            permit.forget();
            size.places -= 1;
        }
    }
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Place")
    }
}

/// How many places there are, and how many there should be.
struct Size {
    places: usize,
    pace: Pace,
}

/// How many batches may be on their way, by how long acks take.
struct Pace {
    places: usize,
    patience: Duration,
    /// The shortest of this time and of the one before.
    best: [Duration; 2],
    best_since: Instant,
    looked_at: Instant,
    acks: u32,
    waited: Duration,
}

impl Pace {
    fn new(now: Instant) -> Self {
        let (best, waited) = ([Duration::MAX; 2], Duration::ZERO);
        Self {
            places: PLACES.1,
            patience: Duration::ZERO,
            best,
            best_since: now,
            looked_at: now,
            acks: 0,
            waited,
        }
    }

    /// `used`: how many places are taken.
    fn acked(&mut self, now: Instant, took: Duration, used: usize) {
        if now - self.best_since >= REMEMBERED_FOR {
            (self.best, self.best_since) = ([Duration::MAX, self.best[0]], now);
        }
        self.best[0] = self.best[0].min(took);
        (self.acks, self.waited) = (self.acks + 1, self.waited + took);
        if now - self.looked_at < LOOK_EVERY || self.acks < ACKS_MIN {
            return;
        }
        let (times, more) = WAITS_MAX;
        let best = self.best[0].min(self.best[1]);
        let places = match self.waited / self.acks > best * times + more {
            // What nobody uses tells nothing of what is too much.
            true => self.places.min(used) * 3 / 4,
            false => self.places * 3 / 2,
        };
        self.places = places.clamp(PLACES.0, PLACES.1);
        self.patience = match self.waited / self.acks > best + QUICK_MAX {
            true => (self.patience + PATIENCE_STEPS.0).min(PATIENCE_MAX),
            false => self.patience.saturating_sub(PATIENCE_STEPS.1),
        };
        (self.looked_at, self.acks, self.waited) = (now, 0, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Acks for ten seconds, each of which takes so long.
    fn pace(pace: &mut Pace, from: Instant, took: impl Fn(usize) -> Duration) -> Instant {
        (0..1_000).fold(from, |now, _| {
            let used = pace.places.min(300);
            pace.acked(now, took(used), used);
            now + ms(10)
        })
    }

    #[test]
    fn batches_wait_only_while_acks_take_much_longer_than_at_best() {
        let begun = Instant::now();
        let mut near = Pace::new(begun);
        let now = pace(&mut near, begun, |_| ms(2));
        assert_eq!((near.places, near.patience), (PLACES.1, Duration::ZERO));
        let now = pace(&mut near, now, |used| ms(2) * used as u32);
        assert_eq!(near.places, PLACES.0, "each batch costs 2 ms, however many go at once");
        assert_eq!(near.patience, PATIENCE_MAX);
        pace(&mut near, now, |_| ms(3));
        assert_eq!((near.places, near.patience), (PLACES.1, Duration::ZERO));
        let mut far = Pace::new(begun);
        pace(&mut far, begun, |_| ms(150));
        assert_eq!((far.places, far.patience), (PLACES.1, Duration::ZERO), "a long way is not a queue");
    }

    #[tokio::test(start_paused = true)]
    async fn places_are_given_in_turn_and_go_when_they_are_too_many() {
        let window = Window::new();
        let mut taken: Vec<Place> = (0..100).map(|_| window.try_enter().expect("free")).collect();
        window.acked(ms(1));
        for _ in 0..20 {
            tokio::time::advance(LOOK_EVERY).await;
            (0..ACKS_MIN).for_each(|_| window.acked(ms(500)));
        }
        assert!(window.try_enter().is_none(), "100 are taken, {} should be", PLACES.0);
        let mut first = Arc::clone(&window).enter().boxed();
        let mut second = Arc::clone(&window).enter().boxed();
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        taken.truncate(PLACES.0);
        assert!((&mut first).now_or_never().is_none(), "they were too many");
        taken.pop();
        let first = first.now_or_never().expect("its turn");
        assert!((&mut second).now_or_never().is_none() && window.try_enter().is_none());
        let begun = Instant::now();
        drop(second.await);
        assert_eq!(begun.elapsed(), TURN_MAX, "whoever is stuck does not hold up others for ever");
        let third = Arc::clone(&window).enter();
        drop(first);
        assert!(third.now_or_never().is_some());
        taken.clear();
        assert_eq!(
            std::iter::from_fn(|| window.try_enter()).take(PLACES.1).collect::<Vec<_>>().len(),
            PLACES.0
        );
    }
}
