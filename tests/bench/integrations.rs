//! The time from an event to its webhook, and a failover with and without a flood of the HTTP API.
//! Real processes and real PostgreSQL.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorate_config::Identity;
use quorate_lab::measure::{self, Event};
use quorate_lab::{Lab, Options};
use quorate_messages::CallRequest;
use quorate_model::reload::ReloadRequest;
use quorate_model::request::OperatorRequest;
use quorate_wire::Client;

const EVENTS: usize = 1_000;
const FAILOVERS: usize = 15;
/// The flood's connections. Half of them have a valid token.
const FLOODERS: usize = 8;

/// Reads one HTTP message, and returns its first line.
fn read_message(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length?]).ok()?;
    head.into_iter().next()
}

/// A webhook receiver that reports when each request arrived.
fn receiver() -> (String, mpsc::Receiver<Instant>) {
    let (listener, (arrived, arrivals)) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().map(BufReader::new) {
            let _ = read_message(&mut stream).map(|_| arrived.send(Instant::now()));
            let _ = stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n");
        }
    });
    (address, arrivals)
}

/// Sends requests as fast as they are answered, until `done`.
fn flood(address: &str, token: &str, done: &AtomicBool, sent: &AtomicU64) {
    let request = format!("GET /api/v1/status HTTP/1.1\r\nauthorization: Bearer {token}\r\n\r\n");
    while !done.load(Relaxed) {
        let mut stream = BufReader::new(TcpStream::connect(address).unwrap());
        while !done.load(Relaxed)
            && stream.get_mut().write_all(request.as_bytes()).is_ok()
            && read_message(&mut stream).is_some()
        {
            sent.fetch_add(1, Relaxed);
        }
    }
}

fn report(what: &str, mut millis: Vec<f64>) -> f64 {
    millis.sort_by(f64::total_cmp);
    let at = |percent: usize| millis[(millis.len() - 1) * percent / 100];
    let (median, p99, most) = (at(50), at(99), at(100));
    println!(
        "{what}: median {median:.1}, p99 {p99:.1}, at most {most:.1} ms ({} runs)",
        millis.len()
    );
    median
}

fn rounds(lab: &mut Lab, runtime: &tokio::runtime::Runtime) {
    let _entered = runtime.enter();
    let identity = Identity::read(&lab.identity("operator")).unwrap();
    let client = Client::new(&identity.plane, "plane", &identity.tls).unwrap();
    let call = |request| runtime.block_on(client.call(&request)).unwrap();
    let reset =
        || call(CallRequest::Operate(OperatorRequest::Acknowledge { reason: "benchmark".into() }));
    runtime
        .block_on(measure::until(&client, Duration::from_secs(90), "calm", measure::is_steady))
        .unwrap();

    let ((address, arrivals), hung) = (receiver(), TcpListener::bind("127.0.0.1:0").unwrap());
    let channel = |name, address| {
        format!("  - {{name: {name}, events: [audit], webhook: {{url: 'http://{address}'}}}}\n")
    };
    let channels =
        channel("hung", hung.local_addr().unwrap().to_string()) + &channel("hook", address);
    std::fs::write(lab.dir().join("plane/notifications.yaml"), format!("channels:\n{channels}"))
        .unwrap();
    call(CallRequest::Reload(ReloadRequest::by_signal()));
    while arrivals.recv_timeout(Duration::from_secs(1)).is_ok() {}
    let event = |_| {
        let asked = Instant::now();
        reset();
        arrivals.recv().unwrap().duration_since(asked).as_secs_f64() * 1e3
    };
    report(
        "from a request to its webhook, beside a hung channel",
        (0..EVENTS).map(event).collect(),
    );

    let api = lab.plane_api_address(false).unwrap();
    let token = std::fs::read_to_string(lab.dir().join("service/token")).unwrap();
    let (mut outages, sent, mut flooded) = ([vec![], vec![]], AtomicU64::new(0), Duration::ZERO);
    for floods in [false, true].repeat(FAILOVERS) {
        reset();
        let (done, began) = (AtomicBool::new(!floods), Instant::now());
        let result = std::thread::scope(|scope| {
            for token in [token.as_str(), "wrong"].repeat(FLOODERS / 2) {
                scope.spawn(|| {
                    // A real flood comes from another host, and takes no processor time here.
                    let _ = rustix::process::nice(19);
                    flood(&api, token, &done, &sent);
                });
            }
            let result = runtime.block_on(measure::once(lab, &client, &identity, Event::Kill));
            done.store(true, Relaxed);
            result.unwrap()
        });
        assert_eq!((result.lost, result.overlaps), (0, 0));
        outages[usize::from(floods)].push(result.longest_outage_ms);
        flooded += began.elapsed() * u32::from(floods);
    }
    let [quiet, busy] = outages;
    let ratio = report("outage during a flood", busy) / report("outage", quiet);
    println!(
        "ratio {ratio:.2}, at {:.0} requests a second",
        sent.into_inner() as f64 / flooded.as_secs_f64()
    );
}

fn main() {
    let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
    let (options, program) =
        (Options { stabilise_s: 1, ..Options::default() }, env!("CARGO_BIN_EXE_quorate"));
    let mut lab =
        Lab::create(&directory.path().join("lab"), options, Path::new(program), |_| {}).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let result =
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| rounds(&mut lab, &runtime)));
    lab.down(false).unwrap();
    result.unwrap();
}
