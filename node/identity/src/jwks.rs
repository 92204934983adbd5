//! Fetches the issuer's JWKS over HTTP, periodically and when a token names an unknown key.

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use http::uri::PathAndQuery;
use http::{Request, StatusCode, Uri};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use meridian_config::JwtConfig;
use meridian_model::limits::KEY_DOCUMENT_BYTES_MAX;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::jwt::Verifier;
use crate::{IdentityError, file_error, files, keys};

/// The maximum duration of one fetch, from resolving the host to the last byte.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// The pause after a fetch before a failure or an unknown key causes the next. Anyone can send an unknown key id.
const REFETCH_PAUSE: Duration = Duration::from_secs(5);

/// The address of a JWKS.
pub(crate) struct Endpoint {
    /// Uses `https`, or `http` on loopback.
    uri: Uri,
    ca: Option<PathBuf>,
    interval: Duration,
}

impl Endpoint {
    /// The endpoint that `config` names, if any. Reads its CA file to validate it, which blocks.
    pub(crate) fn of(config: &JwtConfig) -> Result<Option<Self>, IdentityError> {
        let Some(uri) = config.jwks_uri()? else { return Ok(None) };
        if let Some(path) = &config.jwks_ca {
            roots_in(path).map_err(|why| file_error("auth.jwt.jwks_ca", path, why))?;
        }
        Ok(Some(Self { uri, ca: config.jwks_ca.clone(), interval: Duration::from_millis(config.refresh_ms) }))
    }

    /// Keeps the fetched keys of `verifier` up to date. Never returns.
    pub(crate) async fn follow(&self, verifier: &Verifier) {
        refresh(verifier, self.interval, || self.fetch()).await;
    }

    async fn fetch(&self) -> Result<Vec<u8>, String> {
        // The TLS state makes this future large.
        let fetching = Box::pin(self.connect_and_get());
        tokio::time::timeout(FETCH_MAX, fetching).await.map_err(|_| "the request timed out".to_string())?
    }

    async fn connect_and_get(&self) -> Result<Vec<u8>, String> {
        let host = self.uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
        let is_plaintext = self.uri.scheme_str() == Some("http");
        let port = self.uri.port_u16().unwrap_or(if is_plaintext { 80 } else { 443 });
        let stream = TcpStream::connect((host, port)).await;
        let stream = stream.map_err(|error| format!("cannot connect to {host} on port {port}: {error}"))?;
        if is_plaintext {
            if !stream.peer_addr().is_ok_and(|address| address.ip().is_loopback()) {
                return Err(format!("{host} does not resolve to loopback, so it requires https"));
            }
            return get(stream, &self.uri).await;
        }
        // The CAs are read for each fetch, so that they too can change without a restart.
        let ca = self.ca.clone();
        let config = files::unblocked(move || tls_config(ca.as_deref())).await;
        let config = config.ok_or_else(|| "the node is stopping".to_string())??;
        let name = ServerName::try_from(host.to_owned()).map_err(|error| format!("{host}: {error}"))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let stream = stream.map_err(|error| format!("the TLS handshake with {host} failed: {error}"))?;
        get(stream, &self.uri).await
    }
}

/// Calls `fetch` every `interval`, and sooner after a failure or when a key is missing. A failure keeps the old keys.
async fn refresh<F>(verifier: &Verifier, interval: Duration, fetch: impl Fn() -> F)
where
    F: Future<Output = Result<Vec<u8>, String>>,
{
    let pause = REFETCH_PAUSE.min(interval);
    let mut in_use: Option<Vec<u8>> = None;
    let mut last_failure: Option<String> = None;
    loop {
        let failure = fetch().await.and_then(|document| apply(verifier, document, &mut in_use)).err();
        match &failure {
            Some(why) if failure != last_failure => {
                tracing::warn!(%why, "cannot load auth.jwt.jwks_url; keeping the keys in use and retrying");
            }
            None if last_failure.is_some() => tracing::info!("auth.jwt.jwks_url can be loaded again"),
            _ => {}
        }
        last_failure = failure;
        tokio::time::sleep(pause).await;
        if last_failure.is_none() {
            // Either outcome leads to the next fetch.
            let _ = tokio::time::timeout(interval - pause, verifier.key_missing.notified()).await;
        }
    }
}

/// Puts the keys of `document` to use, unless it is the one in use: new keys empty the cache of verified tokens.
fn apply(verifier: &Verifier, document: Vec<u8>, in_use: &mut Option<Vec<u8>>) -> Result<(), String> {
    if in_use.as_ref() == Some(&document) {
        return Ok(());
    }
    let keys = keys::parse_jwks(&document)?;
    match keys.len() {
        0 => tracing::warn!("auth.jwt.jwks_url has no key for RS256, ES256 or EdDSA"),
        count => tracing::info!(keys = count, "loaded JWT keys from auth.jwt.jwks_url"),
    }
    verifier.set_fetched_keys(keys);
    *in_use = Some(document);
    Ok(())
}

/// The CAs in a PEM file. Blocks.
fn roots_in(path: &Path) -> Result<RootCertStore, String> {
    let pem = files::read(path)?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate =
            certificate.map_err(|_| "the file is truncated or not in PEM format".to_string())?;
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    match roots.is_empty() {
        true => Err("the file contains no certificate".into()),
        false => Ok(roots),
    }
}

/// A configuration that trusts the CAs in the file `ca`, or else those of the system. Blocks.
fn tls_config(ca: Option<&Path>) -> Result<ClientConfig, String> {
    let roots = match ca {
        Some(path) => roots_in(path).map_err(|why| format!("auth.jwt.jwks_ca: {}: {why}", path.display()))?,
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        }
    };
    if roots.is_empty() {
        return Err("the system has no CA certificates; set auth.jwt.jwks_ca".into());
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Sends one GET request on `stream`, and returns the body of a 200 response.
async fn get<S>(stream: S, uri: &Uri) -> Result<Vec<u8>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = Request::get(uri.path_and_query().map_or("/", PathAndQuery::as_str))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json, application/jwk-set+json")
        .header(USER_AGENT, "meridian")
        .header(CONNECTION, "close")
        .body(String::new())
        .map_err(|error| error.to_string())?;
    let (mut sender, connection) =
        http1::handshake::<_, String>(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    let mut exchange = pin!(async move {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("the server answered {}", response.status()));
        }
        read_body(response.into_body()).await
    });
    tokio::select! {
        body = &mut exchange => body,
        // The exchange still gets what the connection has received, or its error.
        _ = connection => exchange.await,
    }
}

async fn read_body(mut body: Incoming) -> Result<Vec<u8>, String> {
    let mut document = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() else { continue };
        if document.len() + data.len() > KEY_DOCUMENT_BYTES_MAX {
            return Err(format!("the response is larger than {KEY_DOCUMENT_BYTES_MAX} bytes"));
        }
        document.extend_from_slice(&data);
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use meridian_model::UnixMs;

    use super::*;

    /// Counts the fetches in 59 seconds, while a token with an unknown key arrives every 100 ms or never.
    async fn fetches(interval_s: u64, response: Result<&str, &str>, unknown_keys: bool) -> u32 {
        let verifier = Verifier::new(&JwtConfig::new("issuer", "audience"), Vec::new(), true);
        let token = format!("{}.e30.AA", URL_SAFE_NO_PAD.encode(r#"{"alg":"EdDSA","kid":"unknown"}"#));
        let count = Cell::new(0);
        let fetch = || {
            count.set(count.get() + 1);
            std::future::ready(response.map(|body| body.as_bytes().to_vec()).map_err(str::to_owned))
        };
        let clients = async {
            for _ in 0..590 {
                assert!(!unknown_keys || verifier.verify(&token, UnixMs(0)).is_err());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = refresh(&verifier, Duration::from_secs(interval_s), fetch) => panic!("the refresh ended"),
            () = clients => count.get(),
        }
    }

    const EMPTY: Result<&str, &str> = Ok(r#"{"keys":[]}"#);

    #[tokio::test(start_paused = true)]
    async fn jwks_is_fetched_at_the_configured_interval() {
        assert_eq!(fetches(300, EMPTY, false).await, 1);
        assert_eq!(fetches(20, EMPTY, false).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_keys_cause_at_most_one_fetch_per_pause() {
        assert_eq!(fetches(300, EMPTY, true).await, 12);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_fetch_is_retried_after_the_pause() {
        assert_eq!(fetches(300, Err("refused"), false).await, 12);
        assert_eq!(fetches(300, Ok("<html>"), false).await, 12);
    }

    #[tokio::test(start_paused = true)]
    async fn fetch_from_a_silent_server_times_out() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let uri = format!("http://{}/keys", silent.local_addr().expect("an address")).parse().expect("a URL");
        let endpoint = Endpoint { uri, ca: None, interval: REFETCH_PAUSE };
        assert_eq!(endpoint.fetch().await, Err("the request timed out".to_string()));
    }
}
