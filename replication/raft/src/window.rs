//! A window of concurrent calls whose results are returned in the order in which they began.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{Future, MaybeDone, maybe_done};
use futures::stream::{FusedStream, Stream};

/// Meant for a few calls at a time, because each wake-up polls all of them. `FuturesOrdered` polls only the woken
/// ones, but wakes its own task again after polling them all, which also wakes another runtime worker.
pub(crate) struct Window<F: Future> {
    calls: VecDeque<Pin<Box<MaybeDone<F>>>>,
}

impl<F: Future> Window<F> {
    pub(crate) fn new() -> Self {
        Self { calls: VecDeque::new() }
    }

    /// The number of calls whose results were not taken yet.
    pub(crate) fn len(&self) -> usize {
        self.calls.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Adds a call. It starts when the window is next polled.
    pub(crate) fn push(&mut self, call: F) {
        self.calls.push_back(Box::pin(maybe_done(call)));
    }
}

impl<F: Future> Stream for Window<F> {
    type Item = F::Output;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        for (number, call) in self.calls.iter_mut().enumerate() {
            let is_done = call.as_mut().poll(context).is_ready();
            if is_done && number == 0 {
                let answer = call.as_mut().take_output();
                self.calls.pop_front();
                return Poll::Ready(answer);
            }
        }
        if self.calls.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    }
}

impl<F: Future> FusedStream for Window<F> {
    fn is_terminated(&self) -> bool {
        self.calls.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Wake, Waker};

    use futures::StreamExt;
    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn results_are_ordered_without_spurious_wakeups() {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let mut context = Context::from_waker(&waker);
        let mut window = Window::new();
        let callers: Vec<oneshot::Sender<usize>> = (0..3)
            .map(|_| {
                let (caller, call) = oneshot::channel();
                window.push(async move { call.await.expect("answered") });
                caller
            })
            .collect();
        assert!(window.poll_next_unpin(&mut context).is_pending());
        assert_eq!(woken.0.load(Ordering::Relaxed), 0, "nothing has come");
        for (number, caller) in callers.into_iter().enumerate().rev() {
            assert!(window.poll_next_unpin(&mut context).is_pending(), "{number} has not come");
            caller.send(number).expect("awaited");
        }
        assert_eq!(woken.0.load(Ordering::Relaxed), 3, "once for each");
        let answers: Vec<_> = std::iter::from_fn(|| match window.poll_next_unpin(&mut context) {
            Poll::Ready(answer) => answer,
            Poll::Pending => panic!("all have come"),
        })
        .collect();
        assert_eq!(answers, [0, 1, 2]);
        assert!(window.is_empty() && window.is_terminated());
    }
}
