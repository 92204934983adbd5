//! The fake cluster's geo admin service, which stores settings and returns them.

use meridian_proto::admin::geo_admin_service_server::GeoAdminService;
use meridian_proto::admin::set_routes_request::Shape;
use meridian_proto::admin::ship_from::From as Begin;
use meridian_proto::admin::*;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::{Request, Response, Status};

use super::{Node, not_found};

/// The geo-replication settings.
#[derive(Default)]
pub struct Geo {
    pub links: Vec<Link>,
    /// The presented and accepted tokens of each link, which the API never returns.
    pub secrets: Vec<(String, String, Vec<String>)>,
    pub epoch: u64,
    /// As received.
    pub shape: Option<Shape>,
    pub regions: Vec<NamespaceRegions>,
    /// The homes of the tenants that replicate a namespace.
    pub homes: Vec<TenantHome>,
    /// Orphaned topics that were settled, and whether they were adopted.
    pub settled: Vec<(String, bool)>,
    /// The partition whose log diverges in another region.
    pub differs_in: Option<u32>,
    /// A region that does not answer.
    pub silent_region: Option<String>,
    /// The node with a corrupt replica.
    pub damaged_node: Option<u64>,
    /// The logs of lost regions.
    pub last_heard: Vec<ArrivingLog>,
}

impl Geo {
    fn link(&mut self, region: &str) -> Result<&mut Link, Failure> {
        self.links.iter_mut().find(|link| link.region == region).ok_or_else(|| not_found("the link"))
    }

    fn home(&mut self, tenant: &str) -> Result<&mut TenantHome, Failure> {
        self.homes.iter_mut().find(|home| home.tenant == tenant).ok_or_else(|| not_found("the tenant"))
    }

    fn secrets(&mut self, region: &str) -> &mut (String, String, Vec<String>) {
        if !self.secrets.iter().any(|(of, ..)| of == region) {
            self.secrets.push((region.into(), String::new(), Vec::new()));
        }
        self.secrets.iter_mut().find(|(of, ..)| of == region).expect("it is there")
    }
}

fn legs(shape: Option<&Shape>) -> Vec<RouteLeg> {
    let Some(Shape::Star(StarRoutes { centre, around })) = shape else { return Vec::new() };
    let leg =
        |one: &String| RouteLeg { origin: one.clone(), destination: centre.clone(), upstream: one.clone() };
    around.iter().map(leg).collect()
}

#[tonic::async_trait]
impl GeoAdminService for Node {
    async fn add_link(&self, request: Request<AddLinkRequest>) -> Result<Response<AddLinkResponse>, Status> {
        self.alive()?;
        let request = request.into_inner();
        self.cluster.with(|state| {
            let geo = &mut state.geo;
            if geo.link(&request.region).is_ok() {
                return Err(Failure::new(ErrorReason::AlreadyExists, "the link exists already").into());
            }
            let from = match request.ship_from.and_then(|said| said.from) {
                Some(Begin::Now(true)) => Begin::TimeMs(77),
                from => from.unwrap_or(Begin::Retained(true)),
            };
            let link = Link {
                region: request.region.clone(),
                endpoints: request.endpoints,
                shows_token: !request.token.is_empty(),
                accepted_tokens: request.accepted_tokens.len() as u32,
                bytes_per_second: request.bytes_per_second,
                paused: request.paused,
                ship_from: Some(ShipFrom { from: Some(from) }),
                etag: "1".into(),
                lost_since_ms: None,
            };
            geo.links.push(link.clone());
            geo.secrets.push((request.region, request.token, request.accepted_tokens));
            Ok(Response::new(AddLinkResponse { link: Some(link), control_index: 1 }))
        })
    }

    async fn list_links(&self, _: Request<ListLinksRequest>) -> Result<Response<ListLinksResponse>, Status> {
        let links = self.cluster.with(|state| state.geo.links.clone());
        Ok(Response::new(ListLinksResponse { region: "eu".into(), links, control_index: 1 }))
    }

    async fn update_link(
        &self,
        request: Request<UpdateLinkRequest>,
    ) -> Result<Response<UpdateLinkResponse>, Status> {
        let request = request.into_inner();
        self.cluster.with(|state| {
            let geo = &mut state.geo;
            let secrets = geo.secrets(&request.region);
            if let Some(token) = request.token {
                secrets.1 = token;
            }
            if let Some(AcceptedTokens { tokens, keep_newest }) = request.accepted_tokens {
                let kept = secrets.2.first().cloned().filter(|_| keep_newest);
                secrets.2 = tokens.into_iter().chain(kept).collect();
            }
            let (_, shown, believed) = secrets.clone();
            let link = geo.link(&request.region)?;
            if !request.endpoints.is_empty() {
                link.endpoints = request.endpoints;
            }
            if let Some(bytes) = request.bytes_per_second {
                link.bytes_per_second = Some(bytes).filter(|bytes| *bytes > 0);
            }
            link.paused = request.paused.unwrap_or(link.paused);
            (link.shows_token, link.accepted_tokens) = (!shown.is_empty(), believed.len() as u32);
            Ok(Response::new(UpdateLinkResponse { link: Some(link.clone()), control_index: 2 }))
        })
    }

    async fn set_region_lost(
        &self,
        request: Request<SetRegionLostRequest>,
    ) -> Result<Response<SetRegionLostResponse>, Status> {
        let SetRegionLostRequest { region, lost } = request.into_inner();
        self.cluster.with(|state| {
            let link = state.geo.link(&region)?;
            link.lost_since_ms = lost.then_some(77);
            Ok(Response::new(SetRegionLostResponse { link: Some(link.clone()), control_index: 3 }))
        })
    }

    async fn remove_link(
        &self,
        request: Request<RemoveLinkRequest>,
    ) -> Result<Response<RemoveLinkResponse>, Status> {
        let region = request.into_inner().region;
        self.cluster.with(|state| {
            state.geo.link(&region)?;
            state.geo.links.retain(|link| link.region != region);
            Ok(Response::new(RemoveLinkResponse { control_index: 3 }))
        })
    }

    async fn set_routes(
        &self,
        request: Request<SetRoutesRequest>,
    ) -> Result<Response<SetRoutesResponse>, Status> {
        let SetRoutesRequest { epoch, shape, .. } = request.into_inner();
        self.cluster.with(|state| (state.geo.epoch, state.geo.shape) = (epoch, shape.clone()));
        Ok(Response::new(SetRoutesResponse { epoch, legs: legs(shape.as_ref()), control_index: 4 }))
    }

    async fn get_routes(&self, _: Request<GetRoutesRequest>) -> Result<Response<GetRoutesResponse>, Status> {
        let (epoch, shape) = self.cluster.with(|state| (state.geo.epoch, state.geo.shape.clone()));
        let full_mesh = shape.is_none();
        let (epoch, legs) = (epoch.max(1), legs(shape.as_ref()));
        Ok(Response::new(GetRoutesResponse { epoch, full_mesh, legs, control_index: 4 }))
    }

    async fn set_namespace_regions(
        &self,
        request: Request<SetNamespaceRegionsRequest>,
    ) -> Result<Response<SetNamespaceRegionsResponse>, Status> {
        let SetNamespaceRegionsRequest { tenant, namespace, regions, allowed, .. } = request.into_inner();
        let said = self.cluster.with(|state| {
            let all = &mut state.geo.regions;
            let known = all.iter().position(|said| (&said.tenant, &said.namespace) == (&tenant, &namespace));
            let before = known.map(|at| all.remove(at)).and_then(|said| said.allowed);
            let anywhere = AllowedRegions { everywhere: true, regions: Vec::new() };
            let allowed = allowed.or(before).or(Some(anywhere));
            let said = NamespaceRegions { tenant, namespace, regions, allowed, etag: "5".into() };
            all.push(said.clone());
            said
        });
        Ok(Response::new(SetNamespaceRegionsResponse {
            regions: Some(said),
            control_index: 5,
            pending_partitions: 2,
        }))
    }

    async fn get_namespace_regions(
        &self,
        request: Request<GetNamespaceRegionsRequest>,
    ) -> Result<Response<GetNamespaceRegionsResponse>, Status> {
        let GetNamespaceRegionsRequest { tenant, namespace } = request.into_inner();
        let found = self.cluster.with(|state| {
            let mut all = state.geo.regions.iter();
            all.find(|said| (&said.tenant, &said.namespace) == (&tenant, &namespace)).cloned()
        });
        let nothing = || NamespaceRegions { tenant, namespace, ..Default::default() };
        let regions = Some(found.unwrap_or_else(nothing));
        Ok(Response::new(GetNamespaceRegionsResponse { regions, control_index: 5 }))
    }

    async fn get_geo_status(
        &self,
        request: Request<GetGeoStatusRequest>,
    ) -> Result<Response<GetGeoStatusResponse>, Status> {
        let last_heard = self.cluster.with(|state| state.geo.last_heard.clone());
        let (last_heard, next_page_token) = page_of_one(last_heard, &request.get_ref().page_token);
        Ok(Response::new(GetGeoStatusResponse {
            region: "eu".into(),
            last_heard,
            next_page_token,
            ..Default::default()
        }))
    }

    async fn list_homes(
        &self,
        request: Request<ListHomesRequest>,
    ) -> Result<Response<ListHomesResponse>, Status> {
        let homes = self.cluster.with(|state| state.geo.homes.clone());
        let (homes, next_page_token) = page_of_one(homes, &request.get_ref().page_token);
        Ok(Response::new(ListHomesResponse { region: "eu".into(), homes, control_index: 6, next_page_token }))
    }

    async fn move_home(
        &self,
        request: Request<MoveHomeRequest>,
    ) -> Result<Response<MoveHomeResponse>, Status> {
        let MoveHomeRequest { tenant, to_region, .. } = request.into_inner();
        let home = self.cluster.with(|state| {
            let home = state.geo.home(&tenant)?;
            if home.home != "eu" {
                let why = format!("its home is {}", home.home);
                return Err(Failure::new(ErrorReason::OtherHome, why).with("home", &home.home));
            }
            home.heir = to_region;
            Ok(home.clone())
        });
        Ok(Response::new(MoveHomeResponse { home: Some(home?), control_index: 7 }))
    }

    async fn promote_home(
        &self,
        request: Request<PromoteHomeRequest>,
    ) -> Result<Response<PromoteHomeResponse>, Status> {
        let home = self.cluster.with(|state| {
            let home = state.geo.home(&request.into_inner().tenant)?;
            (home.home, home.epoch) = ("eu".into(), home.epoch + 1);
            Ok::<_, Failure>(home.clone())
        });
        Ok(Response::new(PromoteHomeResponse { home: Some(home?), control_index: 8 }))
    }

    async fn settle_orphaned_topic(
        &self,
        request: Request<SettleOrphanedTopicRequest>,
    ) -> Result<Response<SettleOrphanedTopicResponse>, Status> {
        let SettleOrphanedTopicRequest { topic, adopt, .. } = request.into_inner();
        self.cluster.with(|state| state.geo.settled.push((topic, adopt)));
        Ok(Response::new(SettleOrphanedTopicResponse { control_index: 9 }))
    }

    async fn compare_logs(
        &self,
        request: Request<CompareLogsRequest>,
    ) -> Result<Response<CompareLogsResponse>, Status> {
        let CompareLogsRequest { partition, region, .. } = request.into_inner();
        let known = self.cluster.with(|state| state.geo.link(&region).is_ok());
        if !known {
            return Err(not_found("the link").into());
        }
        if self.cluster.with(|state| state.geo.silent_region.as_ref() == Some(&region)) {
            return Err(Failure::new(ErrorReason::Unavailable, "it cannot be asked: nobody answers").into());
        }
        let differs_in = self.cluster.with(|state| state.geo.differs_in);
        let difference =
            (differs_in == Some(partition)).then(|| LogDifference { at: 9, ..Default::default() });
        let log = ComparedLog {
            log_id: vec![7; 16].into(),
            origin: "eu".into(),
            end_here: 12,
            end_there: Some(10),
            same_to: Some(if difference.is_some() { 4 } else { 10 }),
            difference,
            unverified: 0,
        };
        Ok(Response::new(CompareLogsResponse { logs: vec![log] }))
    }

    /// A log of 100 offsets, scrubbed ten at a time.
    async fn scrub_log(
        &self,
        request: Request<ScrubLogRequest>,
    ) -> Result<Response<ScrubLogResponse>, Status> {
        let ScrubLogRequest { from, node, .. } = request.into_inner();
        let damage = self.cluster.with(|state| state.geo.damaged_node) == Some(node) && from >= 50;
        Ok(Response::new(ScrubLogResponse {
            to: if damage { from } else { from + 10 },
            end: 100,
            batches: 1,
            bytes: 1_024,
            unverifiable: 0,
            damage: damage.then(|| format!("the batch at {from} hashes to something else")),
        }))
    }
}

/// An empty first page and then one item on each, so that a client sees items only if it follows the tokens.
fn page_of_one<T>(items: Vec<T>, token: &str) -> (Vec<T>, String) {
    let page: usize = token.parse().unwrap_or(0);
    let next = if page < items.len() { (page + 1).to_string() } else { String::new() };
    (items.into_iter().take(page).skip(page.saturating_sub(1)).collect(), next)
}
