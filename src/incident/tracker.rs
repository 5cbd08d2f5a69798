//! Opens and resolves incidents, and measures their outage and data loss.

use quorate_health::Assessed as _;
use quorate_model::event::EventFacts;
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::incident::{
    ExecutedPlan, Incident, IncidentRecords, IncidentStatus, IncidentsView, LastFailover, Outage,
    Unwatched,
};
use quorate_model::loss::LossAssessment;
use quorate_model::plan::{PlanKind, StepKind};
use quorate_model::reason::StateReason;
use quorate_model::record::{ChainedRecord, Record, RecordKind};
use quorate_model::route::RouteState;
use quorate_model::rules::{self, RuleId};
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::view::{ClusterView, Outcome, RunView};
use quorate_model::writes::Writes;
use quorate_model::{Digest, Span, WallTime};
use serde::{Deserialize, Serialize};

/// A cluster that is critical without a known cause, as after a start of the plane, gets this long.
const CRITICAL_FOR: Span = Span::secs(3);
/// How long servers that are only observed may give no answer. No failover will open their incident.
const UNKNOWN_FOR: Span = Span::secs(10);
/// A cluster without a drained node may be degraded for this long, and a new one unavailable.
const DEGRADED_FOR: Span = Span::secs(300);
/// After this long, being degraded is no longer part of the next incident.
const SETTLED_AFTER: Span = Span::secs(10);
/// Resolved incidents that can still be annotated and closed.
const PAST_MAX: usize = 200;
/// Incidents in the cluster view.
const SHOWN: usize = 3;
/// The most outages, plans and runs listed in one incident.
const LISTED_MAX: usize = 50;

/// A change to record in the audit log.
#[derive(Clone, Debug)]
pub struct Event {
    /// The rule that describes it.
    pub rule: RuleId,
    /// A user's name, or `plane`.
    pub actor: String,
    /// The message.
    pub text: String,
    /// The incident after the change.
    pub incident: Incident,
}

/// The cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The engine's view.
    pub view: &'a ClusterView,
    /// The current time.
    pub wall: WallTime,
    /// How long the cluster has to be healthy before an incident is resolved.
    pub stabilise: Span,
    /// The id of the drill that is running.
    pub drill: Option<&'a str>,
}

/// The part of the state that changes often, and is small enough to store with every decision.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    pub(super) open: Option<Incident>,
    /// How many incidents there have been.
    count: u64,
    /// The last record that was observed; `None` before the first.
    seen: Option<(u64, String)>,
    /// The last record before anything went wrong.
    quiet_until: u64,
    /// Whether the cluster has ever accepted writes. Its first start is no outage.
    served: bool,
    /// The last plan that was seen to end.
    last_run: Option<Digest>,
    last_failover: Option<LastFailover>,
    /// The cluster's state, since when, and the last record before that.
    #[serde(skip)]
    state: Option<(ClusterState, WallTime, u64)>,
    /// Since when no application has been able to write, although the engine has a working primary.
    #[serde(skip)]
    unrouted: Option<WallTime>,
    #[serde(skip)]
    pub(super) partial: crate::partial::Partial,
    /// Whether this plane has seen the database accept writes since it started.
    #[serde(skip)]
    has_seen_writes: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unwatched: Option<Unwatched>,
    /// The last primary, as of the last observation.
    primary: Option<quorate_model::NodeId>,
}

/// The incidents of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    /// The open incident, and what has been observed.
    pub watch: Watch,
    /// Resolved and closed incidents, oldest first.
    pub past: Vec<Incident>,
}

/// Whether a region was taken out of service on purpose.
fn is_drained(view: &ClusterView, region: &str) -> bool {
    view.nodes.iter().filter(|node| node.region() == region).all(|node| node.drained.is_some())
}

impl Incidents {
    /// The part of the cluster view.
    pub fn view(&self) -> IncidentsView {
        let all = self.watch.open.iter().chain(self.past.iter().rev());
        IncidentsView {
            recent: all.take(SHOWN).cloned().collect(),
            unreviewed: self.past.iter().filter(|i| i.status == IncidentStatus::Resolved).count(),
            last_failover: self.watch.last_failover.clone(),
            unwatched: self.watch.unwatched.clone(),
        }
    }

    /// The open incident, if there is one.
    pub fn open(&self) -> Option<&Incident> {
        self.watch.open.as_ref()
    }

    /// The number of the last record that was observed; `None` before the first observation.
    pub fn seen(&self) -> Option<u64> {
        self.watch.seen.as_ref().map(|(number, _)| *number)
    }

    /// Takes the current state and the records after [`Incidents::seen`]. On the first call, the
    /// records only mark where observation begins.
    pub fn observe(&mut self, now: Observation<'_>, records: &[ChainedRecord]) -> Vec<Event> {
        let view = &*now.view.assessed();
        let now = Observation { view, ..now };
        let state = state(view);
        let was_open = self.watch.open.is_some();
        let was_out = self.is_in_outage();
        let outages = self.watch.open.as_ref().map_or(0, |open| open.outages.len());
        let first_call = self.watch.seen.is_none();
        let before = self.seen().unwrap_or(0);
        for ChainedRecord { number, hash, record, .. } in records {
            self.watch.seen = Some((*number, hash.clone()));
            if !first_call {
                self.read(now, record);
            }
        }
        let (newest, hash) = self.watch.seen.get_or_insert_default().clone();
        // A drained node explains a degraded cluster, so that time does not count.
        let drained =
            state == ClusterState::Degraded && view.nodes.iter().any(|node| node.drained.is_some());
        self.watch.state.take_if(|(last, ..)| *last != state || drained);
        let (_, since, began) = *self.watch.state.get_or_insert((state, now.wall, before));
        let lasts = since.until(now.wall);
        self.watch.served |= view.run.is_some()
            || state == ClusterState::Healthy
            || state == ClusterState::Degraded && lasts >= CRITICAL_FOR;

        let ended = view.run.as_ref().filter(|run| run.outcome.is_some());
        let ended = ended.filter(|run| self.watch.last_run.as_ref() != Some(&run.plan));
        let running = view.run.as_ref().filter(|run| run.outcome.is_none());
        let unplanned = running.or(ended.filter(|_| !first_call));
        let lasting = causes(view).find(|cause| {
            let is_grave = cause.is(Code::Flapping)
                || cause.is(Code::RegionLost)
                    && self.watch.served
                    && !is_drained(view, &cause.subject);
            state == ClusterState::Degraded && (lasts >= DEGRADED_FOR || is_grave)
        });
        if let Some(run) = unplanned.filter(|run| run.body.is_emergency()) {
            self.begin_outage(now, run_title(run));
        } else if state == ClusterState::Critical {
            let limit = if self.watch.served { CRITICAL_FOR } else { DEGRADED_FOR };
            // A Redis Cluster never has a single primary.
            let has_begun = view.last_primary.is_some() || view.supervisor.is_some();
            if lasts >= limit && running.is_none() && has_begun {
                stop_writes(self.begin_outage(now, title(view, view.why.gist())), now.view, since);
            } else if was_open && running.is_none() {
                // The open incident becomes critical at once.
                self.begin_outage(now, title(view, view.why.gist()));
            }
        } else if view.is_only_observed() && view.engine_state() == ClusterState::Unknown {
            if lasts >= if self.watch.served { UNKNOWN_FOR } else { DEGRADED_FOR } {
                self.begin(now, "no primary answers".into());
            }
        } else if let Some(advice) = view
            .finding(Code::EvacuationAdvised)
            .filter(|one| one.degrades() && state == ClusterState::Unknown)
        {
            // No agent is left to say that the primary has failed.
            self.begin(now, advice.summary.clone());
        } else if let Some(cause) = lasting.filter(|_| !was_open) {
            let title = if cause.is(Code::Flapping) {
                cause.summary.clone()
            } else {
                root_title(view, cause)
            };
            let records = &mut self.begin(now, title).records;
            records.first = records.first.min(began + 1);
        }
        let is_out =
            state == ClusterState::Critical || unplanned.is_some_and(|run| run.body.is_emergency());
        self.note_unwatched(view, is_out);
        self.watch_applications(now);
        self.watch_partial_outage(now);
        if let Some(run) = ended {
            self.count_run(now, run);
        }

        let mut events = vec![];
        if let Some(open) = &mut self.watch.open {
            (open.records.last, open.records.last_hash) = (newest, hash);
            name_cause(open, now);
            follow(open, now);
            open.outage_is_lower_bound |=
                !self.watch.has_seen_writes && !was_out && open.outages.len() > outages;
            follow_applications(open, now);
            if !was_open {
                let text = format!("{} opened: {}", open.id, open.title);
                events.push(Event::of(rules::INCIDENT_OPENED, "plane", text, open));
            }
            // An incident that was declared on a healthy cluster stays open until it is closed.
            let recovered = open.severity > ClusterState::Healthy || open.declared_by.is_none();
            // The cluster stays healthy while a restore recovers its copy.
            let is_over =
                state == ClusterState::Healthy && running.is_none() && !self.watch.partial.lasts();
            if recovered && is_over && lasts >= now.stabilise {
                events.extend(self.resolve(now.wall));
            }
        }
        self.watch.has_seen_writes |= view.database_writes().is_possible();
        self.watch.primary.clone_from(&view.last_primary);
        let suspect = view.nodes.iter().any(|node| node.verdict == Verdict::Suspect);
        // A cluster that has only just become degraded may be showing the first sign of an outage.
        let settled = state == ClusterState::Healthy
            || state == ClusterState::Degraded && (drained || lasts >= SETTLED_AFTER);
        if view.phase.phase == Phase::Steady && settled && !suspect {
            self.watch.quiet_until = newest;
        }
        events
    }

    /// Remembers an outage that had begun before this plane saw any write.
    fn note_unwatched(&mut self, view: &ClusterView, is_out: bool) {
        if is_out && !self.watch.has_seen_writes {
            self.watch.unwatched = Some(Unwatched::Ongoing);
        } else if !is_out && view.database_writes().is_possible() {
            self.watch.unwatched.take_if(|outage| *outage == Unwatched::Ongoing);
        }
    }

    fn is_in_outage(&self) -> bool {
        self.watch
            .open
            .as_ref()
            .is_some_and(|open| open.outages.last().is_some_and(|last| last.until.is_none()))
    }

    /// Opens an incident if the primary has its lease, but its writes fail or no route leads to it.
    fn watch_applications(&mut self, now: Observation<'_>) {
        let failed = obstacle(now.view);
        self.watch.unrouted = failed.map(|_| self.watch.unrouted.unwrap_or(now.wall));
        let lasting = self.watch.unrouted.filter(|from| from.until(now.wall) >= CRITICAL_FOR);
        if let Some((cause, from)) = failed.zip(lasting).filter(|_| self.watch.open.is_none()) {
            let title = match cause.part == Part::Routes.word() {
                true => format!("applications cannot write through route {}", cause.subject),
                false => root_title(now.view, cause),
            };
            let from = cause.since.map_or(from, |since| since.min(from));
            self.begin(now, title).application_outages.push(Outage { from, until: None });
        }
    }

    /// Records show what is over before the next observation.
    fn read(&mut self, now: Observation<'_>, record: &Record) {
        let facts = record.facts();
        if let Some(EventFacts::ClusterChanged { from, to: ClusterState::Critical, gist, .. }) =
            &facts
        {
            let expected = !self.watch.served
                || *from == ClusterState::Unknown
                || is_planned(now.view, record.wall);
            if !expected || self.watch.open.is_some() {
                // Once a failover has ended the outage, the view shows only its aftermath.
                let ended_it =
                    |run: &&RunView| run.body.is_emergency() && run.ended >= Some(record.wall);
                let run = now.view.run.as_ref().filter(ended_it);
                let title = run.map_or_else(|| title(now.view, gist.clone()), run_title);
                stop_writes(self.begin_outage(now, title), now.view, record.wall);
            }
        }
        let Some(open) = &mut self.watch.open else { return };
        if let Some(EventFacts::ClusterChanged {
            to: ClusterState::Healthy | ClusterState::Degraded,
            ..
        }) = facts
        {
            resume_writes(open, record.wall);
        }
        if let Some(EventFacts::Found { node, .. }) = &facts
            && open.diverged.len() < LISTED_MAX
            && let Ok(diverged) = serde_json::from_value(record.data["found"]["diverged"].clone())
        {
            let node = node.as_str();
            open.diverged.push((node.to_owned(), diverged));
            let directory = record.data["found"]["saved_in"].as_str();
            open.saved_wal.extend(directory.map(|directory| (node.into(), directory.into())));
        }
        // A PostgreSQL primary resumes by itself only with all of its WAL, or after a late poll.
        let has_resumed =
            self.watch.primary.as_ref().is_some_and(|last| last.as_str() == record.actor)
                && now.view.engine == quorate_model::DatabaseKind::Postgres
                && now.view.supervisor.is_none();
        if record.rule == rules::ROLE_TAKEN && !has_resumed {
            let why = format!("{} became primary without a plan of this plane", record.actor);
            add_loss(open, LossAssessment::unknown(why));
        } else if record.rule == rules::ROLE_TAKEN && had_late_poll(now.view) {
            let why = format!("{} stopped while its settings were unknown", record.actor);
            add_loss(open, LossAssessment::unknown(why));
        }
        let by_node = now.view.nodes.iter().any(|node| node.node.as_str() == record.actor);
        if (matches!(record.kind(), RecordKind::Runbook | RecordKind::Plan)
            || record.rule == rules::INTERVENTION)
            && record.actor != "plane"
            && !by_node
        {
            respond(open, &record.actor, record.wall);
        }
        let run = record.data["run"].as_u64().filter(|run| !open.runs.contains(run));
        open.runs.extend(
            run.filter(|_| record.kind() == RecordKind::Runbook && open.runs.len() < LISTED_MAX),
        );
    }

    /// Like `begin`. An incident that was about a lesser problem gets the outage's title.
    fn begin_outage(&mut self, now: Observation<'_>, title: String) -> &mut Incident {
        let open = self.begin(now, title.clone());
        if open.severity < ClusterState::Critical && open.declared_by.is_none() {
            open.title = title;
        }
        open
    }

    /// The open incident, which is a new one with this title if none is open.
    pub(super) fn begin(&mut self, now: Observation<'_>, title: String) -> &mut Incident {
        let Watch { open, count, seen, quiet_until, .. } = &mut self.watch;
        open.get_or_insert_with(|| {
            *count += 1;
            let (last, last_hash) = seen.clone().unwrap_or_default();
            Incident {
                id: format!("inc-{count}"),
                cluster: now.view.cluster.clone(),
                drill: now.drill.map(ToOwned::to_owned),
                title,
                declared_by: None,
                status: IncidentStatus::Open,
                severity: state(now.view),
                commander: None,
                records: IncidentRecords {
                    first: *quiet_until + 1,
                    last,
                    last_hash,
                    later: vec![],
                },
                opened: now.wall,
                acknowledged: None,
                resolved: None,
                outages: vec![],
                application_outages: vec![],
                partial_outages: vec![],
                outage_is_lower_bound: false,
                diverged: vec![],
                loss: None,
                plans: vec![],
                runs: vec![],
                review: None,
                saved_wal: vec![],
            }
        })
    }

    fn count_run(&mut self, now: Observation<'_>, run: &RunView) {
        self.watch.last_run = Some(run.plan.clone());
        let (Some(outcome), at) = (run.outcome, run.ended.unwrap_or(now.wall)) else { return };
        let outage_is_lower_bound = self.watch.unwatched == Some(Unwatched::Ongoing);
        if outage_is_lower_bound && outcome.is_promoted() {
            self.watch.unwatched = Some(Unwatched::EndedBy(run.plan.clone()));
        }
        if (run.body.kind, outcome) == (PlanKind::Failover, Outcome::Verified) {
            let outage = run.rto.unwrap_or_default();
            let drill = now.drill.map(ToOwned::to_owned);
            self.watch.last_failover =
                Some(LastFailover { at, outage, outage_is_lower_bound, drill });
        }
        let Some(open) = &mut self.watch.open else { return };
        // An upgrade ends long after its outage, and promotes no node that lacks a commit.
        let is_upgrade = run.body.upgrade.is_some();
        // A repair or a change of settings promotes no node, and seldom stops a write.
        let is_change_only = run.body.kind == PlanKind::Settings;
        if let Some(rto) = run.rto.filter(|rto| !is_upgrade && (rto.0 > 0 || !is_change_only)) {
            // The recovery time includes the detection, before the cluster was known to be critical.
            let began = WallTime(at.0.saturating_sub_unsigned(rto.as_millis()));
            let last = open.outages.last().filter(|last| last.until.is_none_or(|end| end >= began));
            let until = last.and_then(|last| last.until).map_or(at, |until| until.min(at));
            // It also includes the wait for the routes, when the database already accepted writes.
            let routing = run
                .steps
                .iter()
                .find(|step| step.kind == StepKind::Route)
                .and_then(|step| step.took);
            let lasted = rto.as_millis().saturating_sub(routing.unwrap_or_default().as_millis());
            let from = WallTime(until.0.saturating_sub_unsigned(lasted));
            add_outage(open, Outage { from, until: Some(until) });
        }
        if !is_upgrade && !is_change_only && (outcome.is_promoted() || outcome == Outcome::Unknown)
        {
            let why = format!("plan {} ended without an assessment", run.plan.short());
            add_loss(open, run.rpo.clone().unwrap_or(LossAssessment::unknown(why)));
        }
        open.plans.drain(..(open.plans.len() + 1).saturating_sub(LISTED_MAX));
        open.plans.push(ExecutedPlan {
            plan: run.plan.clone(),
            kind: run.body.kind,
            from: run.body.demoted().cloned(),
            to: run.body.to.node.clone(),
            outcome,
            times: run.times,
            fence: run.fence,
            authority: run.authority.clone(),
        });
    }

    pub(super) fn resolve(&mut self, wall: WallTime) -> Option<Event> {
        let mut incident = self.watch.open.take()?;
        (incident.status, incident.resolved) = (IncidentStatus::Resolved, Some(wall));
        let (outage, loss) = (incident.application_outage(wall), incident.loss_text());
        incident.partial_outages.iter_mut().for_each(|one| _ = one.until.get_or_insert(wall));
        let partial = Some(incident.partial_outage(wall)).filter(|length| *length > Span::ZERO);
        let partial =
            partial.map(|length| format!(", partial outage {length}")).unwrap_or_default();
        let text = format!(
            "{} resolved: outage {}{outage}{partial}, data loss {loss}",
            incident.id,
            incident.at_least()
        );
        let event = Event::of(rules::INCIDENT_RESOLVED, "plane", text, &incident);
        if self.past.len() >= PAST_MAX {
            let closed = self.past.iter().position(|past| past.status == IncidentStatus::Closed);
            self.past.remove(closed.unwrap_or(0));
        }
        self.past.push(incident);
        Some(event)
    }
}

/// The findings that make an incident, worst first. The others have alerts of their own.
fn causes(view: &ClusterView) -> impl Iterator<Item = &Finding> {
    view.problems().filter(|one| one.degrades() && one.rule().is_some_and(|rule| rule.is_incident))
}

/// What keeps every application from writing, although the engine has a working primary.
fn obstacle(view: &ClusterView) -> Option<&Finding> {
    let has_primary = matches!(view.engine_state(), ClusterState::Healthy | ClusterState::Degraded);
    match view.is_unrouted() {
        true => view.problems().find(|one| one.part == Part::Routes.word() && one.degrades()),
        false if has_primary && view.writes() == Writes::No => {
            view.problems().find(|one| one.effect.writes == Writes::No)
        }
        false => None,
    }
}

/// The state by those findings. It is critical only while the database itself takes no writes.
pub(super) fn state(view: &ClusterView) -> ClusterState {
    match view.engine_state() {
        state @ (ClusterState::Critical | ClusterState::Unknown) => state,
        _ if causes(view).next().is_some() => ClusterState::Degraded,
        _ => ClusterState::Healthy,
    }
}

/// Joins outages that overlap, and keeps their number within the limit.
pub(super) fn tidy(outages: &mut Vec<Outage>) {
    Outage::merge(outages);
    // Joining the oldest two overstates the outage, but never understates it.
    while outages.len() > LISTED_MAX {
        outages[1].from = outages[0].from;
        outages.remove(0);
    }
}

/// The title of the cause that explains this finding.
pub(super) fn root_title(view: &ClusterView, finding: &Finding) -> String {
    let root = finding.chain(&view.findings).last().unwrap_or(finding);
    root.title.as_ref().unwrap_or(&root.summary).clone()
}

fn run_title(run: &RunView) -> String {
    let change = format!("{} {}", run.body.kind.word(), run.body.nodes("→"));
    run.body.diversion.as_ref().map_or(change, ToString::to_string)
}

/// The title of what explains the outage, if that is another finding.
fn deeper_cause(view: &ClusterView) -> Option<String> {
    let outage = causes(view).next().filter(|worst| worst.effect.writes == Writes::No)?;
    let root = outage.chain(&view.findings).skip(1).last()?;
    root.rule()?.is_incident.then(|| root_title(view, root))
}

/// The cause, or else `otherwise`. The rest of a state's reason describes a moment, and would mislead later.
fn title(view: &ClusterView, otherwise: String) -> String {
    if let Some(title) = deeper_cause(view) {
        return title;
    }
    match (causes(view).next(), &view.reason) {
        // A missing lease is only a symptom.
        (Some(cause), StateReason::NoLease { .. }) => {
            cause.stem.clone().unwrap_or(cause.summary.clone())
        }
        (Some(cause), StateReason::Blocked { .. }) => cause.summary.clone(),
        _ => otherwise,
    }
}

/// Whether a switchover or failback was under way at `wall`.
fn is_planned(view: &ClusterView, wall: WallTime) -> bool {
    view.run
        .as_ref()
        .filter(|run| run.body.kind.is_planned())
        .is_some_and(|run| run.body.made <= wall && run.ended.is_none_or(|ended| wall <= ended))
}

impl Event {
    pub(super) fn of(rule: RuleId, actor: &str, text: String, incident: &Incident) -> Self {
        Self { rule, actor: actor.to_owned(), text, incident: incident.clone() }
    }
}

/// Whether the voters have the warning of a late poll, which a primary keeps when it resumes.
fn had_late_poll(view: &ClusterView) -> bool {
    let votes = view.nodes.iter().filter_map(|node| Some(&node.report.as_ref()?.vote));
    votes
        .flat_map(|vote| &vote.history)
        .any(|epoch| epoch.durability_warning.late_in_boot.is_some())
}

/// Notes that an operator has responded. The first one becomes the commander.
pub(super) fn respond(incident: &mut Incident, who: &str, wall: WallTime) {
    incident.acknowledged.get_or_insert(wall);
    incident.commander.get_or_insert_with(|| who.to_owned());
}

/// A cause shows later than its effect, and the nodes of a lost region fail one after another.
fn name_cause(incident: &mut Incident, now: Observation<'_>) {
    if incident.declared_by.is_some() || incident.opened.until(now.wall) >= SETTLED_AFTER {
        return;
    }
    // The commits that wait after a failover are not what it was about.
    let began =
        incident.outages.first().map_or(incident.opened, |first| first.from.min(incident.opened));
    let has_failed_over = now
        .view
        .run
        .as_ref()
        .is_some_and(|run| run.body.is_emergency() && run.ended.is_none_or(|at| at >= began));
    let has_recovered = incident.outages.iter().any(|outage| outage.until.is_some());
    let waits = now.view.cause().is_some_and(|cause| cause.finding.action == Action::Wait);
    let lost = now.view.finding(Code::RegionLost).map(|lost| format!("{} is lost", lost.subject));
    let deeper = deeper_cause(now.view).filter(|_| !has_failed_over && !has_recovered && !waits);
    if let Some(title) = lost.or(deeper) {
        incident.title = title;
    }
}

/// Follows the view, in case a record was missed, as across a restart of the plane.
fn follow(incident: &mut Incident, now: Observation<'_>) {
    let worst = causes(now.view).map(Finding::state).max();
    incident.severity = incident.severity.max(state(now.view)).max(worst.unwrap_or_default());
    match now.view.engine_state() {
        _ if now.view.diverted_to.is_some() && now.view.writes().is_possible() => {
            resume_writes(incident, now.wall)
        }
        ClusterState::Healthy | ClusterState::Degraded
            if now.view.database_writes() != Writes::No =>
        {
            resume_writes(incident, now.wall)
        }
        ClusterState::Healthy | ClusterState::Degraded | ClusterState::Critical => {
            let unseen = now.view.nobody_for.unwrap_or_default().as_millis();
            let failing = now.view.assessment.as_ref().and_then(|found| found.failing_since);
            let since =
                failing.unwrap_or(WallTime(now.view.made.0.saturating_sub_unsigned(unseen)));
            // The age of the view jitters, so only a clearly earlier start replaces a known one.
            let known = incident.outages.last().filter(|last| last.until.is_none());
            if known.is_none_or(|known| since + Span::millis(100) < known.from) {
                stop_writes(incident, now.view, since);
            }
        }
        ClusterState::Unknown => {}
    }
}

/// Extends the database's outages until a write through a route succeeds. While that is unknown, an
/// outage neither begins nor ends.
fn follow_applications(incident: &mut Incident, now: Observation<'_>) {
    let writes = now.view.writes();
    let all = &mut incident.application_outages;
    // An outage that has just begun does not undo the end of the one before it.
    let counted = all.iter().filter_map(|outage| outage.until).max();
    let database =
        incident.outages.last().filter(|last| last.until.is_none() || last.until > counted);
    // One route is enough. That of a lost host has no result for a while.
    let is_routed = writes == Writes::Unknown
        && now.view.database_writes().is_possible()
        && now.view.routes.iter().any(|route| route.state == RouteState::Routed);
    if writes.is_possible() || is_routed {
        // Without routes, the database's own end is more exact than this observation.
        let end = database.and_then(|last| last.until).filter(|_| now.view.routes.is_empty());
        if let Some(last) = all.last_mut() {
            last.until.get_or_insert(end.unwrap_or(now.wall).max(last.from));
        }
    } else {
        // A route's outage begins with its last good write.
        let since = obstacle(now.view).and_then(|cause| cause.since).unwrap_or(now.wall);
        let from = database.map(|last| last.from).or((writes == Writes::No).then_some(since));
        all.extend(from.map(|from| Outage { from, until: None }));
    }
    all.extend(incident.outages.iter().filter(|outage| outage.until.is_some()));
    tidy(all);
}

/// Diverted clients do not depend on this database, so their routes decide.
fn stop_writes(incident: &mut Incident, view: &ClusterView, from: WallTime) {
    incident.severity = ClusterState::Critical;
    if view.diverted_to.is_none() && !view.problems().any(|one| one.is(Code::SecondWriter)) {
        add_outage(incident, Outage { from, until: None });
    }
}

fn resume_writes(incident: &mut Incident, wall: WallTime) {
    if let Some(last) = incident.outages.last_mut() {
        last.until.get_or_insert(wall);
    }
}

fn add_outage(incident: &mut Incident, outage: Outage) {
    incident.outages.push(outage);
    tidy(&mut incident.outages);
}

fn add_loss(incident: &mut Incident, loss: LossAssessment) {
    use LossAssessment::{AtMost, Unknown};
    incident.loss = Some(match (incident.loss.take(), loss) {
        // One failover's estimate would understate the whole.
        (Some(first @ Unknown { estimate: Some(_), .. }), next @ Unknown { .. }) => {
            LossAssessment::unknown(format!(
                "{}; in a later failover, {}",
                first.reason(),
                next.reason()
            ))
        }
        (Some(unknown @ Unknown { .. }), _) | (_, unknown @ Unknown { .. }) => unknown,
        (Some(AtMost { bytes: before, .. }), AtMost { bytes, .. }) => {
            let proof = "the sum over several failovers".into();
            AtMost { bytes: before.saturating_add(bytes), span: None, proof }
        }
        (Some(bounded @ AtMost { .. }), _) => bounded,
        (_, loss) => loss,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_of_the_routes_is_one_without_an_outage_of_the_database() {
        let world =
            quorate_engine::testing::World::steady(quorate_model::topology::Strategy::Automatic);
        let view = world.engine.view();
        let now = Observation { view, wall: view.made, stabilise: Span::ZERO, drill: None };
        let mut incidents = Incidents::default();
        let incident = incidents.begin(now, "a route has failed".into());
        let outage = |from, until| Outage { from: WallTime(from), until: Some(WallTime(until)) };
        incident.outages = vec![outage(10, 20)];
        incident.application_outages = vec![outage(10, 25), outage(40, 50)];
        assert_eq!(Vec::from_iter(incident.route_outages()), [&outage(40, 50)]);
    }

    #[test]
    fn a_second_outage_of_the_applications_does_not_begin_with_the_first() {
        let world =
            quorate_engine::testing::World::steady(quorate_model::topology::Strategy::Automatic);
        let mut view = world.engine.view().clone();
        view.state = ClusterState::Unknown;
        assert!(!view.writes().is_possible());
        let now =
            Observation { view: &view, wall: WallTime(50), stabilise: Span::ZERO, drill: None };
        let mut incidents = Incidents::default();
        let incident = incidents.begin(now, "n1 has failed".into());
        let first = Outage { from: WallTime(10), until: Some(WallTime(20)) };
        let both = vec![first, Outage { from: WallTime(40), until: None }];
        incident.outages = vec![first];
        incident.application_outages = both.clone();
        follow_applications(incident, now);
        assert_eq!(incident.application_outages, both);
    }

    #[test]
    fn a_resume_after_a_late_poll_leaves_the_loss_unknown() {
        let world =
            quorate_engine::testing::World::steady(quorate_model::topology::Strategy::Automatic);
        let loss = |late_in_boot: Option<&str>| {
            let mut view = world.engine.view().clone();
            let report = view.nodes[1].report.as_mut().unwrap();
            report.vote.history[0].durability_warning.late_in_boot = late_in_boot.map(Into::into);
            let now =
                Observation { view: &view, wall: view.made, stabilise: Span::ZERO, drill: None };
            let mut incidents = Incidents::default();
            incidents.watch.primary = Some("n1".into());
            incidents.begin(now, "n1 has stopped".into());
            let resumed = serde_json::json!({"cluster": "c", "at": 0, "wall": 0, "epoch": 3, "rule": rules::ROLE_TAKEN,
                "actor": "n1", "kind": "role", "text": "", "data": null});
            incidents.read(now, &serde_json::from_value(resumed).unwrap());
            incidents.open().unwrap().loss.as_ref().map(LossAssessment::short)
        };
        assert_eq!([loss(None), loss(Some("boot"))], [None, Some("unknown".into())]);
    }
}
