//! Queries the start and end of a partition's log.

use futures::FutureExt;
use meridian_model::{LogId, NodeId, Offset};
use meridian_proto::v1::GetLogRequest;
use meridian_proto::v1::read_service_client::ReadServiceClient;

use crate::metadata::log_id;
use crate::{Client, Error};

/// The bounds of one partition's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogInfo {
    /// The oldest retained offset.
    pub start: Offset,
    /// The offset that the next message will get.
    pub end: Offset,
    /// The log id. It changes if the topic is recreated or the partition undergoes unsafe recovery.
    pub log: LogId,
    /// The 32-byte head of the hash chain at `end`. Replicas with the same `end` have the same head.
    pub chain_head: Vec<u8>,
    /// The last Raft index applied by the replica that answered.
    pub applied_index: u64,
    /// The bytes of the stored batches between `start` and `end`.
    pub bytes: u64,
}

impl Client {
    /// Returns the bounds of a partition's log from its leader.
    ///
    /// With `linearizable`, a quorum confirms the answer, so it includes every message acked before this call.
    pub async fn get_log(&self, topic: &str, partition: u32, linearizable: bool) -> Result<LogInfo, Error> {
        self.log_of(GetLogRequest { topic: topic.into(), partition, linearizable, replica_node: None }).await
    }

    /// Returns the bounds of a partition's log as applied by the replica on `node`.
    pub async fn get_log_of_replica(
        &self,
        topic: &str,
        partition: u32,
        node: NodeId,
    ) -> Result<LogInfo, Error> {
        let replica_node = Some(node.0);
        self.log_of(GetLogRequest { topic: topic.into(), partition, linearizable: false, replica_node }).await
    }

    /// Returns the offset that the partition's next message will get. See [`Client::get_log`].
    pub async fn end_offset(&self, topic: &str, partition: u32, linearizable: bool) -> Result<Offset, Error> {
        self.get_log(topic, partition, linearizable).await.map(|log| log.end)
    }

    pub(crate) async fn log_of(&self, request: GetLogRequest) -> Result<LogInfo, Error> {
        let what = format!("get the log of {} partition {}", request.topic, request.partition);
        let shared = &self.shared;
        let route = shared.route(&request.topic).await?;
        let first = match request.replica_node {
            Some(node) => route.nodes.get(&NodeId(node)).cloned(),
            None => route.leader_address(request.partition).map(String::from),
        };
        let first = first.filter(|address| !shared.channels.is_suspect(address));
        let response = shared
            .call_as(shared.usual(&what, first), |channel| {
                let request = request.clone();
                async move { ReadServiceClient::new(channel).get_log(request).await }.boxed()
            })
            .await?;
        Ok(LogInfo {
            start: Offset(response.log_start),
            end: Offset(response.log_end),
            log: log_id(&response.log_id)?,
            chain_head: response.chain_head.to_vec(),
            applied_index: response.applied_index,
            bytes: response.log_bytes,
        })
    }
}
