//! Ingest handles to partitions that another node leads, multiplexed over one stream (a tunnel) per node.
//!
//! The `door` field of the stream's messages is the handle's id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream, SelectAll};
use meridian_geo_link::{IngestHandle, IngestRequest, IngestResponse, Refusal};
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::{GroupId, NodeId, Region};
use meridian_proto::internal as pb;
use meridian_proto::internal::bring_request::Brought;
use meridian_proto::internal::bring_response::Answer as Sent;
use meridian_proto::internal::geo_peer_service_client::GeoPeerServiceClient;
use meridian_raft::transport::{Links, PeerChannel};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::wire;

/// Maximum in-flight requests or responses per handle. It matches the limit of a partition sender.
const IN_FLIGHT_MAX: usize = 1_024;
/// Maximum messages queued for the stream, across all handles.
const WAITING_MAX: usize = 4;
/// Maximum handles waiting to be opened.
const OPENING_MAX: usize = 1_024;
/// A stream closes after this long without an open handle.
const IDLE: Duration = Duration::from_secs(30);

/// A request to open a handle.
struct Opening {
    group: GroupId,
    upstream: Region,
    requests: mpsc::Receiver<IngestRequest>,
    answers: mpsc::Sender<IngestResponse>,
}

/// Called when a node is unreachable or closes a handle, with the group, that node and the leader that it named.
pub(super) type LeaderHint = Arc<dyn Fn(GroupId, NodeId, Option<NodeId>) + Send + Sync>;

/// The streams to other nodes.
pub(super) struct Tunnels {
    own: NodeId,
    links: Arc<Links>,
    hint: LeaderHint,
    streams: Mutex<BTreeMap<NodeId, mpsc::Sender<Opening>>>,
}

impl Tunnels {
    pub(super) fn new(own: NodeId, links: Arc<Links>, hint: LeaderHint) -> Self {
        Self { own, links, hint, streams: Mutex::default() }
    }

    /// Opens a handle to a partition that `node` is believed to lead. If it does not, the handle closes.
    pub(super) fn open_handle(
        &self,
        node: NodeId,
        group: GroupId,
        upstream: Region,
    ) -> Result<IngestHandle, Refusal> {
        let (requests, brought) = mpsc::channel(IN_FLIGHT_MAX);
        let (answered, answers) = mpsc::channel(IN_FLIGHT_MAX);
        let mut opening = Opening { group, upstream, requests: brought, answers: answered };
        let mut streams = self.streams.lock();
        if let Some(stream) = streams.get(&node) {
            match stream.try_send(opening) {
                Ok(()) => return Ok(IngestHandle { requests, responses: answers }),
                Err(mpsc::error::TrySendError::Full(_)) => return Err(Refusal::NoLeader),
                // It ended meanwhile.
                Err(mpsc::error::TrySendError::Closed(again)) => opening = again,
            }
        }
        let channel = self.links.channel(node).map_err(|_| Refusal::NoLeader)?;
        let (stream, wanted) = mpsc::channel(OPENING_MAX);
        stream.try_send(opening).map_err(|_| Refusal::NoLeader)?;
        tokio::spawn(Tunnel::new(self.own, node, Arc::clone(&self.hint)).run(channel, wanted));
        streams.insert(node, stream);
        Ok(IngestHandle { requests, responses: answers })
    }
}

/// A handle's id and its next request. `None`: the handle was dropped.
type HandleRequest = (u32, Option<IngestRequest>);

/// One stream to one node.
struct Tunnel {
    own: NodeId,
    node: NodeId,
    hint: LeaderHint,
    next: u32,
    handles: BTreeMap<u32, (GroupId, mpsc::Sender<IngestResponse>)>,
    pending: SelectAll<BoxStream<'static, HandleRequest>>,
}

impl Tunnel {
    fn new(own: NodeId, node: NodeId, hint: LeaderHint) -> Self {
        Self { own, node, hint, next: 0, handles: BTreeMap::new(), pending: SelectAll::new() }
    }

    /// Runs until the stream is idle or breaks. A broken stream closes every handle.
    async fn run(mut self, channel: PeerChannel, mut wanted: mpsc::Receiver<Opening>) {
        let client = GeoPeerServiceClient::new(channel);
        let mut client =
            client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX);
        let (brings, to_bring) = mpsc::channel(WAITING_MAX);
        // The other node sends its response headers before it reads any request, so this does not deadlock.
        let Ok(answers) = client.bring(ReceiverStream::new(to_bring)).await else {
            return self.fail(&mut wanted);
        };
        let mut answers = answers.into_inner();
        loop {
            let request = tokio::select! {
                Some(opening) = wanted.recv() => Some(self.open(opening)),
                Some((id, request)) = self.pending.next() => self.request(id, request),
                answer = answers.message() => match answer {
                    Ok(Some(response)) => {
                        self.answer(response);
                        None
                    }
                    _ => return,
                },
                () = tokio::time::sleep(IDLE), if self.handles.is_empty() => return,
            };
            // New requests wait until the other node accepts this one or the stream breaks. Responses are still read.
            if let Some(request) = request {
                let brought = async {
                    loop {
                        tokio::select! {
                            permit = brings.reserve() => break permit.ok(),
                            answer = answers.message() => match answer {
                                Ok(Some(response)) => self.answer(response),
                                _ => break None,
                            },
                        }
                    }
                };
                match brought.await {
                    Some(permit) => permit.send(request),
                    None => return,
                }
            }
        }
    }

    fn open(&mut self, Opening { group, upstream, requests, answers }: Opening) -> pb::BringRequest {
        let id = self.next;
        self.next += 1;
        self.handles.insert(id, (group, answers));
        let pending = stream::unfold(Some(requests), move |requests| async move {
            let mut requests = requests?;
            match requests.recv().await {
                Some(request) => Some(((id, Some(request)), Some(requests))),
                None => Some(((id, None), None)),
            }
        });
        self.pending.push(pending.boxed());
        wire::open(id, self.own, group, &upstream)
    }

    fn request(&mut self, id: u32, request: Option<IngestRequest>) -> Option<pb::BringRequest> {
        match request {
            Some(request) => self.handles.contains_key(&id).then(|| wire::brought(id, request)),
            None => self
                .handles
                .remove(&id)
                .map(|_| pb::BringRequest { door: id, brought: Some(Brought::Close(pb::BringClose {})) }),
        }
    }

    fn answer(&mut self, response: pb::BringResponse) {
        let id = response.door;
        let Some((group, answers)) = self.handles.get(&id) else { return };
        let answered = match response.answer {
            Some(Sent::Closed(closed)) => {
                (self.hint)(*group, self.node, closed.leader_node.map(NodeId));
                false
            }
            // The channel has capacity for a response to every in-flight request.
            Some(sent) => wire::answer_from(sent).is_some_and(|answer| answers.try_send(answer).is_ok()),
            None => false,
        };
        if !answered {
            self.handles.remove(&id);
        }
    }

    /// Reports that the node is unreachable, and so may no longer lead the requested partitions.
    fn fail(self, wanted: &mut mpsc::Receiver<Opening>) {
        wanted.close();
        while let Ok(opening) = wanted.try_recv() {
            (self.hint)(opening.group, self.node, None);
        }
    }
}
