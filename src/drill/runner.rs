//! Runs a drill: builds its lab, drives its [`Session`], and cleans up after every kind of ending.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_access::ApprovalKey;
use quorate_config::Identity;
use quorate_lab::approver::ScriptedApprover;
use quorate_lab::background_load::BackgroundLoad;
use quorate_lab::{Lab, LabError, Options, measure};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::Span;
use quorate_model::drill::{DrillInput, DrillProgress, DrillReport, DrillRequest};
use quorate_model::runbook::{Awaits, RunbookRequest};
use quorate_model::staged_incident::Incident;
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, Owner};
use quorate_runbook::{Checker, Evaluator, Library, Variables};
use quorate_wire::Client;
use tokio::sync::mpsc;

use crate::definition::{Drill, Fault, Place};
use crate::faults::{self, Journal};
use crate::session::{Effect, Ending, Measured, Session};
use crate::{random, script};

const POLL: Duration = Duration::from_millis(200);
/// How long a new lab may take to become healthy, and a healed one to recover.
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);
/// A healed cluster that has waited this long for an operator will not recover without one.
const STUCK_FOR: Duration = Duration::from_secs(15);
/// A runner without a console has removed its lab this long after its drill has ended.
const CLOSES_WITHIN: Duration = Duration::from_secs(3);
/// A script does not read the briefing, so its first fault comes after this long.
const SCRIPT_LEAD: Span = Span::secs(2);

/// Why a drill could not be started or ended.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The plane, or the state of the cluster, does not allow it.
    #[error("{0}")]
    Refused(String),
    /// Anything else.
    #[error(transparent)]
    Failed(#[from] LabError),
}

fn failed(error: impl std::fmt::Display) -> DrillError {
    LabError(error.to_string()).into()
}

/// How a drill is run.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The directory for the lab and the journal of faults.
    pub dir: PathBuf,
    /// The `quorate` program that the lab runs.
    pub program: PathBuf,
    /// Simulated databases instead of PostgreSQL.
    pub simulated: bool,
    /// A scripted identity gives the approvals.
    pub solo: bool,
    /// A script plays the participant.
    pub auto: bool,
    /// The directory stays after the drill.
    pub keep: bool,
    /// The user's own runbooks, for the lab's plane.
    pub runbooks: Option<PathBuf>,
    /// The participant on an existing cluster; `None` for a lab.
    pub identity: Option<Identity>,
}

/// A drill's directory, owned until [`Runner::close`].
#[derive(Debug)]
pub struct Runner {
    setup: Setup,
    journal: Journal,
    lock: File,
}

impl Runner {
    /// Claims the directory.
    ///
    /// # Errors
    /// If it is in use, or cannot be created.
    pub fn claim(setup: Setup, drill: &Drill) -> Result<Self, DrillError> {
        use std::os::unix::fs::DirBuilderExt as _;
        let dir = setup.dir.display();
        // The directory is removed at the end, so it has to be a new one.
        match std::fs::DirBuilder::new().mode(0o755).create(&setup.dir) {
            Err(_) if faults::is_drill(&setup.dir) => Err(failed(format!(
                "{dir} has another drill; remove it with `quorate drill end --dir {dir}`, or choose \
                 another --dir"
            ))),
            Err(error) => Err(failed(format!("cannot create {dir}: {error}; choose a new --dir"))),
            Ok(()) => {
                let lock = faults::lock(&setup.dir).map_err(failed)?;
                let lock = lock.ok_or_else(|| failed(format!("{dir} is in use")))?;
                let journal = Journal::create(&setup.dir, drill.steady_state.source())?;
                Ok(Self { setup, journal, lock })
            }
        }
    }

    /// Builds the lab, if the drill has one, and waits for the steady state. Returns the
    /// participant's identity.
    ///
    /// # Errors
    /// If the lab cannot be built, or the steady state does not hold.
    pub async fn prepare(
        &self,
        drill: &Drill,
        mut progress: impl FnMut(&str),
    ) -> Result<Identity, DrillError> {
        let Setup { dir, program, simulated, solo, .. } = &self.setup;
        let options = match (&drill.place, &self.setup.identity) {
            (Place::Lab(options), _) => options.clone(),
            (Place::Cluster(name), Some(identity)) => {
                let view = measure::picture(&client(identity)?).await?;
                let why = if view.cluster.as_str() != name && view.name != *name {
                    format!(
                        "the drill is for cluster {name}, but this plane manages {}",
                        view.cluster
                    )
                } else if !drill.is_steady(&view) {
                    format!("the steady state does not hold: {}", drill.steady_state.source())
                } else {
                    return Ok(identity.clone());
                };
                return Err(DrillError::Refused(why));
            }
            (Place::Cluster(_), None) => {
                return Err(failed("a drill on a cluster needs an identity"));
            }
        };
        let options = Options {
            simulated: *simulated && options.engine == quorate_lab::Engine::Postgres,
            scripted_approver: *solo,
            ..options
        };
        if let Some(own) = &self.setup.runbooks {
            let copies = dir.join("plane/runbooks");
            std::fs::create_dir_all(&copies).map_err(failed)?;
            for file in Library::files(own).map_err(failed)? {
                std::fs::copy(&file, copies.join(file.file_name().unwrap_or_default()))
                    .map_err(failed)?;
            }
        }
        let lab = Lab::create(dir, options, program, &mut progress)?;
        progress("initialising the primary and cloning the standbys");
        let identity = Identity::read(&lab.identity("operator")).map_err(failed)?;
        let steady = |view: &ClusterView| measure::is_steady(view) && drill.is_steady(view);
        measure::until(&client(&identity)?, HEALTHY_WITHIN, "the steady state", steady).await?;
        if drill.incident() == Some(Incident::PreparedTransaction) {
            progress("restarting the servers with their settings");
            let set = "settings set max_prepared_transactions=4 --confirm node-1".split(' ');
            if !self.command(set).await {
                return Err(failed("cannot allow prepared transactions in the lab"));
            }
            measure::until(&client(&identity)?, HEALTHY_WITHIN, "the steady state", steady).await?;
        }
        Ok(identity)
    }

    /// Plays the drill as `identity`, until it ends or `inputs` is closed, and heals its faults.
    ///
    /// # Errors
    /// If it cannot be started. Later failures abort it, and are in the report.
    pub async fn play(
        &mut self,
        drill: Drill,
        identity: &Identity,
        inputs: &mut mpsc::Receiver<DrillInput>,
        mut show: impl FnMut(DrillProgress),
    ) -> Result<DrillReport, DrillError> {
        let client = client(identity)?;
        let lab = Lab::open(&self.setup.dir).ok();
        let key = self.setup.auto.then(|| ApprovalKey::of(identity)).transpose().map_err(failed)?;
        let reading = Duration::from_secs(if self.setup.auto { 0 } else { 4 });
        let scripted = lab.as_ref().filter(|_| self.setup.solo);
        let mut approver = scripted.map(|lab| ScriptedApprover::new(lab, reading)).transpose()?;
        let mut load = match &lab {
            Some(lab) => Some(BackgroundLoad::start(lab.target()).await?),
            None => None,
        };
        let lead = drill.first_fault().unwrap_or_default();
        let skipped = Span(if self.setup.auto { lead.0.saturating_sub(SCRIPT_LEAD.0) } else { 0 });
        let (id, title, runbook) = (drill.id.clone(), drill.title.clone(), drill.exercised());
        report(
            &client,
            DrillRequest::Start { drill: id, title, runbook, lasts: lead + drill.duration },
        )
        .await?;
        self.journal.started = true;
        self.journal.save()?;
        let view = measure::picture(&client).await?;
        // Dropping the set closes the incident's sessions.
        let mut staging = tokio::task::JoinSet::new();
        if let Some((incident, primary)) = drill.incident().zip(view.primary.clone()) {
            let lab = Lab::open(&self.setup.dir)?;
            staging.spawn(async move { lab.stage_anywhere(incident, primary.as_str()).await });
        }
        let mut remedied = None;
        let mut session = Session::new(drill, &identity.name, self.setup.auto, view);
        let started = Instant::now();
        let mut participant_left = false;
        while session.ending().is_none() {
            let view = measure::picture(&client).await.ok();
            let gap = load.as_mut().map(BackgroundLoad::longest_gap);
            let is_fresh = view.is_some();
            for effect in session.advance(Span::from(started.elapsed()) + skipped, view, gap) {
                if let Err(error) = self.carry_out(&client, &effect).await {
                    session.end(Ending::Aborted(format!("an inject failed: {error}")));
                    break;
                }
                if key.is_some() && matches!(effect, Effect::Inject(Fault::Cue(_), _)) {
                    session.end(Ending::Aborted("a script cannot carry out a cue".into()));
                }
            }
            if let Some(approver) = &mut approver {
                // The policy's own proposal waits until the participant has got that far.
                let step = session.run().and_then(|run| run.current.as_ref());
                let awaited = step.is_some_and(|step| step.awaits == Awaits::Approval);
                let request = session.view().approvals.request.as_ref();
                approver.consider(request.filter(|r| awaited || r.requested_by.is_some())).await;
            }
            if let Some(key) = key.as_ref().filter(|_| is_fresh && session.ending().is_none()) {
                self.play_script(&client, &mut session, identity, key, &mut remedied).await;
            }
            if let Some(Ok(Err(why))) = staging.try_join_next() {
                session.end(Ending::Aborted(format!("the incident was not staged: {why}")));
            }
            if faults::end_request(&self.setup.dir).exists() {
                session.end(Ending::Aborted("`quorate drill end` was run".into()));
            }
            show(session.progress());
            match tokio::time::timeout(POLL, inputs.recv()).await {
                Ok(Some(input)) => session.input(input),
                Ok(None) => {
                    participant_left = true;
                    session.end(Ending::Aborted("the runner was stopped".into()));
                }
                Err(_) => {}
            }
        }
        show(session.progress());
        if let Some(run) = session.run().filter(|run| run.current.is_some()) {
            let abort =
                RunbookRequest::Abort { run: run.run, reason: "the drill has ended".into() };
            // The run may have ended meanwhile.
            let _ = client.call(&CallRequest::Runbook(abort)).await;
        }
        let mut left = self.journal.heal(None);
        let view = if session.drill().incident().is_some() {
            // Only the participant ends such an incident.
            measure::picture(&client).await.ok().filter(|_| !participant_left)
        } else if participant_left && lab.is_some() && !self.setup.keep {
            // The lab is about to be removed, so there is nothing to wait for.
            None
        } else {
            restore(&client, &self.journal, &mut left).await
        };
        let writable = |view: &ClusterView| {
            matches!(view.engine_state(), ClusterState::Healthy | ClusterState::Degraded)
        };
        let load = match load {
            Some(load) => Some(load.stop(view.as_ref().is_some_and(writable)).await),
            None => None,
        };
        let mut result =
            session.finish(view.as_ref().unwrap_or(session.view()), Measured { load, left });
        if let Err(error) = report(&client, DrillRequest::End(Box::new(result.clone()))).await {
            result.left.push(format!("the result is not in the audit log: {error}"));
        }
        self.journal.ended = true;
        // Without this, `quorate drill end` only checks once more.
        let _ = self.journal.save();
        Ok(result)
    }

    /// Takes the next step of a scripted participant. `remedied` is the last remedy that it has applied.
    async fn play_script(
        &self,
        client: &Client,
        session: &mut Session,
        identity: &Identity,
        key: &ApprovalKey,
        remedied: &mut Option<Vec<String>>,
    ) {
        if let Some((.., answer)) = session.question() {
            session.input(DrillInput::Pick(answer + 1));
        } else if session.drill().incident().is_some() {
            if let Some(words) =
                random::remedy(session.view()).filter(|words| remedied.as_ref() != Some(words))
            {
                *remedied = self.command(words.iter().map(String::as_str)).await.then_some(words);
            }
        } else if let Some(request) = script::next(session, &identity.name, key) {
            // The next view shows whether it worked, and the debrief lists refusals.
            let _ = client.call(&request).await;
        }
    }

    /// Runs a command as the lab's operator, and returns whether it succeeded.
    async fn command(&self, words: impl Iterator<Item = &str>) -> bool {
        let mut command = tokio::process::Command::new(&self.setup.program);
        command.args(words).arg("--identity").arg(self.setup.dir.join("operator"));
        command.output().await.is_ok_and(|done| done.status.success())
    }

    async fn carry_out(&mut self, client: &Client, effect: &Effect) -> Result<(), DrillError> {
        match effect {
            Effect::Ready => report(client, DrillRequest::Ready).await,
            Effect::Inject(fault, node) => {
                let what = format!("{:.1000}", fault.describe(node.as_deref()));
                report(client, DrillRequest::Inject(what)).await?;
                Ok(self.journal.inject(fault, node.as_deref())?)
            }
        }
    }

    /// Stops the lab and removes the directory, unless it is to be kept.
    ///
    /// # Errors
    /// If a process survives, or the directory cannot be removed.
    pub fn close(self) -> Result<(), DrillError> {
        // `quorate drill end` may have removed the directory, and another drill taken its name.
        let is_managed = faults::is_locked_by(&self.setup.dir, &self.lock);
        if !is_managed || self.setup.keep && self.setup.dir.join("lab.json").exists() {
            return Ok(());
        }
        remove(&self.setup.dir)
    }
}

fn client(identity: &Identity) -> Result<Client, DrillError> {
    Client::of(identity).map_err(failed)
}

async fn report(client: &Client, request: DrillRequest) -> Result<(), DrillError> {
    match client.call(&CallRequest::Drill(request)).await {
        Ok(CallReply::Refused(refused)) => Err(DrillError::Refused(refused.why.into())),
        Err(denied) if denied.not_allowed => Err(DrillError::Refused(denied.to_string())),
        reply => reply.map(drop).map_err(failed),
    }
}

fn remove(dir: &Path) -> Result<(), DrillError> {
    match Lab::open(dir) {
        Ok(lab) => Ok(lab.down(false)?),
        Err(_) if !dir.exists() => Ok(()),
        Err(_) => {
            std::fs::remove_dir_all(dir).map_err(|e| failed(format!("{}: {e}", dir.display())))
        }
    }
}

/// Waits for the steady state, and adds to `left` why it does not return. Returns the last view.
async fn restore(
    client: &Client,
    journal: &Journal,
    left: &mut Vec<String>,
) -> Option<ClusterView> {
    let steady_state = Checker::stored_condition(&journal.steady_state);
    let is_steady = |view: &ClusterView| {
        let values = Evaluator::new(Variables::of(view, &Default::default(), None));
        steady_state.as_ref().is_some_and(|condition| condition.holds(&values) == Some(true))
    };
    let (started, mut moving) = (Instant::now(), Instant::now());
    loop {
        let view = measure::picture(client).await;
        let why = match &view {
            Ok(view) if is_steady(view) => return Some(view.clone()),
            Ok(view) if view.phase.owner == Owner::Operator => {
                format!(
                    "the cluster is {} and waits for an operator in `quorate console`: {}",
                    view.state.word(),
                    view.why
                )
            }
            Ok(view) => format!("the cluster is {}: {}", view.state.word(), view.why),
            Err(error) => format!("the state of the cluster is unknown: {error}"),
        };
        if view.as_ref().is_ok_and(|view| view.phase.owner != Owner::Operator) {
            moving = Instant::now();
        }
        if started.elapsed() > HEALTHY_WITHIN || moving.elapsed() > STUCK_FOR {
            left.extend(std::iter::once(why).chain(journal.cues()));
            return view.ok();
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Asks a living runner to end its drill, and waits until it has. Returns the directory's lock, or
/// `None` if the runner stays to show its debrief.
async fn take_over(dir: &Path) -> Result<Option<File>, DrillError> {
    let (started, mut running) = (Instant::now(), Instant::now());
    while dir.exists() && running.elapsed() < CLOSES_WITHIN {
        if let Ok(Some(lock)) = faults::lock(dir) {
            return Ok(Some(lock));
        }
        if Journal::open(dir).is_ok_and(|journal| !journal.ended) {
            File::create(faults::end_request(dir)).map_err(failed)?;
            running = Instant::now();
        }
        if started.elapsed() > 2 * HEALTHY_WITHIN {
            return Err(failed("the drill's runner does not respond; kill it and try again"));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(None)
}

/// Ends the drill in `dir`, whether or not its runner is alive, and removes its lab unless `keep`
/// is set. `identity` is needed for a drill on a cluster. Returns what is left.
///
/// # Errors
/// If there is no drill, or its lab cannot be removed.
pub async fn end(
    dir: &Path,
    keep: bool,
    identity: impl FnOnce() -> Result<Identity, String>,
) -> Result<Vec<String>, DrillError> {
    if !faults::is_drill(dir) {
        return Err(failed(format!("there is no drill in {}; name its --dir", dir.display())));
    }
    let _lock = take_over(dir).await?;
    if !faults::is_drill(dir) {
        return Ok(vec![]);
    }
    let mut journal = Journal::open(dir)?;
    let mut left = vec![];
    let lab = Lab::open(dir).ok();
    let stays = keep && lab.is_some();
    let on_cluster = lab.is_none() && journal.started;
    if stays || on_cluster {
        let identity = match &lab {
            Some(lab) => Identity::read(&lab.identity("operator")).map_err(failed)?,
            None => identity().map_err(failed)?,
        };
        let client = client(&identity)?;
        left = journal.heal(None);
        restore(&client, &journal, &mut left).await;
        if !std::mem::replace(&mut journal.ended, true) {
            // The plane may be gone too, or have ended the drill already.
            let _ = report(&client, DrillRequest::Abandon { left: left.clone() }).await;
        }
        journal.save()?;
    }
    if !stays {
        remove(dir)?;
    }
    Ok(left)
}
