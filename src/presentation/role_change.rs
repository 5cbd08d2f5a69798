//! A role change in one line: the last one, the step that is running, and what it costs or would cost.

use quorate_model::constraints::AutomationOff;
use quorate_model::loss::LossAssessment;
use quorate_model::observation::ResourceState;
use quorate_model::outlook::Next;
use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::reason::StateReason;
use quorate_model::record::RecordKind;
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::{
    AtDeadline, ClusterView, NodeView, Outcome, RunView, StepState, StepView,
};
use quorate_model::{NodeId, Span, WallTime};

use crate::headline::{Line, names};
use crate::text::{Gauge, Ink, SPARE, Sentence};
use crate::votes::{bound_for, votes};
use crate::{number, outlook, recovery_options, recovery_reasons};

/// How long the last role change stays in the summary, for an operator who was paged.
const RECENT_CHANGE: Span = Span::secs(3_600);

/// A recent change of primary that is newer than the plane's last plan, such as one that happened
/// while the plane was down.
pub fn changed_without_plan(view: &ClusterView, since: Span) -> Option<Line> {
    let record = &view.records.iter().rev().find(|r| r.record.kind() == RecordKind::Role)?.record;
    let age = Span::millis(u64::try_from(view.made.0 - record.wall.0).unwrap_or(0)) + since;
    let newest = view.run.as_ref().and_then(|run| run.ended) < Some(record.wall);
    let steady = view.phase.phase == Phase::Steady && view.state != ClusterState::Critical;
    (newest && steady && age <= RECENT_CHANGE && record.epoch == view.epoch).then(|| {
        let when = format!("noticed {} ago", number::lasting(age));
        let sentence =
            Sentence::text(crate::events::line(record)).then(0, " · ").say(Ink::Text, when);
        Line::quiet("last change", sentence)
    })
}

/// After a failover, whether and how the former primary was fenced.
fn fenced(run: &RunView) -> Sentence {
    let Some(former) = run.body.demoted().filter(|_| run.body.kind == PlanKind::Failover) else {
        return Sentence::new();
    };
    match run.fence {
        Some(how) => Sentence::text(format!("{former} fenced"))
            .then(SPARE, " ")
            .say(Ink::Text, format!("({})", how.describe())),
        None => Sentence::new().say(Ink::Warn, format!("fencing of {former} unknown")),
    }
}

/// The nodes of a role change, or the title of a plan that they do not describe.
fn change(plan: &Plan) -> String {
    if is_titled(plan) { plan.title() } else { plan.nodes("→") }
}

fn is_titled(plan: &Plan) -> bool {
    plan.is_long()
        || plan.rollout.is_some()
        || plan.maintenance.is_some()
        || plan.diversion.is_some()
}

/// The last role change, if it was recent.
pub fn moved(view: &ClusterView, since: Span) -> Option<Line> {
    let run = view.run.as_ref().filter(|r| r.rto.is_some())?;
    let ended = run.ended?;
    let age = Span::millis(u64::try_from(view.made.0 - ended.0).unwrap_or(0)) + since;
    // While writes are stopped, what happens next matters more.
    let steady = view.phase.phase == Phase::Steady && view.state != ClusterState::Critical;
    if age > RECENT_CHANGE || !steady {
        return None;
    }
    let mut sentence = Sentence::new()
        .say(Ink::Strong, change(&run.body))
        .say(Ink::Text, format!(" {} ago {}", number::lasting(age), by_whom(run)));
    if let Some(authority) = run.authority.as_ref().filter(|_| run.body.is_by_policy()) {
        sentence = sentence.then(1, " ").say(Ink::Text, format!("(“{}”)", authority.reason));
    } else if !run.body.reason.is_empty() {
        // The reason for an automatic failover describes the failed node.
        let seen = run.body.kind == PlanKind::Failover && run.body.is_by_policy();
        let subject = run.body.demoted().filter(|n| seen && !names(&run.body.reason, n.as_str()));
        let why = &run.body.reason;
        let why = match subject {
            Some(node) => format!("{node}: {why}"),
            None if !run.body.is_by_policy() => format!("“{why}”"),
            None => why.to_owned(),
        };
        sentence = sentence.then(1, " ").say(Ink::Text, format!("({why})"));
    }
    if let Some(loss) = &run.rpo {
        sentence = sentence.then(0, " · loss ").and(0, "", recovery_options::loss(loss));
    }
    if run.outcome == Some(Outcome::Unproved) {
        sentence = sentence.then(0, " · ").say(Ink::Warn, "not verified");
    }
    sentence = sentence.and(0, " · ", fenced(run));
    sentence = sentence.then(SPARE, " · ").say(Ink::Key, ":run").say(Ink::Text, " for details");
    Some(Line::quiet("last change", sentence))
}

/// The last change of primary, while the cluster stabilises after it or if it was recent.
pub fn last_change(view: &ClusterView, since: Span) -> Option<Line> {
    match view.phase.phase {
        Phase::Stabilising => Some(Line::quiet("last change", next(view, since))),
        _ => changed_without_plan(view, since).or_else(|| moved(view, since)),
    }
}

/// Who is behind a role change: the policy, one operator, or everyone who took part.
fn by_whom(run: &RunView) -> String {
    match &run.authority {
        Some(who)
            if who.approved_by.is_empty()
                && !who.break_glass
                && who.requested_by == who.executed_by =>
        {
            format!("by {}", who.executed_by)
        }
        Some(who) => who.to_string(),
        None if run.body.is_by_policy() => "by policy".to_owned(),
        None => format!("by {}", run.body.requested_by),
    }
}

/// What happens next automatically, when, and what follows it.
pub(crate) fn next(view: &ClusterView, since: Span) -> Sentence {
    if view.failover_unavailable.is_some() {
        return Sentence::text(match view.source {
            quorate_model::state::Maker::Plane => {
                "no failover until the control plane can write to etcd again"
            }
            _ => "no failover until a control plane leads again",
        });
    }
    let phase = &view.phase;
    let left = phase.deadline.map(|d| Span(d.0.saturating_sub(since.0)));
    if let Some((run, at)) = running(view) {
        let waits = run.steps[at].kind == StepKind::Fence
            && !run.body.kind.is_planned()
            && run.body.restore.is_none()
            && votes(view, since).0 >= view.quorum;
        let Some(lease) = bound_for(view, run.body.epoch, since).filter(|_| waits) else {
            return step(run, at, left, phase.then);
        };
        // Count down to the lease expiry, not to the step's timeout.
        return Sentence::text("the old lease expires in ")
            .say(Ink::Warn, number::countdown(lease))
            .say(Ink::Text, format!(", then {}", after(StepKind::Claim, run)))
            .then(1, "; ")
            .say(Ink::Text, "no action needed");
    }
    let mut sentence = match phase.phase {
        Phase::AwaitingApproval => {
            Sentence::text("the plan expires in ").and(0, "", drain(phase, left))
        }
        Phase::Stabilising => {
            // An operator who was paged first wants to know what changed.
            let run = view.run.as_ref().filter(|r| r.rto.is_some());
            let moved = run.map_or_else(Sentence::new, |r| {
                let by = format!(" {}", by_whom(r));
                let sentence = Sentence::new().say(Ink::Strong, change(&r.body)).say(Ink::Text, by);
                let lost = r.rpo.as_ref().map(recovery_options::loss);
                let sentence = lost
                    .map_or(sentence.clone(), |lost| sentence.then(1, ", loss ").and(1, "", lost));
                let sentence = sentence.and(0, ", ", fenced(r));
                match r.body.is_by_policy() || r.body.reason.is_empty() {
                    true => sentence,
                    false => sentence.then(2, " ").say(Ink::Text, format!("(“{}”)", r.body.reason)),
                }
            });
            let sentence = moved.then(0, "; ").say(Ink::Text, "stabilising, ");
            let sentence = sentence.and(0, "", drain(phase, left)).say(Ink::Text, " left");
            let held = view.automation_off.as_ref().map(|off| held(off, view.made));
            return sentence.and(1, "; ", held.unwrap_or_default());
        }
        // Automatic recovery takes precedence over the retry countdown.
        Phase::Deciding if let Some(option) = recovery_options::comes_back(view) => {
            let begins =
                |left| Sentence::text(format!("its agent starts in {}", number::since(left)));
            let begins = recovery_options::takes_back_in(view).map(begins);
            return recovery_reasons::describe(option).and(0, "; ", begins.unwrap_or_default());
        }
        Phase::Deciding if left.is_some() => {
            Sentence::text("retrying target selection in ").and(0, "", drain(phase, left))
        }
        _ => {
            let promotes = matches!(view.reason, StateReason::NotPromoted { .. });
            let critical = view.state == ClusterState::Critical && !promotes;
            let stays = view.outlook.next == Next::Nothing && critical;
            if let Some(off) = &view.automation_off {
                return held(off, view.made);
            }
            return recovering_nodes(view).unwrap_or_else(|| match stays {
                true => Sentence::text("no automatic recovery: an operator must fix this"),
                false => outlook::next(&view.outlook.next, &view.outlook.answer),
            });
        }
    };
    if phase.phase == Phase::AwaitingApproval {
        sentence = sentence
            .say(Ink::Text, "; nothing runs until confirmed")
            .then(SPARE, ", ")
            .say(Ink::Text, "and a new one may follow")
            .then(SPARE, " · ")
            .say(Ink::Key, ":execute")
            .say(Ink::Text, " runs it");
    }
    sentence
}

/// Warns that a hold disables automatic failover, even though the cluster looks healthy.
fn held(off: &AutomationOff, now: WallTime) -> Sentence {
    let left = Span::millis(u64::try_from(off.until.0 - now.0).unwrap_or(0));
    Sentence::new()
        .say(Ink::Warn, "no automatic failover")
        .say(Ink::Text, format!(": on hold by {}, {} left", off.owner, number::lasting(left)))
        .then(1, " ")
        .say(Ink::Text, format!("(“{}”)", off.reason))
}

/// Reports nodes that are recovering automatically while the primary stays the same.
fn recovering_nodes(view: &ClusterView) -> Option<Sentence> {
    let on_its_way = |n: &&NodeView| {
        let report = n.report.as_ref();
        report.is_some_and(|r| {
            let state = &r.resource.state;
            matches!(state, ResourceState::Starting | ResourceState::Rebuilding)
                && r.resource.setback.is_none()
        })
    };
    // A primary that rejects all connections is not recovering.
    let others = view.nodes.iter().filter(|n| view.primary.as_ref() != Some(&n.node));
    let names: Vec<&str> = others.filter(on_its_way).map(|n| n.node.as_str()).collect();
    (view.outlook.next == Next::Nothing && !names.is_empty()).then(|| {
        Sentence::text(format!("{}: recovering, no action needed", names.join(", ")))
            .then(1, "; ")
            .say(Ink::Text, "no role change planned")
    })
}

fn drain(phase: &quorate_model::view::PhaseView, left: Option<Span>) -> Sentence {
    let Some(left) = left else { return Sentence::text("an unknown time") };
    let whole = phase.age.0 + phase.deadline.map_or(0, |d| d.0);
    Sentence::new()
        .gauge(Ink::Warn, Gauge::of(left.0, whole, 8))
        .say(Ink::Text, format!(" {}", number::countdown(left)))
}

/// The running plan and the index of its current step.
fn running(view: &ClusterView) -> Option<(&RunView, usize)> {
    let run = view.run.as_ref().filter(|r| r.outcome.is_none())?;
    let at = run.steps.iter().position(|s| s.state != StepState::Done)?;
    Some((run, at))
}

fn step(run: &RunView, at: usize, left: Option<Span>, at_deadline: Option<AtDeadline>) -> Sentence {
    let now = &run.steps[at];
    let left =
        left.unwrap_or_else(|| Span(now.budget.0.saturating_sub(now.took.unwrap_or_default().0)));
    let mut sentence = Sentence::new()
        .say(Ink::Strong, now.node.as_str())
        .say(Ink::Text, format!(" {} ", verb(now, run)));
    sentence = if left == Span::ZERO {
        sentence.say(Ink::Warn, "(overdue)")
    } else {
        sentence
            .gauge(Ink::Warn, Gauge::of(left.0, now.budget.0, 8))
            .say(Ink::Text, format!(" {}", number::countdown(left)))
    };
    if let Some(then) = run.steps.get(at + 1) {
        let words = match run.body.is_warming(then.kind, &then.node) {
            true => format!("{} warms its cache", then.node),
            false => after(then.kind, run),
        };
        sentence = sentence.then(0, ", ").say(Ink::Text, format!("then {words}"));
    }
    if let Some(then) = at_deadline.map(recovery_reasons::at_deadline) {
        sentence = sentence.then(2, "; ").say(Ink::Text, format!("on timeout, {then}"));
    }
    sentence
}

fn verb(step: &StepView, run: &RunView) -> String {
    match step.kind {
        kind if run.body.is_warming(kind, &step.node) => {
            "warms its cache, clients unaffected".into()
        }
        StepKind::Check => "waits for the checks of every node".into(),
        StepKind::Configure => "waits until every node has the settings".into(),
        StepKind::Restart | StepKind::Rejoin => "restarts as a standby".into(),
        StepKind::Commit => "waits until every node has the result".into(),
        StepKind::Recover => "recovers a backup, clients unaffected".into(),
        StepKind::Checkpoint => "runs a checkpoint, clients unaffected".into(),
        StepKind::Arm => "receives the plan".into(),
        StepKind::Shift => "gets its new share".into(),
        StepKind::Fence if run.body.kind.is_planned() => "shuts down cleanly".into(),
        StepKind::Fence => "is being fenced".into(),
        StepKind::Claim => format!("claims epoch {}", run.body.epoch.next()),
        StepKind::Promote => "is being promoted".into(),
        StepKind::Redis => "promotes its Redis".into(),
        StepKind::Follow => "waits for standbys to follow".into(),
        StepKind::Drain => "is draining".into(),
        StepKind::Keep => "is checked against its capacity".into(),
        StepKind::Verify => "runs a test write".into(),
        StepKind::Pause => "waits for PgBouncer to pause".into(),
        StepKind::Route => "waits for the routes".into(),
        StepKind::Upgrade => "runs pg_upgrade".into(),
        StepKind::Decide => "waits for the voters' decision".into(),
        StepKind::Analyze => "collects statistics".into(),
        StepKind::Backup => "makes a full backup".into(),
    }
}

fn after(kind: StepKind, run: &RunView) -> String {
    let to = &run.body.to.node;
    match kind {
        StepKind::Check => "every node is checked".into(),
        StepKind::Configure => "every node is prepared".into(),
        StepKind::Restart => "a standby restarts".into(),
        StepKind::Rejoin => "a standby restarts".into(),
        StepKind::Commit => "the result is recorded".into(),
        StepKind::Recover => "a backup is recovered".into(),
        StepKind::Fence if run.body.restore.is_some() => "every node is fenced".into(),
        StepKind::Checkpoint => "the old primary runs a checkpoint".into(),
        StepKind::Arm => "the candidate is prepared".into(),
        StepKind::Shift => "the shares change".into(),
        StepKind::Fence => "the old primary is fenced".into(),
        StepKind::Claim => format!("{to} claims epoch {}", run.body.epoch.next()),
        StepKind::Promote => "promotion".into(),
        StepKind::Redis => "Redis is promoted".into(),
        StepKind::Follow => "the standbys follow".into(),
        StepKind::Drain => "draining".into(),
        StepKind::Keep => "a capacity check".into(),
        StepKind::Verify => "a test write".into(),
        StepKind::Pause => "PgBouncer is paused".into(),
        StepKind::Route => "clients are routed".into(),
        StepKind::Upgrade => "pg_upgrade runs".into(),
        StepKind::Decide => "the voters decide".into(),
        StepKind::Analyze => "ANALYZE".into(),
        StepKind::Backup => "a full backup".into(),
    }
}

/// The elapsed time of a running plan, with a phrase for what is being measured.
pub(crate) fn lasts(view: &ClusterView, run: &RunView, since: Span) -> (String, Span) {
    let unplanned = run.body.kind.follows_failure();
    match silent(view, run.body.demoted()).filter(|_| unplanned) {
        Some((name, age)) => (format!("{name} unreachable for "), age + since),
        None => match run.times.filter(|_| unplanned) {
            Some(t) => ("no writes for ".into(), t.detect + t.decide + t.act + since),
            None => ("running for ".into(), run.age + since),
        },
    }
}

/// The downtime and data loss so far, or the forecast.
pub fn cost(view: &ClusterView, since: Span) -> Line {
    if let Some((run, _)) = running(view) {
        let (words, time) = lasts(view, run, since);
        let clock = Sentence::text(words).say(Ink::Warn, number::countdown(time));
        let target = (!run.body.is_long()).then(|| format!(", target {}", number::span(view.rto)));
        let sentence = clock.say(Ink::Text, target.unwrap_or_default()).then(0, " · ");
        let sentence = match (&run.rpo, &run.body.overall_loss()) {
            (Some(assessment), _) => {
                sentence.say(Ink::Text, "loss ").and(0, "", recovery_options::loss(assessment))
            }
            // Zero loss is not proved until the plan has finished.
            (None, LossAssessment::None { .. }) => sentence.say(Ink::Text, "no loss expected"),
            (None, assessment) => sentence.say(Ink::Text, "expected loss ").and(
                0,
                "",
                recovery_options::loss(assessment),
            ),
        };
        return Line::quiet("so far", sentence);
    }
    // A switchover shows its cost with the plan, so this line keeps the failure forecast.
    let failover = |plan: &&Plan| view.primary.is_none() || !plan.kind.is_planned();
    if let Some(plan) = view.plan.as_ref().filter(failover) {
        let mut sentence = recovery_options::loss(&plan.overall_loss());
        // The forecast is for a primary failure, and would overstate a switchover.
        let death = view.outlook.forecast.as_ref().filter(|_| plan.kind.follows_failure());
        if let Some(f) = death.filter(|f| f.read_only == 0) {
            sentence = sentence.then(0, " · ").and(0, "", outlook::rto(f, view.rto));
        }
        for (rank, words) in (1..).zip(&plan.blast_radius) {
            sentence = sentence.then(rank, " · ").say(Ink::Text, words.clone());
        }
        return Line::quiet("data loss", sentence);
    }
    let outlook = &view.outlook;
    Line::quiet(outlook::label(outlook), outlook::in_short(outlook, view.rto))
}

fn silent<'a>(view: &'a ClusterView, id: Option<&'a NodeId>) -> Option<(&'a NodeId, Span)> {
    let node = node(view, id?)?;
    node.heartbeat_age.filter(|a| *a > Span::secs(1)).map(|age| (&node.node, age))
}

fn node<'a>(view: &'a ClusterView, id: &NodeId) -> Option<&'a NodeView> {
    view.nodes.iter().find(|n| n.node == *id)
}
