//! Both ends of the call that fetches one log entry from another replica.

use std::sync::Arc;
use std::time::Duration;

use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_proto::internal as pb;

use super::links::Links;
use super::peer_stream::StreamKind;
use crate::group::Group;
use crate::types::Entry;
use crate::wire::{entry_from_wire, entry_to_wire};

const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The entry that a replica stores at `index`, committed or not. An error says why it gave no answer; nodes of release
/// d5f08dd take the call for an empty one and refuse it.
pub(crate) async fn fetch_entry(
    links: &Arc<Links>,
    group: GroupId,
    (replica, node): (ReplicaId, NodeId),
    index: u64,
) -> Result<Option<Entry>, String> {
    let body = Some(pb::call::Body::Fetch(pb::FetchCall { index }));
    let call = pb::Call { id: 0, group: group.0, to_replica: replica.0, body };
    let answer = links.peer_stream(node, StreamKind::Bulk).call(call, FETCH_TIMEOUT).await;
    match answer.map_err(|error| error.to_string())?.body {
        Some(pb::answer::Body::Fetch(found)) => {
            found.entry.map(entry_from_wire).transpose().map_err(|error| error.to_string())
        }
        Some(pb::answer::Body::Unavailable(refusal)) => Err(refusal.why),
        _ => Err("the peer's answer does not match the call".into()),
    }
}

pub(super) async fn answer(group: &Group, call: pb::FetchCall) -> pb::answer::Body {
    match group.view().log().read(call.index, call.index.saturating_add(1), 1).await {
        Ok(entries) => pb::answer::Body::Fetch(pb::FetchAnswer { entry: entries.first().map(entry_to_wire) }),
        Err(error) => pb::answer::Body::Unavailable(pb::Unavailable { why: error.to_string() }),
    }
}
