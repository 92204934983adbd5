//! Options shared by all client commands.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use meridian_sdk::{Client, ClientConfig, ClientTls};

use crate::{Failure, units};

/// Options of all client commands.
#[derive(Clone, Debug, Args)]
pub struct GlobalArgs {
    /// Bootstrap nodes, repeated or comma-separated; one reachable node is enough
    #[arg(
        long,
        global = true,
        env = "MERIDIAN_SERVER",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        default_value = "127.0.0.1:7171"
    )]
    pub server: Vec<String>,
    /// Use TLS and trust the CA certificates in this file (PEM)
    #[arg(long, global = true, env = "MERIDIAN_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate, for nodes that require one (PEM)
    #[arg(long, global = true, env = "MERIDIAN_TLS_CERTIFICATE", value_name = "FILE")]
    pub tls_certificate: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, env = "MERIDIAN_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Output format for results and errors
    #[arg(long, global = true, value_enum, default_value_t = Output::Human)]
    pub output: Output,
    /// How long to retry an operation, such as 10s or 2m [default: 30s; 1m per message when publishing]
    #[arg(long, global = true, value_name = "DURATION", value_parser = units::duration)]
    pub timeout: Option<Duration>,
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    #[default]
    Human,
    /// JSON, one document per result.
    Json,
}

impl GlobalArgs {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// Fails if the TLS options are incomplete or invalid, or if no node is reachable.
    pub async fn connect(&self) -> Result<Client, Failure> {
        let mut config = ClientConfig::new(self.server.clone());
        if let Some(timeout) = self.timeout {
            config.operation_timeout = timeout;
            config.attempt_timeout = config.attempt_timeout.min(timeout);
        }
        if let Some(tls) = self.tls()? {
            config = config.with_tls(tls);
        }
        Ok(Client::connect(config).await?)
    }

    /// The TLS settings from the options, or `None` for plaintext.
    pub fn tls(&self) -> Result<Option<ClientTls>, Failure> {
        let with = |what: &str| {
            let hint = "a client certificate needs all of --tls-ca, --tls-certificate and --tls-key";
            Failure::local(format!("{what} is missing"), hint)
        };
        let identity = match (&self.tls_certificate, &self.tls_key) {
            (Some(certificate), Some(key)) => Some((certificate.as_path(), key.as_path())),
            (None, None) => None,
            (Some(_), None) => return Err(with("--tls-key")),
            (None, Some(_)) => return Err(with("--tls-certificate")),
        };
        match (&self.tls_ca, identity) {
            (Some(ca), identity) => Ok(Some(ClientTls::from_files(ca, identity)?)),
            (None, Some(_)) => Err(with("--tls-ca")),
            (None, None) => Ok(None),
        }
    }
}
