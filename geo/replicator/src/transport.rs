//! The gRPC transport for link streams to other regions.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use meridian_geo_link::{
    Hello, LinkStream, LinkTransport, LinkTransportError, PROTOCOL_VERSION, ReceiverMessage, Regions,
    STREAM_MESSAGES,
};
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::link::Link;
use meridian_model::{NodeId, Region};
use meridian_net::tls::Tls;
use meridian_proto::geo as pb;
use meridian_proto::geo::geo_service_client::GeoServiceClient;
use meridian_raft::transport::{Dial, endpoint};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::wire;

/// The keepalive interval and timeout. They allow for longer round trips than those within a region.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The connect timeout.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Opens connections to other regions.
pub(crate) struct GrpcTransport {
    /// Opens connections if TLS is off.
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) tls: Option<Arc<Tls>>,
}

impl GrpcTransport {
    /// Creates a channel with its own connection, so that no other traffic waits behind the stream's frames.
    pub(super) fn channel(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        let Some(tls) = self.tls.clone() else {
            // The node id is a placeholder: the target is not a node of this region.
            return self.dial.channel(NodeId(0), address);
        };
        let made = endpoint(address)?
            .connect_timeout(CONNECT_MAX)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE);
        let connector = tower::service_fn(move |uri| Arc::clone(&tls).reach_region(uri));
        Ok(made.connect_with_connector_lazy(connector))
    }
}

#[async_trait]
impl LinkTransport for GrpcTransport {
    async fn open(&self, _region: &Region, address: &str) -> Result<LinkStream, LinkTransportError> {
        let channel =
            self.channel(address).map_err(|error| LinkTransportError::Unreachable(error.to_string()))?;
        let client = GeoServiceClient::new(channel);
        let mut client =
            client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX);
        let (said, to_say) = mpsc::channel(STREAM_MESSAGES);
        let (incoming, heard) = mpsc::channel(STREAM_MESSAGES);
        let requests = ReceiverStream::new(to_say).map(wire::said);
        let responses = client.link(requests).await.map_err(|status| transport_error(&status))?;
        tokio::spawn(listen(responses.into_inner(), incoming));
        Ok(LinkStream { outgoing: said, incoming: heard })
    }
}

/// The credentials of a unary call over `link`.
pub(crate) fn hello(regions: &Regions, link: &Link) -> Hello {
    Hello {
        version: PROTOCOL_VERSION,
        from: regions.here.clone(),
        to: link.region.clone(),
        cluster: regions.cluster,
        token: link.tokens.shown.clone(),
        level: regions.level,
    }
}

/// Decodes and passes on the other region's responses, until either side closes or a response is invalid.
async fn listen(mut responses: Streaming<pb::LinkResponse>, incoming: mpsc::Sender<ReceiverMessage>) {
    loop {
        let response = tokio::select! {
            response = responses.message() => response,
            () = incoming.closed() => return,
        };
        let Ok(Some(response)) = response else { return };
        let Some(heard) = wire::heard_from(response) else { return };
        if incoming.send(heard).await.is_err() {
            return;
        }
    }
}

fn transport_error(status: &Status) -> LinkTransportError {
    let causes = std::iter::successors(status.source(), |error| (*error).source());
    let mut ios = causes.filter_map(|error| error.downcast_ref::<io::Error>());
    match ios.find(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        Some(refused) => LinkTransportError::Unauthorized(refused.to_string()),
        None => {
            let deepest = std::iter::successors(status.source(), |error| (*error).source()).last();
            let detail = deepest.map_or_else(|| status.message().to_owned(), ToString::to_string);
            LinkTransportError::Unreachable(detail)
        }
    }
}
