//! Rejects plaintext listeners beyond loopback, unless the configuration explicitly allows them.

use std::net::IpAddr;

use super::{Config, ConfigError};

/// Whether `host:port` is a loopback address. Host names other than `localhost` count as remote.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Rejects a plaintext listener that other machines can reach. The metrics listener never uses TLS, so it is checked
/// even if `[tls]` is set.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let listen = &config.listen;
    if listen.plaintext_beyond_loopback {
        return Ok(());
    }
    let listeners = [
        ("listen.client", Some(&listen.client)),
        ("listen.raft", Some(&listen.raft)),
        ("listen.admin", listen.admin.as_ref()),
        ("listen.geo", listen.geo.as_ref()),
    ];
    let plain = listeners.into_iter().filter(|_| config.tls.is_none());
    let all = plain.chain([("listen.metrics", listen.metrics.as_ref())]);
    for (field, address) in all {
        let Some(address) = address.filter(|address| !is_loopback(address)) else { continue };
        let remedy = match field {
            "listen.metrics" => "listen on loopback and scrape from there (metrics never use TLS)",
            _ => {
                "set up TLS (create certificates with `meridian certificates`, and set `certificate`, `key` \
                 and `ca` under `[tls]`)"
            }
        };
        let why = format!(
            "{address} can be reached from other machines, and its traffic would not be encrypted. \
             Either {remedy}, or set `plaintext_beyond_loopback = true` under `[listen]` if you trust the network"
        );
        return Err(ConfigError::Value { field, why });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_detection_accepts_only_local_addresses() {
        for here in ["127.0.0.1:1", "127.9.8.7:1", "localhost:1", "[::1]:1"] {
            assert!(is_loopback(here), "{here}");
        }
        for beyond in ["0.0.0.0:1", "10.1.2.3:1", "[::]:1", "m1.example:1", "localhost.example:1"] {
            assert!(!is_loopback(beyond), "{beyond}");
        }
    }
}
