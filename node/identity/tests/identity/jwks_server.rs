//! A JWKS server on loopback that gives a settable response.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

#[derive(Default)]
struct State {
    response: String,
    connections: usize,
}

/// The server runs until the test's runtime ends.
pub(crate) struct JwksServer {
    pub(crate) url: String,
    state: Arc<Mutex<State>>,
}

/// Makes a self-signed certificate for 127.0.0.1, and writes it to `ca`.
pub(crate) fn self_signed(ca: &Path) -> TlsAcceptor {
    let pair = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_string()]).expect("a name");
    let certificate = params.self_signed(&pair).expect("signed");
    std::fs::write(ca, certificate.pem()).expect("written");
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(pair.serialize_der().into()))
        .expect("a matching key");
    TlsAcceptor::from(Arc::new(config))
}

impl JwksServer {
    /// Starts a server that closes each connection without a response until [`Self::respond`] is called.
    pub(crate) async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}/keys?v=1", listener.local_addr().expect("an address"));
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let response = {
                    let mut state = shared.lock();
                    state.connections += 1;
                    state.response.clone()
                };
                // The client hangs up on certificates and responses that it rejects.
                let _ = match &tls {
                    None => answer(stream, &response).await,
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => answer(stream, &response).await,
                        Err(error) => Err(error),
                    },
                };
            }
        });
        Self { url, state }
    }

    /// Sets the response, whose body ends with the connection.
    pub(crate) fn respond(&self, status: &str, body: &str) {
        self.state.lock().response = format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}");
    }

    /// Waits until the client has dealt with the current response, which it has when it connects again.
    pub(crate) async fn fetched(&self) {
        let before = self.state.lock().connections;
        crate::until("two more fetches", || self.state.lock().connections >= before + 2).await;
    }
}

async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await?);
    }
    let request = String::from_utf8_lossy(&request).into_owned();
    assert!(
        request.starts_with("GET /keys?v=1 HTTP/1.1\r\n") && request.contains("host: 127.0.0.1:"),
        "{request}"
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}
