//! Opens and serves one subscribe stream to one node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::limits;
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;
use meridian_proto::v1::{ErrorReason, Failure, SubscribeRequest, SubscribeResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::state::SharedState;
use super::task::ConsumerContext;
use crate::Error;
use crate::call::is_transport;

/// Maximum requests queued between the task and the connection.
const OUTBOUND_MAX: usize = 16;
/// How long opening waits for the first partition before it succeeds without one.
const ARRIVAL_MAX: Duration = Duration::from_secs(2);
/// How long to wait for the node to end a stream that the consumer has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An open stream.
pub(super) struct SubscribeStream {
    address: String,
    out: mpsc::Sender<SubscribeRequest>,
    inbound: Streaming<SubscribeResponse>,
    /// Identifies the token with which it was opened.
    pub(super) token_version: u64,
}

/// Why a stream ended.
pub(super) enum End {
    /// The application closed it, and all requests were answered or timed out.
    Done,
    Failed(Error),
}

impl SubscribeStream {
    /// Opens a stream and waits for the node's confirmation.
    pub(super) async fn open(
        context: &ConsumerContext,
        shared_state: &SharedState,
        address: &str,
    ) -> Result<SubscribeStream, Error> {
        let token_version = context.channels.token_version();
        let opened = Self::open_as(context, shared_state, address, token_version).await;
        opened.map_err(|error| context.channels.retry_if_rotated(error, token_version))
    }

    async fn open_as(
        context: &ConsumerContext,
        shared_state: &SharedState,
        address: &str,
        token_version: u64,
    ) -> Result<SubscribeStream, Error> {
        let channel = context.channels.get(address).await?;
        let (holds, credit) = shared_state.state.lock().begin(Instant::now());
        let mut open = context.settings.open(context.consumer_id);
        (open.holds, open.credit_messages, open.credit_bytes) = (holds, credit.messages, credit.bytes);
        let (out, requests) = mpsc::channel(OUTBOUND_MAX);
        let first = SubscribeRequest { request: Some(Request::Open(open)) };
        out.try_send(first)
            .map_err(|_| Error::internal("cannot queue the first request of a subscribe stream"))?;
        let opening = async {
            let mut client =
                SubscribeServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX);
            let mut inbound = client.subscribe(ReceiverStream::new(requests)).await?.into_inner();
            let opened = inbound.message().await?;
            Ok::<_, Status>((inbound, opened))
        };
        let (inbound, opened) = match timeout(context.opening_max, opening).await {
            Ok(opened) => opened.map_err(|status| context.failed(address, &status))?,
            Err(_) => {
                context.channels.suspect(address);
                let why = format!("{address} did not open the subscribe stream in time");
                return Err(Failure::new(ErrorReason::Unavailable, why).into());
            }
        };
        match opened.and_then(|first| first.response) {
            Some(opened @ Response::Opened(_)) => context.apply(shared_state, opened)?,
            Some(Response::Refused(refused)) => return Err(refused.failure.unwrap_or_default().into()),
            _ => return Err(Error::internal(format!("{address} did not confirm the subscribe stream"))),
        }
        let mut stream = SubscribeStream { address: address.to_string(), out, inbound, token_version };
        stream.arrive(context, shared_state).await?;
        Ok(stream)
    }

    /// Waits briefly for the first partition, because some errors only appear when one is attached.
    async fn arrive(&mut self, context: &ConsumerContext, shared_state: &SharedState) -> Result<(), Error> {
        let until = Instant::now() + context.shared.config.attempt_timeout.min(ARRIVAL_MAX);
        while let Ok(received) = timeout_at(until, self.inbound.message()).await {
            let received = received.map_err(|status| context.failed(&self.address, &status))?;
            let received =
                received.ok_or_else(|| unavailable(&self.address, "closed the subscribe stream"))?;
            let Some(response) = received.response else { continue };
            let named = matches!(response, Response::Source(_));
            context.apply(shared_state, response)?;
            if named {
                break;
            }
        }
        Ok(())
    }

    /// Sends requests and applies responses until the stream fails or is closed.
    pub(super) async fn serve(mut self, context: &ConsumerContext, shared_state: &Arc<SharedState>) -> End {
        let mut closing_at: Option<Instant> = None;
        loop {
            let full = self.out.capacity() == 0;
            let (silent_at, wake) = match next(context, shared_state, &mut closing_at, full) {
                Next::Close => return self.close().await,
                Next::Send(request) => {
                    if self.out.try_send(SubscribeRequest { request: Some(*request) }).is_err() {
                        return End::Failed(unavailable(&self.address, "is no longer connected"));
                    }
                    // Read pending responses before sending more, so that neither side blocks the other.
                    match self.inbound.message().now_or_never() {
                        Some(received) => match self.take(received, context, shared_state) {
                            Some(end) => return end,
                            None => continue,
                        },
                        None => continue,
                    }
                }
                Next::Wait { silent_at, wake } => (silent_at, wake),
            };
            tokio::select! {
                received = self.inbound.message() => {
                    if let Some(end) = self.take(received, context, shared_state) {
                        return end;
                    }
                }
                () = shared_state.wakeup.notified() => {}
                permit = self.out.reserve(), if full => {
                    if permit.is_err() {
                        return End::Failed(unavailable(&self.address, "is no longer connected"));
                    }
                }
                () = tokio::time::sleep_until(wake) => {
                    // After a process pause there may be unread responses, which disprove the silence.
                    if let Some(received) = self.inbound.message().now_or_never() {
                        if let Some(end) = self.take(received, context, shared_state) {
                            return end;
                        }
                    } else if silent_at <= Instant::now() {
                        context.channels.suspect(&self.address);
                        return End::Failed(unavailable(&self.address, "stopped responding"));
                    }
                }
            }
        }
    }

    fn take(
        &self,
        received: Result<Option<SubscribeResponse>, Status>,
        context: &ConsumerContext,
        shared_state: &Arc<SharedState>,
    ) -> Option<End> {
        match received {
            Ok(Some(SubscribeResponse { response: Some(response) })) => {
                context.apply(shared_state, response).err().map(End::Failed)
            }
            Ok(Some(_)) => None,
            Ok(None) if shared_state.state.lock().is_drained() => Some(End::Done),
            Ok(None) => Some(End::Failed(unavailable(&self.address, "closed the subscribe stream"))),
            Err(status) => Some(End::Failed(context.failed(&self.address, &status))),
        }
    }

    /// Closes the stream gracefully, which releases the held messages at once.
    async fn close(mut self) -> End {
        drop(self.out);
        let until = Instant::now() + CLOSE_TIMEOUT;
        while let Ok(Ok(Some(_))) = timeout_at(until, self.inbound.message()).await {}
        End::Done
    }
}

/// The stream task's next step.
enum Next {
    Send(Box<Request>),
    Wait { silent_at: Instant, wake: Instant },
    Close,
}

/// `full` means that the outbound queue cannot take a request now.
fn next(
    context: &ConsumerContext,
    shared_state: &SharedState,
    closing_at: &mut Option<Instant>,
    full: bool,
) -> Next {
    let (mut state, now) = (shared_state.state.lock(), Instant::now());
    if state.is_drained() {
        return Next::Close;
    }
    let silent_at = state.silent_at();
    let mut wake = silent_at;
    if state.is_closing() {
        let until = *closing_at.get_or_insert(now + context.opening_max);
        if state.is_answered() || until <= now {
            return Next::Close;
        }
        wake = wake.min(until);
    }
    if !full {
        if let Some(request) = state.next_request(now) {
            return Next::Send(Box::new(request));
        }
        wake = wake.min(state.next_due(now));
    }
    Next::Wait { silent_at, wake }
}

impl ConsumerContext {
    fn apply(&self, shared_state: &SharedState, response: Response) -> Result<(), Error> {
        let wall_ms = self.shared.config.clock.now().0;
        shared_state.state.lock().apply(response, Instant::now(), wall_ms)
    }

    fn failed(&self, address: &str, status: &Status) -> Error {
        if is_transport(status) {
            self.channels.suspect(address);
        }
        Failure::from_status(status).into()
    }
}

fn unavailable(address: &str, why: &str) -> Error {
    Failure::new(ErrorReason::Unavailable, format!("{address} {why}")).into()
}
