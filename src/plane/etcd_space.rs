//! Watches how much of its quota etcd has used. Its metrics are the only place where every version
//! shows both figures to a user who is not root.
//!
//! Every plane runs this, so it also defragments the host's own member, and checks the plane's certificates.

use std::path::PathBuf;
use std::time::Duration;

use quorate_config::store::EtcdConfig;
use quorate_engine::evidence::certificates::is_ending;
use quorate_model::WallTime;
use quorate_presentation::number;
use quorate_store::StoreError;
use quorate_store::etcd::{Client, member};
use quorate_wire::credentials::certificate_in;
use quorate_wire::outbound::{cause, tls_as};
use quorate_wire::renewed::Renewable as _;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(10);
/// A member that has used this share of its quota is warned about.
const WARN_AT: f64 = 0.8;

/// The warning about the first member that is nearly full.
pub(super) fn watch(
    client: Option<Client>,
    files: &quorate_config::plane::PlaneFiles,
) -> watch::Receiver<Option<String>> {
    let (warning, receiver) = watch::channel(None);
    let paths = (files.tls.clone(), files.state_dir.clone());
    quorate_os::tasks::spawn(async move {
        while let Some(client) = client.as_ref().filter(|_| !warning.is_closed()) {
            let own = client.clone();
            let Ok(config) = &tokio::task::spawn_blocking(move || own.config_in_use()).await else {
                return;
            };
            let mut pages = vec![];
            for url in &config.endpoints {
                pages.extend(metrics(config, url).await.map(|page| (url, page)));
            }
            // Without an answer, the last finding stands.
            if !pages.is_empty() {
                warning.send_replace(pages.iter().find_map(|(url, page)| judge(url, page)));
            }
            let own = pages
                .pop()
                .filter(|_| config.member.is_some())
                .and_then(|(_, page)| Space::of(&page));
            let (client, (tls, state_dir)) = (client.clone(), paths.clone());
            let _ = tokio::task::spawn_blocking(move || {
                let expiring = first_expiring(&client, &tls.in_use(&state_dir).cert);
                *client.expiring() = expiring;
                // The next round tries again, and a lack of space has its own warning.
                own.map(|space| {
                    (member::remember_others(&client, &state_dir), space.maintain(&client))
                })
            })
            .await;
            tokio::time::sleep(INTERVAL).await;
        }
    });
    receiver
}

async fn metrics(config: &EtcdConfig, url: &str) -> Result<String, String> {
    let certificate = config.certificate.as_ref().map(|(cert, key)| (&**cert, &**key));
    let tls = tls_as(certificate, config.ca.as_deref(), false)?;
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy();
    let page = async {
        let request = client.build()?.get(format!("{}/metrics", url.trim_end_matches('/')));
        request.timeout(Duration::from_secs(2)).send().await?.error_for_status()?.text().await
    };
    page.await.map_err(|error| cause(&error))
}

fn first_expiring(client: &Client, own: &PathBuf) -> Option<WallTime> {
    let config = &client.config_in_use();
    // A member keeps its earlier file until it restarts.
    let served = (config != client.config()).then(|| member::process(config)).flatten();
    let for_etcd = config
        .certificate
        .iter()
        .map(|(cert, _)| cert)
        .chain(config.member.as_ref().and(config.ca.as_ref()));
    let all = for_etcd
        .chain([own])
        .chain(served.iter().map(|(_, file)| file))
        .filter_map(|file| certificate_in(file, "", quorate_os::wall()).ok());
    all.filter(is_ending).map(|certificate| certificate.until).min()
}

/// The bytes of a member's database file.
struct Space {
    used: f64,
    /// Without its free pages.
    needed: f64,
    quota: f64,
}

impl Space {
    fn of(page: &str) -> Option<Self> {
        let value = |name: &str| -> Option<f64> {
            page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
        };
        let used = value("etcd_mvcc_db_total_size_in_bytes")?;
        let quota = value("etcd_server_quota_backend_bytes").filter(|quota| *quota > 0.0)?;
        Some(Self {
            used,
            quota,
            needed: value("etcd_mvcc_db_total_size_in_use_in_bytes").unwrap_or(used),
        })
    }

    fn maintain(&self, client: &Client) -> Result<(), StoreError> {
        if self.used - self.needed > self.needed.clamp(self.quota / 64.0, self.quota / 8.0) {
            member::defragment(client)?;
        }
        if self.needed < self.quota * WARN_AT { member::clear_space_alarms(client) } else { Ok(()) }
    }
}

fn judge(url: &str, page: &str) -> Option<String> {
    let Space { used, quota, .. } = Space::of(page)?;
    (used >= quota * WARN_AT).then(|| {
        let [used, quota] = [used, quota].map(|bytes| number::bytes(bytes as u64));
        format!(
            "etcd at {url} has used {used} of its quota of {quota}; when it is full, failover stops"
        )
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_member_is_warned_about_before_it_is_full() {
        let page = |used| {
            format!(
                "etcd_mvcc_db_total_size_in_bytes {used}\netcd_server_quota_backend_bytes 2.147483648e+09\n"
            )
        };
        assert_eq!(super::judge("a", &page("1.6e+09")), None);
        assert!(super::judge("a", &page("1.8e+09")).unwrap().contains("etcd at a has used 1.6"));
    }
}
