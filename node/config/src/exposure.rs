//! Rejects plaintext listeners beyond loopback unless they are allowed, and warns of those that are open to anyone.

use std::net::IpAddr;

use super::{Config, ConfigError, ListenConfig};

/// Whether `host:port` is a loopback address. Host names other than `localhost` count as remote.
fn is_loopback(address: &str) -> bool {
    is_loopback_host(address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// Like [`is_loopback`], for a host without a port.
pub(super) fn is_loopback_host(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The key and address of each listener that can use TLS.
fn grpc_listeners(listen: &ListenConfig) -> [(&'static str, Option<&String>); 4] {
    [
        ("listen.client", Some(&listen.client)),
        ("listen.raft", Some(&listen.raft)),
        ("listen.admin", listen.admin.as_ref()),
        ("listen.geo", listen.geo.as_ref()),
    ]
}

/// Rejects a plaintext listener that other machines can reach. The metrics listener never uses TLS, so it is checked
/// even if `[tls]` is set.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let listen = &config.listen;
    if listen.plaintext_beyond_loopback {
        return Ok(());
    }
    let plain = grpc_listeners(listen).into_iter().filter(|_| config.tls.is_none());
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

/// Warns of listeners beyond loopback without `[auth]`, and of those that undermine `[auth]` for lack of TLS.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let listeners = grpc_listeners(&config.listen).into_iter();
    let exposed = listeners.filter(|(_, address)| address.is_some_and(|address| !is_loopback(address)));
    let exposed: Vec<&str> = exposed.map(|(field, _)| field).collect();
    if exposed.is_empty() || (config.auth.is_some() && config.tls.is_some()) {
        return Vec::new();
    }
    if config.auth.is_none() {
        return vec![format!(
            "AUTHENTICATION IS OFF, and this node listens beyond loopback ({}): every client that can connect \
             may read, change and delete everything. Add an `[auth]` section",
            exposed.join(", ")
        )];
    }
    let warning = |field: &str| match field {
        "listen.raft" => {
            "AUTHENTICATION CAN BE BYPASSED: listen.raft is beyond loopback without TLS, and whoever \
             connects to it is trusted as a node. Add a `[tls]` section"
                .to_string()
        }
        _ => format!(
            "TOKENS TRAVEL UNENCRYPTED: {field} is beyond loopback without TLS, so whoever sees its traffic can \
             copy them. Add a `[tls]` section"
        ),
    };
    exposed.into_iter().map(warning).collect()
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
