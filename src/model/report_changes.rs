//! Tells a report with news from one that only repeats the last.

use crate::observation::NodeReport;

pub fn may_change_decision(a: &NodeReport, b: &NodeReport) -> bool {
    let streams = |r: &NodeReport| r.resource.standbys.iter().filter(|s| s.streams()).count();
    let vote = |r: &NodeReport| {
        let vote = &r.vote;
        let releases = (vote.released, vote.releases.len());
        let lapse = (vote.is_paused, vote.is_holder_silent);
        (vote.epoch, releases, vote.won, vote.voters_version, vote.votes, lapse)
    };
    let awaited_pass = |r: &NodeReport| {
        let pass = r.warmth()?.pass.as_ref()?;
        pass.plan.is_some().then(|| pass.has_ended())
    };
    a.process != b.process
        || a.member != b.member
        || a.vote.holder != b.vote.holder
        || vote(a) != vote(b)
        || a.holding.as_ref().map(|h| h.epoch) != b.holding.as_ref().map(|h| h.epoch)
        || std::mem::discriminant(&a.resource.state) != std::mem::discriminant(&b.resource.state)
        || a.resource.position.timeline != b.resource.position.timeline
        || a.resource.receiving_from != b.resource.receiving_from
        || a.resource.trouble != b.resource.trouble
        || a.resource.setback.is_some() != b.resource.setback.is_some()
        || a.resource.refuses != b.resource.refuses
        || a.resource.blocked.is_some() != b.resource.blocked.is_some()
        || a.resource.restarted != b.resource.restarted
        || crate::database::Companion::differs(
            a.resource.companion.as_deref(),
            b.resource.companion.as_deref(),
        )
        || a.resource.supervisor != b.resource.supervisor
        || a.resource.found != b.resource.found
        || a.data_fault != b.data_fault
        || a.resource.proof != b.resource.proof
        || a.resource.unproved != b.resource.unproved
        || a.resource.checkpoint != b.resource.checkpoint
        || awaited_pass(a) != awaited_pass(b)
        || streams(a) != streams(b)
        || a.armed != b.armed
}
