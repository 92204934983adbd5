//! Cuts responses that list the state of a whole region into pages of at most [`RESPONSE_BYTES_MAX`].
//!
//! A page token is the sort key of the page's last item, so items that are added or removed between two calls do not
//! shift the others.

use std::collections::BTreeMap;

use meridian_model::limits::RESPONSE_BYTES_MAX;
use meridian_proto::admin as pb;
use meridian_proto::failure::abridged;
use prost::Message;

/// Bytes reserved for the page token and for length prefixes that grow with the items.
const RESERVE_BYTES: usize = 4 * 1024;
/// Maximum length in bytes of the detail of a stalled link or log, or of a misfit. Other regions supply some of these.
const DETAIL_BYTES_MAX: usize = 1024;

/// The keys of one page: above the token of the request, up to and including `last`.
struct Page<'a> {
    token: &'a str,
    /// Empty: the page reaches the end.
    last: String,
}

impl<'a> Page<'a> {
    /// The page after `token` in a response of `total_bytes`, given the keys and sizes of its items. Items with equal
    /// keys stay together, and the first key is always included.
    fn of(total_bytes: usize, items: impl Iterator<Item = (String, usize)>, token: &'a str) -> Self {
        let (mut sizes, mut used) = (BTreeMap::<String, usize>::new(), total_bytes);
        for (key, bytes) in items {
            // With its tag and its length prefix.
            let bytes = 1 + prost::length_delimiter_len(bytes) + bytes;
            used = used.saturating_sub(bytes);
            if key.as_str() > token {
                *sizes.entry(key).or_default() += bytes;
            }
        }
        let mut last = String::new();
        for (key, bytes) in sizes {
            used += bytes;
            if used + RESERVE_BYTES > RESPONSE_BYTES_MAX && !last.is_empty() {
                return Self { token, last };
            }
            last = key;
        }
        Self { token, last: String::new() }
    }

    fn holds(&self, key: &str) -> bool {
        key > self.token && (self.last.is_empty() || key <= self.last.as_str())
    }
}

/// Shortens a page of topics further where they have many partitions.
pub(super) fn topics(mut response: pb::ListTopicsResponse) -> pb::ListTopicsResponse {
    let items = response.topics.iter().map(|topic| (topic.topic.clone(), topic.encoded_len()));
    let page = Page::of(response.encoded_len(), items, "");
    response.topics.retain(|topic| page.holds(&topic.topic));
    if !page.last.is_empty() {
        response.next_page_token = page.last;
    }
    response
}

/// One page of the groups.
pub(super) fn cluster(mut response: pb::GetClusterResponse, token: &str) -> pb::GetClusterResponse {
    let key = |group: &pb::GroupStatus| format!("{:020}", group.group);
    let items = response.groups.iter().map(|group| (key(group), group.encoded_len()));
    let page = Page::of(response.encoded_len(), items, token);
    response.groups.retain(|group| page.holds(&key(group)));
    response.next_page_token = page.last;
    response
}

/// One page of the homes.
pub(super) fn homes(mut response: pb::ListHomesResponse, token: &str) -> pb::ListHomesResponse {
    response.homes.iter_mut().flat_map(|home| &mut home.misfits).for_each(abridge);
    let items = response.homes.iter().map(|home| (home.tenant.clone(), home.encoded_len()));
    let page = Page::of(response.encoded_len(), items, token);
    response.homes.retain(|home| page.holds(&home.tenant));
    response.next_page_token = page.last;
    response
}

/// One page of the logs, over all links and streams.
pub(super) fn geo_status(mut response: pb::GetGeoStatusResponse, token: &str) -> pb::GetGeoStatusResponse {
    let shipped = |log: &pb::ShippedLog| log_key(&log.topic, log.partition, &log.log_id);
    let arriving = |log: &pb::ArrivingLog| log_key(&log.topic, log.partition, &log.log_id);
    for link in &mut response.links {
        abridge(&mut link.detail);
        link.logs.iter_mut().for_each(|log| abridge(&mut log.detail));
    }
    let outgoing = response.links.iter().flat_map(|link| &link.logs);
    let incoming = response.arriving.iter().flat_map(|stream| &stream.logs).chain(&response.last_heard);
    let outgoing = outgoing.map(|log| (shipped(log), log.encoded_len()));
    let items = outgoing.chain(incoming.map(|log| (arriving(log), log.encoded_len())));
    let page = Page::of(response.encoded_len(), items, token);
    for link in &mut response.links {
        link.logs.retain(|log| page.holds(&shipped(log)));
    }
    for logs in response.arriving.iter_mut().map(|stream| &mut stream.logs).chain([&mut response.last_heard])
    {
        logs.retain(|log| page.holds(&arriving(log)));
    }
    response.next_page_token = page.last;
    response
}

fn log_key(topic: &str, partition: u32, log: &[u8]) -> String {
    let log = <[u8; 16]>::try_from(log).map_or(0, u128::from_be_bytes);
    format!("{topic} {partition:010} {log:032x}")
}

fn abridge(text: &mut String) {
    *text = abridged(std::mem::take(text), DETAIL_BYTES_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resource name of the greatest length.
    fn name(number: u64) -> String {
        format!("tenants/{0}/namespaces/{0}/topics/{number:0128}", "n".repeat(128))
    }

    /// Follows the tokens to the end. Every page must fit, and there must be several.
    fn pages<R: Message>(page: impl Fn(&str) -> R, next: impl Fn(&R) -> &String) -> Vec<R> {
        let mut pages = vec![page("")];
        while let Some(token) = pages.last().map(&next).filter(|token| !token.is_empty()).cloned() {
            pages.push(page(&token));
        }
        assert!(pages.len() > 1, "the response needs no paging");
        for page in &pages {
            assert!(page.encoded_len() <= RESPONSE_BYTES_MAX, "a page of {} bytes", page.encoded_len());
        }
        pages
    }

    #[test]
    fn cluster_pages_list_each_group_once() {
        let group = |group| pb::GroupStatus { group, topic: name(group), ..Default::default() };
        let all = pb::GetClusterResponse { groups: (0..25_000).map(group).collect(), ..Default::default() };
        let pages = pages(|token| cluster(all.clone(), token), |page| &page.next_page_token);
        assert!(pages.iter().flat_map(|page| &page.groups).eq(&all.groups));
    }

    #[test]
    fn response_that_fits_is_unchanged() {
        let all = pb::GetClusterResponse { groups: vec![pb::GroupStatus::default()], ..Default::default() };
        assert_eq!(cluster(all.clone(), ""), all);
        let topic = pb::Topic { topic: name(1), ..Default::default() };
        let page = pb::ListTopicsResponse { topics: vec![topic], next_page_token: name(1), control_index: 1 };
        assert_eq!(topics(page.clone()), page);
    }

    #[test]
    fn topic_pages_are_bounded_by_bytes() {
        let partition = pb::Partition {
            log_id: vec![1; 16].into(),
            replica_nodes: vec![u64::MAX; 5],
            ..Default::default()
        };
        let topic = |number| pb::Topic {
            topic: name(number),
            partitions: vec![partition.clone(); 1_024],
            ..Default::default()
        };
        let all: Vec<pb::Topic> = (0..97).map(topic).collect();
        let page = |token: &str| {
            let behind = all.iter().filter(|topic| topic.topic.as_str() > token).cloned();
            topics(pb::ListTopicsResponse { topics: behind.collect(), ..Default::default() })
        };
        assert!(pages(page, |page| &page.next_page_token).iter().flat_map(|page| &page.topics).eq(&all));
    }

    #[test]
    fn home_pages_hold_a_tenant_whose_topics_are_all_orphaned() {
        let home = |tenant: &str, orphans: u64| pb::TenantHome {
            tenant: tenant.into(),
            misfits: vec!["why ".repeat(10_000); 16],
            orphaned_topics: (0..orphans).map(name).collect(),
            ..Default::default()
        };
        let listed = vec![home("a", 0), home("b", 10_000), home("c", 0), home("d", 0)];
        let all = pb::ListHomesResponse { homes: listed, ..Default::default() };
        let pages = pages(|token| homes(all.clone(), token), |page| &page.next_page_token);
        let found = pages.iter().flat_map(|page| &page.homes);
        let found: Vec<_> = found.map(|home| (home.tenant.as_str(), home.orphaned_topics.len())).collect();
        assert_eq!(found, [("a", 0), ("b", 10_000), ("c", 0), ("d", 0)]);
    }

    #[test]
    fn geo_status_pages_list_each_log_once() {
        let shipped = (0..4_000).map(|number| pb::ShippedLog { topic: name(number), ..Default::default() });
        let logs = (0..4_000).map(|number| pb::ArrivingLog { topic: name(number), ..Default::default() });
        let link = pb::LinkStatus { logs: shipped.collect(), ..Default::default() };
        let all = pb::GetGeoStatusResponse {
            links: vec![link.clone(), link],
            arriving: vec![pb::ArrivingStream { logs: logs.clone().collect(), ..Default::default() }],
            last_heard: logs.collect(),
            ..Default::default()
        };
        let pages = pages(|token| geo_status(all.clone(), token), |page| &page.next_page_token);
        for link in 0..2 {
            assert!(pages.iter().flat_map(|page| &page.links[link].logs).eq(&all.links[link].logs));
        }
        assert!(pages.iter().flat_map(|page| &page.arriving[0].logs).eq(&all.arriving[0].logs));
        assert!(pages.iter().flat_map(|page| &page.last_heard).eq(&all.last_heard));
    }
}
