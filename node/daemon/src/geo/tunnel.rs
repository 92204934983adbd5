//! Doors to partitions that another node leads: one stream to each node, on which the doors take turns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream, SelectAll};
use meridian_geo_link::{Answer, Door, Knock, Refusal};
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::{GroupId, NodeId, Region};
use meridian_proto::internal as pb;
use meridian_proto::internal::bring_request::Brought;
use meridian_proto::internal::bring_response::Answer as Sent;
use meridian_proto::internal::geo_peer_service_client::GeoPeerServiceClient;
use meridian_raft::network::{Links, PeerChannel};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::wire;

/// Knocks and answers of one door that may be on their way: as many as its lane has.
const KNOCKS_MAX: usize = 1_024;
/// Messages of all doors that wait for the stream.
const WAITING_MAX: usize = 4;
/// Doors that wait to be opened.
const OPENING_MAX: usize = 1_024;
/// Without a door for so long, a stream ends.
const IDLE: Duration = Duration::from_secs(30);

/// A door that is wanted.
struct Opening {
    group: GroupId,
    upstream: Region,
    knocks: mpsc::Receiver<Knock>,
    answers: mpsc::Sender<Answer>,
}

/// Says who leads a group, as a node said that was asked in vain.
pub(super) type Told = Arc<dyn Fn(GroupId, NodeId, Option<NodeId>) + Send + Sync>;

/// The streams to other nodes.
pub(super) struct Tunnels {
    own: NodeId,
    links: Arc<Links>,
    told: Told,
    streams: Mutex<BTreeMap<NodeId, mpsc::Sender<Opening>>>,
}

impl Tunnels {
    pub(super) fn new(own: NodeId, links: Arc<Links>, told: Told) -> Self {
        Self { own, links, told, streams: Mutex::default() }
    }

    /// A door to a partition that a node leads, as far as is known. Where it does not, the door closes.
    pub(super) fn door(&self, node: NodeId, group: GroupId, upstream: Region) -> Result<Door, Refusal> {
        let (knocks, brought) = mpsc::channel(KNOCKS_MAX);
        let (answered, answers) = mpsc::channel(KNOCKS_MAX);
        let mut opening = Opening { group, upstream, knocks: brought, answers: answered };
        let mut streams = self.streams.lock();
        if let Some(stream) = streams.get(&node) {
            match stream.try_send(opening) {
                Ok(()) => return Ok(Door { knocks, answers }),
                Err(mpsc::error::TrySendError::Full(_)) => return Err(Refusal::NoLeader),
                // It ended meanwhile.
                Err(mpsc::error::TrySendError::Closed(again)) => opening = again,
            }
        }
        let channel = self.links.channel(node).map_err(|_| Refusal::NoLeader)?;
        let (stream, wanted) = mpsc::channel(OPENING_MAX);
        stream.try_send(opening).map_err(|_| Refusal::NoLeader)?;
        tokio::spawn(Tunnel::new(self.own, node, Arc::clone(&self.told)).run(channel, wanted));
        streams.insert(node, stream);
        Ok(Door { knocks, answers })
    }
}

/// What came to a door on this side. `None`: it is not needed any more.
type Knocked = (u32, Option<Knock>);

/// One stream to one node.
struct Tunnel {
    own: NodeId,
    node: NodeId,
    told: Told,
    next: u32,
    doors: BTreeMap<u32, (GroupId, mpsc::Sender<Answer>)>,
    knocked: SelectAll<BoxStream<'static, Knocked>>,
}

impl Tunnel {
    fn new(own: NodeId, node: NodeId, told: Told) -> Self {
        Self { own, node, told, next: 0, doors: BTreeMap::new(), knocked: SelectAll::new() }
    }

    /// Until the stream breaks, which closes every door, or nobody needs one.
    async fn run(mut self, channel: PeerChannel, mut wanted: mpsc::Receiver<Opening>) {
        let client = GeoPeerServiceClient::new(channel);
        let mut client =
            client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX);
        let (brings, to_bring) = mpsc::channel(WAITING_MAX);
        // The stream stands once the other node answers it, which it does before it hears anything.
        let Ok(answers) = client.bring(ReceiverStream::new(to_bring)).await else {
            return self.fail(&mut wanted);
        };
        let mut answers = answers.into_inner();
        loop {
            let request = tokio::select! {
                Some(opening) = wanted.recv() => Some(self.open(opening)),
                Some((door, knock)) = self.knocked.next() => self.knock(door, knock),
                answer = answers.message() => match answer {
                    Ok(Some(response)) => {
                        self.answer(response);
                        None
                    }
                    _ => return,
                },
                () = tokio::time::sleep(IDLE), if self.doors.is_empty() => return,
            };
            // What comes meanwhile waits: the other node takes in, or the stream breaks.
            if let Some(request) = request {
                let brought = async {
                    loop {
                        tokio::select! {
                            room = brings.reserve() => break room.ok(),
                            answer = answers.message() => match answer {
                                Ok(Some(response)) => self.answer(response),
                                _ => break None,
                            },
                        }
                    }
                };
                match brought.await {
                    Some(room) => room.send(request),
                    None => return,
                }
            }
        }
    }

    fn open(&mut self, Opening { group, upstream, knocks, answers }: Opening) -> pb::BringRequest {
        let door = self.next;
        self.next += 1;
        self.doors.insert(door, (group, answers));
        let knocked = stream::unfold(Some(knocks), move |knocks| async move {
            let mut knocks = knocks?;
            match knocks.recv().await {
                Some(knock) => Some(((door, Some(knock)), Some(knocks))),
                None => Some(((door, None), None)),
            }
        });
        self.knocked.push(knocked.boxed());
        wire::open(door, self.own, group, &upstream)
    }

    fn knock(&mut self, door: u32, knock: Option<Knock>) -> Option<pb::BringRequest> {
        match knock {
            Some(knock) => self.doors.contains_key(&door).then(|| wire::brought(door, knock)),
            None => self
                .doors
                .remove(&door)
                .map(|_| pb::BringRequest { door, brought: Some(Brought::Close(pb::BringClose {})) }),
        }
    }

    fn answer(&mut self, response: pb::BringResponse) {
        let door = response.door;
        let Some((group, answers)) = self.doors.get(&door) else { return };
        let answered = match response.answer {
            Some(Sent::Closed(closed)) => {
                (self.told)(*group, self.node, closed.leader_node.map(NodeId));
                false
            }
            // There is room for every answer: no more than that is asked.
            Some(sent) => wire::answer_from(sent).is_some_and(|answer| answers.try_send(answer).is_ok()),
            None => false,
        };
        if !answered {
            self.doors.remove(&door);
        }
    }

    /// The node was not reached: it may lead nothing any more.
    fn fail(self, wanted: &mut mpsc::Receiver<Opening>) {
        wanted.close();
        while let Ok(opening) = wanted.try_recv() {
            (self.told)(opening.group, self.node, None);
        }
    }
}
