//! The `[limits]` section, which bounds a node's connections, requests and their memory.

use meridian_model::limits::{BATCH_BYTES_MAX, RPC_BYTES_MAX};
use serde::{Deserialize, Serialize};

use super::ConfigError;

const MIB: usize = 1024 * 1024;
/// The smallest HTTP/2 window of a connection. With less, every large batch would stall in transit.
pub const WINDOW_BYTES_MIN: usize = 64 * 1024;
/// The largest HTTP/2 window of a connection, however few connections are allowed.
pub const WINDOW_BYTES_MAX: usize = 16 * MIB;

/// The `[limits]` section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Maximum total size of the batches that the node has admitted but not yet acknowledged, in bytes. At least
    /// 2 MiB and below 4 GiB.
    pub inflight_bytes: usize,
    /// Credit granted to each publish stream: the size of the batches that may await a response, in bytes. A client
    /// that exceeds it is still bounded by `limits.inflight_bytes`.
    pub stream_credit_bytes: u64,
    /// Maximum total size of the client requests that are being received and are not admitted yet, in bytes. It is
    /// charged before a request is decoded. At least 8 MiB and below 4 GiB.
    pub receiving_bytes: usize,
    /// Maximum total size of the data that has been read for readers and consumers and that they have not taken yet,
    /// in bytes. Data counts twice, as read and as encoded. At least 8 MiB and below 4 GiB.
    pub reading_bytes: usize,
    /// Maximum number of concurrent client requests on the node, including streams.
    pub requests_max: usize,
    /// Maximum number of concurrent requests on one connection to any listener. The geo listener allows at most 8.
    pub streams_per_connection_max: u32,
    /// Maximum time until a response starts, and maximum time to receive one request message from its first byte to
    /// its last, in milliseconds. Streams can last longer. It also applies to the geo listener.
    pub request_ms_max: u64,
    /// Maximum number of connections to the client listener.
    pub client_connections_max: usize,
    /// Maximum number of connections to the client listener from one remote address.
    pub client_connections_per_address_max: usize,
    /// Sum of the HTTP/2 receive windows of all client connections, in bytes. Each gets this divided by
    /// `limits.client_connections_max`, which must be at least 64 KiB and is capped at 16 MiB.
    pub client_window_bytes: usize,
    /// Maximum number of connections to the Raft listener. Client connections do not count towards it.
    pub raft_connections_max: usize,
    /// Maximum number of connections to the Raft listener from one remote address.
    pub raft_connections_per_address_max: usize,
    /// Sum of the HTTP/2 receive windows of all connections to the Raft listener, in bytes. Each gets this divided by
    /// `limits.raft_connections_max`, which must be at least 64 KiB and is capped at 16 MiB.
    pub raft_window_bytes: usize,
    /// Maximum number of authenticated connections to the geo listener. Allow one for each node of each linked
    /// region, plus spares for reconnections.
    pub geo_connections_max: usize,
    /// Maximum number of connections to the geo listener that have not authenticated yet. At the limit, a new
    /// connection evicts an older one.
    pub geo_unauthenticated_connections_max: usize,
    /// Sum of the HTTP/2 receive windows of all connections to the geo listener, in bytes. Each gets this divided by
    /// `limits.geo_connections_max`, which must be at least 64 KiB and is capped at 16 MiB. A remote node can send
    /// one window per round trip.
    pub geo_window_bytes: usize,
    /// Maximum number of connections to the admin listener, if `listen.admin` is set.
    pub admin_connections_max: usize,
    /// Maximum number of connections to the metrics listener. At the limit, a new connection evicts an older one.
    pub metrics_connections_max: usize,
    /// Maximum time from accepting a connection to receiving its HTTP/2 preface, including the TLS handshake, in
    /// milliseconds. On the geo listener, it is the time until the connection has authenticated.
    pub handshake_ms_max: u64,
    /// Maximum time that a client or geo connection can stay open without an active request, in milliseconds.
    pub idle_ms_max: u64,
    /// Interval of the node's HTTP/2 pings on accepted connections, and timeout for their replies, in milliseconds.
    pub keepalive_ms: u64,
    /// Maximum number of PING, SETTINGS and other empty HTTP/2 frames per second from one connection. One more is
    /// allowed for every 32 bytes sent to it, because gRPC clients ping as they receive.
    pub control_frames_per_second_max: u32,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            inflight_bytes: 256 * MIB,
            stream_credit_bytes: 32 * MIB as u64,
            receiving_bytes: 128 * MIB,
            reading_bytes: 256 * MIB,
            requests_max: 16_384,
            streams_per_connection_max: 1_024,
            request_ms_max: 60_000,
            client_connections_max: 512,
            client_connections_per_address_max: 256,
            client_window_bytes: 512 * MIB,
            raft_connections_max: 256,
            raft_connections_per_address_max: 64,
            raft_window_bytes: 1024 * MIB,
            geo_connections_max: 64,
            geo_unauthenticated_connections_max: 128,
            geo_window_bytes: 1024 * MIB,
            admin_connections_max: 64,
            metrics_connections_max: 64,
            handshake_ms_max: 5_000,
            idle_ms_max: 300_000,
            keepalive_ms: 10_000,
            control_frames_per_second_max: 200,
        }
    }
}

/// Divides `bytes` among `connections`, up to `WINDOW_BYTES_MAX` each.
fn window(bytes: usize, connections: usize) -> u32 {
    (bytes / connections.max(1)).min(WINDOW_BYTES_MAX) as u32
}

impl LimitsConfig {
    /// The HTTP/2 window of one client connection, in bytes. The windows of all connections fit into
    /// `client_window_bytes`.
    pub fn client_window(&self) -> u32 {
        window(self.client_window_bytes, self.client_connections_max)
    }

    /// The HTTP/2 window of one connection to the Raft listener, in bytes.
    pub fn raft_window(&self) -> u32 {
        window(self.raft_window_bytes, self.raft_connections_max)
    }

    /// The HTTP/2 window of one connection to the geo listener, in bytes.
    pub fn geo_window(&self) -> u32 {
        window(self.geo_window_bytes, self.geo_connections_max)
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let wrong = |field, why: &str| Err(ConfigError::Value { field, why: why.into() });
        for (field, value) in [
            ("limits.requests_max", self.requests_max),
            ("limits.streams_per_connection_max", self.streams_per_connection_max as usize),
            ("limits.request_ms_max", self.request_ms_max as usize),
            ("limits.client_connections_max", self.client_connections_max),
            ("limits.client_connections_per_address_max", self.client_connections_per_address_max),
            ("limits.raft_connections_max", self.raft_connections_max),
            ("limits.raft_connections_per_address_max", self.raft_connections_per_address_max),
            ("limits.geo_connections_max", self.geo_connections_max),
            ("limits.geo_unauthenticated_connections_max", self.geo_unauthenticated_connections_max),
            ("limits.admin_connections_max", self.admin_connections_max),
            ("limits.metrics_connections_max", self.metrics_connections_max),
            ("limits.handshake_ms_max", self.handshake_ms_max as usize),
            ("limits.idle_ms_max", self.idle_ms_max as usize),
            ("limits.keepalive_ms", self.keepalive_ms as usize),
            ("limits.control_frames_per_second_max", self.control_frames_per_second_max as usize),
        ] {
            if value == 0 {
                return wrong(field, "must be above 0");
            }
        }
        if self.inflight_bytes < BATCH_BYTES_MAX || self.inflight_bytes > u32::MAX as usize {
            return wrong(
                "limits.inflight_bytes",
                "must be at least 2 MiB (the largest batch) and below 4 GiB",
            );
        }
        if self.receiving_bytes < RPC_BYTES_MAX || self.receiving_bytes > u32::MAX as usize {
            return wrong(
                "limits.receiving_bytes",
                "must be at least 8 MiB (the largest request) and below 4 GiB",
            );
        }
        if self.reading_bytes < RPC_BYTES_MAX || self.reading_bytes > u32::MAX as usize {
            return wrong(
                "limits.reading_bytes",
                "must be at least 8 MiB (the largest decompressed batch) and below 4 GiB",
            );
        }
        let least = "gives each connection less than 64 KiB; raise it, or allow fewer connections";
        if (self.client_window() as usize) < WINDOW_BYTES_MIN {
            return wrong("limits.client_window_bytes", least);
        }
        if (self.raft_window() as usize) < WINDOW_BYTES_MIN {
            return wrong("limits.raft_window_bytes", least);
        }
        if (self.geo_window() as usize) < WINDOW_BYTES_MIN {
            return wrong("limits.geo_window_bytes", least);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_windows_sum_to_at_most_the_limit() {
        for connections in [1, 7, 512, 8_000] {
            let limits = LimitsConfig { client_connections_max: connections, ..Default::default() };
            limits.check().expect("valid");
            assert!(limits.client_window() as usize * connections <= limits.client_window_bytes);
        }
        let crowded = LimitsConfig { client_connections_max: 10_000, ..Default::default() };
        let refused = crowded.check().expect_err("windows below the minimum").to_string();
        assert!(refused.starts_with("limits.client_window_bytes"), "{refused}");
    }

    #[test]
    fn too_small_limit_is_rejected_with_its_key() {
        let none = LimitsConfig { idle_ms_max: 0, ..Default::default() };
        assert!(none.check().expect_err("refused").to_string().starts_with("limits.idle_ms_max"));
        let small = LimitsConfig { receiving_bytes: 1, ..Default::default() };
        assert!(small.check().expect_err("refused").to_string().starts_with("limits.receiving_bytes"));
    }
}
