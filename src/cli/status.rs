//! `quorate status`.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_engine::evidence::certificates;
use quorate_health::Assessed as _;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::Span;
use quorate_model::finding::{Answer, Code, Finding};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::wording::joined;
use quorate_model::writes::Writes;
use quorate_os as os;
use quorate_os::errln;
use quorate_presentation::next_step::{self, User};
use quorate_presentation::votes::votes;
use quorate_presentation::{SIMULATED, answers, approval, headline, nodes, number};
use quorate_wire::Client;
use quorate_wire::tls::Credentials;

use crate::files::FileArguments;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::{Outcome, clusters};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(flatten)]
    files: FileArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
    /// Print one line and report the state in the exit code, for monitoring.
    ///
    /// Exits 6 if the cluster is degraded or your own certificate expires soon, and 7 if the cluster is critical or
    /// its state is unknown.
    #[arg(long)]
    check: bool,
}

/// The JSON output.
#[derive(serde::Serialize)]
struct Status<'a> {
    #[serde(flatten)]
    view: &'a ClusterView,
    writes: Writes,
    next: Next,
}

/// The NEXT line, and the command that takes that step.
#[derive(serde::Serialize)]
struct Next {
    text: String,
    command: Option<String>,
}

fn next(view: &ClusterView) -> next_step::NextStep {
    next_step::of_cluster(view, User::ANY, Span::ZERO)
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let warm = arguments.files.with(&arguments.operator)?.warm_cluster()?;
    let (view, own) = match &warm {
        // A simulation has no repository to judge.
        Some(warm) => (ClusterView { backup: None, ..warm.view() }, None),
        None => match fetch_view(&arguments.operator) {
            Err(error) if clusters::are_several(&error) => {
                return clusters::status(
                    &arguments.operator.identity()?,
                    arguments.output,
                    arguments.check,
                );
            }
            view => (view?, own(&arguments.operator)?),
        },
    };
    let view = view.assessed();
    if let Some(ending) = &own {
        errln!("quorate: {ending}");
    }
    print(&view, arguments.output, arguments.check, warm.is_none());
    Ok(match Outcome::of_check(view.state) {
        _ if !arguments.check => Outcome::Done,
        Outcome::Done if own.is_some() => Outcome::Degraded,
        outcome => outcome,
    })
}

pub(super) fn print(view: &ClusterView, format: Option<Format>, is_check: bool, from_plane: bool) {
    match Format::or_default(format) {
        _ if format.is_none() && is_check => say!("{}", line(view)),
        Format::Json => {
            let next_step::NextStep { text, shell: command, .. } = next(view);
            output::json(&Status { view, writes: view.writes(), next: Next { text, command } })
        }
        Format::Table => table(view, from_plane),
    }
}

impl Outcome {
    /// The result of `--check` for a cluster in this state.
    pub(super) fn of_check(state: ClusterState) -> Self {
        match state {
            ClusterState::Healthy => Self::Done,
            ClusterState::Degraded => Self::Degraded,
            ClusterState::Critical | ClusterState::Unknown => Self::Critical,
        }
    }
}

/// The state in one line, for monitoring checks and scripts.
fn line(view: &ClusterView) -> String {
    let simulated = if view.simulated { "SIMULATED " } else { "" };
    let writes = (view.writes() != Writes::Yes)
        .then(|| format!("; {}", view.writes().sentence().to_lowercase()));
    let why = format!("{}{}", view.messages(), writes.unwrap_or_default());
    format!("{simulated}{} {}: {}", view.cluster, view.state.word(), output::text(&why))
}

/// Describes the node certificate that expires first, unless there is an outage to read about.
fn earliest_expiry(view: &ClusterView) -> Option<String> {
    let of = |n: &NodeView| {
        let found = n.report.iter().flat_map(|r| r.certificates.clone()).collect::<Vec<_>>();
        found.into_iter().map(|c| (n.node.clone(), c)).collect::<Vec<_>>()
    };
    let all = view.nodes.iter().flat_map(of).filter(|_| view.state != ClusterState::Critical);
    // The view has no dates of the planes' certificates, except in a finding.
    let is_reported = [Code::CertificateExpiring, Code::PlaneCertificateExpiring]
        .iter()
        .any(|code| view.finding(*code).is_some());
    let (node, first) =
        all.filter(|_| !is_reported).min_by_key(|(_, certificate)| certificate.until)?;
    Some(format!("{} (the earliest)", first.ends(node.as_str())))
}

/// A warning if the caller's own certificate expires soon, which would lock the caller out.
fn own(operator: &IdentityArguments) -> Result<Option<String>> {
    let identity = operator.identity_or(crate::host::identity)?;
    let held = Credentials::read(&identity.tls)?.certificates(os::wall());
    let ending = held.into_iter().filter(certificates::is_ending).min_by_key(|c| c.until);
    Ok(ending.map(|c| c.ends(&identity.name)))
}

fn fetch_view(operator: &IdentityArguments) -> Result<ClusterView> {
    let identity = operator.identity_or(crate::host::identity)?;
    crate::runtime()?.block_on(async {
        let plane = IdentityArguments::client(&identity)?;
        match IdentityArguments::call(&plane, CallRequest::View).await {
            Ok(CallReply::View(view)) => Ok(*view),
            Ok(other) => Err(eyre!("unexpected answer: {other:?}")),
            Err(error) if clusters::are_several(&error) => Err(error),
            Err(error) => {
                // An agent knows the primary even when the plane is down.
                for (node, address) in &identity.agents {
                    let agent = Client::new(address, node.as_str(), &identity.tls)?
                        .about(identity.cluster.as_ref());
                    if let Ok(CallReply::View(view)) = agent.call(&CallRequest::View).await {
                        errln!("quorate: {error}; showing an agent's view instead");
                        return Ok(*view);
                    }
                }
                Err(error)
            }
        }
    })
}

/// The indent of the four answers, and of the lines below the table.
const INDENTS: (usize, usize) = (8, 12);

pub(super) fn table(view: &ClusterView, from_plane: bool) {
    let simulated = if view.simulated { "  SIMULATED" } else { "" };
    let [environment, name] = [&view.environment, &view.name].map(|s| output::text(s));
    say!("{environment}{simulated}  {name}  {}", view.state.word());
    if view.simulated && from_plane {
        say!("{SIMULATED}");
    }
    let next = next(view);
    for line in answers::lines(view, Span::ZERO).into_iter().chain([next.line()]) {
        output::labelled(line.label.word(), INDENTS.0, &line.reported.to_string());
    }
    next.shell.iter().for_each(|command| output::labelled("", INDENTS.0, command));
    say!("");
    let shares: Vec<String> = view
        .nodes
        .iter()
        .filter_map(|n| n.share.map(|units| format!("{} {units}", n.node)))
        .collect();
    let who = if shares.is_empty() {
        let primary = view.primary.as_ref().map_or("none", |p| p.as_str());
        let (have, word) = votes(view, Span::ZERO);
        let count = format!("{have} of {} {word}", view.voters);
        match view.is_only_queried() {
            true => format!("primary {primary}  {count} answer"),
            false => format!("primary {primary}  quorum {count}, {} needed", view.quorum),
        }
    } else {
        format!("shares {}", shares.join(", "))
    };
    let epoch = view.supervisor.as_ref().map_or("epoch", |by| by.tool.epoch());
    say!("{epoch} {}  {who}", view.epoch);
    node_table(view);
    say!("");
    for finding in &view.findings {
        print_finding(view, finding);
    }
    details(view, from_plane);
}

fn print_finding(view: &ClusterView, finding: &Finding) {
    let label = match (&finding.silenced, finding.answer) {
        (Some(_), _) => "silenced".into(),
        (None, Answer::Advice) => "advice".into(),
        (None, Answer::Unknown) => "unknown".into(),
        (None, _) => finding.severity.word(),
    };
    let age = finding.since.filter(|_| finding.answer != Answer::Advice);
    let age = age.map(|since| format!(", for {}", number::lasting(since.until(view.made))));
    let reason = finding.silenced.as_ref().map(|reason| format!("; silenced: {reason}"));
    let cause =
        finding.caused_by.as_ref().map(|id| format!("; caused by {} {}", id.code, id.subject));
    let Finding { code, subject, detail, .. } = finding;
    let text = format!(
        "{detail} [{code} {subject}{}{}{}]",
        age.unwrap_or_default(),
        cause.unwrap_or_default(),
        reason.unwrap_or_default()
    );
    output::labelled(&label, INDENTS.1, &text);
}

fn details(view: &ClusterView, from_plane: bool) {
    let print = |label: &str, text: &str| output::labelled(label, INDENTS.1, text);
    print("phase", &format!("{}, from {}", view.phase.phase.word(), view.source));
    if !view.planes.is_empty() {
        print("planes", &joined(&view.planes, ", "));
    }
    if let Some((number, _)) = quorate_model::view_queries::standing(view.revision.as_ref(), view) {
        print("revision", &number.to_string());
    }
    for row in quorate_presentation::applications::rows(view) {
        print(row.what, &format!("{} {}: {}", row.name, row.state, row.details));
    }
    earliest_expiry(view).iter().for_each(|line| print("expiry", line));
    if !view.outlook.plan_news.is_empty() {
        print("note", &view.outlook.plan_news);
    }
    let last = headline::changed_without_plan(view, Span::ZERO)
        .or_else(|| headline::moved(view, Span::ZERO));
    let is_settling = view.phase.phase == quorate_model::state::Phase::Stabilising;
    if let Some(run) = view.run.as_ref().filter(|_| is_settling && last.is_none()) {
        let by = run.authority.as_ref().map(|authority| format!(", {authority}"));
        print("last change", &format!("{}{}", run.body.title(), by.unwrap_or_default()));
    }
    for line in last.into_iter().chain([headline::cost(view, Span::ZERO)]) {
        print(line.label.word(), &line.reported.without_offer_of(":run").to_string());
    }
    if from_plane && view.source == quorate_model::state::Maker::Plane {
        print("failover", &quorate_presentation::incident::last_failover(view));
    }
    if let Some(drill) = &view.drill {
        print("DRILL", &format!("{} is running", drill.drill));
    }
    if let Some(open) = view.incidents.open() {
        print("incident", &format!("{} is open: {}", open.id, open.title));
    }
    crate::approvals::print_warnings(&view.approvals);
    if let Some(request) = view.approvals.request.as_ref().filter(|request| request.required > 0) {
        print(
            "approvals",
            &format!("plan {}: {}", request.plan.short(), approval::progress(request)),
        );
    }
    for run in view.runbooks.open() {
        let step = run.at().map_or("", |(_, step)| &step.id);
        print(
            "runbook",
            &format!("run {} of {} is {} at step {step}", run.run, run.runbook, run.state.word()),
        );
    }
}

fn node_table(view: &ClusterView) {
    let ((timeline, offset), has_redis) =
        (nodes::position_titles(view), view.engine.capabilities().has_companion);
    let ninth = if has_redis { "REDIS" } else { "REPLAY" };
    let head = ["NODE", "ADDRESS", "ROLE", "STATE", timeline, offset, "SYNC", "LAG", ninth, "SEEN"];
    let row = |node: &NodeView| {
        let position = nodes::position(node, Span::ZERO);
        let cells = [
            Some(node.node.to_string()),
            Some(node.address.clone()),
            Some(nodes::role(view, node).into()),
            Some(nodes::state_in(view, node, Span::ZERO).into()),
            position.map(|p| p.timeline.to_string()),
            position.map(|p| nodes::offset(view, p)),
            nodes::sync_state(view, node, Span::ZERO).map(Into::into),
            nodes::lag(view, node),
            if has_redis {
                nodes::redis(node, Span::ZERO).map(Into::into)
            } else {
                node.replay_lag_bytes.map(number::bytes)
            },
            Some(node.heartbeat_age.map_or("never".into(), number::age)),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "-".into()))
    };
    output::fitted_table(head, view.nodes.iter().map(row), &[1, 4, 9, 5, 6]);
}
