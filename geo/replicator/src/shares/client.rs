//! The client of `ShareService`, which sends a region's reports one hop towards a home.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_control::ControlMachine;
use meridian_model::Region;
use meridian_proto::geo as pb;
use meridian_proto::geo::share_service_client::ShareServiceClient;
use parking_lot::Mutex;
use tonic::Status;
use tonic::transport::Channel;

use crate::directory::Directory;
use crate::transport::{GrpcTransport, hello};
use crate::wire;

/// How long the next region, or this region's control leader, may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

type Client = ShareServiceClient<Channel>;

/// Calls the homes. Each has its own connection, so that one that is unreachable behind a relay disturbs no other.
pub(super) struct HomeClient {
    control: Arc<ControlPlane>,
    directory: Directory,
    transport: Arc<GrpcTransport>,
    /// By home.
    connections: Mutex<BTreeMap<Region, Connection>>,
}

#[derive(Clone, Default)]
struct Connection {
    /// The number of failed calls, which selects the link's endpoint.
    failures: usize,
    /// The endpoint and client of the last call, if it succeeded.
    open: Option<(String, Client)>,
}

impl HomeClient {
    pub(super) fn new(
        control: Arc<ControlPlane>,
        directory: Directory,
        transport: Arc<GrpcTransport>,
    ) -> Self {
        Self { control, directory, transport, connections: Mutex::default() }
    }

    /// Sends the reports of `region` towards `home`, and returns its leases. A paused link carries no calls.
    pub(super) async fn call(
        &self,
        region: &Region,
        home: &Region,
        reports: Vec<pb::ShareReport>,
    ) -> Result<Vec<pb::ShareLease>, Status> {
        let no_route = || Status::unavailable(format!("there is no active link towards region {home}"));
        let regions = self.directory.borrow().clone().ok_or_else(no_route)?;
        let next_hop = |machine: &ControlMachine| {
            let link = machine.link(machine.next_hop(&regions.here, home)?)?;
            (!link.paused).then(|| link.region.clone())
        };
        // The directory's link includes a token that comes from a file.
        let link = self.control.with_state(next_hop).flatten().and_then(|hop| regions.links.get(&hop));
        let link = link.filter(|link| !link.endpoints.is_empty()).ok_or_else(no_route)?;
        let request = pb::LeaseSharesRequest {
            hello: Some(wire::hello(hello(&regions, link))),
            region: region.to_string(),
            home: home.to_string(),
            reports,
        };
        let Connection { failures, open } = self.connections.lock().get(home).cloned().unwrap_or_default();
        let endpoint = &link.endpoints[failures % link.endpoints.len()];
        let client = open.filter(|(connected, _)| connected == endpoint).map(|(_, client)| client);
        let (connection, leases) = match self.send(endpoint, client, request).await {
            Ok((client, leases)) => {
                (Connection { failures, open: Some((endpoint.clone(), client)) }, Ok(leases))
            }
            Err(status) => (Connection { failures: failures.wrapping_add(1), open: None }, Err(status)),
        };
        let mut connections = self.connections.lock();
        connections.insert(home.clone(), connection);
        // Forgets the homes that are neither linked nor on a route any more.
        connections.retain(|home, _| {
            regions.links.contains_key(home)
                || regions.routes.as_ref().is_some_and(|(_, routes)| {
                    routes.upstream(home, &regions.here).or(routes.upstream(&regions.here, home)).is_some()
                })
        });
        leases
    }

    async fn send(
        &self,
        endpoint: &str,
        client: Option<Client>,
        request: pb::LeaseSharesRequest,
    ) -> Result<(Client, Vec<pb::ShareLease>), Status> {
        let mut client = match client {
            Some(client) => client,
            None => {
                let channel = self.transport.channel(endpoint);
                let mut client =
                    Client::new(channel.map_err(|error| Status::unavailable(error.to_string()))?);
                // The geo listener accepts only small requests until one has authenticated the connection.
                let empty = pb::LeaseSharesRequest { reports: Vec::new(), ..request.clone() };
                with_timeout(client.lease_shares(empty)).await?;
                client
            }
        };
        let leases = with_timeout(client.lease_shares(request)).await?.into_inner().leases;
        Ok((client, leases))
    }
}

pub(super) async fn with_timeout<T>(response: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("the request timed out"));
    tokio::time::timeout(RESPONSE_TIMEOUT, response).await.unwrap_or_else(late)
}
