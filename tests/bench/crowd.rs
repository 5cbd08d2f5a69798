//! A stand-in for a lab's plane. It serves the lab's last view, extended to many nodes whose WAL
//! positions all advance.

use std::path::Path;
use std::time::Duration;

use quorate_config::{Identity, PlaneConfig};
use quorate_lab::{Lab, measure};
use quorate_model::NodeId;
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};
use quorate_os as os;
use quorate_wire::feed::{EventStream, Feed};
use quorate_wire::proto::console_server::{Console, ConsoleServer};
use quorate_wire::proto::{Envelope, WatchRequest};
use quorate_wire::{Client, tls};
use tonic::{Request, Response, Status};

struct Crowd(Feed);

#[tonic::async_trait]
impl Console for Crowd {
    type WatchStream = EventStream;

    async fn watch(&self, asked: Request<WatchRequest>) -> Result<Response<EventStream>, Status> {
        Ok(Response::new(self.0.stream(asked.get_ref())))
    }
    async fn call(&self, _: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        Err(Status::permission_denied("only views are served"))
    }
}

/// The current view of the lab's plane.
pub async fn sample_view(lab: &Lab) -> ClusterView {
    let operator = Identity::read(&lab.identity("operator")).unwrap();
    let client = Client::new(&operator.plane, "plane", &operator.tls).unwrap();
    measure::picture(&client).await.unwrap()
}

/// Serves ten views a second in place of a stopped lab, until the runtime is dropped.
pub async fn serve(lab: &Path, mut view: ClusterView, nodes: usize) {
    // Views of a steady cluster would be delayed until the next clock tick.
    view.state = ClusterState::Degraded;
    let one = view.nodes[1].clone();
    let named = |i| NodeView { node: NodeId::new(format!("node-{i}")), ..one.clone() };
    view.nodes.extend((view.nodes.len() + 1..=nodes).map(named));
    let plane = PlaneConfig::read(&lab.join("plane/plane.yaml")).unwrap();
    let mut beat = tokio::time::interval(Duration::from_millis(100));
    let listener = tokio::net::TcpListener::bind(&plane.listen).await.unwrap();
    let feed = Feed::new("crowd".into(), &view);
    let incoming = tls::incoming(listener, tls::Credentials::read(&plane.tls).unwrap());
    let service = ConsoleServer::new(Crowd(feed.clone()));
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
    tokio::spawn(async move {
        let mut lag = 1;
        loop {
            beat.tick().await;
            view.made = os::wall();
            for node in &mut view.nodes {
                lag = lag * 75 % 65_537;
                node.lag_bytes = node.lag_bytes.map(|_| lag);
                node.report.as_mut().unwrap().resource.position.lsn.0 += lag;
            }
            feed.publish(&view);
        }
    });
}
