//! `quorate evacuate`: moves many clusters out of a region in waves, each with its own plan.

mod in_client;
mod in_plane;

use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::{WrapErr as _, eyre};
use quorate_config as config;
use quorate_config::Identity;
use quorate_engine::evacuation::{self, FleetKind, FleetPlan, FleetRun, Standing, Terms};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span};
use quorate_os as os;
use quorate_os::errln;
use quorate_sim::{Conditions, WarmCluster, fleet, whatif};
use quorate_wire::Client;

use crate::identity::{IdentityArguments, approval_key};
use crate::output::{self, Format, say};
use crate::{Outcome, simulate};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Region to evacuate.
    #[arg(long)]
    leave: String,
    /// Destination region; default: the one that each cluster's policy prefers.
    #[arg(long)]
    to: Option<String>,
    /// Move one cluster at a time, in the order given, and stop at the first failure.
    #[arg(long)]
    warm_standby: bool,
    /// Number of clusters to move at a time.
    #[arg(long, default_value_t = quorate_engine::regions::WAVE, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1000))]
    concurrency: usize,
    /// Stop after this many role changes have failed or were not verified.
    #[arg(long, default_value_t = 1, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1000))]
    stop_after: usize,
    /// Count a role change as failed if its verification confidence is below this.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(0..=100))]
    least_confidence: u64,
    /// Directory with identity.yaml, the certificate and the approval key; see `quorate status
    /// --help`.
    #[arg(long, env = "QUORATE_IDENTITY")]
    identity: Option<PathBuf>,
    /// Address of a control plane as `host:port`; repeat for each plane. Default: from
    /// identity.yaml.
    #[arg(long = "plane")]
    planes: Vec<String>,
    /// Path to a cluster.yaml to simulate, instead of contacting control planes; repeat for each
    /// cluster.
    #[arg(long = "cluster", conflicts_with = "planes")]
    clusters: Vec<PathBuf>,
    /// Path to the policy.yaml for --cluster: one for all clusters, or one for each in the same
    /// order.
    #[arg(long = "policy", requires = "clusters")]
    policies: Vec<PathBuf>,
    /// Run the plan on the simulated clusters.
    #[arg(long, requires = "clusters")]
    rehearse: bool,
    /// Confirm with the name of the region to evacuate; prompted for on a terminal.
    #[arg(long, conflicts_with = "clusters")]
    confirm: Option<String>,
    /// Show the plan without executing it.
    #[arg(long, conflicts_with_all = ["confirm", "rehearse"])]
    dry_run: bool,
    /// Show the progress of the region's evacuation.
    #[arg(long, group = "stored", conflicts_with_all = ["clusters", "dry_run"])]
    status: bool,
    /// Follow the region's evacuation, or plan again for the clusters that it has not moved.
    #[arg(long, group = "stored", conflicts_with = "clusters")]
    resume: bool,
    /// Approve the plans of the region's evacuation.
    #[arg(long, group = "stored", conflicts_with_all = ["clusters", "dry_run"])]
    approve: bool,
    /// Cancel the role changes that have not begun.
    #[arg(long, group = "stored", conflicts_with_all = ["clusters", "dry_run"])]
    stop: bool,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "region evacuation")]
    reason: String,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The client for one cluster's plane, and the view that it returned.
struct PlaneConnection {
    client: Client,
    view: ClusterView,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    if arguments.to.as_ref() == Some(&arguments.leave) {
        return Err(eyre!("--to and --leave name the same region"));
    }
    let terms = Terms {
        kind: if arguments.warm_standby {
            FleetKind::WarmStandby
        } else {
            FleetKind::RegionEvacuation
        },
        leave: arguments.leave.clone(),
        to: arguments.to.clone(),
        concurrency: arguments.concurrency,
        failures_max: arguments.stop_after,
        least_confidence: arguments.least_confidence,
    };
    if arguments.clusters.is_empty() {
        crate::runtime()?.block_on(on_planes(arguments, &terms))
    } else {
        from_files(arguments, &terms)
    }
}

fn from_files(arguments: &Arguments, terms: &Terms) -> Result<Outcome> {
    let mut stands = vec![];
    if arguments.policies.len() > 1 && arguments.policies.len() != arguments.clusters.len() {
        return Err(eyre!(
            "{} policies for {} clusters: pass one policy for all clusters, or one for each",
            arguments.policies.len(),
            arguments.clusters.len()
        ));
    }
    let mut known: Vec<ClusterId> = vec![];
    for (i, path) in arguments.clusters.iter().enumerate() {
        let cluster = config::cluster::read(path)?;
        if known.contains(&cluster.cluster_id) {
            return Err(eyre!("{}: duplicate cluster_id {}", path.display(), cluster.cluster_id));
        }
        known.push(cluster.cluster_id.clone());
        let policy = match arguments.policies.get(i).or(arguments.policies.first()) {
            Some(policy) => config::policy::read(policy, &cluster)?,
            None => simulate::plain_policy(&cluster)?,
        };
        let usual = Conditions::default();
        stands.push(whatif::declared(&cluster, &policy, &usual, Span::ZERO, arguments.rehearse));
    }
    let views: Vec<ClusterView> = stands.iter().map(WarmCluster::view).collect();
    known_regions(&views, terms)?;
    let plan = fleet::plan(&stands, terms, "rehearsal", &arguments.reason);
    if !arguments.rehearse {
        show(&plan, arguments.output);
        return Ok(if plan.cannot.is_empty() { Outcome::Done } else { Outcome::Refused });
    }
    let outcome = fleet::rehearse(&stands, plan);
    match Format::or_default(arguments.output) {
        Format::Json => output::json(&outcome),
        Format::Table => {
            show(&outcome.run.plan, arguments.output);
            say!("");
            print_result(&outcome.run);
            say!(
                "simulated: {} in total, at most {} at a time",
                outcome.took,
                outcome.most_at_once
            );
            for (cluster, violation) in &outcome.violations {
                say!("INVARIANT VIOLATED in {cluster}: {}: {}", violation.law, violation.seen);
            }
        }
    }
    let nothing_begun = outcome.run.plan.waves.is_empty() && !outcome.run.plan.cannot.is_empty();
    Ok(match outcome.violations.is_empty() {
        true if nothing_begun => Outcome::Refused,
        true => ended(&outcome.run),
        false => Outcome::NotDone,
    })
}

/// Rejects a region in which no cluster has a node, as a probable typo.
fn known_regions<'a>(
    views: impl IntoIterator<Item = &'a ClusterView>,
    terms: &Terms,
) -> Result<()> {
    let known = evacuation::regions(views);
    for region in std::iter::once(&terms.leave).chain(&terms.to) {
        if !known.contains(region) {
            let near = config::problem::nearest(region, known.iter().map(String::as_str));
            let hint = near.map_or_else(String::new, |n| format!(" (did you mean {n:?}?)"));
            let names: Vec<&str> = known.iter().map(String::as_str).collect();
            return Err(eyre!(
                "no cluster has a node in region {region:?}; known regions: {}{hint}",
                names.join(", ")
            ));
        }
    }
    Ok(())
}

fn ended(run: &FleetRun) -> Outcome {
    if run.is_done() { Outcome::Done } else { Outcome::NotDone }
}

/// The clusters that their planes are not managing, each with the reason.
type Unmanaged = Vec<(ClusterId, String)>;

/// Every managed cluster of the planes, with its view.
async fn connect(
    arguments: &Arguments,
    identity: &Identity,
) -> Result<(Vec<PlaneConnection>, Unmanaged)> {
    let own = [identity.plane.clone()];
    let (mut clients, mut unmanaged) = (vec![], vec![]);
    for plane in if arguments.planes.is_empty() { &own[..] } else { &arguments.planes } {
        let identity = Identity { plane: plane.clone(), cluster: None, ..identity.clone() };
        let client = Client::of(&identity)?;
        match crate::clusters::list(&identity).await {
            Ok(mut listed) => {
                let unknown = listed.extract_if(.., |one| one.phase.is_none());
                unmanaged.extend(unknown.map(|one| (one.cluster, one.why)));
                listed.sort_by(|a, b| a.cluster.cmp(&b.cluster));
                clients.extend(listed.iter().map(|one| client.clone().about(Some(&one.cluster))))
            }
            // The request for its view reports the error.
            Err(_) => clients.push(client),
        }
    }
    let mut connections: Vec<PlaneConnection> = vec![];
    for client in clients {
        let reply = client.call(&CallRequest::View).await;
        let address = client.address();
        let view = match reply.wrap_err_with(|| format!("plane {address}"))? {
            CallReply::View(view) => *view,
            other => return Err(eyre!("plane {address}: unexpected answer: {other:?}")),
        };
        if connections.iter().any(|known| known.view.cluster == view.cluster) {
            return Err(eyre!("plane {address}: cluster {} is listed twice", view.cluster));
        }
        connections.push(PlaneConnection { client, view });
    }
    Ok((connections, unmanaged))
}

async fn on_planes(arguments: &Arguments, terms: &Terms) -> Result<Outcome> {
    let identity = IdentityArguments::of(arguments.identity.clone()).identity()?;
    let (connections, unmanaged) = connect(arguments, &identity).await?;
    let mut views: Vec<_> = connections.iter().map(|connection| &connection.view).collect();
    known_regions(views.iter().copied(), terms)?;
    let stored = evacuation::newest(views.iter().copied(), &terms.leave);
    let leave = &terms.leave;
    let parts: Vec<_> = stored.iter().copied().cloned().collect();
    if arguments.status || arguments.approve || arguments.stop {
        return in_plane::manage(arguments, &identity, &connections, &parts).await;
    }
    if evacuation::is_in_progress(&stored) && !arguments.dry_run {
        if !arguments.resume {
            let why = format!(
                "an evacuation of {leave} is in progress. Hint: pass --resume, --status or --stop"
            );
            return Ok(crate::identity::refused(&quorate_model::NotDone::new("evacuation", why)));
        }
        let ended = in_plane::follow(&connections[0].client, parts).await;
        return Ok(ended
            .map_or(Outcome::Unknown, |parts| in_plane::report(&parts, None, arguments.output)));
    }
    let mut terms = terms;
    if arguments.resume {
        terms =
            &stored.first().ok_or_else(|| eyre!("the plane has no evacuation of {leave}"))?.terms;
        views = evacuation::in_stored_order(views, &stored);
    }
    let mut plan = evacuation::plan(views, terms, os::wall(), &identity.name, &arguments.reason);
    plan.cannot.extend(unmanaged);
    let only_shown = arguments.dry_run || plan.waves.is_empty();
    if only_shown
        || arguments.confirm.is_none()
        || Format::or_default(arguments.output) == Format::Table
    {
        show(&plan, arguments.output);
    }
    if only_shown {
        return Ok(if plan.cannot.is_empty() { Outcome::Done } else { Outcome::Refused });
    }
    match confirm(arguments)? {
        true => execute(arguments, &identity, &connections, plan).await,
        false => Ok(Outcome::Usage),
    }
}

async fn execute(
    arguments: &Arguments,
    identity: &Identity,
    connections: &[PlaneConnection],
    plan: FleetPlan,
) -> Result<Outcome> {
    let key = approval_key(identity)?;
    let client = &connections[0].client;
    if arguments.planes.len() < 2 {
        if let Err(failure) = quorate_client::evacuation::check(client, &plan).await {
            return in_plane::failed(failure);
        }
        if let Err(failure) = quorate_client::evacuation::start(client, &plan, &key).await {
            return in_plane::failed(failure);
        }
        errln!("quorate: the plane is carrying out the evacuation; Ctrl-C does not stop it");
        let ended = in_plane::follow(client, plan.parts()).await;
        return Ok(ended.map_or(Outcome::Unknown, |parts| {
            in_plane::report(&parts, Some(plan), arguments.output)
        }));
    }
    let run = in_client::carry_out(connections, plan, identity, &key, &arguments.reason).await;
    match Format::or_default(arguments.output) {
        Format::Table => print_result(&run),
        Format::Json => output::json(&run),
    }
    Ok(ended(&run))
}

/// Returns `false` if there is no terminal to ask on.
fn confirm(arguments: &Arguments) -> Result<bool> {
    let leave = &arguments.leave;
    let typed = match &arguments.confirm {
        Some(region) => region.clone(),
        None if std::io::stdin().is_terminal() => ask(leave)?,
        None if arguments.approve => {
            errln!("quorate: nothing was done: pass --confirm {leave} to approve these plans");
            return Ok(false);
        }
        None => {
            errln!(
                "quorate: nothing was done: pass --confirm {leave} to execute the plan, or --dry-run \
                 to only show it"
            );
            return Ok(false);
        }
    };
    (typed == *leave)
        .then_some(true)
        .ok_or_else(|| eyre!("{typed:?} is not the region to evacuate; nothing was done"))
}

fn ask(region: &str) -> Result<String> {
    print!("type {region} to begin (Enter alone cancels): ");
    std::io::stdout().flush()?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    if line.trim().is_empty() {
        return Err(eyre!("cancelled; nothing was done"));
    }
    Ok(line.trim().to_owned())
}

fn show(plan: &FleetPlan, format: Option<Format>) {
    if Format::or_default(format) == Format::Json {
        output::json(&serde_json::json!({"digest": plan.digest(), "plan": plan}));
        return;
    }
    let terms = &plan.terms;
    let whither =
        terms.to.as_ref().map_or("each policy's preferred region".to_owned(), Clone::clone);
    say!(
        "{} of {} → {whither}   plan {}",
        terms.kind.describe(),
        terms.leave,
        plan.digest().short()
    );
    for (i, wave) in plan.waves.iter().enumerate() {
        for (j, m) in wave.iter().enumerate() {
            let label = if j == 0 { format!("wave {}", i + 1) } else { String::new() };
            say!("  {label:<9} {:<20} {}", m.cluster, m.summary);
        }
    }
    for (label, list) in [("stays", &plan.stay), ("CANNOT", &plan.cannot)] {
        for (cluster, why) in list {
            say!("  {label:<9} {cluster:<20} {}", output::text(why));
        }
    }
    for warning in &plan.warnings {
        say!("  warning   {warning}");
    }
    let limit = terms.failure_limit();
    say!(
        "  stops     after {limit} not verified with confidence {} or more; running role changes \
         continue, and no new ones start",
        terms.least_confidence
    );
}

fn print_result(run: &FleetRun) {
    for m in run.plan.moves() {
        let standing = run.standing.get(&m.cluster);
        let found = standing.map(Standing::details).unwrap_or_default();
        let found = output::text(&found);
        say!("  {:<20} {:<10} {found}", m.cluster, standing.map_or("", Standing::word));
    }
    if let Some(why) = &run.stopped {
        say!("stopped: {}", output::text(why));
    }
}
