//! Accepts the API's connections, and limits how many there are and how long they last.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_wire::tls::Credentials;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tower::ServiceExt as _;

/// The most connections that are served, in all and from one address. Half as many again are
/// answered with 429, and further ones are closed.
pub(super) const CONNECTIONS_MAX: (usize, usize) = (128, 32);
/// The longest TLS handshake, and the longest wait for a request's header.
const HEAD_TIME_MAX: Duration = Duration::from_secs(5);
const HEAD_BYTES_MAX: usize = 16 << 10;
/// After this time a connection takes no further request, so an expired certificate stops working.
const REUSE_MAX: Duration = Duration::from_secs(60);
/// How long its last request may then take. It exceeds the wait for an execution.
const FINISH_MAX: Duration = Duration::from_secs(200);

/// What is known about a request's connection.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The verified client certificate, if there is one.
    pub(super) certificate: Option<Arc<[u8]>>,
    /// Whether the connection is beyond the limit.
    pub(super) surplus: bool,
}

/// The number of open connections from each address.
#[derive(Clone, Default)]
struct Open(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// One open connection.
struct Slot(Open, Peer);

impl Open {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, address: IpAddr) -> Option<Slot> {
        let mut open = self.lock();
        let (all, own): (usize, usize) = (open.values().sum(), *open.get(&address).unwrap_or(&0));
        let (all_max, own_max) = CONNECTIONS_MAX;
        if all >= all_max * 3 / 2 || own >= own_max * 3 / 2 {
            return None;
        }
        open.insert(address, own + 1);
        let surplus = all >= all_max || own >= own_max;
        Some(Slot(self.clone(), Peer { address, certificate: None, surplus }))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.0.lock();
        if let Some(count @ 2..) = open.remove(&self.1.address) {
            open.insert(self.1.address, count - 1);
        }
    }
}

pub(super) fn bind(address: &str, tls: bool) -> std::io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    // The file was checked for a loopback name, but a name can resolve to anything.
    if !tls && !listener.local_addr()?.ip().is_loopback() {
        return Err(std::io::Error::other("plain HTTP is allowed on loopback only"));
    }
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves each listener, with TLS or without, on one new thread.
pub(super) fn serve(
    listeners: Vec<(std::net::TcpListener, bool)>,
    credentials: Credentials,
    router: Router,
) -> std::io::Result<()> {
    let runtime = quorate_os::threads::local_runtime()?;
    let open = Open::default();
    for (listener, tls) in listeners {
        let _entered = runtime.enter();
        let listener = TcpListener::from_std(listener)?;
        let credentials = tls.then(|| credentials.clone());
        runtime.spawn(accept(listener, credentials, open.clone(), router.clone()));
    }
    quorate_os::threads::named("api").spawn(move || {
        let _ = rustix::process::nice(10);
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(())
}

async fn accept(listener: TcpListener, tls: Option<Credentials>, open: Open, router: Router) {
    loop {
        match listener.accept().await {
            Ok((tcp, from)) => {
                if let Some(slot) = open.take(from.ip()) {
                    quorate_os::tasks::spawn(connection(tcp, tls.clone(), slot, router.clone()));
                }
            }
            // Usually out of file descriptors, so try again shortly.
            Err(error) => {
                tracing::warn!("HTTP API: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn connection(tcp: TcpStream, tls: Option<Credentials>, slot: Slot, router: Router) {
    let _ = tcp.set_nodelay(true);
    let Some(credentials) = tls else { return exchange(tcp, slot.1.clone(), router).await };
    if let Ok(Ok(stream)) = tokio::time::timeout(HEAD_TIME_MAX, credentials.accept_https(tcp)).await
    {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = chain.first().map(|der| Arc::from(der.as_ref()));
        let stream = credentials.revocable(stream, |stream| stream.get_ref().1);
        exchange(stream, Peer { certificate, ..slot.1.clone() }, router).await;
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    router: Router,
) {
    let keep_alive = !peer.surplus;
    let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(peer.clone());
        router.clone().oneshot(request)
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .keep_alive(keep_alive)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    if tokio::time::timeout(REUSE_MAX, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = tokio::time::timeout(FINISH_MAX, connection).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_every_connection() {
        let (open, from) = (Open::default(), |n: u8| IpAddr::from([127, 0, 0, n]));
        let slots: Vec<Slot> = (0..100).filter_map(|_| open.take(from(1))).collect();
        assert_eq!((slots.len(), slots.iter().filter(|slot| slot.1.surplus).count()), (48, 16));
        assert!(!open.take(from(2)).unwrap().1.surplus);
        let others: Vec<Slot> = (2..=255).filter_map(|n| open.take(from(n))).collect();
        assert_eq!(others.len(), 192 - 48);
        drop((slots, others));
        assert!(open.lock().is_empty());
    }
}
