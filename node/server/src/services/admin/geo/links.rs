//! Adds, lists, updates and removes links; responses never contain their tokens.

use meridian_control::ControlChange;
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::{Region, UnixMs, limits};
use meridian_proto::admin::{self as pb, ship_from::From};
use meridian_proto::requests::expected_version;
use meridian_proto::v1::{ErrorReason, Failure};

use super::{GeoAdmin, region};

impl GeoAdmin {
    pub(super) async fn add(&self, request: pb::AddLinkRequest) -> Result<pb::AddLinkResponse, Failure> {
        let region = region("region", &request.region)?;
        let link = Link {
            region: region.clone(),
            endpoints: request.endpoints,
            tokens: LinkTokens { shown: request.token, believed: hashes(&request.accepted_tokens)? },
            bytes_per_second: request.bytes_per_second,
            paused: request.paused,
            ship_from: ship_from(request.ship_from, self.admin.control.clocks().now()),
            version: 0,
        };
        // Version 0 requires that the link does not exist yet.
        let (expected_version, request_id) = (Some(0), request.request_id);
        let change = ControlChange::PutLink { link: Box::new(link), expected_version, request_id };
        let changed = self.admin.change(change).await?;
        Ok(pb::AddLinkResponse { link: self.changed(&region)?, control_index: changed.index })
    }

    pub(super) async fn list(&self) -> Result<pb::ListLinksResponse, Failure> {
        let looking = self.admin.look_now(|machine| {
            let region = machine.region().map(ToString::to_string).unwrap_or_default();
            (region, machine.links().map(|link| to_wire(link, machine.lost_since(&link.region))).collect())
        });
        let ((region, links), control_index) = looking.await?;
        Ok(pb::ListLinksResponse { region, links, control_index })
    }

    pub(super) async fn update(
        &self,
        request: pb::UpdateLinkRequest,
    ) -> Result<pb::UpdateLinkResponse, Failure> {
        let region = region("region", &request.region)?;
        let (found, _) = self.admin.look_now(|machine| machine.link(&region).cloned()).await?;
        let mut link = found.ok_or_else(|| missing(&region))?;
        // Omitted fields keep the values that were read; the version check protects a concurrent change.
        let expected = expected_version(&request.etag)?.or(Some(link.version));
        if !request.endpoints.is_empty() {
            link.endpoints = request.endpoints;
        }
        if let Some(token) = request.token {
            link.tokens.shown = token;
        }
        if let Some(accepted) = request.accepted_tokens {
            let kept = link.tokens.believed.first().copied().filter(|_| accepted.keep_newest);
            link.tokens.believed = hashes(&accepted.tokens)?;
            link.tokens.believed.extend(kept.filter(|kept| !link.tokens.believed.contains(kept)));
        }
        if let Some(bytes) = request.bytes_per_second {
            link.bytes_per_second = Some(bytes).filter(|bytes| *bytes > 0);
        }
        link.paused = request.paused.unwrap_or(link.paused);
        let (link, request_id) = (Box::new(link), request.request_id);
        let change = ControlChange::PutLink { link, expected_version: expected, request_id };
        let changed = self.admin.change(change).await?;
        Ok(pb::UpdateLinkResponse { link: self.changed(&region)?, control_index: changed.index })
    }

    pub(super) async fn remove(
        &self,
        request: pb::RemoveLinkRequest,
    ) -> Result<pb::RemoveLinkResponse, Failure> {
        let region = region("region", &request.region)?;
        let (expected_version, request_id) = (expected_version(&request.etag)?, request.request_id);
        let changed = self.admin.change(ControlChange::RemoveLink { region, expected_version, request_id });
        Ok(pb::RemoveLinkResponse { control_index: changed.await?.index })
    }

    pub(super) async fn set_lost(
        &self,
        request: pb::SetRegionLostRequest,
    ) -> Result<pb::SetRegionLostResponse, Failure> {
        let (region, lost) = (region("region", &request.region)?, request.lost);
        let changed =
            self.admin.change(ControlChange::SetRegionLost { region: region.clone(), lost }).await?;
        Ok(pb::SetRegionLostResponse { link: self.changed(&region)?, control_index: changed.index })
    }

    /// Describes a link after a change. `None` if it has been removed since; the change still succeeded.
    fn changed(&self, region: &Region) -> Result<Option<pb::Link>, Failure> {
        self.admin
            .with_state(|machine| machine.link(region).map(|link| to_wire(link, machine.lost_since(region))))
    }
}

fn missing(region: &Region) -> Failure {
    Failure::new(ErrorReason::NotFound, format!("there is no link to region {region}"))
        .with("field", "region")
}

fn ship_from(requested: Option<pb::ShipFrom>, now: UnixMs) -> ShipFrom {
    match requested.and_then(|requested| requested.from) {
        Some(From::TimeMs(time)) => ShipFrom::Time(UnixMs(time)),
        Some(From::Now(true)) => ShipFrom::Time(now),
        Some(From::Retained(_) | From::Now(false)) | None => ShipFrom::Retained,
    }
}

/// Validates accepted tokens and returns their hashes, which are all that is stored.
fn hashes(tokens: &[String]) -> Result<Vec<[u8; 32]>, Failure> {
    let max = limits::LINK_TOKEN_BYTES_MAX;
    let is_valid = |token: &String| {
        (1..=max).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match tokens.iter().all(is_valid) {
        true => Ok(tokens.iter().map(|token| LinkTokens::hash(token)).collect()),
        false => {
            let why = format!("a token must have 1 to {max} printable ASCII characters and no spaces");
            Err(Failure::invalid("accepted_tokens", why))
        }
    }
}

/// Converts a link for a response, without its tokens.
fn to_wire(link: &Link, lost_since: Option<UnixMs>) -> pb::Link {
    let from = match link.ship_from {
        ShipFrom::Retained => From::Retained(true),
        ShipFrom::Time(UnixMs(time)) => From::TimeMs(time),
    };
    pb::Link {
        region: link.region.to_string(),
        endpoints: link.endpoints.clone(),
        shows_token: !link.tokens.shown.is_empty(),
        accepted_tokens: link.tokens.believed.len() as u32,
        bytes_per_second: link.bytes_per_second,
        paused: link.paused,
        ship_from: Some(pb::ShipFrom { from: Some(from) }),
        etag: link.version.to_string(),
        lost_since_ms: lost_since.map(|since| since.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_response_has_no_tokens() {
        let link = Link {
            region: Region::parse("us").expect("a region"),
            endpoints: vec!["us-1:7175".into()],
            tokens: LinkTokens { shown: "secret".into(), believed: vec![LinkTokens::hash("believed")] },
            bytes_per_second: None,
            paused: false,
            ship_from: ShipFrom::Time(UnixMs(7)),
            version: 9,
        };
        let shown = to_wire(&link, None);
        assert!(shown.shows_token && shown.accepted_tokens == 1 && shown.etag == "9", "{shown:?}");
        let text = format!("{shown:?}");
        assert!(!text.contains("secret") && !text.contains("believed\""), "{text}");
    }

    #[test]
    fn accepted_tokens_must_be_valid_header_values() {
        assert_eq!(hashes(&["a".into()]).expect("fits"), [LinkTokens::hash("a")]);
        for bad in [String::new(), "a b".into(), "a".repeat(257), "ä".into()] {
            assert_eq!(hashes(&[bad]).expect_err("refused").metadata["field"], "accepted_tokens");
        }
    }

    #[test]
    fn ship_from_defaults_to_retained() {
        let of = |from| ship_from(Some(pb::ShipFrom { from }), UnixMs(5));
        assert_eq!((ship_from(None, UnixMs(5)), of(None)), (ShipFrom::Retained, ShipFrom::Retained));
        assert_eq!(of(Some(From::Now(true))), ShipFrom::Time(UnixMs(5)));
        assert_eq!(of(Some(From::TimeMs(3))), ShipFrom::Time(UnixMs(3)));
    }
}
