//! Connections to the peers. Each has its own queue and task, so an unresponsive peer delays no
//! other. Messages are dropped when a queue is full: senders repeat what they need, and every hello
//! carries the releases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_config::AgentConfig;
use quorate_machine::heartbeat::HeartbeatSchedule;
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::observation::PeerProbe;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_wire::channel::{ping_after, unasked_max};
use quorate_wire::refusals::Refusals;
use quorate_wire::tls::Credentials;
use quorate_wire::{Client, Refused};
use tokio::sync::mpsc;

/// The maximum number of queued messages per peer.
const WAITING_MAX: usize = 32;
/// The maximum number of messages in flight per peer.
const UNDER_WAY_MAX: usize = 8;
/// The time for connecting to a peer after a start.
const FIRST_ANSWER_MAX: Span = Span::secs(1);

/// A peer's reply.
#[derive(Debug)]
pub(crate) struct Answered {
    /// The peer that replied.
    pub(crate) from: NodeId,
    /// The reply's contents.
    pub(crate) reply: PeerReply,
    /// The round-trip time.
    pub(crate) took: Span,
}

/// The connections to all peers.
#[derive(Debug)]
pub(crate) struct Peers {
    all: BTreeMap<NodeId, Peer>,
    started: Timestamp,
    heartbeat: Span,
    /// When idle, each peer is probed once in this many heartbeats.
    beats_at_rest: u64,
}

#[derive(Debug)]
struct Peer {
    queue: mpsc::Sender<PeerMessage>,
    closed: Arc<AtomicBool>,
    /// When the peer last replied, and the round-trip time.
    answer: Option<(Timestamp, Span)>,
    resource_runs: Option<bool>,
    asking: ProbeSchedule,
}

/// Decides on which heartbeats a peer is probed.
#[derive(Debug, Default)]
struct ProbeSchedule {
    /// The last hello was answered.
    answered: bool,
    /// Heartbeats without a hello: `left_out` since the last hello, `unasked` since the last reply
    /// of any kind.
    left_out: u64,
    unasked: u64,
}

impl ProbeSchedule {
    /// Whether to probe on this heartbeat: at least once in `every`, and always while a hello is
    /// unanswered. `next` is the number of heartbeats until the next equally good opportunity.
    fn beat(&mut self, every: u64, next: u64) -> bool {
        let asks = !self.answered || self.left_out + 1 + next > every;
        if asks {
            (self.answered, self.left_out) = (false, 0);
        } else {
            self.left_out += 1;
            self.unasked += 1;
        }
        asks
    }
}

impl Peers {
    /// Starts one task per peer. Replies go to `answers`.
    ///
    /// # Errors
    /// When an address or a certificate cannot be used.
    pub(crate) fn start(
        config: &AgentConfig,
        credentials: &Credentials,
        answers: &mpsc::Sender<Answered>,
    ) -> Result<Self, Refused> {
        let mut all = BTreeMap::new();
        let lease = config.cluster.lease;
        for (node, route) in &config.routes {
            let client =
                Client::for_peer(&route.agent, node.as_str(), credentials, ping_after(lease))?;
            let (sender, receiver) = mpsc::channel(WAITING_MAX);
            let shut: Arc<AtomicBool> = Arc::default();
            let way = PeerLink { node: node.clone(), client, closed: shut.clone() };
            os::tasks::spawn(talk(way, receiver, answers.clone()));
            let asking = ProbeSchedule::default();
            let peer =
                Peer { queue: sender, closed: shut, answer: None, resource_runs: None, asking };
            all.insert(node.clone(), peer);
        }
        let heartbeat = HeartbeatSchedule::new(config.heartbeat, config.cluster.lease).every;
        Ok(Self {
            all,
            started: os::now(),
            heartbeat,
            beats_at_rest: unasked_max(lease).0 / heartbeat.0,
        })
    }

    /// Sends a message, or drops it if the queue is full. Senders repeat what they need.
    pub(crate) fn send(&self, to: &NodeId, message: PeerMessage) {
        if let Some(Peer { queue, .. }) = self.all.get(to) {
            // Frequently repeated messages leave half the queue free for the others.
            let repeated =
                matches!(message, PeerMessage::Ask(_) | PeerMessage::Claim(_) | PeerMessage::Hello);
            if repeated && queue.capacity() < WAITING_MAX / 2 {
                return;
            }
            let _ = queue.try_send(message);
        }
    }

    /// Called on each heartbeat to send hellos. If `at_rest`, it probes less often and preferably
    /// together with a renewal, when the peers are awake anyway. `next` is the number of heartbeats
    /// until the next such opportunity.
    pub(crate) fn probe(&mut self, at_rest: bool, next: u64) {
        let every = if at_rest { self.beats_at_rest } else { 1 };
        for peer in self.all.values_mut() {
            if peer.asking.beat(every, next) {
                let _ = peer.queue.try_send(PeerMessage::Hello);
            }
        }
    }

    /// Records a reply.
    pub(crate) fn note(&mut self, answered: &Answered) {
        let Some(peer) = self.all.get_mut(&answered.from) else { return };
        (peer.answer, peer.asking.unasked) = (Some((os::now(), answered.took)), 0);
        if let PeerReply::Hello(hello) = &answered.reply {
            (peer.resource_runs, peer.asking.answered) = (Some(hello.resource_runs), true);
        }
    }

    /// The latest probe result for every peer.
    pub(crate) fn probes(&self) -> Vec<PeerProbe> {
        let now = os::now();
        let probe = |(node, peer): (&NodeId, &Peer)| PeerProbe {
            node: node.clone(),
            answered: peer.answer.map(|(at, _)| now.since(at)),
            unasked: Some(Span(self.heartbeat.0 * peer.asking.unasked)).filter(|span| span.0 > 0),
            round_trip: peer.answer.map(|(_, took)| took),
            resource_runs: peer.resource_runs,
            closed: peer.closed.load(Ordering::Relaxed),
            is_pending: peer.answer.is_none() && now.since(self.started) < FIRST_ANSWER_MAX,
        };
        self.all.iter().map(probe).collect()
    }
}

/// The connection to one peer.
#[derive(Clone)]
struct PeerLink {
    node: NodeId,
    client: Client,
    /// On the last attempt the host responded, but no agent was listening.
    closed: Arc<AtomicBool>,
}

async fn talk(
    way: PeerLink,
    mut queue: mpsc::Receiver<PeerMessage>,
    answers: mpsc::Sender<Answered>,
) {
    let refusals = Arc::new(Refusals::default());
    let slots = Arc::new(tokio::sync::Semaphore::new(UNDER_WAY_MAX));
    while let Some(message) = queue.recv().await {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (PeerLink { node, client, closed }, answers) = (way.clone(), answers.clone());
        let refusals = Arc::clone(&refusals);
        os::tasks::spawn(async move {
            let started = os::now();
            let answer = client.exchange(&message).await;
            closed.store(answer.as_ref().is_err_and(|r| r.closed), Ordering::Relaxed);
            match answer {
                Ok(reply) => {
                    refusals.over(node.as_str());
                    let took = os::now().since(started);
                    // Fails only when the agent is exiting.
                    let _ = answers.send(Answered { from: node, reply, took }).await;
                }
                Err(refused) => refusals.say(node.as_str(), &refused.to_string()),
            }
            drop(slot);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresponsive_peer_is_polled_on_every_heartbeat_without_further_grace() {
        let mut asking = ProbeSchedule { answered: true, ..ProbeSchedule::default() };
        let asked: Vec<bool> = (0..6).map(|_| asking.beat(4, 1)).collect();
        assert_eq!((asked, asking.unasked), (vec![false, false, false, true, true, true], 3));
        asking.answered = true;
        assert!(!asking.beat(4, 1) && asking.beat(1, 1), "the rest is over");
    }

    #[test]
    fn idle_hellos_coincide_with_the_heartbeats_sent_with_a_renewal() {
        for left_out in 0..4 {
            let mut asking = ProbeSchedule { left_out, ..ProbeSchedule::default() };
            let asks = |beat: &u64| {
                asking.answered = true;
                asking.beat(4, if beat.is_multiple_of(2) { 2 } else { 1 })
            };
            let asked: Vec<u64> = (0..20).filter(asks).collect();
            assert!(asked.iter().all(|beat| beat % 2 == 0), "{asked:?}");
            assert!(asked.windows(2).all(|two| two[1] - two[0] == 4), "{asked:?}");
        }
    }
}
