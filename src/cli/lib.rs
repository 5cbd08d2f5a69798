//! The command line, with one file for each subcommand or group of subcommands.
//!
//! `main` parses `Arguments` with clap and runs the `Command`. Most commands load an operator's
//! identity (`identity`), send a request to the control plane and print the reply as a table or as
//! JSON (`output`). With `--cluster FILE`, some use a simulated cluster instead (`files`).
//! `install`, `doctor`, `adopt`, `release` and `diverged-wal` work on the local host. Each command returns an
//! `Outcome`, which becomes the exit code.
//!
//! Doc comments on clap items are the `--help` text and the source of the man pages. No other crate
//! depends on this one, except the program.

mod adopt;
#[cfg(test)]
mod agreement_tests;
mod appearance;
mod approval_key;
mod approvals;
mod attach;
mod audit;
mod backup;
#[cfg(test)]
mod cause_tests;
mod clusters;
mod config;
mod console;
mod demo;
mod diverged_wal;
mod doctor;
mod drift;
mod drill;
mod enrol;
mod evacuate;
mod files;
mod help;
mod hold;
mod host;
mod identity;
mod incident;
mod init;
mod inspect;
mod install;
mod lab;
mod link;
mod logging;
mod manual;
#[cfg(test)]
mod manual_tests;
mod member;
mod messages;
mod node;
mod notify;
mod output;
mod period;
mod pki;
mod plan;
mod plan_output;
mod regions;
mod release;
mod reload;
mod remedy;
mod replay;
mod report;
mod resilience;
mod retire;
mod revisions;
mod rolling;
mod rollout;
mod runbook;
mod schedule;
mod settings;
mod sign;
mod simulate;
mod status;
mod store;
mod submission;
mod token;
mod upgrade;
mod why;
#[cfg(test)]
mod workload_tests;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_access::Verdict;
use quorate_os::errln;

/// Automatic failover for PostgreSQL and Redis, with a terminal console.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = quorate_wire::program(), after_help = EXIT_CODES, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(flatten)]
    alone: console::DemoArguments,
    #[command(subcommand)]
    command: Option<Command>,
}

const EXIT_CODES: &str = "\
Without a command, quorate starts a lab (a real PostgreSQL cluster in a
temporary directory) and opens the console on it.

Exit codes:
  0  success
  1  error
  2  usage error
  3  refused; the message names the failed check
  4  outcome unknown; check the cluster before you retry
  5  not completed: aborted, rolled back or failed verification
  6  degraded (status --check, link), or warnings (doctor)
  7  critical or unknown (status --check), or errors (doctor)";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the agent of a node.
    Agent {
        /// Path to the node's agent.yaml.
        #[arg(long)]
        config: PathBuf,
    },
    /// Run the control plane.
    Plane {
        /// Path to plane.yaml.
        #[arg(long)]
        config: PathBuf,
    },
    /// Run the guard of a node (started by the agent).
    #[command(hide = true)]
    Guard {
        #[arg(long)]
        state_dir: PathBuf,
    },
    /// Resume a paused PgBouncer if the agent cannot (started by the agent).
    #[command(hide = true)]
    PauseGuard,
    /// Fetch a WAL file from the archive (used as `restore_command`).
    #[command(hide = true)]
    WalFetch {
        #[arg(long)]
        state_dir: PathBuf,
        file: String,
        path: String,
        restart: Option<String>,
    },
    /// Move the tablespaces that a WAL file creates (used in the `restore_command` of a recovery).
    #[command(hide = true)]
    WalTablespaces {
        #[command(flatten)]
        redirection: quorate_postgres::backup::tablespaces::Redirection,
        file: PathBuf,
    },
    /// End the sessions that have opened a replaced file (used in `recovery_end_command`).
    #[command(hide = true)]
    UnloggedReaders,
    /// Run a simulated database (started by the agent).
    ///
    /// Its data directory is the current directory.
    #[command(hide = true)]
    SimDatabase {
        #[arg(long)]
        port: u16,
    },
    /// Open the interactive console.
    Console(console::Arguments),
    /// Open a read-only console on any PostgreSQL or other cluster.
    Attach(attach::Arguments),
    /// List, show or check console themes.
    Theme(appearance::Arguments),
    /// List, show or check console keymaps.
    Keymap(appearance::Arguments),
    /// Show the state of the cluster and its nodes.
    #[command(visible_alias = "list")]
    Status(status::Arguments),
    /// Plan a switchover or failover without executing it.
    ///
    /// Prints the target, checks, steps and data-loss assessment. The cluster does not change until
    /// you run `quorate execute`.
    Plan(plan::PlanArguments),
    /// Execute the pending plan and wait for the result.
    Execute(plan::ExecuteArguments),
    /// Discard the pending plan.
    Dismiss(plan::DismissArguments),
    /// Promote a standby in place of the primary.
    ///
    /// Creates a plan, asks for confirmation, executes the plan and waits for the result. The plan
    /// is a switchover if the primary is running, and a failover if it has failed.
    #[command(visible_alias = "failover")]
    Switchover(plan::SwitchoverArguments),
    /// Move a service's traffic to a new version in stages.
    Rollout(rollout::Arguments),
    /// Show or change PostgreSQL's settings on every node.
    Settings(settings::Arguments),
    /// Replicate tables between clusters, in one direction or both.
    Link(link::Arguments),
    /// Make, list or verify backups with pgBackRest.
    Backup(backup::Arguments),
    /// Replace the cluster with its state at an earlier time.
    ///
    /// Makes a plan that needs the emergency approval. A backup is recovered in a new directory while
    /// the old cluster still serves. Then every node is fenced, and a new cluster is bootstrapped. The
    /// old data is kept.
    Restore(backup::RestoreArguments),
    /// Upgrade PostgreSQL to a later major version.
    ///
    /// Checks every host, and makes one plan. The primary stops and runs `pg_upgrade --link`. The voters
    /// then commit, and the standbys are cloned beside their old data. After a failure before the commit,
    /// the cluster returns to the old version with nothing lost.
    Upgrade(upgrade::Arguments),
    /// List, check, start and follow runbooks.
    Runbook(runbook::Arguments),
    /// Show the plan awaiting approval and open break-glass reviews.
    Approvals(approvals::ListArguments),
    /// Approve the pending plan.
    ///
    /// Signs the plan with your approval key. This does not execute it.
    Approve(approvals::DecideArguments),
    /// Reject the pending plan.
    Reject(approvals::DecideArguments),
    /// Close the review of a break-glass execution.
    ///
    /// The reviewer must not be the operator who executed the plan.
    CloseReview(approvals::DecideArguments),
    /// Sign a plan or a configuration change, without sending the signature.
    ///
    /// Shows what is being signed on standard error, and prints the signature as JSON. Pass it to
    /// the HTTP API, or to `quorate reload --signature`. Whoever has a plan's signature can use it
    /// to approve or execute that plan in your name.
    Sign(sign::Arguments),
    /// Move many clusters out of a region.
    ///
    /// The clusters move in waves, each with its own plan. With --warm-standby they move one at a
    /// time, in the order given. The control plane carries out the waves, so the evacuation continues
    /// if this command or the plane is interrupted.
    Evacuate(evacuate::Arguments),
    /// Show each region's health, and whether to evacuate it.
    Regions(regions::Arguments),
    /// Show what happens if each node, site or region is lost.
    ///
    /// Says whether writes return automatically, how soon, and with what data loss. Exits 3 if that cannot be
    /// assessed now.
    Resilience(resilience::Arguments),
    /// Explain the cluster's state and recent decisions.
    ///
    /// Shows node health, policy checks, promotion candidates and recovery options, including why a
    /// failover did not happen.
    Why(why::WhyArguments),
    /// Write a new cluster's configuration, certificates and keys.
    ///
    /// Writes one directory for each node, the control plane and each user, and prints the commands
    /// that remain. On a terminal, it asks for what the flags leave out. Run it on a database host,
    /// as root or the server's owner, and it reads the paths from the running server. It never
    /// overwrites a file.
    Init(Box<init::Arguments>),
    /// Set up this host from the directories that `init` wrote.
    ///
    /// Run it as root, and on the primary's host last. It lists what it will change, and asks. It keeps a
    /// copy of each file that it edits, and is safe to run again. Exits 3 if it changed nothing, 5 if the
    /// cluster is not complete yet, 6 if steps are left to you, and 7 if `doctor` has errors.
    Install(install::Arguments),
    /// Take this host out of quorate's control.
    ///
    /// To leave quorate, run it with --prepare on the workstation, and then as root on each host. It
    /// releases the node, and restarts the server under its own unit. It lists what it will change, asks,
    /// and is safe to run again. Exits 6 if steps are left to you.
    Uninstall(install::uninstall::Arguments),
    /// Issue, renew, revoke and list certificates.
    Pki(pki::Arguments),
    /// Validate, compare, apply or roll back configuration files.
    Config(config::Arguments),
    /// Apply changed configuration files without a restart.
    ///
    /// The control plane and every agent reread their cluster, policy, allowlist and roles, the
    /// plane also its runbooks and notification channels. All files are validated first: if one has an
    /// error, nothing changes. The audit log gets the author, the reason and the diff.
    Reload(reload::Arguments),
    /// Show or test the notification channels.
    Notify(notify::Arguments),
    /// List the scheduled jobs, or run one now.
    Schedule(schedule::Arguments),
    /// Migrate, encrypt or inspect a control plane's stored data.
    ///
    /// Run it on the plane's host, as the plane's user.
    Store(store::Arguments),
    /// Check a node's host for configuration problems.
    ///
    /// Checks PostgreSQL settings, archiving, replication slots, disk space, clocks, certificates
    /// and services that start the server at boot. Run it on the host. It
    /// changes nothing. Exits 6 on warnings, 7 if a safety guarantee is broken.
    Doctor(doctor::Arguments),
    /// Put running PostgreSQL or Redis servers under quorate's control.
    ///
    /// Without --begin, only runs the preflight checks; do that on every host. With --begin, on the
    /// primary's host, starts the adoption, which restarts each server once.
    Adopt(adopt::Arguments),
    /// Remove a server from quorate's control without stopping it.
    ///
    /// Stops the node's agent and guard, and leaves the server running. First
    /// release as many standbys as leave the primary a quorum, then the primary, then the rest.
    /// Without --begin, only runs the preflight checks.
    Release(release::Arguments),
    /// List, inspect or delete saved diverged WAL.
    ///
    /// Before a rewind or a clone, the agent saves the WAL that would be erased. Run this command on
    /// the node's host.
    DivergedWal(diverged_wal::Arguments),
    /// Verify the cluster with a test write that is read back.
    Verify(why::VerifyArguments),
    /// Reset the failover cooldown, rate limit and crash-loop counters.
    ///
    /// This also ends the finding about logical slots that a role change has lost.
    ResetLimits(why::AcknowledgeArguments),
    /// Suspend automatic failover for a limited time.
    ///
    /// Use a hold during maintenance, such as work on the network or storage. Operators can still
    /// execute plans. `quorate resume` ends the hold early.
    #[command(visible_alias = "pause")]
    Hold(hold::Arguments),
    /// End a hold, so that automatic failover resumes.
    ///
    /// To bring back a stopped primary, use `quorate plan --resume`.
    Resume(hold::ResumeArguments),
    /// Replay a journal and check that the decisions are identical.
    Replay(replay::ReplayArguments),
    /// Replay a recorded incident under another policy.
    ///
    /// Compares the decisions under both policies and, if they differ, simulates the downtime and
    /// data loss under each.
    Backtest(replay::BacktestArguments),
    /// Add, remove, drain or restart nodes.
    ///
    /// Also has the two-operator recovery commands `override` and `accept-data`.
    Node(node::Arguments),
    /// Run a failure scenario on a simulated cluster.
    ///
    /// The simulator runs the production code on a virtual clock. It needs no running cluster.
    Simulate(simulate::Arguments),
    /// Show, export or verify the audit log.
    #[command(visible_alias = "history")]
    Audit(audit::Arguments),
    /// List, annotate, close and export incidents.
    Incident(incident::Arguments),
    /// Report availability, recovery times, readiness and access.
    Report(report::Arguments),
    /// Practise a failover on a throwaway cluster, for a score.
    Drill(drill::Arguments),
    /// Run a disposable cluster on this machine for tests.
    Lab(lab::Arguments),
    /// Create an approval key and print its entry for allowlist.yaml.
    ApprovalKey(approval_key::Arguments),
    /// Create a bearer token for the HTTP API.
    ///
    /// Prints the token on standard output, and its entry for allowlist.yaml on standard error. The
    /// entry holds only the token's hash.
    Token(token::Arguments),
    /// Write the man pages to a directory.
    Man(manual::ManArguments),
    /// Print a shell completion script.
    Completions(manual::CompletionsArguments),
}

/// The whole command line, for parsing, the help, the man pages and the completions.
fn definition() -> clap::Command {
    messages::with_option(Arguments::command(), "")
}

/// The result of a command, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Exit code 0: success.
    Done,
    /// Exit code 2: an argument is missing or wrong.
    Usage,
    /// Exit code 3: refused by a check, which the message names.
    Refused,
    /// Exit code 4: the change may or may not have happened. The message says what to check.
    Unknown,
    /// Exit code 5: aborted, rolled back, or failed verification.
    NotDone,
    /// Exit code 6: `status --check` found the cluster degraded, or `doctor` has warnings.
    Degraded,
    /// Exit code 7: `status --check` found it critical or unknown, or `doctor` has errors.
    Critical,
}

/// Like [`main`], with the commit that the binary was built from as part of its version.
pub fn main_of_commit(commit: &str) -> ExitCode {
    quorate_wire::set_commit(commit);
    main()
}

/// Parses the command line, runs the command and returns the exit code.
pub fn main() -> ExitCode {
    // Only the hook for panics. The one for errors reads all debug symbols if RUST_BACKTRACE is set, for a
    // backtrace that is never printed.
    color_eyre::config::HookBuilder::default().into_hooks().0.install();
    if let Some(help) = help::whole(&Vec::from_iter(std::env::args_os())) {
        output::line(help.trim_end());
        return ExitCode::SUCCESS;
    }
    let matches = help::command().get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|e| e.exit());
    messages::begin(&matches);
    if arguments.command.as_ref().is_some_and(Command::runs_on_server)
        && let Err(why) = quorate_os::require_linux("this command")
    {
        errln!("quorate: {why}; run it on the server");
        return ExitCode::from(1);
    }
    let is_service =
        matches!(arguments.command, Some(Command::Agent { .. } | Command::Plane { .. }));
    let result = dispatch(arguments);
    messages::finish();
    match result {
        Ok(Outcome::Done) => ExitCode::SUCCESS,
        Ok(Outcome::Usage) => ExitCode::from(2),
        Ok(Outcome::Refused) => ExitCode::from(3),
        Ok(Outcome::Unknown) => ExitCode::from(4),
        Ok(Outcome::NotDone) => ExitCode::from(5),
        Ok(Outcome::Degraded) => ExitCode::from(6),
        Ok(Outcome::Critical) => ExitCode::from(7),
        Err(error) => {
            let refused = match error.downcast_ref() {
                Some(quorate_client::history::ReadError::Call(refused)) => Some(refused),
                _ => error.downcast_ref::<quorate_wire::channel::Refused>(),
            };
            if let Some(refused) = refused.filter(|r| r.not_allowed) {
                errln!("quorate: refused (role): {refused}");
                return ExitCode::from(3);
            }
            let priority = if is_service && quorate_os::logs_to_journal() { "<3>" } else { "" };
            errln!("{priority}quorate: {}", output::lines(&format!("{error:#}")));
            ExitCode::from(1)
        }
    }
}

fn dispatch(arguments: Arguments) -> color_eyre::Result<Outcome> {
    match arguments.command {
        Some(Command::Agent { config }) => {
            logging::to_stderr();
            agent(&config)
        }
        Some(Command::Plane { config }) => {
            logging::to_stderr();
            plane(&config)
        }
        Some(Command::Guard { state_dir }) => {
            logging::to_stderr();
            let ended = quorate_fencing::guard::run(&state_dir);
            ended.map(|()| Outcome::Done).map_err(Into::into)
        }
        Some(Command::PauseGuard) => runtime().map_err(Into::into).and_then(|runtime| {
            let resumed = runtime.block_on(quorate_routing::pause_guard::run());
            resumed.map(|()| Outcome::Done).map_err(color_eyre::eyre::Error::msg)
        }),
        Some(Command::WalFetch { state_dir, file, path, restart }) => {
            let restart = restart.unwrap_or_default();
            let fetched = quorate_postgres::archive::fetch(&state_dir, &file, &path, &restart);
            Ok(if fetched { Outcome::Done } else { Outcome::NotDone })
        }
        Some(Command::WalTablespaces { redirection, file }) => {
            redirection.apply(&file).map(|()| Outcome::Done).map_err(Into::into)
        }
        Some(Command::UnloggedReaders) => std::env::current_dir()
            .and_then(|data_dir| quorate_postgres::unlogged::readers::end(&data_dir))
            .map(|()| Outcome::Done)
            .map_err(Into::into),
        Some(Command::SimDatabase { port }) => {
            quorate_adapter::sim::database::run(port).map(|()| Outcome::Done).map_err(Into::into)
        }
        Some(Command::Console(arguments)) => console::run(&arguments),
        Some(Command::Theme(arguments)) => appearance::themes(&arguments),
        Some(Command::Keymap(arguments)) => appearance::keymaps(&arguments),
        Some(Command::Status(arguments)) => status::run(&arguments),
        Some(Command::Plan(arguments)) => plan::plan(&arguments),
        Some(Command::Execute(arguments)) => plan::execute(&arguments),
        Some(Command::Dismiss(arguments)) => plan::dismiss(&arguments),
        Some(Command::Switchover(arguments)) => plan::switchover(&arguments),
        Some(Command::Rollout(arguments)) => rollout::run(&arguments),
        Some(Command::Settings(arguments)) => settings::run(&arguments),
        Some(Command::Link(arguments)) => link::run(&arguments),
        Some(Command::Backup(arguments)) => backup::run(&arguments),
        Some(Command::Restore(arguments)) => backup::restore(&arguments),
        Some(Command::Upgrade(arguments)) => upgrade::run(&arguments),
        Some(Command::Runbook(arguments)) => runbook::run(arguments),
        Some(Command::Approvals(arguments)) => approvals::list(&arguments),
        Some(Command::Approve(arguments)) => approvals::decide(&arguments, Verdict::Approve),
        Some(Command::Reject(arguments)) => approvals::decide(&arguments, Verdict::Reject),
        Some(Command::CloseReview(arguments)) => approvals::close_review(&arguments),
        Some(Command::Evacuate(arguments)) => evacuate::run(&arguments),
        Some(Command::Regions(arguments)) => regions::run(&arguments),
        Some(Command::Resilience(arguments)) => resilience::run(&arguments),
        Some(Command::Why(arguments)) => why::why(&arguments),
        Some(Command::Init(arguments)) => init::run(*arguments),
        Some(Command::Install(arguments)) => install::run(&arguments),
        Some(Command::Uninstall(arguments)) => install::uninstall::run(&arguments),
        Some(Command::Pki(arguments)) => pki::run(&arguments),
        Some(Command::Config(arguments)) => config::run(&arguments),
        Some(Command::Reload(arguments)) => reload::run(&arguments),
        Some(Command::Sign(arguments)) => sign::run(&arguments),
        Some(Command::Notify(arguments)) => notify::run(&arguments),
        Some(Command::Schedule(arguments)) => schedule::run(&arguments),
        Some(Command::Store(arguments)) => store::run(&arguments),
        Some(Command::Doctor(arguments)) => doctor::run(&arguments),
        Some(Command::Adopt(arguments)) => adopt::run(&arguments),
        Some(Command::Release(arguments)) => release::run(&arguments),
        Some(Command::ApprovalKey(arguments)) => approval_key::run(&arguments),
        Some(Command::Token(arguments)) => token::run(&arguments),
        Some(Command::Man(arguments)) => manual::man(&arguments),
        Some(Command::Completions(arguments)) => manual::completions(&arguments),
        Some(Command::DivergedWal(arguments)) => diverged_wal::run(&arguments),
        Some(Command::Verify(arguments)) => why::verify(&arguments),
        Some(Command::ResetLimits(arguments)) => why::acknowledge(&arguments),
        Some(Command::Hold(arguments)) => hold::run(&arguments),
        Some(Command::Resume(arguments)) => hold::resume(arguments),
        Some(Command::Replay(arguments)) => replay::replay(&arguments),
        Some(Command::Backtest(arguments)) => replay::backtest(&arguments),
        Some(Command::Node(arguments)) => node::run(&arguments),
        Some(Command::Simulate(arguments)) => simulate::run(&arguments),
        Some(Command::Audit(arguments)) => audit::run(&arguments),
        Some(Command::Incident(arguments)) => incident::run(arguments),
        Some(Command::Report(arguments)) => report::run(&arguments),
        Some(Command::Drill(arguments)) => drill::run(&arguments),
        Some(Command::Attach(arguments)) => attach::run(&arguments),
        Some(Command::Lab(arguments)) => lab::run(arguments),
        None => console::alone(&arguments.alone),
    }
}

impl Command {
    fn runs_on_server(&self) -> bool {
        use Command::{Adopt, Agent, Doctor, Guard, Install, Plane, Release};
        matches!(
            self,
            Agent { .. }
                | Plane { .. }
                | Guard { .. }
                | Doctor(_)
                | Adopt(_)
                | Install(_)
                | Release(_)
        )
    }
}

fn runtime() -> std::io::Result<quorate_os::tasks::Runtime> {
    quorate_os::threads::pool("worker", 2)
}

fn agent(config: &std::path::Path) -> color_eyre::Result<Outcome> {
    let path = quorate_config::whole(config);
    let config = quorate_config::AgentConfig::read(&path)?;
    // Fencing kills every process whose working directory is in the data directory, which would
    // include this process and its guard.
    std::env::set_current_dir("/")?;
    quorate_os::processes::reap_inherited();
    use quorate_agent::runtime::{StartError, run};
    // One thread runs the lease and the network, and another the database, so a hung data disk
    // cannot delay a vote and an idle node has no cross-thread wakeups.
    let runtime = quorate_os::threads::local_runtime()?;
    match runtime.block_on(run(config)) {
        // The systemd unit restarts the agent after any exit except this one.
        Err(StartError::Released(why)) => {
            errln!("quorate: refused (released): {why}");
            Ok(Outcome::Refused)
        }
        Err(StartError::Restart) => {
            use std::os::unix::process::CommandExt as _;
            // The file is gone if the package was upgraded meanwhile.
            let program = std::env::current_exe().ok().filter(|program| program.exists());
            let mut command =
                std::process::Command::new(program.unwrap_or("/proc/self/exe".into()));
            Err(command.args(["agent", "--config"]).arg(path).exec().into())
        }
        ended => Ok(ended.map(|()| Outcome::Done)?),
    }
}

fn plane(config: &std::path::Path) -> color_eyre::Result<Outcome> {
    let files = quorate_config::plane::PlaneFiles::read(config)?;
    let runtime = runtime()?;
    let ended = runtime.block_on(quorate_plane::supervisor::run(files));
    // A read of a hung disk must not keep the process from exiting.
    runtime.shutdown_background();
    ended?;
    Ok(Outcome::Done)
}
