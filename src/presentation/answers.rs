//! The first three lines of the summary: whether applications can write, what is wrong, and whether data
//! is at risk. The fourth, who does what next, depends on the user and is in `next_step`.
//!
//! Each line is one short sentence that is never dropped. Details follow as optional clauses. The findings
//! decide what they say.

use quorate_health::Assessed as _;
use quorate_model::finding::{Answer, Code, DataEffect, Finding};
use quorate_model::loss::LossAssessment;
use quorate_model::notification::Severity;
use quorate_model::outlook::{IfDied, Then};
use quorate_model::plan::Plan;
use quorate_model::recovery::Keeps;
use quorate_model::resilience::{Hint, Lost};
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;
use quorate_model::{DatabaseKind, Span};

use crate::headline::{Label, Line, Mark};
use crate::number;
use crate::text::{Ink, SPARE, Sentence};

/// How long the data loss of a failover stays in the summary.
const LOSS_SHOWN_FOR: Span = Span::secs(3_600);

/// The three lines. `since` is the age of the view.
pub fn lines(view: &ClusterView, since: Span) -> Vec<Line> {
    let (mark, ink) = appearance(view.writes());
    let label = |word: &str| Label::Word(Mark::None, Ink::Muted, word.into());
    vec![
        Line::badge(mark, ink, "WRITES", writes(view, since)),
        Line { label: label("CAUSE"), reported: cause(view) },
        Line { label: label("DATA"), reported: data(view) },
    ]
}

/// The symbol and the colour of an answer.
pub fn appearance(writes: Writes) -> (Mark, Ink) {
    match writes {
        Writes::Yes => (Mark::Holds, Ink::Good),
        Writes::Partly => (Mark::Degraded, Ink::Warn),
        Writes::No => (Mark::Critical, Ink::Bad),
        Writes::Unknown => (Mark::Unknown, Ink::Unknown),
    }
}

/// Whether applications can write, and where to or since when not.
pub fn writes(view: &ClusterView, since: Span) -> Sentence {
    let view = &*view.assessed();
    let answer = view.writes();
    let sentence = Sentence::new().say(Ink::Strong, answer.sentence());
    let outage = view.incidents.open().and_then(|open| open.outages_of_applications().last());
    let lasts =
        outage.filter(|outage| outage.until.is_none()).map(|outage| outage.length(view.made));
    match (answer, &view.primary, lasts.or(view.nobody_for.filter(|_| view.diverted_to.is_none())))
    {
        (Writes::No, _, Some(age)) => sentence.say(
            Ink::Text,
            format!(
                ", for {}{}",
                view.incidents.open().map_or("", |open| open.at_least()),
                number::lasting(age + since)
            ),
        ),
        (Writes::Yes, ..) if let Some(peer) = &view.diverted_to => {
            sentence.say(Ink::Text, format!(", diverted to cluster {peer}"))
        }
        (Writes::Yes, ..)
            if view
                .nodes
                .iter()
                .flat_map(|node| &node.server)
                .any(|one| one.is_standby_leader()) =>
        {
            Sentence::new()
                .say(Ink::Strong, "This is a standby cluster, so applications can only read")
        }
        (Writes::Yes, Some(primary), _) if let Some(words) = despite(view, primary.as_str()) => {
            Sentence::new()
                .say(Ink::Strong, format!("{primary} accepts writes"))
                .say(Ink::Warn, words)
        }
        (Writes::Yes, Some(primary), _) if view.is_only_queried() => Sentence::new()
            .say(Ink::Strong, format!("{primary} is open for writes"))
            .say(Ink::Text, "; no write was tested"),
        (Writes::Yes, Some(primary), _) if view.nodes.iter().all(|node| node.share.is_none()) => {
            // Nothing writes to a supervised cluster as a test.
            let tool =
                view.supervisor.as_ref().map(|by| format!(", according to {}", by.tool.name()));
            sentence.say(Ink::Text, format!(" to {primary}{}", tool.unwrap_or_default()))
        }
        (Writes::Unknown, Some(primary), _)
            if view
                .finding(Code::DiskFull)
                .is_some_and(|full| full.subject == primary.as_str()) =>
        {
            Sentence::new()
                .say(Ink::Strong, format!("Writes may fail: the disk of {primary} is full"))
        }
        (Writes::Unknown, Some(primary), _) if view.database_writes() == Writes::Yes => {
            Sentence::new().say(
                Ink::Strong,
                format!("{primary} accepts writes, but the routes are not tested"),
            )
        }
        _ => sentence,
    }
}

/// What the application suffers although the primary accepts writes.
fn despite(view: &ClusterView, primary: &str) -> Option<&'static str> {
    let has = |code| view.problems().any(|one| one.is(code) && one.subject == primary);
    (has(Code::ErrorsRising).then_some(", but more requests fail than usual"))
        .or(has(Code::StatementsSlow).then_some(", but the application is slow"))
}

/// `text` with a capital letter, unless it begins with a name.
pub fn sentence(view: &ClusterView, text: &str) -> String {
    let names = view.nodes.iter().flat_map(|node| [node.node.as_str(), node.region()]);
    let first_word = text.split([' ', ':', ',', '\'']).next().unwrap_or_default();
    let is_name =
        first_word.contains(['_', '.']) || names.chain(["etcd"]).any(|name| name == first_word);
    let mut letters = text.chars();
    match letters.next().filter(|_| !is_name) {
        Some(first) => first.to_uppercase().chain(letters).collect(),
        None => text.to_owned(),
    }
}

/// The symbol and the colour of a finding.
pub fn weight(finding: &Finding) -> (Mark, Ink) {
    match (finding.severity, finding.answer) {
        _ if !finding.is_problem() => (Mark::None, Ink::Muted),
        (_, Answer::Unknown) => (Mark::Unknown, Ink::Unknown),
        (Severity::Critical, _) => (Mark::Critical, Ink::Bad),
        (Severity::Warning, _) => (Mark::Degraded, Ink::Warn),
        (Severity::Info, _) => (Mark::None, Ink::Text),
    }
}

/// What is wrong: the cause of the worst effect, and the next cause.
pub fn cause(view: &ClusterView) -> Sentence {
    let view = &*view.assessed();
    let mut causes = view.causes().into_iter().map(|cause| cause.finding);
    let Some(first) = causes.next() else {
        let is_silenced = view.findings.iter().any(|finding| finding.silenced.is_some());
        return Sentence::text(if is_silenced {
            "Only silenced problems"
        } else {
            "Nothing is wrong"
        });
    };
    let phrase = Sentence::text(sentence(view, &first.summary));
    // What keeps a failover from ending an outage is part of its cause.
    let blocks = [Code::NoPlane, Code::EtcdUnwritable, Code::StoreFailing, Code::FailoverHeld];
    let obstacle =
        blocks.iter().find_map(|code| view.finding(*code)).filter(|_| view.primary.is_none());
    let is_other = |other: &Finding| other.summary != first.summary;
    match (obstacle.filter(|one| is_other(one)), causes.find(|one| one.degrades() && is_other(one)))
    {
        (Some(obstacle), _) => phrase.then(0, "; ").say(Ink::Text, &obstacle.summary),
        (None, Some(second)) => phrase.then(1, "; ").say(Ink::Text, second.summary),
        (None, None) => phrase,
    }
}

/// Whether data is at risk: in the plan at hand, in the last failover, and if the primary failed now.
pub fn data(view: &ClusterView) -> Sentence {
    let view = &*view.assessed();
    let running = view.run.as_ref().filter(|run| run.outcome.is_none()).map(|run| &run.body);
    if let Some(plan) = running
        .or(view.plan.as_ref())
        .filter(|plan| plan.shares.is_empty() && !view.has_resumed_after(plan))
    {
        return of_plan(view, plan);
    }
    let is_recent = |ended: quorate_model::WallTime| ended.until(view.made) <= LOSS_SHOWN_FOR;
    let recent = view.run.as_ref().filter(|run| run.ended.is_some_and(is_recent));
    if let Some(run) = recent.filter(|run| {
        matches!(run.rpo, Some(LossAssessment::None { .. })) && risk(view).0 == Ink::Good
    }) && let Some(problem) = quorate_model::wording::slot_problem(&run.verification)
    {
        return Sentence::new()
            .say(Ink::Warn, format!("The {} lost no commit; {problem}", run.body.kind.word()));
    }
    let last =
        view.run.as_ref().filter(|run| run.body.is_emergency() && run.ended.is_some_and(is_recent));
    let past = view.incidents.open().and_then(|open| open.loss.as_ref());
    let (ink, now) = match (risk(view), &view.diverted_to) {
        ((Ink::Good, _), Some(peer)) => {
            (Ink::Unknown, format!("Writes go to {peer}; see its status"))
        }
        (own, _) => own,
    };
    // Redis is always at risk, which the first sentence has just shown.
    let is_urgent = matches!(ink, Ink::Warn | Ink::Bad) && view.engine != DatabaseKind::Redis;
    let kept = view.nodes.iter().find_map(|node| {
        Some((&node.node, node.report.as_ref()?.resource.serving.as_ref()?.kept_unlogged.as_ref()?))
    });
    let past = match past.or(last.and_then(|run| run.rpo.as_ref())) {
        Some(LossAssessment::Unknown { .. })
            if last.is_some_and(|run| run.body.restore.is_some()) =>
        {
            (Ink::Warn, "The restore discarded later commits".into())
        }
        // It must not be taken for the estimate of the failover that is to be decided.
        Some(LossAssessment::Unknown { estimate: Some(_), .. }) if view.primary.is_none() => {
            return Sentence::new()
                .say(ink, now)
                .then(SPARE, ". ")
                .say(Ink::Bad, "An earlier failover may have lost writes");
        }
        Some(LossAssessment::Unknown { estimate: Some(estimate), .. }) => {
            (Ink::Bad, estimated(view, estimate.lag))
        }
        Some(LossAssessment::Unknown { .. })
            if view
                .run
                .as_ref()
                .is_some_and(|run| run.body.diversion.is_some() && run.body.is_emergency()) =>
        {
            (Ink::Bad, "The last writes before the diversion may be missing".into())
        }
        Some(LossAssessment::Unknown { .. }) => {
            (Ink::Bad, "The last writes before the failover may be lost".into())
        }
        Some(LossAssessment::AtMost { bytes, .. }) => {
            (Ink::Bad, format!("The failover lost up to {}", number::bytes(*bytes)))
        }
        _ if let Some((node, kept)) = kept => {
            let tables = quorate_model::text::visible(&kept.tables);
            (Ink::Warn, format!("Unlogged rows are only on {node}: {tables}"))
        }
        Some(LossAssessment::None { .. }) if let Some((node, commits)) = unreplicated(view) => {
            let commits = quorate_model::text::counted(commits as usize, "commit");
            (
                Ink::Warn,
                format!("No synchronous commit lost; {node} saved {commits} that no standby had"),
            )
        }
        Some(LossAssessment::None { .. }) if view.primary.is_some() => {
            let kind = view.run.as_ref().map_or("failover", |run| run.body.kind.word());
            (
                Ink::Good,
                if is_urgent { "None was lost".into() } else { format!("None lost in the {kind}") },
            )
        }
        _ => return Sentence::new().say(ink, now),
    };
    let rank = if is_urgent { 0 } else { SPARE };
    Sentence::new().say(past.0, past.1).then(rank, ". ").say(ink, now)
}

/// The commits in a former primary's diverged WAL. Each was asynchronous, or was never acknowledged.
fn unreplicated(view: &ClusterView) -> Option<(&str, u64)> {
    let diverged = view.incidents.recent.first()?.diverged.iter();
    let counts = diverged.map(|(node, wal)| (node.as_str(), wal.commits));
    counts.filter(|(_, commits)| *commits > 0).max_by_key(|(_, commits)| *commits)
}

/// The loss of the last failover: its estimate, until the former primary's WAL has been measured.
fn estimated(view: &ClusterView, lag: Span) -> String {
    // An incident with several such failovers has no estimate.
    let incident = view
        .incidents
        .recent
        .first()
        .filter(|one| one.loss.as_ref().and_then(LossAssessment::estimate).is_some());
    let measured =
        incident.and_then(|incident| incident.diverged.iter().max_by_key(|(_, wal)| wal.commits));
    match measured {
        Some((_, wal)) => format!(
            "The failover lost {} (measured)",
            quorate_model::text::counted(wal.commits as usize, "commit")
        ),
        None => format!(
            "Loss in the failover unknown (estimate: {:.1} s or more)",
            lag.std().as_secs_f64()
        ),
    }
}

fn of_plan(view: &ClusterView, plan: &Plan) -> Sentence {
    let kind = plan.kind.word();
    let (ink, text) = match plan.overall_loss() {
        _ if plan.restore.is_some() => {
            (Ink::Bad, "At risk: the restore discards later commits".into())
        }
        LossAssessment::None { .. }
            if view
                .warnings(&plan.digest())
                .iter()
                .any(|one| one.topic == crate::costs::EMPTIED) =>
        {
            (Ink::Warn, format!("At risk: the {kind} empties unlogged tables"))
        }
        // The target may lack commits until it has fetched them from the other standbys.
        LossAssessment::None { .. } => (Ink::Good, format!("Safe: the {kind} loses no commit")),
        loss => {
            let ink =
                if matches!(loss, LossAssessment::AtMost { .. }) { Ink::Warn } else { Ink::Bad };
            (ink, format!("At risk: the {kind} {}", may_lose(view, &loss, true)))
        }
    };
    Sentence::new().say(ink, text)
}

/// A loss that is not known to be none, as a predicate.
fn may_lose(view: &ClusterView, loss: &LossAssessment, has_failed: bool) -> String {
    // The voters may have later news of a failed primary than the plane.
    let estimate = loss.estimate().filter(|_| has_failed).map(|estimate| estimate.lag);
    match (loss, estimate.or(view.exposure).filter(|time| *time > Span::ZERO).map(number::span)) {
        (LossAssessment::AtMost { bytes, .. }, time) => {
            let time = time.map(|time| format!(" (about {time})")).unwrap_or_default();
            format!("may lose up to {}{time}", number::bytes(*bytes))
        }
        // A primary that is unreachable may have acknowledged more since.
        (_, Some(time)) if has_failed => format!("may lose about {time} or more (estimate)"),
        (_, Some(time)) => format!("now would lose about {time} (estimate)"),
        _ => "may lose the last writes".into(),
    }
}

/// How far a restore would get, if a finding says that it may lack commits.
fn restorable(view: &ClusterView) -> Option<String> {
    let mut shown =
        view.problems().chain(view.findings.iter().filter(|one| one.silenced.is_some()));
    shown.find(|finding| finding.effect.data == DataEffect::Backups)?;
    let is_read = view.backup.as_ref().is_some_and(|backup| backup.repository.is_some());
    let ends = if is_read { "a restore ends" } else { "a restore may end" };
    Some(match view.assessment.as_ref()?.restorable_until {
        Some(until) if until.until(view.made) < Span::secs(12 * 3_600) => {
            format!("{ends} at {} UTC", until.clock().trim_end_matches('Z'))
        }
        Some(until) => format!("{ends} at {}", until.seconds()),
        None => "a restore may be incomplete".into(),
    })
}

/// What a failure of the primary would cost now, or what its failure costs.
fn risk(view: &ClusterView) -> (Ink, String) {
    if view.supervisor.is_some() && view.finding(Code::SecondWriter).is_some() {
        return (Ink::Bad, "At risk: the writes of two primaries diverge".into());
    }
    if view.is_only_queried() {
        return match restorable(view) {
            Some(text) => (Ink::Warn, format!("At risk: {text}")),
            None => (Ink::Unknown, "Unknown: quorate does not manage failover here".into()),
        };
    }
    if let Some(supervisor) = &view.supervisor {
        return (
            Ink::Unknown,
            format!("Unknown: {} decides what a failover loses", supervisor.tool.name()),
        );
    }
    let IfDied::Judged(death) = &view.outlook.if_primary_died else {
        return (Ink::Unknown, "Not assessed yet".into());
    };
    let (node, failed) = (&death.node, death.failed || view.primary.is_none());
    let kept = || match view.phase.recovery_options.iter().find_map(|option| option.keeps) {
        Some(Keeps::All) => (Ink::Warn, format!("Safe only if the disk of {node} is intact")),
        Some(Keeps::LastSeen) => {
            (Ink::Text, format!("No loss expected: {node} is reachable and has the data"))
        }
        _ => (Ink::Unknown, "Unknown until more nodes report".into()),
    };
    let can_fail_over_without_loss = (view.phase.recovery_options.iter())
        .any(|option| matches!(option.loss, Some(LossAssessment::None { .. })));
    let no_spare = || (Ink::Warn, "No node to spare for another failure".into());
    let host = death.host.as_ref();
    match &death.then {
        Then::NoPlane { .. } => (Ink::Unknown, "Not assessed without a plane".into()),
        _ if let Some(domain) = view.confined_to.as_ref().filter(|_| !failed) => {
            (Ink::Warn, format!("At risk: only {domain} is sure to have the latest commits"))
        }
        Then::Shared { .. } => {
            (Ink::Text, "What only one node stores is unavailable if it fails".into())
        }
        Then::Promotes { loss, .. } | Then::TooMuch { loss, .. }
            if !matches!(loss, LossAssessment::None { .. }) =>
        {
            let what = may_lose(view, loss, failed);
            let has_moved = view.primary.is_some() && view.run.iter().any(|run| run.rpo.is_some());
            let which = if has_moved { "the next" } else { "a" };
            (if failed { Ink::Bad } else { Ink::Warn }, format!("At risk: {which} failover {what}"))
        }
        Then::Promotes { .. } if failed => (Ink::Good, "Safe: a failover loses no commit".into()),
        Then::Promotes { waits_for, .. } => match host.map(|host| (host.hint, host.loss)) {
            _ if death.fatal_host.is_some() || !waits_for.is_empty() => no_spare(),
            Some((Some(Hint::NoQuorum | Hint::VotersDown), _)) => no_spare(),
            Some((_, Lost::Unknown | Lost::All)) => {
                (Ink::Warn, format!("At risk: the last writes, if the host of {node} is lost"))
            }
            Some((Some(Hint::CommitsWait), _)) => no_spare(),
            _ if let Some(text) = restorable(view) => {
                (Ink::Warn, format!("No loss if {node} fails, but {text}"))
            }
            Some((None | Some(Hint::Manual), _)) | None => {
                (Ink::Good, format!("Safe: no loss if {node} fails"))
            }
            Some(_) => (
                Ink::Warn,
                format!("No loss if {node} fails, but its host's loss needs an operator"),
            ),
        },
        _ if failed && can_fail_over_without_loss => {
            (Ink::Good, "Safe: a failover loses no commit".into())
        }
        _ if failed => kept(),
        Then::NoQuorum { .. } => no_spare(),
        Then::HeldBack { .. } if death.fatal_host.is_some() => no_spare(),
        Then::HeldBack { .. } if view.automation_off.is_some() => {
            (Ink::Warn, "On hold: no automatic failover".into())
        }
        Then::HeldBack { check } => {
            (Ink::Warn, format!("No automatic failover now ({})", check.name))
        }
        Then::NobodyEligible { .. } | Then::TooMuch { .. } => {
            (Ink::Warn, format!("At risk: no standby could take over from {node}"))
        }
    }
}
