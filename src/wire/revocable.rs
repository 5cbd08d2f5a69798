//! A TLS connection that ends when its peer's certificate is revoked.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::CommonState;
use tonic::transport::server::Connected;

use crate::credentials::Credentials;

/// Identifies a certificate in a revocation list: its issuer's name and its serial number.
pub(super) type Serial = (Vec<u8>, Vec<u8>);

pub(super) fn serial_of(der: &[u8]) -> Option<Serial> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some((certificate.issuer().as_raw().to_vec(), certificate.raw_serial().to_vec()))
}

/// The entries of a revocation list in DER.
pub(super) fn revoked_in(list: &[u8]) -> Vec<Serial> {
    let Ok((_, list)) = x509_parser::parse_x509_crl(list) else { return vec![] };
    let entries = list.iter_revoked_certificates();
    entries.map(|entry| (list.issuer().as_raw().to_vec(), entry.raw_serial().to_vec())).collect()
}

/// Every read checks the current lists. Keep-alive messages make an idle connection read too.
pub struct Revocable<S> {
    stream: S,
    chain: Vec<Serial>,
    credentials: Credentials,
}

impl Credentials {
    /// `state` finds the finished handshake in the stream.
    pub fn revocable<S>(&self, stream: S, state: fn(&S) -> &CommonState) -> Revocable<S> {
        let chain = state(&stream).peer_certificates().unwrap_or_default();
        let chain = chain.iter().filter_map(|der| serial_of(der)).collect();
        Revocable { stream, chain, credentials: self.clone() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let loaded = self.credentials.now();
        if self.chain.iter().any(|serial| loaded.revoked.contains(serial)) {
            return Poll::Ready(Err(io::Error::other("the peer's certificate was revoked")));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for Revocable<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}
