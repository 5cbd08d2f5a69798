//! The main loop's queue. A loop that has fallen behind skips the reports that newer ones have replaced.
//! Otherwise it might never catch up. The newest report that is waiting can still be old.

use std::collections::{BTreeSet, VecDeque};

use tokio::sync::mpsc;

use super::Request;
use crate::wire::message::FromAgent;

const CAPACITY: usize = 256;
/// With this many requests waiting, the loop is behind.
const BACKLOG: usize = 16;

pub(super) struct Inbox {
    channel: mpsc::Receiver<Request>,
    /// Taken from the channel, oldest first.
    taken: VecDeque<Request>,
}

impl Inbox {
    pub(super) fn new() -> (mpsc::Sender<Request>, Self) {
        let (sender, channel) = mpsc::channel(CAPACITY);
        (sender, Self { channel, taken: VecDeque::new() })
    }

    /// Loses nothing if it is cancelled.
    pub(super) async fn recv(&mut self) -> Option<Request> {
        if self.taken.is_empty() && self.channel.len() >= BACKLOG {
            let (mut waiting, mut has_newer) = (vec![], BTreeSet::new());
            self.channel.recv_many(&mut waiting, CAPACITY).await;
            for request in waiting.into_iter().rev() {
                match &request {
                    Request::FromAgent(node, FromAgent::Report(_))
                        if !has_newer.insert(node.clone()) =>
                    {
                        continue;
                    }
                    // A reply or a user's request is judged by the reports before it.
                    Request::FromAgent(node, FromAgent::Reply(_)) => _ = has_newer.remove(node),
                    Request::Call { .. } => has_newer.clear(),
                    _ => {}
                }
                self.taken.push_front(request);
            }
        }
        match self.taken.pop_front() {
            Some(request) => Some(request),
            None => self.channel.recv().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::command::CommandReply;
    use crate::model::observation::NodeReport;
    use crate::sim::{Conditions, WarmCluster, scenario};

    #[tokio::test]
    async fn a_backlog_is_reduced_to_the_newest_reports_and_loses_no_reply() {
        let cluster = crate::config::cluster::parse("c".as_ref(), scenario::CLUSTER).unwrap();
        let policy =
            crate::config::policy::parse("p".as_ref(), scenario::POLICY, &cluster).unwrap();
        let view = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false).view();
        let report = view.nodes[0].report.clone().unwrap();
        for (count, expected) in [(4, vec![0, 1, 2, 3]), (100, vec![48, 50, 98, 99])] {
            let ((sender, mut inbox), mut received) = (Inbox::new(), vec![]);
            for (sequence, node) in (0..count).zip(["a", "b"].into_iter().cycle()) {
                let message = match sequence {
                    50 => {
                        FromAgent::Reply(CommandReply { id: "c".into(), outcome: Err("no".into()) })
                    }
                    _ => FromAgent::Report(Box::new(NodeReport { sequence, ..report.clone() })),
                };
                sender.try_send(Request::FromAgent(node.into(), message)).unwrap();
            }
            drop(sender);
            while let Some(Request::FromAgent(_, message)) = inbox.recv().await {
                received.push(if let FromAgent::Report(report) = message {
                    report.sequence
                } else {
                    50
                });
            }
            assert_eq!(received, expected);
        }
    }
}
