//! The last line of the summary: who does what next, from one user's point of view.

use quorate_access::permissions::Permissions;
use quorate_health::Assessed as _;
use quorate_model::approval::RequestView;
use quorate_model::error::ErrorKind;
use quorate_model::finding::{Action, Cause, Code, Finding, FindingId};
use quorate_model::maintenance::{Repair, Task};
use quorate_model::operation::Operation;
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::recovery::{Act, Ground, RecoveryOption};
use quorate_model::remedy::{Intervention, Offered};
use quorate_model::runbook::{Awaits, RunbookRun, RunbookStep, StepType};
use quorate_model::sessions::{Doing, Owner};
use quorate_model::state::{ClusterState, Maker, Phase};
use quorate_model::view::{ClusterView, RunView};
use quorate_model::{NodeId, Span};

use crate::answers::sentence;
use crate::headline::{Label, Line, Mark};
use crate::next_table::{self, Place, Runbooks};
use crate::text::{Ink, Sentence};
use crate::{recovery_options, role_change};

/// The user at the console. The audience of a shared screen has no name.
#[derive(Clone, Copy, Debug)]
pub struct User<'a> {
    pub name: &'a str,
    pub may: Permissions,
}

impl User<'_> {
    /// An operator who may do everything, for a reader that knows no user.
    pub const ANY: Self = Self { name: "", may: Permissions::ALL };
}

/// The screen or form in which a step is taken.
#[derive(Clone, Debug, PartialEq)]
pub enum Target {
    /// A runbook by its id, a run by its number, or else the list.
    Runbook(Option<String>),
    Promote {
        to: Option<NodeId>,
        accepts_loss: bool,
    },
    Restart(NodeId),
    Undrain(NodeId),
    Readmit(NodeId),
    AddVoter(NodeId),
    /// A node's activity, with a remedy's form open.
    Offer(NodeId, Offer),
    Activity(NodeId),
    /// Those of its Redis, if that is set.
    Statements(NodeId, bool),
    Log(NodeId),
    /// Without a reason yet.
    Intervene(Intervention),
    Repair(Repair),
    /// The plan of its evacuation.
    Region(String),
    /// Puts a command on the clipboard.
    Copy(String),
    EndHold,
    Backups,
    Jobs,
    Resume,
    Failback,
    Acknowledge,
    Approve,
    Execute,
    Dismiss,
    Done,
    Answer,
    Request,
    RunCommand,
    ApproveCommand,
    /// All findings, with their evidence.
    Evidence,
    Menu,
    Pick,
    Stage,
}

/// What a finding names. Only the node's activity has the details that its remedy needs.
#[derive(Clone, Debug, PartialEq)]
pub enum Offer {
    Blocker(i32),
    Group(Owner, Doing),
    Prepared,
}

impl Target {
    /// What it shows, if it remedies nothing.
    pub(crate) fn shows(&self) -> Option<&'static str> {
        match self {
            Self::Activity(_) => Some("Show the sessions"),
            Self::Statements(..) => Some("Show the statements"),
            Self::Log(_) => Some("Read the log"),
            _ => None,
        }
    }
}

/// What has to happen next.
#[derive(Clone, Debug, PartialEq)]
pub struct NextStep {
    pub text: String,
    /// Whether this user has to act.
    pub is_yours: bool,
    /// The console command that leads there, without a reason. The plane would accept it from this user.
    pub command: Option<Target>,
    /// The same for a shell.
    pub shell: Option<String>,
}

impl NextStep {
    fn note(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_yours: false, command: None, shell: None }
    }

    pub fn yours(task: &str, command: Option<Target>) -> Self {
        Self { text: format!("You: {task}"), is_yours: true, command, shell: None }
    }

    /// The user's own task if they may do it, and otherwise an operator's.
    fn task(may: bool, task: &str, command: Option<Target>) -> Self {
        if may {
            Self::yours(task, command)
        } else {
            Self::note(format!("Waiting for an operator to {task}"))
        }
    }

    fn in_shell(self, shell: Option<String>) -> Self {
        Self { shell, ..self }
    }

    pub fn line(&self) -> Line {
        let (mark, ink, text) = match self.is_yours {
            true => (Mark::Yours, Ink::Warn, Ink::Strong),
            false => (Mark::None, Ink::Muted, Ink::Text),
        };
        let sentence = Sentence::from_text(&self.text, text).with_spare_clauses();
        Line { label: Label::Word(mark, ink, "NEXT".into()), reported: sentence }
    }
}

/// The next step for a cluster. `since` is the age of the view.
pub fn of_cluster(view: &ClusterView, user: User<'_>, since: Span) -> NextStep {
    let view = &*view.assessed();
    let operates = user.may.allow(Operation::Respond);
    let cause = view.cause();
    let worst = cause.as_ref().map(|cause| &cause.finding);
    let has_options = cause.as_ref().is_some_and(Cause::has_recovery_options);
    let root = |finding| Finding::chain(finding, &view.findings).last().unwrap_or(finding);
    if matches!(view.source, Maker::Agent(_))
        && let Some(absent) = view.finding(Code::NoPlane)
    {
        return NextStep::task(operates, &root(absent).remedy, None);
    }
    let obstacle = view.phase.obstacle.as_ref().filter(|_| view.drill.is_none());
    // A finding may have a more precise code than the engine knows.
    let finding_of = |id: &FindingId| {
        let of_node = || view.problems().filter(|one| one.subject == id.subject);
        of_node().find(|one| one.has_id(id)).or_else(|| of_node().find(|one| one.degrades()))
    };
    if let Some(obstacle) = obstacle.and_then(finding_of)
        && !matches!(root(obstacle).action, Action::Recover | Action::Wait)
        && view.plan.as_ref().is_none_or(|plan| plan.repair().is_none())
    {
        return of_finding(view, root(obstacle), user);
    }
    if let Some(run) = view.run.as_ref().filter(|run| run.outcome.is_none()) {
        // The checkpoint before a switchover waits for such a volume.
        let has_not_begun =
            view.phase.recovery_options.iter().any(|it| it.ground == Ground::NotBegun);
        if let Some(volume) = worst.filter(|worst| has_not_begun && worst.is(Code::VolumeFrozen)) {
            return of_finding(view, volume, user);
        }
        return of_running_plan(run);
    }
    // Restoring writes comes before any other work.
    let outage = worst.filter(|worst| worst.stops_writes());
    let open = view.runbooks.joinable().next_back();
    let leads = |run: &&RunbookRun| match &view.plan {
        Some(_) => {
            let has_plan = run.current.as_ref().is_some_and(|current| current.plan.is_some());
            let restores =
                |outage: &Finding| has_options && (has_plan || addresses(view, run, outage));
            follows_the_plan(run) && outage.is_none_or(restores)
        }
        None => {
            worst.filter(|worst| worst.degrades()).is_none_or(|worst| addresses(view, run, worst))
        }
    };
    if let Some(run) = open.filter(leads) {
        let next = of_run(view, run, user);
        // A run that only waits must not hide what is wrong now.
        let waits = run.current.as_ref().is_some_and(|current| current.awaits == Awaits::Cluster);
        if !waits || view.state == ClusterState::Healthy {
            // A step is done on the Runbook screen, where it can be read.
            let of_step = |command: &Target| !matches!(command, Target::Approve | Target::Execute);
            let command = next
                .command
                .map(|c| if of_step(&c) { Target::Runbook(Some(run.run.to_string())) } else { c });
            return NextStep {
                command,
                shell: Some(format!("quorate runbook status {}", run.run)),
                ..next
            };
        }
    }
    // In a drill, choosing the runbook is the participant's task.
    if view.drill.as_ref().is_some_and(|drill| drill.ready) && open.is_none() {
        return NextStep::task(
            operates,
            "choose the runbook that fits",
            Some(Target::Runbook(None)),
        );
    }
    let helps = |plan: &&Plan| outage.is_none() || has_options || plan.repair().is_some();
    // A plan that cannot run must not hide the remedy of what blocks it.
    let is_blocked = view.approvals.request.as_ref().is_some_and(|it| it.blocked.is_some())
        && worst.is_some_and(|one| {
            one.degrades() && !matches!(one.action, Action::Recover | Action::Wait)
        });
    if let Some(plan) = view.plan.as_ref().filter(helps).filter(|_| !is_blocked) {
        return of_plan(view, plan, user).in_shell(Some("quorate approvals".into()));
    }
    match (worst, best_option(view)) {
        (Some(Finding { action: Action::Recover, .. }), Some(option))
            if option.act != Act::Wait =>
        {
            of_option(view, option, user)
        }
        (None, Some(option)) if option.act == Act::Acknowledge => of_option(view, option, user),
        (Some(Finding { action: Action::Recover | Action::Wait, .. }), _) | (None, _)
            if !matches!(view.phase.phase, Phase::Steady | Phase::Stabilising)
                && view.phase.recovery_options.iter().all(|option| option.act == Act::Wait) =>
        {
            NextStep::note(sentence(view, &role_change::next(view, since).essence()))
        }
        (Some(finding), _) => of_finding(view, finding, user),
        // A takeover, for example, is no problem of the cluster.
        (None, _) if let Some(runbook) = view.runbooks.suggested().next() => {
            let task = format!("follow the runbook “{}”", runbook.title);
            NextStep::task(operates, &task, Some(Target::Runbook(Some(runbook.id.clone()))))
                .in_shell(Some(format!("quorate runbook start {}", runbook.id)))
        }
        (None, _) => NextStep::note("Nothing to do"),
    }
}

/// The note while a plan runs.
fn of_running_plan(run: &RunView) -> NextStep {
    let mut steps = (1..).zip(&run.steps).filter(|_| run.body.upgrade.is_some());
    if let Some((number, step)) =
        steps.find(|(_, step)| step.state == quorate_model::view::StepState::Running)
    {
        return NextStep::note(format!(
            "Upgrade, step {number} of {}: {}",
            run.steps.len(),
            step.found
        ));
    }
    NextStep::note(format!("quorate is carrying out the {}", title(&run.body)))
}

/// The recovery option that leads. The engine puts those first that lose nothing. A finding says more about a
/// manual fix than its option does, so that is passed over, but never for one that may lose data.
fn best_option(view: &ClusterView) -> Option<&RecoveryOption> {
    let all = &view.phase.recovery_options;
    let option = all.iter().find(|option| !matches!(option.act, Act::Mend { .. }))?;
    let may_lose = matches!(&option.act, Act::Propose(what) if what.accept_unknown_loss)
        || matches!(option.ground, Ground::Alone { .. });
    if may_lose { all.first() } else { Some(option) }
}

/// Whether a suggested runbook can be meant for this cause, and not only for a lesser one.
pub(super) fn may_have_runbook(view: &ClusterView, finding: &Finding) -> bool {
    match next_table::runbooks(finding) {
        Runbooks::None => false,
        Runbooks::IfAlone => view.causes().iter().filter(|one| one.finding.degrades()).count() <= 1,
        Runbooks::Suggested | Runbooks::Any => true,
    }
}

/// Whether a run deals with this finding. One that has only its review left deals with no new one.
fn addresses(view: &ClusterView, run: &RunbookRun, finding: &Finding) -> bool {
    // An outage may have had another cause at first.
    let began = view.incidents.open().and_then(|open| open.outages_of_applications().last());
    let began = began.filter(|last| last.until.is_none()).map(|last| last.from);
    let is_response = finding.since.into_iter().chain(began).any(|since| since <= run.started);
    let at = run.current.as_ref().map_or(0, |current| current.number.saturating_sub(1));
    let acts = |step: &RunbookStep| matches!(step.kind, StepType::Move | StepType::Action);
    let is_review = run.steps.iter().any(acts) && !run.steps.iter().skip(at).any(acts);
    let is_suggested =
        view.runbooks.available.iter().any(|it| it.id == run.runbook && it.suggested);
    match next_table::runbooks(finding) {
        _ if view.drill.is_some() => true,
        _ if is_review && !is_response && finding.action != Action::Wait => false,
        Runbooks::Any if is_response || !finding.stops_writes() => true,
        _ => is_suggested && may_have_runbook(view, finding),
    }
}

/// The remedy of a finding.
fn of_finding(view: &ClusterView, finding: &Finding, user: User<'_>) -> NextStep {
    let may = match &finding.action {
        Action::Wait => return NextStep::note(sentence(view, &finding.remedy)),
        // There is no other operator to wait for.
        _ if view.is_attached() => true,
        // The recovery options and the runbooks say what each of their steps needs.
        Action::Recover => user.may.allow(Operation::Respond),
        action => user.may.allow(action.operation().unwrap_or(Operation::Respond)),
    };
    let remedy = &finding.remedy;
    let target = target_of(view, finding);
    let task = match finding.rule().is_some_and(|rule| rule.is_symptom) {
        true => {
            let task = format!("{remedy}; the cause is unknown");
            NextStep::task(may, &task, target.or(Some(Target::Evidence)))
        }
        false => NextStep::task(may, remedy, target).in_shell(finding.action.command()),
    };
    let text = match finding.is_watched() {
        _ if finding.degrades() || matches!(finding.action, Action::Undrain { .. }) => return task,
        true if finding.is(Code::LockWaits) => {
            format!("Watching a lock queue; if it lasts, {remedy}")
        }
        true => format!("Watching whether this lasts; if so, {remedy}"),
        false => format!("Nothing urgent; {remedy}"),
    };
    NextStep { text, is_yours: false, ..task }
}

/// Where a finding is remedied, or else where its cause can be read.
pub fn target_of(view: &ClusterView, finding: &Finding) -> Option<Target> {
    let node =
        view.nodes.iter().map(|node| &node.node).find(|id| id.as_str() == finding.subject).cloned();
    let report = view
        .nodes
        .iter()
        .find(|one| Some(&one.node) == node.as_ref())
        .and_then(|one| one.report.as_ref());
    let cannot_archive =
        report.and_then(|report| report.backup.as_ref()?.unwritable.as_ref()).is_some();
    let target = match finding.action.clone() {
        Action::Apply(Offered { node, remedy }) => {
            Target::Intervene(Intervention { node, remedy, reason: String::new() })
        }
        Action::DropSlot { node, slot } => {
            Target::Repair(Repair { node, task: Task::DropSlot(slot) })
        }
        Action::Rebuild { node } => Target::Repair(Repair { node, task: Task::Rebuild }),
        Action::RestartServer { node } => Target::Restart(node),
        Action::Undrain { node } => Target::Undrain(node),
        Action::Readmit { node } => Target::Readmit(node),
        Action::AddVoter { node } => Target::AddVoter(node),
        Action::Evacuate { region } => Target::Region(region),
        Action::SwitchOver => Target::Promote { to: None, accepts_loss: false },
        Action::EndHold => Target::EndHold,
        Action::RunBackup => Target::Backups,
        Action::RunJob { .. } => Target::Jobs,
        Action::TerminateSession { node, pid } => Target::Offer(node, Offer::Blocker(pid)),
        Action::TerminateSessions { node, owner, state } => {
            Target::Offer(node, Offer::Group(owner, state))
        }
        Action::FinishPrepared { node } => Target::Offer(node, Offer::Prepared),
        // The remedy of a known error needs no log.
        _ if finding.is(Code::NotStreaming)
            && finding.error.as_ref().is_some_and(|error| error.kind != ErrorKind::Other) =>
        {
            return None;
        }
        _ => match next_table::place(finding).or(cannot_archive.then_some(Place::ArchiversLog))? {
            Place::Log => Target::Log(node?),
            Place::Statements => Target::Statements(node?, finding.is_of_redis(view)),
            Place::Activity => Target::Activity(node?),
            Place::PrimarysActivity => Target::Activity(view.primary.clone()?),
            Place::ArchiversLog => {
                Target::Log(NodeId::new(&view.finding(Code::ArchiveFailing)?.subject))
            }
        },
    };
    let needs_agent = match target {
        Target::Activity(_) | Target::Statements(..) => !view.has_own_login(),
        _ => matches!(target, Target::Log(_)),
    };
    (!needs_agent || view.supervisor.is_none()).then_some(target)
}

fn follows_the_plan(run: &RunbookRun) -> bool {
    let is_before = |step: &RunbookStep| {
        step.kind == StepType::Move && step.state == quorate_model::runbook::Progress::Pending
    };
    // The policy's plan is pending while the run is still at the steps that lead to it.
    run.current.as_ref().is_some_and(|current| {
        current.plan.is_some() || current.awaits == Awaits::Done && run.steps.iter().any(is_before)
    })
}

/// A plan in a few words, such as `failover to db2`.
pub fn title(plan: &Plan) -> String {
    match plan.kind {
        _ if plan.rollout.is_some() || !plan.shares.is_empty() => "change of the shares".into(),
        _ if let Some(maintenance) = &plan.maintenance => maintenance.to_string(),
        PlanKind::Diversion | PlanKind::Restore | PlanKind::Upgrade => plan.title(),
        PlanKind::Resume => format!("resumption of {}", plan.to.node),
        kind => format!("{} to {}", kind.word(), plan.to.node),
    }
}

/// The next step for the pending plan.
pub fn of_plan(view: &ClusterView, plan: &Plan, user: User<'_>) -> NextStep {
    let title = title(plan);
    let request = view.approvals.request.as_ref();
    if let Some(part) = view.evacuation.as_ref().filter(|part| !part.standing.has_ended())
        && request.is_none_or(|request| request.missing() == 0)
    {
        return NextStep::note(format!(
            "The {title} runs in wave {} of the evacuation",
            part.wave + 1
        ));
    }
    match request {
        Some(RequestView { blocked: Some(why), .. }) => {
            NextStep::note(format!("The {title} cannot run now: {why}"))
        }
        Some(request) if request.missing() > 0 => match request.eligible.as_slice() {
            names
                if user.may.allow(Operation::Approve)
                    && names.iter().any(|name| name == user.name) =>
            {
                NextStep::yours(
                    &format!("approve the {title}; another user executes it"),
                    Some(Target::Approve),
                )
            }
            [] => NextStep::note(format!("The {title} needs an approval, and no user may give it")),
            _ if user.name.is_empty() => {
                NextStep::note(format!("Waiting for an approver to approve the {title}"))
            }
            names => {
                NextStep::note(format!("Waiting for {} to approve the {title}", any_of(names)))
            }
        },
        Some(request) if request.missing_for(user.name) > 0 => {
            let who = request.requested_by.as_deref().unwrap_or("another operator");
            NextStep::note(format!("Waiting for {who} to execute the {title}"))
        }
        _ => NextStep::task(
            user.may.executes(request),
            &format!("execute the {title}"),
            Some(Target::Execute),
        ),
    }
}

fn any_of(names: &[String]) -> String {
    match names {
        [first, second, _, ..] => format!("{first}, {second} or another approver"),
        _ => names.join(" or "),
    }
}

/// The next step in a runbook's run.
pub fn of_run(view: &ClusterView, run: &RunbookRun, user: User<'_>) -> NextStep {
    let Some((current, step)) = run.at() else {
        return NextStep::note("Nothing: the run has ended");
    };
    let task = |may: bool, verb: &str, command: Target| {
        let task = format!("{verb}step {}, “{}”", current.number, step.title);
        NextStep::task(may && user.may.allow(Operation::Respond), &task, Some(command))
    };
    if let Some(command) = view.approvals.command_of(run.run) {
        let [may, approves] = [&command.permitted, &command.eligible]
            .map(|names| names.iter().any(|name| name == user.name));
        return match current.awaits {
            Awaits::Request => task(may, "request the approval of ", Target::Request),
            Awaits::Approval if approves => NextStep::yours(
                &format!("approve the command of step {}", current.number),
                Some(Target::ApproveCommand),
            ),
            Awaits::Approval => {
                NextStep::note(format!("Waiting for {} to approve", any_of(&command.eligible)))
            }
            _ => task(may, "run ", Target::RunCommand),
        };
    }
    match (current.awaits, &view.plan) {
        (Awaits::Approval | Awaits::Execution, Some(plan)) => of_plan(view, plan, user),
        (Awaits::Done, _) => task(true, "do ", Target::Done),
        (Awaits::Answer, _) => task(true, "answer ", Target::Answer),
        (Awaits::Request, _) if step.kind == StepType::Action => {
            task(user.may.allow(Operation::Remedy), "run ", Target::Request)
        }
        (Awaits::Request, _) => {
            let operation = if current.accepts_unknown_loss {
                Operation::PlanWithLoss
            } else {
                Operation::Plan
            };
            let may = user.may.allow(operation);
            task(may, "request the plan of ", Target::Request)
        }
        (Awaits::Retry, _) => task(true, "retry or skip ", Target::Menu),
        (Awaits::Simulation, _) => NextStep::note("Waiting for the simulation to pass"),
        _ => NextStep::note(format!("quorate is at step {}, “{}”", current.number, step.title)),
    }
}

/// The next step for the best recovery option.
fn of_option(view: &ClusterView, recovery_option: &RecoveryOption, user: User<'_>) -> NextStep {
    let allowed = user.may.allow(match &recovery_option.act {
        Act::Propose(proposal) => proposal.operation(),
        Act::Dismiss { .. } => Operation::Dismiss,
        Act::Readmit { .. } => Operation::ChangeVoters,
        Act::Acknowledge => Operation::ResetLimits,
        Act::Undrain { .. } => Operation::Undrain,
        _ => Operation::Respond,
    });
    let at =
        view.phase.recovery_options.iter().position(|other| other == recovery_option).unwrap_or(0);
    let option = recovery_options::options(view, "").swap_remove(at);
    let command = recovery_options::target(view, &recovery_option.act);
    let task = match &recovery_option.ground {
        Ground::Moves { kind: PlanKind::Failover, to, loses, .. } => {
            format!("fail over to {to}{}", if *loses { ", and accept unknown loss" } else { "" })
        }
        Ground::Silent { closed, .. } if !closed.is_empty() => {
            format!("start the agent on {}", quorate_model::wording::joined(closed, " and "))
        }
        _ => option.short,
    };
    NextStep::task(allowed, &task, command).in_shell(recovery_option.act.command())
}
