//! Options shared by all client commands.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use meridian_sdk::{AuthToken, Client, ClientConfig, ClientTls};

use crate::{Console, Failure, units};

/// Read here and not by clap, which would show it in the help and would not let `--auth-token-file` override it.
const TOKEN_VARIABLE: &str = "MERIDIAN_TOKEN";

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
    /// API token or JWT. Other users of this machine can see it here, unlike in the environment variable
    /// MERIDIAN_TOKEN, which is the default
    #[arg(long, global = true, value_name = "TOKEN", value_parser = token, conflicts_with = "auth_token_file")]
    pub auth_token: Option<AuthToken>,
    /// File with an API token or JWT, which is read again when it changes
    #[arg(long, global = true, value_name = "FILE")]
    pub auth_token_file: Option<PathBuf>,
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
    /// Fails if the TLS options or the token are incomplete or invalid, or if no node is reachable.
    pub async fn connect(&self) -> Result<Client, Failure> {
        let mut config = ClientConfig::new(self.server.clone());
        if let Some(timeout) = self.timeout {
            config.operation_timeout = timeout;
            config.attempt_timeout = config.attempt_timeout.min(timeout);
        }
        if let Some(tls) = self.tls()? {
            config = config.with_tls(tls);
        }
        Ok(match self.token() {
            Some(token) => Client::connect_with_token(config, token).await?,
            None => Client::connect(config).await?,
        })
    }

    /// The token from the options, or else from the environment.
    fn token(&self) -> Option<AuthToken> {
        let from_environment = || {
            let secret = std::env::var_os(TOKEN_VARIABLE).filter(|secret| !secret.is_empty())?;
            Some(AuthToken::new(secret.to_string_lossy()))
        };
        let from_file = self.auth_token_file.clone().map(AuthToken::from_file);
        from_file.or_else(|| self.auth_token.clone()).or_else(from_environment)
    }

    /// Whether calls carry a token or a client certificate, and so may be subject to permissions.
    pub(crate) fn has_credential(&self) -> bool {
        self.tls_certificate.is_some() || self.token().is_some()
    }

    /// Warns if the token would leave this machine without TLS.
    pub fn warn_if_token_is_exposed(&self, console: &mut Console) {
        if let Some(server) = self.exposes_token_to() {
            let text = format!("the token is sent to {server} in plaintext; use TLS with --tls-ca");
            console.warn(self.output, &text);
        }
    }

    fn exposes_token_to(&self) -> Option<&str> {
        let remote = self.server.iter().map(String::as_str).find(|server| !is_loopback(server));
        remote.filter(|_| self.tls_ca.is_none() && self.token().is_some())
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

/// The SDK validates the token, because clap would quote an invalid one.
fn token(secret: &str) -> Result<AuthToken, Infallible> {
    Ok(AuthToken::new(secret))
}

fn is_loopback(server: &str) -> bool {
    let address = server.trim().trim_start_matches("http://");
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        global: GlobalArgs,
    }

    fn with_token(servers: &str) -> GlobalArgs {
        let line = Line::parse_from(["meridian", "--auth-token", "mrd_secret", "--server", servers]);
        GlobalArgs { tls_ca: None, ..line.global }
    }

    #[test]
    fn token_is_exposed_only_in_plaintext_beyond_loopback() {
        let local = with_token("127.0.0.1:7171,http://localhost:7171/,[::1]:7171,127.8.9.1:1");
        assert_eq!(local.exposes_token_to(), None);
        let remote = with_token("127.0.0.1:7171,node.invalid:7171");
        assert_eq!(remote.exposes_token_to(), Some("node.invalid:7171"));
        assert_eq!(GlobalArgs { tls_ca: Some("ca.pem".into()), ..remote }.exposes_token_to(), None);
    }

    #[test]
    fn debug_output_omits_the_token() {
        assert!(!format!("{:?}", with_token("127.0.0.1:7171")).contains("mrd_secret"));
    }
}
