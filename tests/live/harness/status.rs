//! Reads what the plane reports.

use std::time::Duration;

use quorate_lab::measure;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::ClusterId;
use quorate_model::loss::LossAssessment;
use quorate_model::view::ClusterView;
use quorate_wire::Client;

use crate::harness::{Cluster, NODES};

pub fn durability_warning(view: &ClusterView) -> Option<String> {
    let holding = view.nodes.iter().filter_map(|n| n.report.as_ref()?.holding.as_ref());
    holding.filter_map(|h| h.durability_warning.why.clone()).next().map(String::from)
}

impl Cluster {
    pub fn primary(&self) -> String {
        self.steady().primary.unwrap().as_str().to_owned()
    }

    /// The plane's data-loss assessment for a failover now.
    pub fn expected_loss(&self) -> LossAssessment {
        let output = self
            .runtime
            .block_on(self.client.call(&CallRequest::Why { within: quorate_model::Span::secs(1) }))
            .unwrap();
        let CallReply::Why(explained) = output else { panic!("{output:?}") };
        explained.loss.unwrap()
    }

    pub fn others(&self) -> (String, [String; 2]) {
        let primary = self.primary();
        let others: Vec<String> =
            NODES.iter().filter(|n| **n != primary).map(|n| (*n).to_owned()).collect();
        (primary, others.try_into().unwrap())
    }

    /// The plane's verdict on `node`, followed by the problems in the node's own report.
    pub fn why_of(&self, view: &ClusterView, node: &str) -> String {
        let found = view.nodes.iter().find(|n| n.node.as_str() == node);
        found.map_or(String::new(), |n| {
            let output = n
                .report
                .as_ref()
                .map(|r| format!("{} {:?} {}", r.resource.trouble, r.data_fault, r.complaint));
            format!("{:?}: {} {}", n.verdict, n.why, output.unwrap_or_default())
        })
    }

    pub(crate) fn until_in(
        &self,
        id: &str,
        what: &str,
        holds: impl Fn(&ClusterView) -> bool,
    ) -> ClusterView {
        self.runtime.block_on(async {
            let client = Client::of(&self.identity.for_cluster(ClusterId::new(id))).unwrap();
            let found = measure::until(&client, Duration::from_secs(120), what, holds).await;
            found.unwrap_or_else(|error| panic!("{id}: {error}"))
        })
    }
}
