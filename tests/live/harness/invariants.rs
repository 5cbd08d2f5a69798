//! Invariants checked in every live test. *Stopped*, *fenced* and *healthy* (for the cluster and
//! each node) are compared with processes and control files, without connecting to a database;
//! *none (proved)* and *CRITICAL* with the writes of an independent client (`ledger`); the
//! data-loss forecast with the other nodes' WAL (`forecasts`). No node may report an older copy
//! unless the test made one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_config::Identity;
use quorate_lab::measure;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::loss::FenceRung;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{DataFault, Digest, NodeId};
use quorate_wire::Client;

use crate::harness::forecasts::Foreseen;
use crate::harness::ledger::Ledger;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest that a request or a report may take on a busy machine.
const SLACK: Duration = Duration::from_secs(1);
/// The kernel reports a process's start time in hundredths of a second since boot (`proc(5)`), and
/// the boot time in whole seconds.
const USER_HZ: u64 = 100;
const CLOCKS: Duration = Duration::from_secs(2);
/// How long "healthy" may be shown for a cluster without a primary, or a node without a server.
const HEALTHY_MAX: Duration = Duration::from_secs(5);

/// Checks the invariants in a background thread until it is stopped.
pub struct Invariants {
    end: Arc<AtomicBool>,
    quiet: Arc<AtomicBool>,
    copied: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<Vec<String>>,
}

impl Invariants {
    /// Starts checking the lab in that directory.
    pub fn watch(identity: &Identity, lab: PathBuf, ports: BTreeMap<String, u16>) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let quiet = Arc::new(AtomicBool::new(false));
        let copied = Arc::new(AtomicBool::new(false));
        let (ended, silent) = (end.clone(), quiet.clone());
        let copies = copied.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        // A test may move the identity's files before the thread has started.
        let client = runtime.block_on(async { Client::of(identity).unwrap() });
        let thread = std::thread::spawn(move || {
            runtime.block_on(async move {
                let (mut eyes, mut ledger) = (Eyes::default(), Ledger::new(ports.clone()));
                let mut foreseen = Foreseen::new(ports);
                while !ended.load(Ordering::Relaxed) {
                    let asked = measure::picture(&client);
                    if let Ok(Ok(view)) = tokio::time::timeout(SLACK, asked).await {
                        let open = eyes.compare(&lab, &view);
                        if !copies.load(Ordering::Relaxed) {
                            eyes.compare_ages(&view);
                        }
                        ledger.listen(&view, open);
                        if let Some(wrong) = foreseen.compare(&view, ledger.last()).await {
                            eyes.note(wrong);
                        }
                        if !silent.load(Ordering::Relaxed) {
                            ledger.write(&view);
                        }
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                // If the plane is down at the end of a test, the audit log is skipped.
                let audit = CallRequest::Audit { first: 1, limit: 10_000 };
                if let Ok(Ok(CallReply::Audit { records, .. })) =
                    tokio::time::timeout(SLACK, client.call(&audit)).await
                {
                    ledger.read(&records);
                }
                eyes.broken.extend(ledger.broken().await);
                eyes.broken
            })
        });
        Self { end, quiet, copied, thread }
    }

    /// Pauses the client, for tests that need idle WAL. Writes acknowledged so far are still
    /// checked against the data-loss assessments.
    pub fn client_is_silent(&self) {
        self.quiet.store(true, Ordering::Relaxed);
    }

    /// Resumes the client.
    pub fn client_goes_on(&self) {
        self.quiet.store(false, Ordering::Relaxed);
    }

    /// The test copies a node's data, and may put it back later.
    pub fn data_is_copied(&self) {
        self.copied.store(true, Ordering::Relaxed);
    }

    /// Stops checking and returns the violations.
    pub fn broken(self) -> Vec<String> {
        self.end.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_else(|_| vec!["the invariants were not checked".into()])
    }
}

#[derive(Default)]
struct Eyes {
    /// Since when the cluster is shown healthy although no database is open for writing.
    writerless: Option<Instant>,
    /// Since when each node is shown healthy although it has no server.
    serverless: BTreeMap<NodeId, Instant>,
    /// The server that was open for writing last, of each node.
    writers: BTreeMap<NodeId, (u32, SystemTime)>,
    /// Role changes whose fence was seen, and the server that each reports as stopped.
    fenced: BTreeMap<Digest, Option<(NodeId, u32)>>,
    broken: Vec<String>,
}

impl Eyes {
    /// Checks the view against the host; returns how many servers are open for writing.
    fn compare(&mut self, lab: &Path, view: &ClusterView) -> usize {
        self.note_fence(view);
        let (mut open, mut serverless) = (0, BTreeMap::new());
        for node in &view.nodes {
            let data = data_dir(&lab.join(node.node.as_str()));
            let runs = postmaster(&data);
            if let Some(server) = runs
                && in_production(&data)
            {
                open += 1;
                // A starting server has not yet updated the control file that its predecessor left.
                let it_says = |r: &NodeReport| {
                    r.pids.postmaster == Some(server.0)
                        && r.resource.state == ResourceState::Primary
                };
                if node.report.as_ref().is_some_and(it_says) {
                    self.writers.insert(node.node.clone(), server);
                }
            }
            if runs.is_none() && node.verdict == Verdict::Healthy && node.declared != Role::Witness
            {
                let since = self.serverless.get(&node.node).copied();
                serverless.insert(node.node.clone(), since.unwrap_or_else(Instant::now));
            }
            self.compare_stopped(node, runs);
        }
        self.serverless = serverless;
        for (node, since) in self.serverless.clone() {
            if since.elapsed() > HEALTHY_MAX {
                self.note(format!("{node} is shown healthy, but has no server"));
            }
        }
        if open > 0 || view.state != ClusterState::Healthy {
            self.writerless = None;
        } else if self.writerless.get_or_insert_with(Instant::now).elapsed() > HEALTHY_MAX {
            self.note("the cluster is shown healthy, but no database is open for writing".into());
        }
        open
    }

    fn compare_ages(&mut self, view: &ClusterView) {
        for node in &view.nodes {
            let fault = node.report.as_ref().and_then(|r| r.data_fault.as_ref());
            if let Some(fault @ DataFault::Below { .. }) = fault {
                self.note(format!("{}: {fault}, but the test restored no copy", node.node));
            }
        }
    }

    fn compare_stopped(&mut self, node: &NodeView, runs: Option<(u32, SystemTime)>) {
        // A server whose directory was renamed or removed can no longer be found by path.
        let writer = self.writers.get(&node.node).copied();
        let writer = writer.filter(|(pid, since)| started(*pid) == Some(*since));
        let (Some(report), Some((pid, since))) = (&node.report, writer.or(runs)) else { return };
        if self.fenced.values().flatten().any(|(n, old)| (n, *old) == (&node.node, pid)) {
            self.note(format!(
                "a role change reports {} as fenced and stopped, but its process {pid} is running",
                node.node
            ));
        }
        let ResourceState::Stopped(evidence) = &report.resource.state else { return };
        let output = UNIX_EPOCH + Duration::from_millis(evidence.at.0.unsigned_abs());
        if evidence.how != "empty" && since + CLOCKS < output {
            self.note(format!(
                "{} reported stopped ({}) at {}, but its older process {pid} is still running",
                node.node,
                evidence.how,
                evidence.at.rfc3339()
            ));
        }
    }

    /// Records which server a role change reports as stopped: the last one seen writing on that
    /// node.
    fn note_fence(&mut self, view: &ClusterView) {
        let Some(run) = view.run.as_ref().filter(|r| r.fence == Some(FenceRung::Stopped)) else {
            return;
        };
        let Some(from) = run.body.from.as_ref().map(|m| &m.node) else { return };
        let same = *from == run.body.to.node;
        let writer = self.writers.get(from).filter(|_| !same).map(|(pid, _)| (from.clone(), *pid));
        self.fenced.entry(run.plan.clone()).or_insert(writer);
    }

    fn note(&mut self, what: String) {
        if !self.broken.contains(&what) {
            self.broken.push(what);
        }
    }
}

/// The data directory named in the node's agent.yaml.
fn data_dir(node: &Path) -> PathBuf {
    let text = std::fs::read_to_string(node.join("agent.yaml")).unwrap_or_default();
    let named = text.lines().find_map(|line| line.trim().strip_prefix("data_dir: "));
    node.join(named.unwrap_or("data"))
}

/// The pid and start time of the server in that directory.
fn postmaster(data: &Path) -> Option<(u32, SystemTime)> {
    let file = std::fs::read_to_string(data.join("postmaster.pid")).ok()?;
    let pid: u32 = file.lines().next()?.parse().ok()?;
    let command = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let directory = data.as_os_str().as_encoded_bytes();
    if !command.split(|b| *b == 0).any(|argument| argument == directory) {
        return None;
    }
    Some((pid, started(pid)?))
}

/// The start time of that process.
fn started(pid: u32) -> Option<SystemTime> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let after: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: u64 = after.get(19)?.parse().ok()?;
    let booted: u64 = std::fs::read_to_string("/proc/stat")
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?
        .trim()
        .parse()
        .ok()?;
    let since = UNIX_EPOCH + Duration::from_secs(booted + ticks / USER_HZ);
    (*after.first()? != "Z").then_some(since)
}

/// `DBState` of the control file (`pg_control.h`).
fn in_production(data: &Path) -> bool {
    let control = std::fs::read(data.join("global/pg_control")).unwrap_or_default();
    control.get(16..20).is_some_and(|state| state == 6_i32.to_ne_bytes())
}

/// System V shared memory of the servers that run in this lab, as their pid files name it (line 7).
pub fn memory_of_servers(lab: &Path) -> BTreeSet<u64> {
    let of = |node: &str| {
        let data = lab.join(node).join("data");
        postmaster(&data)?;
        let text = std::fs::read_to_string(data.join("postmaster.pid")).ok()?;
        text.lines().nth(6)?.split_whitespace().nth(1)?.parse().ok()
    };
    crate::harness::NODES.iter().filter_map(|node| of(node)).collect()
}

/// All System V shared memory segments on this host (`proc(5)`).
pub fn memory_segments() -> BTreeSet<u64> {
    let table = std::fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
    let id = |line: &str| line.split_whitespace().nth(1)?.parse().ok();
    table.lines().skip(1).filter_map(id).collect()
}
