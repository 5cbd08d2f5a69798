//! Measures the console against a live plane in a pseudo-terminal: startup time, key latency, exit
//! time, and resource use when idle and busy. `cargo bench --bench console`. With `-- on-call`, only the
//! cost of an open Activity tab, and how soon a simulation plays. With `-- attach`, only `quorate attach postgres`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a benchmark that fails has no result")]

#[path = "crowd.rs"]
mod crowd;
#[path = "../terminal/pty.rs"]
#[allow(dead_code, reason = "the terminal tests use the rest")]
mod pty;

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_lab::background_load::BackgroundLoad;
use quorate_lab::{Lab, Options};

use pty::Pty;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// The process's voluntary context switches, CPU time in seconds, and resident memory in KiB.
fn spent(pid: u32) -> (u64, f64, u64) {
    let number = |text: &str, name: &str| -> u64 {
        let line = text.lines().find(|l| l.starts_with(name)).unwrap_or_default();
        line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).unwrap_or(0)
    };
    let (mut woken, mut nanoseconds) = (0, 0.0);
    for task in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten() {
        let read = |name| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
        woken += number(&read("status"), "voluntary_ctxt_switches");
        nanoseconds += read("schedstat").split(' ').next().unwrap().parse().unwrap_or(0.0);
    }
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    (woken, nanoseconds / 1e9, number(&status, "VmRSS"))
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let [p50, p99] = [50, 99].map(|of| times[(times.len() - 1) * of / 100].as_secs_f64() * 1e3);
    println!("{what}: p50 {p50:.2} ms, p99 {p99:.2} ms");
}

/// Measures resource use without keyboard input.
fn untouched(what: &str, terminal: &Pty) {
    let seconds = std::env::var("SECONDS_IDLE").ok().and_then(|s| s.parse().ok()).unwrap_or(30);
    // Exclude the first frames.
    std::thread::sleep(Duration::from_secs(2));
    let (before, bytes) = (spent(terminal.pid()), terminal.bytes());
    std::thread::sleep(Duration::from_secs(seconds));
    let (after, now) = (spent(terminal.pid()), terminal.bytes());
    let per = |difference: f64| difference / seconds as f64;
    println!(
        "{what}: {:.0} bytes/s, {:.1} wake-ups/s, {:.2} % of a core, {:.1} MiB",
        per((now - bytes) as f64),
        per(after.0.saturating_sub(before.0) as f64),
        per(after.1 - before.1) * 100.0,
        after.2 as f64 / 1024.0
    );
}

/// Measures the time from a key press to the first byte of its frame, which is sent in one write.
/// The keys move between two rows, then between two screens.
fn keys(what: &str, terminal: &mut Pty) {
    for (kind, keys) in [("a row", ["j", "k"]), ("a screen", ["6", "2"])] {
        let times = keys.iter().cycle().take(200).map(|key| {
            // Let the whole frame arrive before the next key. A user types no faster than this.
            std::thread::sleep(Duration::from_millis(23));
            let (drawn, pressed) = (terminal.bytes(), Instant::now());
            terminal.write(key);
            terminal.more_than(drawn);
            pressed.elapsed()
        });
        print_times(&format!("{what}, key to paint of {kind}"), times.collect());
    }
}

/// The share of a core that a node's server and agent take in a minute. The server's is that of the
/// backends that have ended, because each reading has a connection of its own.
fn node_load(dir: &Path) -> [f64; 2] {
    let read = |path| std::fs::read_to_string(dir.join(path)).unwrap();
    let stat = |pid: u64| -> Vec<u64> {
        read(format!("/proc/{pid}/stat"))
            .split(' ')
            .map(|field| field.parse().unwrap_or(0))
            .collect()
    };
    let server = read("node-1/data/postmaster.pid".into()).lines().next().unwrap().parse().unwrap();
    let ticks = || {
        [&stat(server)[13..17], &stat(stat(server)[3])[13..15]].map(|own| own.iter().sum::<u64>())
    };
    let before = ticks();
    std::thread::sleep(Duration::from_secs(60));
    [0, 1].map(|i| (ticks()[i] - before[i]) as f64 / 60.0)
}

/// `quorate attach postgres` on the lab's servers, beside one query with psql.
fn attached(lab: &Lab, home: &Path) {
    let ports = lab.postgres_ports();
    let hosts = Vec::from_iter(ports.values().map(|port| format!("127.0.0.1:{port}")));
    let url = format!("postgres://postgres@{}?application_name=attached", hosts.join(","));
    let backend = || {
        let own = "SELECT pid FROM pg_stat_activity WHERE application_name = 'attached' AND pid <> pg_backend_pid()";
        let found = std::process::Command::new("psql").args([&url, "-XAtc", own]).output();
        String::from_utf8(found.unwrap().stdout).unwrap()
    };
    let open = || {
        let terminal = Pty::start((120, 40), home, PROGRAM, &["attach", "postgres", &url]);
        terminal.wait("is open for writes");
        terminal
    };
    let (mut own, mut psql) = (vec![], vec![]);
    for _ in 0..10 {
        let began = Instant::now();
        let _terminal = open();
        own.push(began.elapsed());
        let began = Instant::now();
        backend();
        psql.push(began.elapsed());
    }
    print_times("attach postgres to its first screen", own);
    print_times("one query with psql", psql);
    let _terminal = open();
    let pid = backend().trim().parse().unwrap();
    let before = spent(pid).1;
    std::thread::sleep(Duration::from_secs(30));
    println!("its backend on the primary: {:.2} % of a core", (spent(pid).1 - before) / 0.3);
}

fn on_call(lab: &Lab, mut terminal: Pty) {
    terminal.wait("● HEALTHY");
    terminal.write("x");
    let starts = (0..10).map(|_| {
        terminal.wait("WHAT IF");
        terminal.enter();
        let pressed = Instant::now();
        terminal.wait("playing");
        let took = pressed.elapsed();
        terminal.write("\x1b");
        terminal.until("the list", |screen| !screen.contains("playing"));
        took
    });
    print_times("Enter to a playing simulation", starts.collect());
    let server = format!("host=127.0.0.1 port={} user=postgres", lab.postgres_ports()["node-1"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let connect =
        |()| runtime.block_on(tokio_postgres::connect(&server, tokio_postgres::NoTls)).unwrap();
    let _sessions = [(); 50].map(connect);
    terminal.write("2");
    let closed = node_load(lab.dir());
    terminal.write(":activity node-1");
    terminal.wait(":activity node-1");
    terminal.enter();
    terminal.wait("idle");
    let open = node_load(lab.dir());
    println!(
        "% of a core for [server, agent] with 50 sessions: {closed:.2?}; with Activity open: {open:.2?}"
    );
}

fn main() {
    if std::env::args().any(|a| a == "--list") {
        return;
    }
    let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
    let home = tempfile::tempdir().unwrap();
    let dir = directory.path().join("lab");
    let lab = Lab::create(&dir, Options::default(), Path::new(PROGRAM), |_| {}).unwrap();
    let identity = lab.identity("operator").display().to_string();
    let console = ["console", "--identity", &identity];
    if std::env::args().any(|a| a == "on-call") {
        on_call(&lab, Pty::start((200, 60), home.path(), PROGRAM, &console));
        return lab.down(false).unwrap();
    }
    if std::env::args().any(|a| a == "attach") {
        Pty::start((200, 60), home.path(), PROGRAM, &console).wait("● HEALTHY");
        attached(&lab, home.path());
        return lab.down(false).unwrap();
    }
    let sizes = [("80x24", (80, 24)), ("200x60", (200, 60))];
    let echo = ["-c", "stty raw -echo; exec cat"];
    keys("this machine: cat", &mut Pty::start((80, 24), home.path(), "sh", &echo));
    // In its first minute a lab's forecast arrives, and seconds are counted.
    let early = Pty::start((200, 60), home.path(), PROGRAM, &console);
    early.wait("● HEALTHY");
    untouched("200x60, new lab", &early);
    drop(early);
    for (name, size) in sizes {
        let mut terminal = Pty::start(size, home.path(), PROGRAM, &console);
        terminal.wait("● HEALTHY");
        untouched(&format!("{name}, idle"), &terminal);
        keys(&format!("{name}, idle"), &mut terminal);
        terminal.write("\x03");
        terminal.left();
    }
    let writer = tokio::runtime::Runtime::new().unwrap();
    let load = writer.block_on(BackgroundLoad::start(lab.target())).unwrap();
    for (name, size) in sizes {
        let mut terminal = Pty::start(size, home.path(), PROGRAM, &console);
        terminal.wait("● HEALTHY");
        untouched(&format!("{name}, under writes"), &terminal);
        keys(&format!("{name}, under writes"), &mut terminal);
    }
    println!("{} writes were acknowledged", writer.block_on(load.stop(true)).acknowledged);
    // A plane normally has its own host, so here it runs at a lower priority.
    let mut plane = tokio::runtime::Builder::new_multi_thread();
    plane.enable_all().on_thread_start(|| _ = rustix::process::nice(19));
    let plane = plane.build().unwrap();
    let last = plane.block_on(crowd::sample_view(&lab));
    lab.down(true).unwrap();
    for (name, size) in sizes {
        let visits = (0..100).map(|_| {
            let begun = Instant::now();
            let mut terminal = Pty::start(size, home.path(), PROGRAM, &console);
            terminal.wait("WRITE PATH");
            let (shown, pressed) = (begun.elapsed(), Instant::now());
            terminal.write("q");
            terminal.left();
            (shown, pressed.elapsed())
        });
        let (comes, goes) = visits.unzip();
        print_times(&format!("{name}, no server, start to the last known view"), comes);
        print_times(&format!("{name}, q"), goes);
    }
    plane.block_on(crowd::serve(&dir, last, 200));
    for (name, size) in sizes {
        let over_ssh = [&["SSH_CONNECTION=far", PROGRAM], &console[..]].concat();
        let mut terminal = Pty::start(size, home.path(), "env", &over_ssh);
        terminal.wait("node-4");
        untouched(&format!("{name}, 200 busy nodes over SSH"), &terminal);
        keys(&format!("{name}, 200 busy nodes"), &mut terminal);
    }
}
