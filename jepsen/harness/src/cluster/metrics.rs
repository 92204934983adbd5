//! Reads a node's Prometheus metrics.

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Cluster, METRICS_PORT};

/// A node's metrics at one moment.
#[derive(Debug)]
pub struct Metrics(String);

impl Metrics {
    /// The value of one that has no labels.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn gauge(&self, name: &str) -> Result<f64> {
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        let text = &self.0;
        text.lines().find_map(value).with_context(|| format!("no {name} in the node's metrics:\n{text}"))
    }
}

impl Cluster {
    /// Asks a node for its metrics.
    ///
    /// # Errors
    /// If it can't be reached.
    pub async fn metrics(&self, id: u64) -> Result<Metrics> {
        let mut stream = TcpStream::connect((self.network.address(id), METRICS_PORT)).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(Metrics(text))
    }
}
