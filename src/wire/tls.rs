//! The server side of mutual TLS: accepts connections and identifies callers.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;

pub use crate::credentials::Credentials;
pub use crate::credentials::TlsError;
use crate::refusals::Refusals;
use crate::revocable::Revocable;

/// A connection is closed if its TLS handshake takes longer than this.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// The most concurrent TLS handshakes.
const HANDSHAKES_MAX: usize = 256;

/// Accepts connections from clients with a certificate from the trusted CA. Each handshake uses the
/// current credentials. Refused connections are logged with the reason.
pub fn incoming(
    listener: TcpListener,
    credentials: Credentials,
) -> Pin<Box<dyn tokio_stream::Stream<Item = std::io::Result<TlsStream<TcpStream>>> + Send>> {
    let (taken, stream) = mpsc::channel(16);
    let places = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let refusals = Arc::new(Refusals::default());
    quorate_os::tasks::spawn(async move {
        loop {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
            let (tcp, from) = tokio::select! {
                () = taken.closed() => return,
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // Usually the process is out of file descriptors; a later attempt may
                        // succeed.
                        tracing::warn!("could not accept a connection: {error}");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    }
                },
            };
            let credentials = credentials.clone();
            let refusals = Arc::clone(&refusals);
            let taken = taken.clone();
            quorate_os::tasks::spawn(async move {
                let from = from.ip().to_string();
                match tokio::time::timeout(HANDSHAKE_MAX, handshake(tcp, &credentials)).await {
                    Ok(Ok(stream)) => {
                        refusals.over(&from);
                        // This fails only when the server is shutting down.
                        let _ = taken.send(Ok(stream)).await;
                    }
                    // The peer has only checked that this host answers.
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => {}
                    Ok(Err(error)) => {
                        refusals.say(&from, &format!("TLS handshake with {from} failed: {error}"));
                    }
                    Err(_) => {
                        let why = format!("TLS handshake with {from} timed out");
                        refusals.say(&from, &why);
                    }
                }
                drop(place);
            });
        }
    });
    Box::pin(ReceiverStream::new(stream))
}

/// Like [`incoming`], and a connection ends when its certificate is revoked.
pub fn until_revoked(
    listener: TcpListener,
    credentials: Credentials,
) -> impl tokio_stream::Stream<Item = std::io::Result<Revocable<TlsStream<TcpStream>>>> {
    let accepted = incoming(listener, credentials.clone());
    tokio_stream::StreamExt::map(accepted, move |stream| {
        Ok(credentials.revocable(stream?, |stream| stream.get_ref().1))
    })
}

async fn handshake(
    tcp: TcpStream,
    credentials: &Credentials,
) -> std::io::Result<TlsStream<TcpStream>> {
    tcp.set_nodelay(true)?;
    let config = Arc::clone(&credentials.current().await.server);
    let stream = TlsAcceptor::from(config).accept(tcp).await;
    let stream = stream.map_err(|error| credentials.explain_expiry(error))?;
    credentials.admit(stream.get_ref().1, None)?;
    Ok(stream)
}

/// The common name in the caller's certificate.
///
/// # Errors
/// `unauthenticated` when there is none.
pub fn caller<T>(request: &tonic::Request<T>) -> Result<String, tonic::Status> {
    let none = || tonic::Status::unauthenticated("no client certificate with a common name");
    let certificates = request.peer_certs().ok_or_else(none)?;
    let first = certificates.first().ok_or_else(none)?;
    common_name(first).ok_or_else(none)
}

impl Credentials {
    /// Like [`caller`], and checks the pins again, because a reload may have changed them since the
    /// handshake.
    ///
    /// # Errors
    /// `unauthenticated` when there is no name, or the name is pinned to another certificate.
    pub fn caller<T>(&self, request: &tonic::Request<T>) -> Result<String, tonic::Status> {
        let chain = request.peer_certs().unwrap_or_default();
        self.name_in(chain.first().map_or(&[], |der| der)).map_err(tonic::Status::unauthenticated)
    }

    /// The name in a client's verified certificate.
    ///
    /// # Errors
    /// If it has none, or the name is pinned to another certificate.
    pub fn name_in(&self, der: &[u8]) -> Result<String, String> {
        let name = common_name(der).ok_or("no client certificate with a common name")?;
        self.pins().refuses_certificate(&name, der).map_or(Ok(name), Err)
    }

    /// The TLS handshake of the HTTP API, in which a client certificate is optional.
    ///
    /// # Errors
    /// If the handshake fails, or the allowlist refuses the certificate or the cipher suite.
    pub async fn accept_https(&self, tcp: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let stream = TlsAcceptor::from(Arc::clone(&self.now().https)).accept(tcp).await?;
        self.admit(stream.get_ref().1, None)?;
        Ok(stream)
    }
}

/// The common name in a DER certificate.
pub fn common_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    Some(name.to_owned())
}

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "the provider with post-quantum key exchange would add a second C library"
)]
pub fn provider() -> tokio_rustls::rustls::crypto::CryptoProvider {
    tokio_rustls::rustls::crypto::ring::default_provider()
}
