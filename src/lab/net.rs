//! The network between the lab's nodes: one proxy for each `Link`. A partitioned link forwards
//! nothing and closes nothing, like an unplugged cable: sent data waits, and new connections get no
//! response.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio::time::{Duration, Instant};

use crate::ports::Link;

/// The partitioned nodes, regions, and pairs of regions as `A/B`. `true` means that only a node's replication is affected.
type Cuts = BTreeMap<String, bool>;

/// The most reads that a delayed link holds in one direction.
const CHUNKS_MAX: usize = 256;

/// The path of the proxy's control socket.
pub(crate) fn socket(dir: &Path) -> PathBuf {
    dir.join("net.sock")
}

/// Serves all `links` until the process is killed.
///
/// # Errors
/// If a port or the control socket cannot be bound.
pub async fn run(dir: &Path, links: Vec<Link>) -> std::io::Result<()> {
    let cut = Arc::new(watch::channel(Cuts::new()).0);
    for link in links {
        let listener = TcpListener::bind(("127.0.0.1", link.listen)).await?;
        let cut = cut.subscribe();
        quorate_os::tasks::spawn(serve(listener, link, cut));
    }
    let path = socket(dir);
    let _ = std::fs::remove_file(&path);
    let control = UnixListener::bind(&path)?;
    loop {
        let (mut stream, _) = control.accept().await?;
        let (read, mut write) = stream.split();
        let mut lines = BufReader::new(read).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            match line.split_once(' ') {
                Some(("cut", node)) => cut.send_modify(|c| _ = c.insert(node.to_owned(), false)),
                Some(("stall", node)) => {
                    cut.send_modify(|c| _ = c.entry(node.to_owned()).or_insert(true))
                }
                Some(("heal", name)) => {
                    cut.send_modify(|c| c.retain(|key, _| key.split('/').all(|end| end != name)))
                }
                _ => {}
            }
            if write.write_all(b"ok\n").await.is_err() {
                break;
            }
        }
    }
}

async fn serve(listener: TcpListener, link: Link, cut: watch::Receiver<Cuts>) {
    while let Ok((inward, _)) = listener.accept().await {
        let link = link.clone();
        let mut cut = cut.clone();
        quorate_os::tasks::spawn(async move {
            if open(&link, &mut cut).await.is_err() {
                return;
            }
            let Ok(outward) = TcpStream::connect(("127.0.0.1", link.target)).await else { return };
            // Disable Nagle's algorithm, which would delay small messages.
            let _ = (inward.set_nodelay(true), outward.set_nodelay(true));
            let (in_read, in_write) = inward.into_split();
            let (out_read, out_write) = outward.into_split();
            tokio::select! {
                () = forward(in_read, out_write, link.clone(), cut.clone()) => {}
                () = forward(out_read, in_write, link, cut) => {}
            }
        });
    }
}

/// Waits until neither end of the link is partitioned.
async fn open(link: &Link, cut: &mut watch::Receiver<Cuts>) -> Result<(), watch::error::RecvError> {
    let passes = |cut: Option<&bool>| {
        cut.is_none_or(|only_wal| *only_wal && !matches!(&*link.what, "postgres" | "redis"))
    };
    let is_split = |cuts: &Cuts| {
        let is_end =
            |name: &str| link.crosses.as_ref().is_some_and(|(from, to)| name == from || name == to);
        cuts.keys().any(|key| key.split('/').all(is_end))
    };
    cut.wait_for(|c| passes(c.get(&link.from)) && passes(c.get(&link.to)) && !is_split(c))
        .await
        .map(|_| ())
}

/// Copies one direction. Reading goes on during a delay, so that it does not limit the throughput.
async fn forward(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    link: Link,
    mut cut: watch::Receiver<Cuts>,
) {
    let delay = Duration::from_millis(link.delay_ms) / 2;
    let (sent, mut under_way) = mpsc::channel(if delay.is_zero() { 1 } else { CHUNKS_MAX });
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(n @ 1..) = from.read(&mut buffer).await {
            // The receiver lives as long as this future.
            let _ = sent.send((Instant::now() + delay, buffer[..n].to_vec())).await;
        }
        drop(sent);
        std::future::pending().await
    };
    let write = async {
        while let Some((due, chunk)) = under_way.recv().await {
            if !delay.is_zero() {
                tokio::time::sleep_until(due).await;
            }
            if open(&link, &mut cut).await.is_err() || to.write_all(&chunk).await.is_err() {
                return;
            }
        }
        // A close does not cross a partition either.
        let _ = open(&link, &mut cut).await;
    };
    tokio::select! {
    biased;
    () = read => {}
    () = write => {}
    }
}
