//! A failover reaches an HTTP receiver, a real SMTP server (aiosmtpd) and a real rsyslog.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use quorate_lab::What;
use quorate_model::notification::ChannelState;
use quorate_setup::authority::{Authority, Usage};
use serde_json::Value;

use crate::harness::{Cluster, comes_true, free_port, quick};

/// Makes aiosmtpd store mail in a directory, and refuse one recipient and clients without a name.
const MAIL_HANDLER: &str = "from aiosmtpd.handlers import Mailbox
class Handler(Mailbox):
    async def handle_RCPT(self, server, session, envelope, address, options):
        if session.host_name.startswith('['):
            return '504 need a host name'
        if address.startswith('gone@'):
            return '550 no such user'
        envelope.rcpt_tos.append(address)
        return '250 OK'
";

/// A server that is killed when the test ends.
struct Server(Child);

impl Server {
    fn start(command: &mut Command, port: u16) -> Self {
        let server = Self(command.stdout(Stdio::null()).spawn().unwrap());
        comes_true("the receiver listens", 30, || TcpStream::connect(("127.0.0.1", port)).is_ok());
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The head and body of each HTTP request so far.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Vec<(String, Value)>>>);

impl Requests {
    pub(crate) fn listen(port: u16) -> Self {
        let (listener, requests) =
            (TcpListener::bind(("127.0.0.1", port)).unwrap(), Self::default());
        let shared = requests.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten().map(BufReader::new) {
                let lines = stream.by_ref().lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let length = head
                    .iter()
                    .find_map(|l| l.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                let _ = stream.read_exact(&mut body);
                let body = serde_json::from_slice(&body).unwrap_or_default();
                shared.0.lock().unwrap().push((head.join("\n"), body));
                let _ = stream.get_mut().write_all(b"HTTP/1.1 202 OK\r\nconnection: close\r\n\r\n");
            }
        });
        requests
    }

    /// Waits until the webhook `/hook` has an event of this type, and returns it.
    pub(crate) fn event(&self, kind: &str, is_resolved: bool) -> Value {
        let find = || {
            let mut events = self.to("/hook").into_iter().map(|(_, event)| event);
            events.find(|event| event["type"] == kind && event["resolved"] == is_resolved)
        };
        comes_true(kind, 60, || find().is_some());
        find().unwrap()
    }

    pub(crate) fn to(&self, path: &str) -> Vec<(String, Value)> {
        let all = self.0.lock().unwrap();
        all.iter().filter(|(head, _)| head.contains(&format!(" {path} "))).cloned().collect()
    }
}

impl Cluster {
    /// Sends the plane's events to a new webhook.
    pub(crate) fn webhook(&mut self) -> Requests {
        let port = free_port();
        let requests = Requests::listen(port);
        let channels =
            format!("channels: [{{name: hook, webhook: {{url: 'http://127.0.0.1:{port}/hook'}}}}]");
        self.edit_file("plane/notifications.yaml", "", &channels);
        self.runs(&["reload", "--reason", "a webhook"]);
        requests
    }
}

fn rsyslog(directory: &Path, config: &str, port: u16) -> Server {
    let file = directory.join("rsyslog.conf");
    std::fs::write(&file, config).unwrap();
    Server::start(Command::new("/usr/sbin/rsyslogd").args(["-n", "-iNONE", "-f"]).arg(file), port)
}

fn text_in(directory: &Path) -> String {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect()
}

#[test]
fn a_failover_reaches_every_channel_even_if_the_receiver_and_the_plane_were_down() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.steady().primary.unwrap();
    let (directory, [http, smtp, syslog]) =
        (cluster.directory.path().to_owned(), [(); 3].map(|()| free_port()));
    let requests = Requests::listen(http);
    let logs = directory.join("syslog");
    let config = format!(
        "module(load=\"imtcp\")\ninput(type=\"imtcp\" address=\"127.0.0.1\" port=\"{syslog}\")\n\
         template(name=\"t\" type=\"string\" string=\"%pri-text% %app-name% %msgid% %msg%\\n\")\n\
         action(type=\"omfile\" file=\"{}/log\" template=\"t\")\n",
        logs.display()
    );
    let _rsyslog = rsyslog(&directory, &config, syslog);
    let url = format!("http://127.0.0.1:{http}");
    let channels = format!(
        "channels:
  - {{name: hook, webhook: {{url: '{url}/hook', signing_key_from: {{file: key}}}}}}
  - {{name: chat, slack: {{url_from: {{command: [echo, '{url}/chat']}}}}}}
  - {{name: pager, pagerduty: {{url: '{url}/pager', routing_key_from: {{file: key}}}}}}
  - {{name: siem, events: [audit], syslog: {{server: '127.0.0.1:{syslog}'}}}}
  - name: mail
    min_severity: critical
    mail: {{server: '127.0.0.1:{smtp}', tls: none, from: q@example.org, to: [gone@example.org, dba@example.org]}}
heartbeat: {{url: '{url}/alive', interval_s: 1}}
error_budget: {{availability_percent: 99.99999, window_days: 1}}
"
    );
    cluster.edit_file("plane/notifications.yaml", "", &channels);
    let (code, _, error) = cluster.quorate(&["reload", "--reason", "channels"]);
    assert!(code == 3 && error.contains("plane/key: cannot be read"), "{error}");
    cluster.edit_file("plane/key", "", "s3cret-key\n");
    cluster.runs(&["reload", "--reason", "channels"]);
    cluster.runs(&["notify", "test", "chat"]);
    assert_eq!(cluster.quorate(&["notify", "test", "mail"]).0, 5, "its server is not running yet");

    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    let pages = || requests.to("/pager").into_iter().map(|(_, page)| page).collect::<Vec<_>>();
    let resolved = || pages().into_iter().find(|page| page["event_action"] == "resolve");
    comes_true("the page is resolved", 120, || resolved().is_some());
    let opened = pages().into_iter().find(|page| page["payload"]["class"] == "incident").unwrap();
    assert_eq!(opened["dedup_key"], resolved().unwrap()["dedup_key"]);
    assert_eq!(
        (&opened["routing_key"], &opened["payload"]["severity"]),
        (&"s3cret-key".into(), &"critical".into())
    );
    for kind in ["state_changed", "failover_started", "failover_finished", "error_budget_exhausted"]
    {
        let signed = |(head, event): &(String, Value)| {
            event["type"] == kind && head.contains("signature: v1,")
        };
        comes_true(kind, 60, || requests.to("/hook").iter().any(signed));
    }
    let reported =
        |(_, message): &(String, Value)| message["text"].as_str().unwrap().contains("failover");
    comes_true("chat", 30, || requests.to("/chat").iter().any(reported));
    comes_true("syslog", 30, || text_in(&logs).contains("local0.crit quorate failover_started {"));
    assert!(!requests.to("/alive").is_empty());
    let view = cluster.until("mail is failing", 30, |view| view.channels[4].state.is_down());
    assert!(view.channels[4].behind > 0 && view.channels[0].state == ChannelState::Ok);
    let (code, status, _) = cluster.quorate(&["notify", "status", "--output", "table"]);
    assert!(code == 6 && status.contains("Connection refused"), "{status}");

    cluster.lab().kill_plane().unwrap();
    std::fs::write(directory.join("handler.py"), MAIL_HANDLER).unwrap();
    let mut mail = Command::new("/usr/bin/python3");
    mail.env("PYTHONPATH", &directory);
    mail.args(["-m", "aiosmtpd", "-n", "-l", &format!("127.0.0.1:{smtp}")]);
    let _mail =
        Server::start(mail.args(["-c", "handler.Handler"]).arg(directory.join("mail")), smtp);
    cluster.lab().start_plane().unwrap();
    comes_true("mail", 60, || text_in(&directory.join("mail/new")).contains("failover_started"));
    cluster.until("the refused address is named", 30, |view| {
        view.channels[4].failures.iter().any(|failed| failed.error.contains("550 for gone@"))
    });
    let output =
        cluster.runs(&["audit"]) + &cluster.runs(&["status"]) + &text_in(cluster.lab().dir());
    assert!(!output.contains("s3cret"));
}

#[test]
fn a_probe_that_gets_no_answer_spends_its_latency_budget() {
    let mut cluster = Cluster::start(quick());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let probes = format!(
        "probes: [{{name: shop, http: {{url: 'http://{}'}}, interval_ms: 100, timeout_ms: 100, \
         latency_budget: {{p95_ms: 50, window_s: 60}}}}]",
        silent.local_addr().unwrap()
    );
    cluster.edit_file("plane/probes.yaml", "", &probes);
    let event = cluster.webhook().event("latency_budget_exhausted", false);
    assert_eq!(event["key"], "quorate/lab/latency_budget_exhausted/shop");
}

#[test]
fn a_syslog_collector_that_requires_a_certificate_receives_only_with_one() {
    let mut cluster = Cluster::start(quick());
    let (directory, port) = (cluster.directory.path().to_owned(), free_port());
    let authority = Authority::new("collector", None).unwrap();
    let issued = authority.issue("127.0.0.1", Usage::Service, None).unwrap();
    for (name, text) in
        [("ca", authority.pem()), ("cert", &issued.certificate), ("key", &issued.key)]
    {
        cluster.edit_file(&format!("plane/syslog.{name}"), "", text);
    }
    let (files, logs) = (cluster.lab().dir().join("plane/syslog"), directory.join("syslog"));
    let config = format!(
        r#"global(DefaultNetstreamDriverCAFile="{0}.ca" DefaultNetstreamDriverCertFile="{0}.cert"
               DefaultNetstreamDriverKeyFile="{0}.key")
        module(load="imtcp" StreamDriver.Name="gtls" StreamDriver.Mode="1" StreamDriver.AuthMode="x509/certvalid")
        input(type="imtcp" address="127.0.0.1" port="{port}")
        template(name="t" type="string" string="%pri-text%\n")
        action(type="omfile" file="{1}/log" template="t")"#,
        files.display(),
        logs.display()
    );
    let _rsyslog = rsyslog(&directory, &config, port);
    let server = format!("ca: syslog.ca, syslog: {{server: '127.0.0.1:{port}', transport: tls");
    let channels = format!(
        "channels:
  - {{name: without, {server}, facility: local1}}}}
  - {{name: with, {server}, facility: local2, cert: syslog.cert, key: syslog.key}}}}
"
    );
    cluster.edit_file("plane/notifications.yaml", "", &channels);
    cluster.runs(&["reload", "--reason", "channels"]);
    cluster.quorate(&["notify", "test", "without"]);
    cluster.runs(&["notify", "test", "with"]);
    comes_true("the message", 30, || text_in(&logs).contains("local2."));
    assert!(!text_in(&logs).contains("local1."));
}
