//! The cluster id as gRPC metadata, which names a request's target cluster and a response's source.

use meridian_model::ClusterId;
use tonic::codegen::http::{HeaderMap, HeaderValue};

use crate::v1::{ErrorReason, Failure};

/// The metadata key. Its value is the id as `meridian status` prints it: 32 hexadecimal digits.
pub const KEY: &str = "meridian-cluster-id";

/// Sets the cluster id in the headers of a request or response.
pub fn set(headers: &mut HeaderMap, cluster: ClusterId) {
    // Hexadecimal digits are always a valid header value.
    if let Ok(value) = HeaderValue::try_from(cluster.to_string()) {
        headers.insert(KEY, value);
    }
}

/// Returns the cluster id in the headers, if there is one.
///
/// Fails with `INVALID_ARGUMENT` if the value is not 32 hexadecimal digits.
pub fn get(headers: &HeaderMap) -> Result<Option<ClusterId>, Failure> {
    let Some(value) = headers.get(KEY) else { return Ok(None) };
    let is_id = |text: &&str| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = value.to_str().ok().filter(is_id).and_then(|text| u128::from_str_radix(text, 16).ok());
    match number {
        Some(number) => Ok(Some(ClusterId::from_u128(number))),
        None => Err(Failure::invalid(KEY, "a cluster id must be 32 hexadecimal digits")),
    }
}

/// The `WRONG_CLUSTER` failure for a request to the cluster `expected` that reached `node` of the cluster `actual`.
pub fn mismatch(node: &str, expected: ClusterId, actual: ClusterId) -> Failure {
    let message = format!("{node} belongs to cluster {actual}, and the request is for cluster {expected}");
    Failure::new(ErrorReason::WrongCluster, message).with("expected", expected).with("current", actual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_id_round_trips_through_headers() {
        let mut headers = HeaderMap::new();
        assert_eq!(get(&headers), Ok(None));
        set(&mut headers, ClusterId::from_u128(0xab));
        assert_eq!(headers[KEY], "000000000000000000000000000000ab");
        assert_eq!(get(&headers), Ok(Some(ClusterId::from_u128(0xab))));
    }

    #[test]
    fn malformed_cluster_id_is_an_invalid_argument() {
        for value in ["", "ab", "+00000000000000000000000000000ab", &"g".repeat(32), &"a".repeat(33)] {
            let mut headers = HeaderMap::new();
            headers.insert(KEY, HeaderValue::from_str(value).expect("a header value"));
            assert_eq!(get(&headers).expect_err(value).reason(), ErrorReason::InvalidArgument);
        }
    }
}
