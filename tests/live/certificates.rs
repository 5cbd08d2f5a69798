//! Certificate expiry and replacement: nothing is restarted, and both ends of a rejected connection
//! log the reason.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use quorate_model::Span;
use quorate_model::state::ClusterState;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::harness::{Cluster, comes_true, quick};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOLDERS: [(&str, &str); 6] = [
    ("node-1", "node-1/tls"),
    ("node-2", "node-2/tls"),
    ("node-3", "node-3/tls"),
    ("plane", "plane/tls"),
    ("operator", "operator"),
    ("auditor", "auditor"),
];

/// A CA other than the lab's.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "the next authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let key = KeyPair::generate().unwrap();
        Self(CertifiedIssuer::self_signed(params, key).unwrap())
    }
    /// Puts a new certificate and its key where `name` looks for them.
    fn issue(&self, name: &str, directory: &Path, until: SystemTime) {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = (SystemTime::now() - 365 * DAY).into();
        params.not_after = until.into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        // Not atomic, as in practice: between the two writes, certificate and key do not match.
        std::fs::write(directory.join("cert.pem"), certificate.pem()).unwrap();
        std::fs::write(directory.join("key.pem"), key.serialize_pem()).unwrap();
    }
}

impl Cluster {
    /// Runs `quorate status` and returns its output and exit code.
    fn status(&self, arguments: &[&str]) -> (String, Option<i32>) {
        let identity = self.directory.path().join("lab/operator");
        let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["status", "--identity"])
            .arg(identity)
            .args(arguments)
            .env("COLUMNS", "1000")
            .output()
            .unwrap();
        let message = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&message).into_owned(), output.status.code())
    }
    fn log_contains(&self, log: &str, words: &str) -> bool {
        let path = self.directory.path().join("lab").join(log);
        std::fs::read_to_string(path).unwrap().lines().any(|line| line.contains(words))
    }
    /// Forces every connection from and to `node` to be reopened.
    fn reconnect(&mut self, node: &str) {
        self.lab().cut(node).unwrap();
        // Twice the timeout of a silent connection.
        self.until("the node is unreachable", 30, |v| {
            let found = v.nodes.iter().find(|n| n.node.as_str() == node);
            found.is_some_and(|n| n.heartbeat_age.is_some_and(|age| age > Span::secs(6)))
        });
        self.lab().heal(node).unwrap();
    }
}

#[test]
fn certificates_are_read_again_and_told_of_before_they_end() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady();
    let webhook = cluster.webhook();
    let lab = cluster.directory.path().join("lab");
    let next = Authority::new();
    let in_days = |days: u32| SystemTime::now() + days * DAY;
    assert!(cluster.status(&["--output", "table"]).0.contains("(the earliest)"));

    // Both authorities are trusted while the certificates are replaced; then the new one alone.
    for (_, directory) in HOLDERS {
        let file = lab.join(directory).join("ca.pem");
        let both = std::fs::read_to_string(&file).unwrap() + &next.0.pem();
        std::fs::write(file, both).unwrap();
    }
    for log in ["node-1/agent.log", "node-2/agent.log", "node-3/agent.log", "plane.log"] {
        comes_true("both are read", 20, || cluster.log_contains(log, "certificates reloaded"));
    }
    for (name, directory) in HOLDERS {
        next.issue(name, &lab.join(directory), in_days(100));
    }
    let until = in_days(100);
    let told = |view: &quorate_model::view::ClusterView, node: &str| {
        let found = view.nodes.iter().find(|n| n.node.as_str() == node).unwrap();
        found.report.as_ref().unwrap().certificates[0].until.0
    };
    let ms =
        i64::try_from(until.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis()).unwrap();
    for node in ["node-1", "node-2", "node-3"] {
        cluster.until("it uses its new certificate", 20, |v| (told(v, node) - ms).abs() < 60_000);
    }
    for (_, directory) in HOLDERS {
        std::fs::write(lab.join(directory).join("ca.pem"), next.0.pem()).unwrap();
    }
    cluster.reconnect("node-2");
    cluster.steady();
    let due = webhook.event("key_rotation_due", false);
    assert!(due["summary"].as_str().unwrap().contains("is 365 days old"), "{due}");

    // A refused connection is distinguished from a host that does not respond.
    let free = format!("127.0.0.1:{}", crate::harness::free_port());
    let call = async {
        let tls = &cluster.identity.tls;
        let nobody = quorate_wire::Client::new(&free, "node-1", tls).unwrap();
        nobody.call(&quorate_messages::CallRequest::View).await
    };
    let refused = cluster.runtime.block_on(call).unwrap_err();
    assert!(refused.closed, "{refused}");

    // Four weeks before expiry is within the warning period.
    next.issue("node-2", &lab.join("node-2/tls"), in_days(28));
    // A reconnecting WAL receiver is also reported briefly, so match the text.
    cluster.until("the expiry is reported", 20, |v| {
        v.state == ClusterState::Degraded
            && v.why.contains("the certificate of node-2 expires in 27 days")
    });
    assert_eq!(cluster.status(&["--check"]).1, Some(6));
    next.issue("node-2", &lab.join("node-2/tls"), in_days(100));
    cluster.steady();
    next.issue("plane", &lab.join("plane/tls"), in_days(13));
    cluster.until("the expiry is reported", 20, |v| {
        v.state == ClusterState::Degraded && v.why.contains("the certificate of the plane")
    });
    next.issue("plane", &lab.join("plane/tls"), in_days(100));
    cluster.steady();
    next.issue("operator", &lab.join("operator"), in_days(2));
    let (output, code) = cluster.status(&["--check"]);
    assert!(
        output.contains("the certificate of operator expires in") && code == Some(6),
        "{output}"
    );

    // A certificate expires while in use: both ends log the reason, and a new certificate fixes it.
    next.issue("node-3", &lab.join("node-3/tls"), SystemTime::now() + Duration::from_secs(6));
    cluster.until("the expiry is reported", 20, |v| {
        v.why.contains("the certificate of node-3 expired")
    });
    cluster.reconnect("node-3");
    comes_true("the rejecting peers log the reason", 30, || {
        cluster.log_contains("plane.log", "certificate expired")
            && cluster.log_contains("node-1/agent.log", "certificate expired")
    });
    comes_true("the rejected node logs the reason", 30, || {
        cluster.log_contains("node-3/agent.log", "the certificate of node-3 expired at")
    });
    next.issue("node-3", &lab.join("node-3/tls"), in_days(100));
    let after = cluster.steady();
    assert_eq!(after.primary, before.primary);
}
