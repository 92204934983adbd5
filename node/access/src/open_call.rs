//! A call that was admitted, and that the gate can still end.

use std::task::{Context, Poll, Waker};

use meridian_proto::v1::{ErrorReason, Failure};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Claim;

/// One direction of a call. Each may be served by its own task.
#[derive(Clone, Copy, Debug)]
pub enum Side {
    /// From the client.
    Request,
    /// To the client.
    Response,
}

/// An admitted call. The gate checks it again until the last reference is dropped.
pub struct OpenCall {
    pub(crate) claim: Claim,
    state: Mutex<State>,
}

struct State {
    /// When the call ends unless a check renews it, or `None` for never. A process that resumes after a pause thus
    /// serves nothing before it has checked.
    lease: Option<Instant>,
    ended: Option<Failure>,
    wakers: [Option<Waker>; 2],
}

/// The retryable failure of a node that cannot tell whether its tokens and grants are current.
pub(crate) fn unconfirmed() -> Failure {
    let why = "this node cannot confirm its tokens and grants with the control group; try again";
    Failure::new(ErrorReason::Unavailable, why)
}

impl OpenCall {
    pub(crate) fn new(claim: Claim, lease: Option<Instant>) -> Self {
        Self { claim, state: Mutex::new(State { lease, ended: None, wakers: [None, None] }) }
    }

    /// Ready with the cause once the call must end, and from then on.
    pub fn poll_ended(&self, side: Side, cx: &mut Context<'_>) -> Poll<Failure> {
        let mut state = self.state.lock();
        if let Some(failure) = &state.ended {
            return Poll::Ready(failure.clone());
        }
        if state.lease.is_some_and(|lease| lease < Instant::now()) {
            drop(state);
            self.end(unconfirmed());
            return Poll::Ready(unconfirmed());
        }
        let waker = &mut state.wakers[side as usize];
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            *waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits, on the response side, until the call must end. Cancel safe.
    pub async fn ended(&self) -> Failure {
        std::future::poll_fn(|cx| self.poll_ended(Side::Response, cx)).await
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().ended.is_some()
    }

    pub(crate) fn renew(&self, lease: Option<Instant>) {
        self.state.lock().lease = lease;
    }

    /// Ends the call and wakes both sides. The first cause stands.
    pub(crate) fn end(&self, failure: Failure) {
        let wakers = {
            let mut state = self.state.lock();
            state.ended.get_or_insert(failure);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt;
    use meridian_model::access::TokenDigest;

    use super::*;
    use crate::Credential;

    pub(crate) fn open_call(lease: Option<Instant>) -> Arc<OpenCall> {
        let credential = Credential::ApiToken(TokenDigest::of("secret"));
        Arc::new(OpenCall::new(
            Claim { method: "test", credential, needs: Vec::new(), accepts_stale: false },
            lease,
        ))
    }

    #[tokio::test(start_paused = true)]
    async fn ending_a_call_wakes_both_sides() {
        let call = open_call(None);
        let sides = [Side::Request, Side::Response].map(|side| {
            let call = Arc::clone(&call);
            tokio::spawn(std::future::poll_fn(move |cx| call.poll_ended(side, cx)))
        });
        tokio::time::sleep(Duration::from_secs(60)).await;
        call.end(Failure::new(ErrorReason::PermissionDenied, "revoked"));
        for side in sides {
            assert_eq!(side.await.expect("woken").reason(), ErrorReason::PermissionDenied);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn call_ends_when_its_lease_is_not_renewed() {
        let second = Duration::from_secs(1);
        let call = open_call(Some(Instant::now() + second));
        call.renew(Some(Instant::now() + 3 * second));
        tokio::time::sleep(2 * second).await;
        assert_eq!(call.ended().now_or_never(), None);
        tokio::time::sleep(2 * second).await;
        assert_eq!(call.ended().now_or_never(), Some(unconfirmed()));
        call.renew(None);
        assert!(call.has_ended());
    }
}
