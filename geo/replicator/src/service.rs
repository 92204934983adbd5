//! `GeoService`, which serves the link streams that other regions open.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use meridian_geo_link::{
    LinkReceiver, PeerCertificate, ReceiverMessage, STREAM_MESSAGES, SenderMessage, StreamRejection,
};
use meridian_net::acceptor::Peer;
use meridian_net::request_limits::Held;
use meridian_proto::geo as pb;
use meridian_proto::geo::geo_service_server::GeoService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::wire;

/// Connects incoming link streams to the link receiver.
pub(crate) struct LinkService {
    pub(crate) receiver: Arc<LinkReceiver>,
}

#[tonic::async_trait]
impl GeoService for LinkService {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::LinkResponse, Status>> + Send>>;

    async fn link(
        &self,
        request: Request<Streaming<pb::LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_else(Peer::unknown);
        let names = peer.names().to_vec();
        request.extensions().get::<Held>().into_iter().for_each(Held::is_stream);
        let (to_receiver, requests) = mpsc::channel(STREAM_MESSAGES);
        let (response_sender, heard) = mpsc::channel(STREAM_MESSAGES);
        let receiver = Arc::clone(&self.receiver);
        tokio::spawn(async move {
            // When either the request stream or the receiver's session ends, the other ends too.
            tokio::select! {
                () = receiver.serve(PeerCertificate { names }, requests, response_sender) => {}
                () = listen(request.into_inner(), to_receiver) => {}
            }
        });
        let answers = ReceiverStream::new(heard).map(move |heard| match heard {
            // A `Welcome` means that the `Hello` was accepted.
            ReceiverMessage::Welcome(_) if !peer.authenticate() => {
                Ok(wire::heard(ReceiverMessage::Rejected(StreamRejection::TooMany)))
            }
            heard => Ok(wire::heard(heard)),
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

/// Decodes and passes on the other region's messages, until the stream ends or a message is invalid.
async fn listen(mut requests: Streaming<pb::LinkRequest>, to_receiver: mpsc::Sender<SenderMessage>) {
    while let Ok(Some(request)) = requests.message().await {
        let Some(each) = wire::said_from(request) else {
            tracing::warn!("closing a link stream: the other region sent a malformed or unknown message");
            return;
        };
        if to_receiver.send(each).await.is_err() {
            break;
        }
    }
}
