//! Fetches all pages of the responses that a node cuts at 4 MiB. All pages of one response come from one node.

use meridian_proto::admin as wire;
use tonic::{Response, Status};

use super::{geo, service};
use crate::node_channel::NodeChannel;

pub(super) async fn cluster(
    channel: NodeChannel,
    groups: bool,
) -> Result<Response<wire::GetClusterResponse>, Status> {
    let mut client = service(channel);
    let mut response =
        client.get_cluster(wire::GetClusterRequest { groups, page_token: String::new() }).await?;
    let all = response.get_mut();
    while !all.next_page_token.is_empty() {
        let request = wire::GetClusterRequest { groups, page_token: all.next_page_token.clone() };
        let page = client.get_cluster(request).await?.into_inner();
        all.groups.extend(page.groups);
        all.next_page_token = page.next_page_token;
    }
    Ok(response)
}

pub(super) async fn homes(mut client: geo::Client) -> Result<Response<wire::ListHomesResponse>, Status> {
    let mut response = client.list_homes(wire::ListHomesRequest::default()).await?;
    let all = response.get_mut();
    while !all.next_page_token.is_empty() {
        let request = wire::ListHomesRequest { page_token: all.next_page_token.clone() };
        let page = client.list_homes(request).await?.into_inner();
        all.homes.extend(page.homes);
        all.next_page_token = page.next_page_token;
    }
    Ok(response)
}

/// Links are merged by region. Streams have no identity, and appear once for each page.
pub(super) async fn geo_status(
    mut client: geo::Client,
) -> Result<Response<wire::GetGeoStatusResponse>, Status> {
    let mut response = client.get_geo_status(wire::GetGeoStatusRequest::default()).await?;
    let all = response.get_mut();
    while !all.next_page_token.is_empty() {
        let request = wire::GetGeoStatusRequest { page_token: all.next_page_token.clone() };
        let page = client.get_geo_status(request).await?.into_inner();
        for link in page.links {
            match all.links.iter_mut().find(|known| known.region == link.region) {
                Some(known) => known.logs.extend(link.logs),
                None => all.links.push(link),
            }
        }
        all.arriving.extend(page.arriving);
        all.last_heard.extend(page.last_heard);
        all.next_page_token = page.next_page_token;
    }
    Ok(response)
}
