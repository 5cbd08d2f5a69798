//! The agents as witnesses of the audit log.
//!
//! When an agent connects, it reports the newest head that it has stored. If the log contains that
//! head, the agent is sent each new one. If not, the log was truncated, rolled back or rewritten:
//! the agent is sent nothing, so its head stays as evidence until an operator accepts the loss.

use std::collections::BTreeMap;

use quorate_model::NodeId;
use quorate_model::seal::Head;

#[derive(Debug, Default)]
struct Witness {
    /// The newest head that it has stored and the log contains.
    head: Option<Head>,
    state: State,
}

#[derive(Debug, Default, PartialEq)]
enum State {
    /// It has been sent a message and has not replied.
    #[default]
    Asked,
    /// It can be sent the next head.
    Ready,
    /// The log does not contain its head, for this reason.
    Conflict(String),
    /// An operator has accepted that, in these words. The next head says so.
    Accepted(String),
}

/// What is known of each agent that stores heads.
#[derive(Debug, Default)]
pub(super) struct Witnesses(BTreeMap<NodeId, Witness>);

impl Witnesses {
    /// An agent connected, and is being asked for its head.
    pub(super) fn connected(&mut self, node: NodeId) {
        let witness = self.0.entry(node).or_default();
        if witness.state == State::Ready {
            witness.state = State::Asked;
        }
    }

    /// An agent reported its newest head. `logged` is the hash of the record with that number, and
    /// `count` the length of the log. Returns a conflict that was not known before.
    pub(super) fn reported(
        &mut self,
        node: &NodeId,
        head: Option<Head>,
        logged: Option<&str>,
        count: u64,
    ) -> Option<String> {
        let witness = self.0.get_mut(node)?;
        let Some(number) = head.as_ref().filter(|h| Some(&*h.hash) != logged).map(|h| h.number)
        else {
            *witness = Witness { head, state: State::Ready };
            return None;
        };
        if matches!(witness.state, State::Conflict(_) | State::Accepted(_)) {
            return None;
        }
        let why = match logged {
            None => format!(
                "the audit log was truncated or replaced: {node} has a signed head for record {number}, but the \
                 log had only {count}"
            ),
            Some(_) => format!(
                "the audit log was rewritten or replaced: record {number} does not match the \
                 signed head on {node}"
            ),
        };
        *witness = Witness { head: None, state: State::Conflict(why.clone()) };
        Some(why)
    }

    /// The first conflict that no operator has accepted.
    pub(super) fn conflict(&self) -> Option<&str> {
        self.0.values().find_map(|witness| match &witness.state {
            State::Conflict(why) => Some(why.as_str()),
            _ => None,
        })
    }

    /// Accepts every known conflict.
    pub(super) fn accept(&mut self, words: &str) {
        for witness in self.0.values_mut().filter(|w| matches!(w.state, State::Conflict(_))) {
            witness.state = State::Accepted(words.to_owned());
        }
    }

    /// The agents to send the head of a log of `count` records, each with the acceptance that its
    /// head has to carry. They count as asked from now on.
    pub(super) fn due(&mut self, count: u64) -> Vec<(NodeId, Option<String>)> {
        let mut due = vec![];
        for (node, witness) in &mut self.0 {
            match &witness.state {
                State::Ready if witness.head.as_ref().map_or(0, |head| head.number) < count => {
                    witness.state = State::Asked;
                    due.push((node.clone(), None));
                }
                // Repeated until the agent reports a head that the log contains.
                State::Accepted(words) => due.push((node.clone(), Some(words.clone()))),
                _ => {}
            }
        }
        due
    }

    /// A head that was due could not be sent, so it is due again.
    pub(super) fn not_sent(&mut self, node: &NodeId) {
        if let Some(witness) = self.0.get_mut(node).filter(|w| w.state == State::Asked) {
            witness.state = State::Ready;
        }
    }

    /// The newest head of each agent that agrees with the log.
    pub(super) fn heads(&self) -> BTreeMap<NodeId, Head> {
        self.0.iter().filter_map(|(node, w)| Some((node.clone(), w.head.clone()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_that_the_log_lacks_is_kept_until_the_loss_is_accepted() {
        let (mut witnesses, node) = (Witnesses::default(), NodeId::new("n1"));
        let head = |number, hash: &str| Some(Head { number, hash: hash.into() });
        witnesses.connected(node.clone());
        assert_eq!(witnesses.due(5), [], "its head is not known yet");
        assert_eq!(witnesses.reported(&node, head(3, "a"), Some("a"), 5), None);
        assert_eq!(witnesses.due(5), [(node.clone(), None)]);
        assert_eq!(witnesses.due(6), [], "one head at a time");
        witnesses.not_sent(&node);
        assert_eq!(witnesses.due(6).len(), 1);

        let why = witnesses.reported(&node, head(9, "b"), None, 6).unwrap();
        assert!(why.contains("truncated") && why.contains("record 9"), "{why}");
        witnesses.connected(node.clone());
        assert_eq!(witnesses.reported(&node, head(9, "b"), Some("c"), 12), None);
        assert_eq!((witnesses.conflict(), witnesses.heads().len()), (Some(&*why), 0));
        assert_eq!(witnesses.due(12), []);

        witnesses.accept("restored");
        assert_eq!(witnesses.conflict(), None);
        assert_eq!(witnesses.due(13), [(node.clone(), Some("restored".into()))]);
        witnesses.reported(&node, head(13, "d"), Some("d"), 13);
        assert_eq!((witnesses.due(13), witnesses.heads()[&node].number), (vec![], 13));
    }
}
