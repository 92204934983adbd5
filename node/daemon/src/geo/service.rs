//! `GeoService`: streams that other regions open.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use meridian_geo_link::{Dismissal, Entry, Heard, STREAM_MESSAGES, Said, Shown};
use meridian_proto::geo as pb;
use meridian_proto::geo::geo_service_server::GeoService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::wire;
use crate::entrance::Peer;
use crate::intake::Held;

/// What other regions may ask of this one.
pub(crate) struct Geo {
    pub(crate) entry: Arc<Entry>,
}

#[tonic::async_trait]
impl GeoService for Geo {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::LinkResponse, Status>> + Send>>;

    async fn link(
        &self,
        request: Request<Streaming<pb::LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_else(Peer::unknown);
        let names = peer.names().to_vec();
        request.extensions().get::<Held>().into_iter().for_each(Held::is_stream);
        let (said, taken) = mpsc::channel(STREAM_MESSAGES);
        let (told, heard) = mpsc::channel(STREAM_MESSAGES);
        let entry = Arc::clone(&self.entry);
        tokio::spawn(async move {
            // Whichever ends first ends both: the stream, or what is said about it.
            tokio::select! {
                () = entry.serve(Shown { names }, taken, told) => {}
                () = listen(request.into_inner(), said) => {}
            }
        });
        let answers = ReceiverStream::new(heard).map(move |heard| match heard {
            // A welcome means that the hello was accepted.
            Heard::Welcome(_) if !peer.authenticate() => {
                Ok(wire::heard(Heard::Dismissed(Dismissal::TooMany)))
            }
            heard => Ok(wire::heard(heard)),
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

/// Passes on what the other region says, until it says what no build does.
async fn listen(mut requests: Streaming<pb::LinkRequest>, said: mpsc::Sender<Said>) {
    while let Ok(Some(request)) = requests.message().await {
        let Some(each) = wire::said_from(request) else {
            tracing::warn!("another region says what this build does not know; its stream ends");
            return;
        };
        if said.send(each).await.is_err() {
            break;
        }
    }
}
