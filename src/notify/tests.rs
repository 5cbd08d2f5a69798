//! Configuration, payloads, retries, and deliveries to receivers on loopback.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorate_config::notifications::ErrorBudget;
use quorate_model::notification::{ChannelState, Condition, EventKind};
use quorate_model::{Span, WallTime, rules};
use quorate_store::{Batch, Sqlite, Store as _};
use serde_json::Value;

use super::event::Event;
use super::progress::Failure;
use super::testing::channels;
use super::*;

#[test]
fn a_mistake_in_a_channel_is_reported_with_its_line() {
    let mail = "from: a@b.c, to: [d@e.f], username: u, password_from: {env: P}";
    for (entry, words) in [
        ("{name: a}", "exactly one of webhook"),
        ("{name: ok, slack: {url_from: {env: U}}}", "listed twice"),
        ("{name: a, slack: {url_from: 'https://h/s3cret'}}", ""),
        ("{name: a, slack: {url_from: {env: U, file: f}}}", "exactly one of file"),
        ("{name: a, webhook: {url: 'https://u:s3cret@h'}}", "use url_from"),
        ("{name: a, webhook: {url: 'file:///etc/passwd'}}", "https://"),
        ("{name: a, events: [incidnet], syslog: {server: 'h:1'}}", "incident"),
        (
            "{name: a, events: [audit], min_severity: critical, syslog: {server: 'h:1'}}",
            "every record",
        ),
        (
            "{name: a, events: [failover_started], pagerduty: {routing_key_from: {env: K}}}",
            "add incident",
        ),
        ("{name: a, syslog: {server: h}}", "host:port"),
        (&format!("{{name: a, mail: {{server: 'h:25', tls: none, {mail}}}}}"), "needs TLS"),
    ] {
        let error = channels(Path::new(""), &["{name: ok, syslog: {server: '[::1]:514'}}", entry]);
        let error = error.unwrap_err();
        assert!(error.contains("yaml:3:") && error.contains(words), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[test]
fn a_signature_matches_the_example_of_the_standard_webhooks_libraries() {
    let (key, id) = ("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek");
    let signature = payload::signature(key, id, 1_614_265_330, r#"{"test": 2432232314}"#);
    assert_eq!(signature.unwrap(), "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
}

#[test]
fn users_text_stays_text_and_within_each_limit() {
    let text = format!("<!channel> @here [a](b) =?x?\r\nBcc: x\n<1>1 {}", "é".repeat(5_000));
    let event = Event::new(&"c".into(), WallTime(0), "eve", &text);
    let slack = payload::slack(&event)["text"].as_str().unwrap().to_owned();
    assert!(["<", ">", "@here", "]("].iter().all(|markup| !slack.contains(markup)), "{slack}");
    assert!(slack.chars().count() <= 4_000);
    let page = payload::pagerduty(&event, "key");
    assert!(page["payload"]["summary"].as_str().unwrap().len() <= 1_024);
    let (subject, line) = (payload::mail(&event).0, payload::syslog(&event, 16, "h"));
    assert!(!subject.contains(['\r', '\n']) && !subject.contains("=?") && !line.contains('\n'));
    assert!(
        line.starts_with("<134>1 1970-01-01T00:00:00.000Z h quorate - test - [INFO] c: "),
        "{line}"
    );
}

#[test]
fn retries_back_off_until_the_breaker_opens_and_only_a_rejected_event_is_skipped() {
    let channel = &channels(Path::new(""), &["{name: a, syslog: {server: 'h:1'}}"]).unwrap()[0];
    let mut progress = Progress::at(0);
    let mut delays = |failure: &Failure, count| -> Vec<Option<u64>> {
        let fail = |_| progress.failed((1, "incident"), failure, WallTime(0)).map(Span::as_millis);
        (0..count).map(fail).collect()
    };
    let down = Failure::from("down".to_owned());
    assert_eq!(delays(&down, 7), [500, 1_000, 2_000, 4_000, 30_000, 30_000, 30_000].map(Some));
    for (header, delay) in [("120", 120), ("Thu, 01 Jan 1970 00:02:00 GMT", 120), ("999999", 3_600)]
    {
        let retry_after = transport::retry_after(header, WallTime(0));
        assert_eq!(delays(&Failure { retry_after, ..down.clone() }, 1), [Some(delay * 1_000)]);
    }
    assert_eq!(delays(&Failure { rejected: true, ..down.clone() }, 5)[3..], [Some(30_000), None]);
    let status = progress.status(channel, 1);
    assert_eq!((status.failures.len(), status.failures[0].attempts), (1, 15));
    assert!(status.failures[0].skipped && status.state.is_down());
    progress.succeeded(WallTime(1));
    assert_eq!(progress.failed((2, "incident"), &down, WallTime(2)), Some(Span::millis(500)));
}

#[test]
fn an_alert_is_raised_once_and_cleared_when_its_cause_stays_away() {
    let budget = ErrorBudget { availability: 99.99, days: 30 };
    let [within, over] = [259, 260].map(|s| alerts::error_budget(budget, Span::secs(s)));
    let mut all = alerts::Alerts::default();
    let mut rule =
        |condition: &Condition, s: i64| all.update(condition, WallTime(s * 1_000)).map(|r| r.0);
    assert_eq!([rule(&within, 0), rule(&over, 1)], [None, Some(rules::ALERT_RAISED)]);
    assert_eq!([rule(&within, 2), rule(&over, 3), rule(&within, 4), rule(&within, 33)], [None; 4]);
    assert_eq!([rule(&within, 34), rule(&within, 99)], [Some(rules::ALERT_CLEARED), None]);
    assert_eq!(over.kind, EventKind::ErrorBudgetExhausted);
}

/// Answers the first requests with these status lines, and later ones with 200. Returns its address
/// and the body of each request.
fn receiver(answers: &'static [&str]) -> (String, mpsc::Receiver<Value>) {
    let (listener, (bodies, received)) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let answers = answers.iter().chain(std::iter::repeat(&"200 OK"));
        for (stream, answer) in listener.incoming().zip(answers) {
            let mut stream = BufReader::new(stream.unwrap());
            let head = stream.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty());
            let length =
                head.filter_map(|l| l.strip_prefix("content-length: ")?.parse().ok()).last();
            let mut body = vec![0; length.unwrap_or(0)];
            let _ = stream.read_exact(&mut body);
            let _ = write!(stream.get_mut(), "HTTP/1.1 {answer}\r\nconnection: close\r\n\r\n");
            let _ = bodies.send(serde_json::from_slice(&body).unwrap_or_default());
        }
    });
    (address, received)
}

fn until(holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn a_hung_channel_delays_no_other_and_continues_from_its_cursor() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("plane.sqlite");
    let records: Vec<_> = quorate_audit::sample_chain(5).into_iter().map(|r| r.record).collect();
    let mut store = Sqlite::open(&path).unwrap();
    store.append(&Batch { records: &records, ..Batch::default() }).unwrap();
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let (busy, from_busy) = receiver(&["503 s3cret"]);
    let entry = |name, address: &dyn std::fmt::Display| {
        let url = format!("{{command: [echo, 'http://{address}/s3cret']}}");
        format!("{{name: {name}, events: [audit], webhook: {{url_from: {url}}}}}")
    };
    let origin =
        Origin { cluster: "c".into(), simulated: false, store: path, keys: Default::default() };
    let mut notifier = Notifier::start(origin.clone(), 2).unwrap();
    let both = [entry("hung", &hung.local_addr().unwrap()), entry("busy", &busy)];
    notifier
        .configure(&channels(directory.path(), &[&both[0], &both[1]]).unwrap(), BTreeMap::new());
    notifier.announce(5);
    let numbers = |from: &mpsc::Receiver<Value>, count| -> Vec<Value> {
        let next =
            |_| from.recv_timeout(Duration::from_secs(30)).unwrap()["record"]["number"].clone();
        (0..count).map(next).collect()
    };
    assert_eq!(numbers(&from_busy, 4), [3, 3, 4, 5]);
    until(|| notifier.status()[1].behind == 0);
    let status = notifier.status();
    assert_eq!((status[0].behind, status[1].state, status[1].delivered), (3, ChannelState::Ok, 3));
    assert_eq!(
        status[1].failures[0].error,
        "the receiver answered with HTTP 503 Service Unavailable"
    );

    let saved = serde_json::to_string(&notifier.progress()).unwrap();
    drop(notifier);
    let (fixed, from_fixed) = receiver(&[]);
    let mut notifier = Notifier::start(origin, 5).unwrap();
    let both = channels(directory.path(), &[&entry("hung", &fixed), &entry("off", &"127.0.0.1:1")]);
    notifier.configure(&both.unwrap(), serde_json::from_str(&saved).unwrap());
    assert_eq!(numbers(&from_fixed, 3), [3, 4, 5]);
    let (done, result) = mpsc::channel();
    notifier.test("off", "ann", move |result| done.send(result).unwrap());
    let error = result.recv().unwrap().unwrap_err();
    assert!(error.contains("refused") && !error.contains("s3cret"), "{error}");
}

#[test]
fn mail_is_sent_under_the_full_name_of_the_host() {
    let hosts =
        "127.0.0.1 localhost # db1.old.example\n10.0.0.1 db10.example.org db1.example.org db1\n";
    assert_eq!(transport::qualified("db1".into(), hosts), "db1.example.org");
    assert_eq!(transport::qualified("db2".into(), hosts), "db2");
}
