//! The fake cluster's regions service, which reports every wait as satisfied at once.

use meridian_proto::v1::regions_service_server::RegionsService;
use meridian_proto::v1::*;
use tonic::{Request, Response, Status};

use super::Node;

#[tonic::async_trait]
impl RegionsService for Node {
    async fn await_regions(
        &self,
        _: Request<AwaitRegionsRequest>,
    ) -> Result<Response<AwaitRegionsResponse>, Status> {
        Ok(Response::new(AwaitRegionsResponse { enough: true, ..Default::default() }))
    }

    async fn get_causal_token(
        &self,
        _: Request<GetCausalTokenRequest>,
    ) -> Result<Response<GetCausalTokenResponse>, Status> {
        Ok(Response::new(GetCausalTokenResponse::default()))
    }

    async fn await_causal_token(
        &self,
        _: Request<AwaitCausalTokenRequest>,
    ) -> Result<Response<AwaitCausalTokenResponse>, Status> {
        Ok(Response::new(AwaitCausalTokenResponse { reached: true, missing_messages: 0 }))
    }
}
