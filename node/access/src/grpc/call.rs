//! Takes one authenticated gRPC call from its first message to its response.

use std::sync::Arc;

use http::{Request, Response};
use meridian_net::request_limits::Account;
use meridian_proto::failure::short_name;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::body::Body;
use tonic::{Code, Status};

use super::body::{RequestBody, ResponseBody};
use super::first_message::{self, FirstMessage};
use super::methods::{Kind, Method};
use super::operation::Operation;
use super::{Authenticated, Outcome};
use crate::audit::Event;
use crate::pacing::Turn;
use crate::{Gate, Need, OpenCall};

/// A call that may reach its handler.
pub(super) struct Call {
    kind: Kind,
    open: Arc<OpenCall>,
    audited: Option<Audited>,
    _turn: Option<Turn>,
}

/// Records an administrative call when it is dropped, so that a caller cannot evade the audit by cancelling.
struct Audited {
    gate: Arc<Gate>,
    account: Option<Account>,
    event: Event,
}

impl Drop for Audited {
    fn drop(&mut self) {
        self.gate.record_administrative(self.account.as_ref(), std::mem::take(&mut self.event));
    }
}

/// Reads the first message and decides on the call. Returns the request with a body that repeats what was read.
pub(super) async fn admit(gate: Arc<Gate>, request: Request<Body>) -> Result<(Call, Request<Body>), Status> {
    let (mut parts, mut body) = request.into_parts();
    let Some(Authenticated { method, mut claim }) = parts.extensions.remove::<Authenticated>() else {
        return Err(Status::internal("the request did not pass the authentication layer"));
    };
    let (read, inspected) = match &method.inspect {
        None => (None, Ok(Operation::default())),
        Some(inspect) => {
            let FirstMessage { read, message } = first_message::read(&mut body, method.bytes_max()).await?;
            (Some(read), inspect(message).map_err(|error| Status::internal(error.to_string()))?)
        }
    };
    let opens_named_producer = inspected.as_ref().is_ok_and(|operation| operation.opens_named_producer);
    let (admitted, details) = match inspected {
        Ok(Operation { needs, details, .. }) => {
            claim.needs = needs;
            (gate.admit(&claim).await?, details)
        }
        // A cluster administrator may do whatever the handler makes of the request, and so gets the handler's error.
        Err(invalid) => {
            claim.needs = vec![Need::CLUSTER_ADMINISTRATOR];
            (gate.check(&claim).map_err(|_| invalid)?, Default::default())
        }
    };
    let open = gate.watch(claim, &admitted);
    if let Some(account) = admitted.account.as_ref().filter(|_| opens_named_producer) {
        tokio::select! {
            biased;
            failure = open.ended() => return Err(failure.into()),
            () = gate.pace_named_producer(account) => {}
        }
    }
    let turn = match admitted.account.as_ref().filter(|_| method.is_admin()) {
        None => None,
        Some(account) => tokio::select! {
            biased;
            failure = open.ended() => return Err(failure.into()),
            turn = gate.turn(account) => Some(turn),
        },
    };
    let audited = is_audited(method).then(|| {
        let event = Event {
            method: open.claim.method,
            principal: admitted.caller.principal().map(ToString::to_string),
            resource: open.claim.needs.first().map(|need| need.resource().to_string()),
            outcome: short_name(ErrorReason::Indeterminate),
            details,
        };
        Audited { gate: Arc::clone(&gate), account: admitted.account.clone(), event }
    });
    parts.extensions.insert(admitted.caller);
    let body = Body::new(RequestBody::new(read, body, Arc::clone(&open)));
    Ok((Call { kind: method.kind, open, audited, _turn: turn }, Request::from_parts(parts, body)))
}

fn is_audited(method: &Method) -> bool {
    method.is_admin() && method.kind == Kind::Write
}

/// `OK`, or the reason with which a unary call failed. Such a failure has no body, and its status is in the headers.
fn outcome_of(response: &Response<Body>) -> &'static str {
    match Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok) {
        Some(status) => short_name(Failure::from_status(&status).reason()),
        None => "OK",
    }
}

/// The failure for a call whose handler was interrupted. Any reason but `INDETERMINATE` would tell the client that a
/// write had no effect. Its retry gets the cause.
fn interrupted(kind: Kind, cause: Failure) -> Failure {
    match kind {
        Kind::Read | Kind::Stream => cause,
        Kind::Write => {
            let why = format!("the call was ended and may have taken effect: {}", cause.message);
            Failure::new(ErrorReason::Indeterminate, why).with("cause", short_name(cause.reason()))
        }
    }
}

impl Call {
    /// Waits for the handler's response, unless the gate ends the call first.
    pub(super) async fn serve<E>(mut self, handler: Outcome<E>) -> Result<Response<Body>, E> {
        let response: Response<Body> = tokio::select! {
            biased;
            cause = self.open.ended() => interrupted(self.kind, cause).into_status().into_http(),
            response = handler => response?,
        };
        if let Some(audited) = &mut self.audited {
            audited.event.outcome = outcome_of(&response);
        }
        Ok(match self.kind {
            Kind::Stream => response.map(|body| Body::new(ResponseBody::new(body, Arc::clone(&self.open)))),
            Kind::Read | Kind::Write => response,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::FutureExt;

    use super::*;
    use crate::open_call::tests::open_call;

    #[tokio::test]
    async fn interrupted_write_is_indeterminate_and_other_calls_get_the_cause() {
        let cases = [
            (Kind::Write, "INDETERMINATE"),
            (Kind::Read, "UNAUTHENTICATED"),
            (Kind::Stream, "UNAUTHENTICATED"),
        ];
        for (kind, expected) in cases {
            let open = open_call(None);
            let call = Call { kind, open: Arc::clone(&open), audited: None, _turn: None };
            let serving = tokio::spawn(call.serve::<Infallible>(std::future::pending().boxed()));
            tokio::task::yield_now().await;
            open.end(Failure::new(ErrorReason::Unauthenticated, "revoked"));
            let response = serving.await.expect("no panic").expect("a response");
            assert_eq!(outcome_of(&response), expected);
        }
        assert_eq!(outcome_of(&Response::new(Body::empty())), "OK");
    }
}
