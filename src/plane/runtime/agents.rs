//! The connections to a cluster's agents. If two agents run as one node, both stay connected, and
//! commands go to the one whose reports count.

use std::collections::BTreeMap;

use quorate_messages::ToAgent;
use quorate_model::NodeId;
use tokio::sync::mpsc::Sender;

/// Dropping the last copy of a sender ends its connection.
#[derive(Default)]
pub(super) struct Agents {
    current: BTreeMap<NodeId, Sender<ToAgent>>,
    by_process: BTreeMap<NodeId, Vec<(u64, Sender<ToAgent>)>>,
}

impl Agents {
    pub(super) fn get(&self, node: &NodeId) -> Option<&Sender<ToAgent>> {
        self.current.get(node)
    }

    /// A new connection is used until the node's next report.
    pub(super) fn insert(&mut self, node: NodeId, sender: Sender<ToAgent>) {
        self.current.insert(node, sender);
    }

    /// Notes the process behind a connection. Of the earlier ones, the newest and that of `counted` are kept.
    pub(super) fn identify(
        &mut self,
        node: NodeId,
        process: u64,
        sender: Sender<ToAgent>,
        counted: Option<u64>,
    ) {
        let known = self.by_process.entry(node.clone()).or_default();
        known.retain(|(earlier, sender)| *earlier != process && !sender.is_closed());
        let newest = known.last().map(|(process, _)| *process);
        known.retain(|(earlier, _)| [counted, newest].contains(&Some(*earlier)));
        known.push((process, sender));
        // Its first report may have been read already.
        self.prefer(node, counted);
    }

    pub(super) fn prefer(&mut self, node: NodeId, counted: Option<u64>) {
        let mut known = self.by_process.get(&node).into_iter().flatten();
        if let Some((_, sender)) =
            known.find(|(process, sender)| Some(*process) == counted && !sender.is_closed())
        {
            self.current.insert(node, sender.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_agent_neither_disconnects_the_first_nor_gets_its_commands() {
        let mut agents = Agents::default();
        let [voter, replaced] = [1, 2].map(|process| {
            let (sender, receiver) = tokio::sync::mpsc::channel(process as usize);
            agents.insert("n".into(), sender.clone());
            agents.identify("n".into(), process, sender, Some(1));
            agents.prefer("n".into(), Some(1));
            receiver
        });
        assert!(!voter.is_closed() && !replaced.is_closed());
        assert_eq!(agents.get(&"n".into()).unwrap().max_capacity(), voter.max_capacity());
    }
}
