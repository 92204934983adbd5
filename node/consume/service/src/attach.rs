//! Serves `PeerService.Attach`, which attaches consumers connected to other nodes to the partitions led here.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, stream};
use meridian_consume_runtime::{DispatchRuntime, RequestSender};
use meridian_model::{GroupId, SubscriptionId};
use meridian_proto::internal as pb;
use meridian_proto::internal::attach_request::Request as Sent;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::{Status, Streaming};

use crate::session::{AttachSpec, response};

/// The response stream of an `Attach` call.
pub type AttachStream = Pin<Box<dyn Stream<Item = Result<pb::AttachResponse, Status>> + Send>>;

/// Reads the `open` request with which another node starts a consumer's attachment.
pub async fn opening(requests: &mut Streaming<pb::AttachRequest>) -> Result<pb::AttachOpen, Status> {
    match requests.message().await?.and_then(|request| request.request) {
        Some(Sent::Open(open)) => Ok(open),
        _ => Err(Failure::new(ErrorReason::Protocol, "an attach stream must begin with `open`").into()),
    }
}

/// Attaches the consumer. Requests and responses flow independently, so neither direction blocks the other.
pub fn attach(
    dispatch: &Arc<DispatchRuntime>,
    open: pb::AttachOpen,
    requests: Streaming<pb::AttachRequest>,
) -> Result<AttachStream, Status> {
    let (id, group) = (SubscriptionId(open.subscription), GroupId(open.group));
    let invalid = || {
        let why =
            format!("the attach request has an invalid kind, consumer id or held range ({id}, {group})");
        Failure::new(ErrorReason::Protocol, why)
    };
    let spec = AttachSpec::from_wire(open).ok_or_else(invalid)?;
    let attached = dispatch.attach(spec.attach());
    tokio::spawn(forward_requests(attached.sender().clone(), requests));
    let answers = stream::unfold(attached, |mut attached| async move {
        let said = response(attached.next_response().await?);
        Some((Ok(pb::AttachResponse { said: Some(said) }), attached))
    });
    Ok(Box::pin(answers))
}

async fn forward_requests(sender: RequestSender, mut requests: Streaming<pb::AttachRequest>) {
    while let Ok(Some(request)) = requests.message().await {
        match request.request {
            Some(Sent::Said(said)) => {
                if let Some(request) = said.request
                    && !sender.send(request).await
                {
                    return;
                }
            }
            Some(Sent::Leave(_)) => return sender.leave().await,
            Some(Sent::Open(_)) | None => break,
        }
    }
    sender.lose();
}
