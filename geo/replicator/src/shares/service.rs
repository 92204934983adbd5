//! `ShareService` for other regions, and `SharePeerService`, which carries their reports to the control leader.

use std::sync::Arc;

use meridian_control::ControlMachine;
use meridian_geo_link::{LinkReceiver, PeerCertificate};
use meridian_model::Region;
use meridian_model::feature::Feature;
use meridian_model::limits::REGIONS_MAX;
use meridian_net::acceptor::Peer;
use meridian_net::peer_identity::peer_identity;
use meridian_proto::geo as pb;
use meridian_proto::geo::share_service_server::ShareService;
use meridian_proto::internal::share_peer_service_client::SharePeerServiceClient;
use meridian_proto::internal::share_peer_service_server::SharePeerService;
use meridian_proto::internal::{ForwardSharesRequest, ForwardSharesResponse};
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::{Request, Response, Status};

use super::GlobalLimits;
use super::client::with_timeout;
use crate::wire;

fn malformed(field: &str) -> Failure {
    Failure::invalid(field, "is missing or malformed")
}

/// Serves the reports of other regions: as their home, or as a relay towards it.
pub(crate) struct RegionShareService {
    pub(crate) receiver: Arc<LinkReceiver>,
    pub(crate) limits: Arc<GlobalLimits>,
}

#[tonic::async_trait]
impl ShareService for RegionShareService {
    async fn lease_shares(
        &self,
        request: Request<pb::LeaseSharesRequest>,
    ) -> Result<Response<pb::LeaseSharesResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_else(Peer::unknown);
        let certificate = PeerCertificate { names: peer.names().to_vec() };
        let pb::LeaseSharesRequest { hello, region, home, reports } = request.into_inner();
        let hello = hello.and_then(wire::hello_from).ok_or_else(|| malformed("hello"))?;
        let authenticated = self.receiver.authenticate_call(&certificate, &hello);
        authenticated.map_err(|why| Status::permission_denied(why.to_string()))?;
        if !peer.authenticate() {
            let why = "the geo listener has reached its connection limit";
            return Err(Failure::new(ErrorReason::Unavailable, why).into());
        }
        let limits = &self.limits;
        if !hello.level.min(limits.control.feature_level()).allows(Feature::Tenancy) {
            let why = "global limits need feature level 2 in both regions: run `meridian upgrade finalize`";
            return Err(Failure::new(ErrorReason::Conflict, why).into());
        }
        let region = Region::parse(&region).ok_or_else(|| malformed("region"))?;
        let home = Region::parse(&home).ok_or_else(|| malformed("home"))?;
        let parsed = wire::reports_from(&reports).ok_or_else(|| malformed("reports"))?;
        match limits.control.with_state(|machine| may_report(machine, &hello.from, &region, &home)) {
            Some(true) => {}
            Some(false) => {
                return Err(Status::permission_denied(format!(
                    "the route from region {region} to region {home} does not lead from {} to {}",
                    hello.from, hello.to
                )));
            }
            None => return Err(Status::unavailable("this node's control replica is not ready")),
        }
        let leases = if reports.is_empty() {
            Vec::new()
        } else if home != hello.to {
            limits.homes.call(&region, &home, reports).await?
        } else if limits.control.is_leader() {
            limits.respond(&region, parsed)?
        } else {
            forward(limits, &region, reports).await?
        };
        Ok(Response::new(pb::LeaseSharesResponse { leases }))
    }
}

/// Whether the route from `region` to `home` leads from `caller` to this region. Such a route has no loops.
pub(super) fn may_report(machine: &ControlMachine, caller: &Region, region: &Region, home: &Region) -> bool {
    let route = std::iter::successors(Some(region), |&hop| machine.next_hop(hop, home));
    let mut rest = route.take(REGIONS_MAX).skip_while(|hop| *hop != caller);
    rest.nth(1).is_some_and(|next| machine.region() == Some(next))
}

async fn forward(
    limits: &GlobalLimits,
    region: &Region,
    reports: Vec<pb::ShareReport>,
) -> Result<Vec<pb::ShareLease>, Status> {
    let no_leader = || Status::unavailable("the control group's leader is unknown or unreachable");
    let leader = limits.control.group().and_then(|group| group.leader()).ok_or_else(no_leader)?;
    let mut client = SharePeerServiceClient::new(limits.links.channel(leader).map_err(|_| no_leader())?);
    let request =
        ForwardSharesRequest { from_node: limits.links.own().0, region: region.to_string(), reports };
    Ok(with_timeout(client.forward_shares(request)).await?.into_inner().leases)
}

/// Serves the reports that other nodes of this region forward.
pub struct SharePeer(pub(crate) Arc<GlobalLimits>);

#[tonic::async_trait]
impl SharePeerService for SharePeer {
    async fn forward_shares(
        &self,
        request: Request<ForwardSharesRequest>,
    ) -> Result<Response<ForwardSharesResponse>, Status> {
        let peer = peer_identity(&request);
        let request = request.into_inner();
        peer.check(request.from_node)?;
        let region = Region::parse(&request.region).ok_or_else(|| malformed("region"))?;
        let reports = wire::reports_from(&request.reports).ok_or_else(|| malformed("reports"))?;
        Ok(Response::new(ForwardSharesResponse { leases: self.0.respond(&region, reports)? }))
    }
}
