//! Compares a partition's logs between regions, and scrubs a replica's stored data.

use meridian_geo_link::PartitionName;
use meridian_model::{LogId, NodeId, Offset};
use meridian_proto::admin as pb;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::Failure;

use super::GeoAdmin;

impl GeoAdmin {
    pub(super) async fn compare(
        &self,
        request: pb::CompareLogsRequest,
    ) -> Result<pb::CompareLogsResponse, Failure> {
        let partition = PartitionName { topic: topic_name(&request.topic)?, partition: request.partition };
        let logs = self.auditor.compare(&partition, &request.region).await?;
        Ok(pb::CompareLogsResponse { logs })
    }

    pub(super) async fn scrub(&self, request: pb::ScrubLogRequest) -> Result<pb::ScrubLogResponse, Failure> {
        let partition = PartitionName { topic: topic_name(&request.topic)?, partition: request.partition };
        let log = match request.log_id[..] {
            [] => None,
            _ => Some(LogId(
                request.log_id[..]
                    .try_into()
                    .map_err(|_| Failure::invalid("log_id", "must be 16 bytes long"))?,
            )),
        };
        self.auditor.scrub(&partition, log, NodeId(request.node), Offset(request.from)).await
    }
}
