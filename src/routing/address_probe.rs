//! Tests the poolers' address from another host, because its holder cannot see what a firewall drops.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join_all};
use quorate_model::NodeId;
use quorate_model::pooler_ip::{Probe, Reach};
use quorate_os as os;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// PgBouncer logs each connection, so a working address is tested only as often as a route.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct AddressProbe {
    address: Ipv4Addr,
    port: u16,
    /// The route's other hosts.
    hosts: Vec<String>,
    running: Option<JoinHandle<Probe>>,
    last: Option<(Probe, Instant)>,
    has_reached: bool,
}

async fn connects(host: String, port: u16) -> bool {
    timeout(CONNECT_MAX, TcpStream::connect((host, port))).await.is_ok_and(|it| it.is_ok())
}

impl AddressProbe {
    pub(super) fn new(address: Ipv4Addr, port: u16, hosts: Vec<String>) -> Self {
        Self { address, port, hosts, running: None, last: None, has_reached: false }
    }

    /// The last result for the host that has the address. Starts a test if one is due, and does not wait for it.
    pub(super) fn poll(&mut self, holder: Option<NodeId>) -> Option<Probe> {
        let ended = self.running.take_if(|test| test.is_finished());
        if let Some(Ok(probe)) = ended.and_then(|test| test.now_or_never()) {
            self.has_reached |= probe.reach == Reach::Reached;
            self.last = Some((probe, Instant::now()));
        }
        self.last.take_if(|(probe, _)| Some(&probe.holder) != holder.as_ref());
        let is_due = self
            .last
            .as_ref()
            .is_none_or(|(probe, at)| probe.reach == Reach::Blocked || at.elapsed() >= INTERVAL);
        if let Some(holder) = holder
            && is_due
            && self.running.is_none()
        {
            self.running = Some(os::tasks::spawn(self.test(holder)));
        }
        self.last.as_ref().map(|(probe, _)| probe.clone())
    }

    fn test(&self, holder: NodeId) -> impl Future<Output = Probe> + use<> {
        let Self { address, port, has_reached, .. } = *self;
        let others = Vec::from_iter(self.hosts.iter().map(|host| connects(host.clone(), port)));
        async move {
            // One failure may only have met a move of the address.
            let reach = if connects(address.to_string(), port).await
                || connects(address.to_string(), port).await
            {
                Reach::Reached
            } else if has_reached || join_all(others).await.contains(&true) {
                Reach::Blocked
            } else {
                Reach::Untested
            };
            Probe { holder, reach }
        }
    }
}
