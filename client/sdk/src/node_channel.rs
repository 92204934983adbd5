//! A channel to one node that adds the client's token and cluster to every request and checks the cluster of responses.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_proto::cluster_id;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Channel;
use tower::Service;

use crate::channels::Channels;

/// The transport of every call. A channel reconnects by itself, possibly to another cluster, so each call is checked.
#[derive(Clone)]
pub(crate) struct NodeChannel {
    inner: Channel,
    address: Arc<str>,
    channels: Channels,
}

impl NodeChannel {
    pub(crate) fn new(inner: Channel, address: &str, channels: &Channels) -> Self {
        Self { inner, address: address.into(), channels: channels.clone() }
    }
}

impl Service<Request<Body>> for NodeChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(cluster) = self.channels.cluster().id() {
            cluster_id::set(request.headers_mut(), cluster);
        }
        if let Some(credential) = self.channels.credential() {
            request.headers_mut().insert(AUTHORIZATION, credential.header());
        }
        let (address, channels) = (Arc::clone(&self.address), self.channels.clone());
        let check = move |response: Response<Body>| {
            let Ok(Some(answered)) = cluster_id::get(response.headers()) else { return response };
            match channels.check_cluster(&address, answered) {
                Ok(()) => response,
                Err(failure) => failure.into_status().into_http(),
            }
        };
        self.inner.call(request).map(|response| response.map(check)).boxed()
    }
}
