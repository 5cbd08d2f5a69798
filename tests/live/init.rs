//! Three plain servers become a healthy cluster through `quorate init` and the commands it prints.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate_lab::Options;
use quorate_lab::ports::Block;
use quorate_model::view::ClusterView;
use quorate_os::processes;

use crate::adopt::plain_with;
use crate::harness::{Cluster, NODES, comes_true, quick};

/// A shell in the lab's directory. Dropping it kills the services that were started from it.
pub(crate) struct Shell<'a>(pub(crate) &'a Path);

impl Shell<'_> {
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{line}: {text}");
        text
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        let path = format!("{}:{}", self.0.display(), std::env::var("PATH").unwrap());
        // A service in the background must not keep the pipes open.
        let line = if line.ends_with('&') { format!("exec >&- 2>&-; {line}") } else { line.into() };
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(self.0).env("PATH", path).stdin(Stdio::null());
        shell.output().unwrap()
    }
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        let program = self.0.join("quorate");
        let is_managed = |pid: &u32| {
            std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| exe == program)
                && processes::command_of(*pid).split(' ').nth(1) != Some("lab")
        };
        // An agent may restart its guard before it is killed itself.
        for _ in 0..2 {
            let all = processes::working_below(Path::new("/"), "quorate");
            for pid in all.into_iter().filter(is_managed) {
                processes::signal(pid, rustix::process::Signal::KILL);
            }
        }
        for pid in processes::working_below(self.0, "redis-server") {
            processes::signal(pid, rustix::process::Signal::KILL);
        }
    }
}

/// A cluster that `init` wrote, and whose services were started with the printed commands.
pub(crate) struct Installed<'a> {
    pub(crate) shell: &'a Shell<'a>,
    pub(crate) directory: &'a str,
    printed: String,
    _ports: Block,
}

impl<'a> Installed<'a> {
    pub(crate) fn start(shell: &'a Shell<'a>, directory: &'a str, arguments: &str) -> Self {
        let mut ports = Block::reserve().unwrap();
        let (plane, agents) = (ports.take().unwrap(), ports.take().unwrap());
        let printed = shell.ok(&format!("quorate init {arguments} --out {directory} --plane 127.0.0.1:{plane} --agent-port {agents}"));
        println!("{printed}");
        printed.lines().filter(|line| line.ends_with('&')).for_each(|line| _ = shell.run(line));
        Self { shell, directory, printed, _ports: ports }
    }

    pub(crate) fn command(&self, part: &str) -> &str {
        self.printed.lines().find(|line| line.contains(part)).unwrap()
    }

    pub(crate) fn as_owner(&self) -> &str {
        self.command("quorate adopt").split("quorate").next().unwrap()
    }

    pub(crate) fn run(&self, words: &str) -> Output {
        self.shell.run(&format!("QUORATE_IDENTITY={}/users/ann quorate {words}", self.directory))
    }

    /// Repeats a command until it succeeds.
    pub(crate) fn until(&self, words: &str) -> Vec<u8> {
        let mut last = self.run(words);
        assert_ne!(last.status.code(), Some(2), "{last:?}");
        comes_true(words, 180, || {
            last.status.success() || {
                let before = std::mem::replace(&mut last, self.run(words));
                if before.stderr != last.stderr {
                    print!("{}", String::from_utf8_lossy(&last.stderr));
                }
                false
            }
        });
        last.stdout
    }

    pub(crate) fn healthy(&self) -> ClusterView {
        self.until("status --check");
        serde_json::from_slice(&self.until("status")).unwrap()
    }

    pub(crate) fn primary_other_than(&self, former: &str) -> String {
        let primary = || self.healthy().primary.unwrap().to_string();
        comes_true("a failover", 90, || primary() != former);
        primary()
    }
}

#[test]
fn running_servers_are_adopted_without_a_handwritten_file() {
    let cluster = plain_with(Options { plane: false, ..quick() });
    let (lab, mut ports) = (cluster.directory.path().join("lab"), Block::reserve().unwrap());
    let shell = Shell(&lab);
    let nodes = NODES.map(|node| format!("--node {node}=127.0.0.1:{}", cluster.port(node)));
    let (plane, agents) = (ports.take().unwrap(), ports.take().unwrap());
    let init = |nodes: &[String]| {
        shell.run(&format!(
            "quorate init --cluster orders {} --user oncall --out \"it's here\" \
             --plane 127.0.0.1:{plane} --agent-port {agents}",
            nodes.join(" ")
        ))
    };
    let refused = init(&nodes[1..]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("node-2 is a standby"),
        "{refused:?}"
    );
    let printed = String::from_utf8(init(&nodes).stdout).unwrap();
    println!("{printed}");
    assert_eq!(init(&nodes).status.code(), Some(2), "a second run overwrites nothing");
    assert!(shell.run("quorate config check \"it's here\"").status.success());

    let commands = printed.lines().filter(|l| l.starts_with("  ") && l.contains("quorate "));
    let commands: Vec<&str> = commands.collect();
    let [services @ .., adopt, console] = &commands[..] else { panic!("{printed}") };
    assert_eq!(services.len(), 4);
    for service in services {
        shell.run(service);
    }
    let preflight = adopt.split(" --begin").next().unwrap();
    comes_true("the preflight check passes", 60, || shell.run(preflight).status.success());
    let adopted = shell.run(adopt);
    assert!(adopted.status.success(), "{adopted:?}");
    let status = console.replace("quorate console", "quorate status --check");
    comes_true("the cluster is healthy", 90, || shell.run(&status).status.success());
    cluster.ok("node-1", "insert into mine values (0)");
    assert_eq!(cluster.count("node-1", "mine"), 501);
}

#[test]
fn a_redis_cluster_is_set_up_restarted_and_joined_by_a_second_one() {
    let cluster =
        Cluster::start(Options { simulated: true, agents: false, plane: false, ..quick() });
    let (lab, mut ports) = (cluster.directory.path().join("lab"), Block::reserve().unwrap());
    let shell = Shell(&lab);
    let mut redis = |id: &str| {
        let nodes =
            [1, 2, 3].map(|n| format!("--node {id}{n}=127.0.0.1:{}", ports.take().unwrap()));
        let sentinels = [(); 3].map(|()| ports.take().unwrap());
        format!(
            "--engine redis --cluster {id} {} --sentinel-port {}",
            nodes.join(" "),
            sentinels[0]
        )
    };
    let managed_server = Installed::start(&shell, "ours", &format!("{} --user ann", redis("a")));
    managed_server.healthy();
    managed_server.until("node restart --all --confirm a1");
    managed_server.primary_other_than("a1");

    let add =
        format!("quorate init --add-to ours {} --agent-port {}", redis("b"), ports.take().unwrap());
    let printed = shell.ok(&add);
    let is_plane = |pid: &u32| processes::command_of(*pid).starts_with("quorate plane");
    let plane = processes::working_below(&lab, "quorate").into_iter().find(is_plane).unwrap();
    processes::signal(plane, rustix::process::Signal::TERM);
    comes_true("the plane has stopped", 30, || !quorate_os::runs(plane));
    printed.lines().filter(|line| line.starts_with("  (cd")).for_each(|line| _ = shell.ok(line));
    shell.run(managed_server.command("quorate plane"));
    managed_server.healthy();
    shell.ok(printed.lines().find(|line| line.starts_with("  cp")).unwrap());
    managed_server.until("reload --reason 'add b'");
    printed.lines().filter(|line| line.ends_with('&')).for_each(|line| _ = shell.run(line));
    managed_server.until("status --check --cluster b");
    managed_server.until("config apply quorate-b/shared --reason first");
    managed_server.until("reload --dry-run");
    assert!(
        String::from_utf8_lossy(&managed_server.until("audit --cluster a"))
            .contains("rolling restart")
    );
}
