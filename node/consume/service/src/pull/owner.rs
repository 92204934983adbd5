//! Identifies the principal of a pull or an ack, also when another node has forwarded the ack.

use std::sync::Arc;

use meridian_access::Caller;
use meridian_cluster::forward::{forwarded, is_forwarded};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

/// The metadata key in which a forwarded request names its principal. The gate removes it from clients' requests.
const KEY: &str = "meridian-principal";

/// The principal of a request in its displayed form. `None` without authentication.
pub(crate) fn principal_of<T>(request: &Request<T>) -> Option<Arc<str>> {
    match is_forwarded(request) {
        true => request.metadata().get(KEY)?.to_str().ok().map(Arc::from),
        false => Caller::of(request).principal().map(|principal| principal.to_string().into()),
    }
}

/// Wraps a message in a request that is forwarded on behalf of `principal`.
pub(super) fn forwarded_for<T>(message: T, principal: Option<&str>) -> Request<T> {
    let mut request = forwarded(message);
    // Principals are printable ASCII, so each is a valid value.
    if let Some(Ok(value)) = principal.map(str::parse::<AsciiMetadataValue>) {
        request.metadata_mut().insert(KEY, value);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_travels_only_on_a_forwarded_request() {
        let mut request = forwarded_for((), Some("token:acme/alice"));
        assert_eq!(principal_of(&request).as_deref(), Some("token:acme/alice"));
        request.metadata_mut().remove("meridian-forwarded");
        assert_eq!(principal_of(&request), None);
        assert_eq!(principal_of(&forwarded_for((), None)), None);
    }
}
