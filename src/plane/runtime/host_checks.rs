//! Background checks of the plane's own certificates and disk space.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::evidence::disk_space::is_short;
use quorate_model::observation::DiskSpace;
use quorate_os as os;
use quorate_wire::tls::Credentials;
use tokio::sync::{mpsc, watch};

use super::{Request, every};
use crate::running::Running;
use crate::workers::READS;

/// How often the certificate files are checked.
const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(1);
/// How often the free space in the state directory is checked.
const DISK_SPACE_INTERVAL: Duration = Duration::from_secs(5);

/// Reloads renewed certificates, once for all clusters.
pub(crate) async fn refresh_certificates(credentials: Credentials) {
    let mut timer = every(CERTIFICATES_INTERVAL);
    loop {
        timer.tick().await;
        credentials.refresh().await;
    }
}

/// Tells the main loop whenever the reported validity of the certificates changes.
pub(super) async fn watch_certificates(credentials: Credentials, requests: mpsc::Sender<Request>) {
    let mut told = vec![];
    let mut interval = every(CERTIFICATES_INTERVAL);
    loop {
        interval.tick().await;
        let found = credentials.certificates(os::wall());
        if found == told {
            continue;
        }
        told.clone_from(&found);
        if requests.send(Request::Certificates(found)).await.is_err() {
            return;
        }
    }
}

/// Tells the main loop at start, and when the state directory becomes low on space or recovers. An unresponsive
/// disk does not block the loop.
pub(super) async fn watch_disk_space(
    state_dir: PathBuf,
    running: watch::Receiver<Arc<Running>>,
    requests: mpsc::Sender<Request>,
) {
    let mut told = None;
    let mut interval = every(DISK_SPACE_INTERVAL);
    loop {
        interval.tick().await;
        let asked = state_dir.clone();
        let Ok((free, total)) = READS.run(move || os::disk(&asked)).await else {
            return;
        };
        let path = state_dir.display().to_string();
        let found = DiskSpace::new("state", path, (free, total));
        let short = Some(is_short(&found, &running.borrow().setup.policy));
        if short == told {
            continue;
        }
        told = short;
        if requests.send(Request::DiskSpace(found)).await.is_err() {
            return;
        }
    }
}
