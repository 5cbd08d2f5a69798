//! An agent's connection attempt, which the other host's kernel answers.

use quorate_machine::HostProbed;
use quorate_model::{NodeId, Span, Timestamp};

use crate::world::{Event, World};

impl World {
    pub(super) fn probe_host(
        &mut self,
        host: usize,
        node: NodeId,
        began: Timestamp,
        timeout: Span,
    ) {
        let Some(born) = self.hosts[host].agent.as_ref().map(|agent| agent.born) else { return };
        let Some(peer) = self.index(&node) else { return };
        let runs = self.hosts[peer].up && self.hosts[peer].paused.is_none();
        let [there, _] = self.net.send(&mut self.random, host, peer);
        let [back, _] = self.net.send(&mut self.random, peer, host);
        let round_trip = there.zip(back).map(|(there, back)| there + back);
        let answered = round_trip.filter(|took| runs && *took < timeout);
        let probed = HostProbed { node, began, is_unanswered: answered.is_none() };
        self.after(answered.unwrap_or(timeout), Event::HostProbed { host, born, probed });
    }

    pub(crate) fn host_probed(&mut self, host: usize, born: u64, probed: &HostProbed) {
        let Some((agent, now)) = self.agent(host, born) else { return };
        let output = agent.machine.host_probed(now, probed);
        self.perform(host, output);
        self.agent_done(host);
    }
}
