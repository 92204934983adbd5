//! `GeoPeerService`, through which other nodes of this region forward replicated data to this node's leaders.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, SelectAll};
use futures::{Stream, StreamExt};
use meridian_geo_link::{IngestHandle, IngestRequest, IngestResponse};
use meridian_model::{GroupId, NodeId, Region};
use meridian_net::peer_identity::peer_identity;
use meridian_proto::internal as pb;
use meridian_proto::internal::bring_request::Brought;
use meridian_proto::internal::bring_response::Answer as Sent;
use meridian_proto::internal::geo_peer_service_server::GeoPeerService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::wire;

/// Maximum open ingest handles per stream.
const HANDLES_MAX: usize = 65_536;
/// Maximum responses queued for the stream.
const ANSWERS_MAX: usize = 16;
/// How often to check that this node still leads the partitions with an open handle.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Opens ingest handles to the partitions that this node leads.
pub(super) trait LocalIngest: Send + Sync + 'static {
    /// Opens a handle. If this node does not lead the partition, fails with the leader, if that is known.
    fn local(&self, group: GroupId, upstream: Region) -> Result<IngestHandle, Option<NodeId>>;

    /// `None` if this node leads the partition; otherwise the leader, if that is known.
    fn elsewhere(&self, group: GroupId) -> Option<Option<NodeId>>;
}

/// Serves the ingest streams that other nodes of this region open.
pub struct GeoPeer {
    pub(super) ingest: Arc<dyn LocalIngest>,
}

#[tonic::async_trait]
impl GeoPeerService for GeoPeer {
    type BringStream = Pin<Box<dyn Stream<Item = Result<pb::BringResponse, Status>> + Send>>;

    async fn bring(
        &self,
        request: Request<Streaming<pb::BringRequest>>,
    ) -> Result<Response<Self::BringStream>, Status> {
        let peer = peer_identity(&request);
        let (answers, to_answer) = mpsc::channel(ANSWERS_MAX);
        let open = BTreeMap::new();
        let server =
            TunnelServer { ingest: Arc::clone(&self.ingest), open, answered: SelectAll::new(), answers };
        let requests = request.into_inner();
        tokio::spawn(async move {
            let checked = |open: &pb::BringOpen| peer.check(open.from_node).is_ok();
            server.run(requests, checked).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(to_answer).map(Ok))))
    }
}

/// A handle's id and its next response. `None`: the handle closed.
type HandleResponse = (u32, Option<IngestResponse>);

struct OpenHandle {
    group: GroupId,
    upstream: Region,
    requests: mpsc::Sender<IngestRequest>,
}

/// The server side of one tunnel, with its open ingest handles.
struct TunnelServer {
    ingest: Arc<dyn LocalIngest>,
    open: BTreeMap<u32, OpenHandle>,
    answered: SelectAll<BoxStream<'static, HandleResponse>>,
    answers: mpsc::Sender<pb::BringResponse>,
}

impl TunnelServer {
    async fn run(
        mut self,
        mut requests: Streaming<pb::BringRequest>,
        checked: impl Fn(&pb::BringOpen) -> bool + Send,
    ) {
        let mut poll = tokio::time::interval(POLL_INTERVAL);
        loop {
            let responses = tokio::select! {
                biased;
                Some((id, answer)) = self.answered.next() => vec![self.answer(id, answer)],
                _ = poll.tick() => self.close_moved(),
                request = requests.message() => match request {
                    Ok(Some(request)) => vec![self.take(request, &checked)],
                    _ => return,
                },
            };
            for response in responses.into_iter().flatten() {
                if self.answers.send(response).await.is_err() {
                    return;
                }
            }
        }
    }

    fn take(
        &mut self,
        request: pb::BringRequest,
        checked: &impl Fn(&pb::BringOpen) -> bool,
    ) -> Option<pb::BringResponse> {
        let id = request.door;
        match request.brought? {
            Brought::Open(open) => {
                let (group, upstream) = wire::opened(&open).filter(|_| checked(&open))?;
                if self.open.len() >= HANDLES_MAX {
                    return Some(closed(id, None));
                }
                match self.ingest.local(group, upstream.clone()) {
                    Ok(IngestHandle { requests, responses: answers }) => {
                        self.open.insert(id, OpenHandle { group, upstream, requests });
                        self.answered.push(responses_of(id, answers));
                        None
                    }
                    Err(leader) => Some(closed(id, leader)),
                }
            }
            Brought::Close(_) => {
                self.open.remove(&id);
                None
            }
            request => {
                let opened = self.open.get(&id)?;
                let request = wire::request_from(request, &opened.upstream);
                // A partition sender never has more requests in flight than the channel holds.
                if request.is_some_and(|request| opened.requests.try_send(request).is_ok()) {
                    return None;
                }
                self.open.remove(&id);
                Some(closed(id, None))
            }
        }
    }

    fn answer(&mut self, id: u32, answer: Option<IngestResponse>) -> Option<pb::BringResponse> {
        self.open.get(&id)?;
        match answer {
            Some(answer) => Some(wire::answer(id, answer)),
            None => {
                self.open.remove(&id);
                Some(closed(id, None))
            }
        }
    }

    /// Closes the handles of partitions that this node no longer leads.
    fn close_moved(&mut self) -> Vec<Option<pb::BringResponse>> {
        let moved = self.open.iter().filter_map(|(id, opened)| {
            let leader = self.ingest.elsewhere(opened.group)?;
            Some((*id, leader))
        });
        let moved: Vec<(u32, Option<NodeId>)> = moved.collect();
        moved.iter().for_each(|(id, _)| drop(self.open.remove(id)));
        moved.into_iter().map(|(id, leader)| Some(closed(id, leader))).collect()
    }
}

fn closed(id: u32, leader: Option<NodeId>) -> pb::BringResponse {
    let closed = pb::BringClosed { leader_node: leader.map(|node| node.0) };
    pb::BringResponse { door: id, answer: Some(Sent::Closed(closed)) }
}

fn responses_of(id: u32, answers: mpsc::Receiver<IngestResponse>) -> BoxStream<'static, HandleResponse> {
    let each = stream::unfold(Some(answers), move |answers| async move {
        let mut answers = answers?;
        match answers.recv().await {
            Some(answer) => Some(((id, Some(answer)), Some(answers))),
            None => Some(((id, None), None)),
        }
    });
    each.boxed()
}
