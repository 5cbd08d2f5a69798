//! Three plain servers become a healthy cluster through `quorate init` and the commands it prints.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate::lab::Options;
use quorate::lab::ports::Block;
use quorate::os::processes;

use crate::adopt::plain_with;
use crate::fencing::comes_true;
use crate::{NODES, quick};

/// A shell in the lab's directory. Dropping it kills the services that were started from it.
struct Shell<'a>(&'a Path);

impl Shell<'_> {
    fn run(&self, line: &str) -> Output {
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
        let is_ours = |pid: &u32| {
            std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| exe == program)
                && processes::command_of(*pid).split(' ').nth(1) != Some("lab")
        };
        // An agent may restart its guard before it is killed itself.
        for _ in 0..2 {
            let all = processes::working_below(Path::new("/"), "quorate");
            for pid in all.into_iter().filter(is_ours) {
                processes::signal(pid, rustix::process::Signal::KILL);
            }
        }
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
