//! What the live tests share. `Cluster` starts a lab and checks its `invariants` until the test ends.
//! The submodules add methods to it.

mod commands;
mod disks;
pub(crate) mod forecasts;
mod host;
pub(crate) mod invariants;
pub(crate) mod ledger;
mod load;
mod sql;
mod status;
mod terminal;

use std::path::Path;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use quorate_config::Identity;
use quorate_lab::ports::Block;
use quorate_lab::{Engine, Lab, Options, measure};
use quorate_wire::Client;

pub(crate) use self::disks::{FailingDisk, SmallDisk};
pub(crate) use self::host::{Killed, as_user, comes_true, edit, signal};
pub(crate) use self::load::Load;
pub(crate) use self::sql::programs;
pub(crate) use self::status::durability_warning;
pub(crate) use self::terminal::Terminal;

/// The nodes of every lab that the tests build.
pub(crate) const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// A lab that is torn down when the test ends, even if it fails.
pub(crate) struct Cluster {
    pub(crate) lab: Option<Lab>,
    pub(crate) directory: tempfile::TempDir,
    pub(crate) identity: Identity,
    pub(crate) client: Client,
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) invariants: Option<invariants::Invariants>,
}

/// A directory for a lab. It is in memory if there is room, because `fsync` makes most of a test's time.
pub(crate) fn scratch() -> tempfile::TempDir {
    const MEMORY: &str = "/dev/shm";
    let fits = rustix::fs::statvfs(MEMORY).is_ok_and(|found| {
        let runs_programs = !found.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC);
        runs_programs && found.f_bavail * found.f_frsize > 6 << 30
    });
    if fits { directory_in(MEMORY) } else { on_disk() }
}

/// A directory for a lab whose disk is the subject of the test.
pub(crate) fn on_disk() -> tempfile::TempDir {
    directory_in("/tmp")
}

fn directory_in(parent: &str) -> tempfile::TempDir {
    tempfile::Builder::new().prefix("qt-").tempdir_in(parent).unwrap()
}

/// Notes a second attempt at a setup, which `tests/run` prints at its end.
fn report_retry(why: &str) {
    use std::io::Write as _;
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("setup-retries");
    let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
    let first_line = why.lines().next().unwrap_or_default();
    writeln!(file, "{}: {first_line}", std::thread::current().name().unwrap_or("a test")).unwrap();
}

impl Cluster {
    pub(crate) fn start(options: Options) -> Self {
        Self::start_in(scratch, options)
    }

    /// Waits until the nodes are up, if the lab starts them and its plane. A timeout there is the only
    /// failure that gets a second attempt, because a later one may be a missing failover.
    pub(crate) fn start_in(directory: fn() -> tempfile::TempDir, options: Options) -> Self {
        let is_up = |view: &quorate_model::view::ClusterView| {
            let is_healthy = |node: &quorate_model::view::NodeView| {
                node.verdict == quorate_model::state::Verdict::Healthy
            };
            view.primary.is_some() && view.nodes.iter().all(is_healthy)
        };
        let first = Self::create(directory(), options.clone());
        if !(options.agents && options.plane) {
            return first;
        }
        let wait = measure::until(&first.client, Duration::from_secs(90), "the setup", is_up);
        let Err(timeout) = first.runtime.block_on(wait) else { return first };
        eprintln!("{timeout}\n{}", first.logs());
        report_retry(&timeout.to_string());
        drop(first);
        let second = Self::create(directory(), options.clone());
        second.until("the second setup", 90, is_up);
        second
    }

    pub(crate) fn create(directory: tempfile::TempDir, options: Options) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_quorate"));
        let lab = Lab::create(&directory.path().join("lab"), options, program, |_| {}).unwrap();
        let identity = Identity::read(&lab.identity("operator")).unwrap();
        let identity = lab.cluster().map_or(identity.clone(), |id| identity.for_cluster(id));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = runtime.block_on(async { Client::of(&identity).unwrap() });
        let mut ports = lab.postgres_ports().clone();
        ports.retain(|node, _| !lab.state.options.is_witness(node));
        // The invariants are checked against a real PostgreSQL that an agent runs.
        let engine = lab.state.options.engine;
        let is_checked = matches!(engine, Engine::Postgres | Engine::PostgresRedis);
        let invariants = is_checked
            .then(|| invariants::Invariants::watch(&identity, directory.path().join("lab"), ports));
        Self { lab: Some(lab), directory, identity, client, runtime, invariants }
    }
    pub(crate) fn lab(&mut self) -> &mut Lab {
        self.lab.as_mut().unwrap()
    }
    pub(crate) fn once(&mut self, event: measure::Event) -> quorate_lab::load::Report {
        let lab = self.lab.as_mut().unwrap();
        let report = self.runtime.block_on(measure::once(lab, &self.client, &self.identity, event));
        let report = report.unwrap_or_else(|e| panic!("{e}"));
        println!("{event:?}: {report:?}");
        report
    }
    pub(crate) fn until(
        &self,
        what: &str,
        seconds: u64,
        holds: impl Fn(&quorate_model::view::ClusterView) -> bool,
    ) -> quorate_model::view::ClusterView {
        let found = self.runtime.block_on(measure::until(
            &self.client,
            Duration::from_secs(seconds),
            what,
            holds,
        ));
        found.unwrap_or_else(|e| panic!("{e}"))
    }
    pub(crate) fn steady(&self) -> quorate_model::view::ClusterView {
        self.until("a healthy, steady cluster", 90, measure::is_steady)
    }
    /// Waits for a steady cluster with `node` as primary. Switches over if needed, because load on
    /// the machine may have caused a failover.
    pub(crate) fn steady_at(&self, node: &str) -> quorate_model::view::ClusterView {
        for _ in 0..3 {
            let view = self.steady();
            let holder = view.primary.as_ref().expect("a steady cluster has a primary");
            if holder.as_str() == node {
                return view;
            }
            // If the switchover is refused, the reason is in the logs.
            self.quorate(&["switchover", "--to", node, "--confirm", holder.as_str()]);
        }
        panic!("{node} did not become primary")
    }
    /// The last lines of the plane's and agents' logs, printed when a test fails.
    pub(crate) fn logs(&self) -> String {
        let lab = self.directory.path().join("lab");
        let mut text = String::new();
        for log in ["plane.log", "node-1/agent.log", "node-2/agent.log", "node-3/agent.log"] {
            let all = std::fs::read_to_string(lab.join(log)).unwrap_or_default();
            let tail: Vec<&str> = all.lines().rev().take(25).collect();
            text.push_str(&format!(
                "--- {log}\n{}\n",
                tail.into_iter().rev().collect::<Vec<_>>().join("\n")
            ));
        }
        text
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let broken = self.invariants.take().map_or(vec![], invariants::Invariants::broken);
        let memory = invariants::memory_of_servers(&self.directory.path().join("lab"));
        let failed = std::thread::panicking();
        let kept = failed && std::env::var_os("QUORATE_TEST_KEEP").is_some();
        if failed {
            eprintln!("{}", self.logs());
        }
        // A test may have started agents through another handle.
        if let Some(lab) = self.lab.take().map(|lab| Lab::open(lab.dir()).unwrap_or(lab))
            && let Err(error) = lab.down(kept)
        {
            eprintln!("could not stop the lab: {error}");
        }
        if kept {
            self.directory.disable_cleanup(true);
            eprintln!("lab directory kept: {}", self.directory.path().display());
        }
        if !failed {
            assert!(broken.is_empty(), "invariants violated: {broken:#?}");
            let left: Vec<_> =
                memory.intersection(&invariants::memory_segments()).copied().collect();
            assert!(left.is_empty(), "the stopped lab left shared memory behind: {left:?}");
        }
    }
}

/// The usual lab. Its lease outlasts a stall of a busy machine, so the primary changes only when the
/// test changes it. `QUORATE_TEST_POSTGRES` may name another directory of PostgreSQL programs.
pub(crate) fn quick() -> Options {
    let postgres = std::env::var_os("QUORATE_TEST_POSTGRES").map(Into::into);
    Options { stabilise_s: 1, lease_ms: 8_000, postgres, ..Options::default() }
}

/// The programs of one major version, which are downloaded once.
pub(crate) fn fetch_postgres(major: u32) -> std::path::PathBuf {
    let fetched =
        std::process::Command::new("tests/postgres").arg(major.to_string()).output().unwrap();
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    String::from_utf8(fetched.stdout).unwrap().trim().into()
}

/// The lab for tests that are about lease expiry.
pub(crate) fn short_lease() -> Options {
    Options { lease_ms: 2_000, ..quick() }
}

/// A port that stays free until this test uses it.
pub(crate) fn free_port() -> u16 {
    static OWN: LazyLock<Mutex<Block>> = LazyLock::new(|| Mutex::new(Block::reserve().unwrap()));
    OWN.lock().unwrap().take().unwrap()
}

/// Asserts that the primary changed, with no data loss and no split brain.
pub(crate) fn nothing_lost(report: &quorate_lab::load::Report) {
    assert_eq!(report.unverified, "", "{report:?}");
    assert_eq!(report.lost, 0, "acknowledged rows are missing: {report:?}");
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    assert!(report.by_node.len() >= 2, "the primary did not change: {report:?}");
}
