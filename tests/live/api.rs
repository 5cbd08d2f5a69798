//! The HTTP API, used with `curl`.

use std::process::Command;

use quorate_lab::Options;
use serde_json::{Value, json};

use crate::harness::{Cluster, quick};

/// The status and the body.
fn curl(arguments: &[&str]) -> (u16, Value) {
    let fixed = ["--silent", "--noproxy", "*", "--write-out", "\n%{http_code}"];
    let output = Command::new("curl").args(fixed).args(arguments).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let (body, status) = output.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

/// The lab's service identity.
pub(crate) struct Service {
    url: String,
    header: String,
}

impl Service {
    pub(crate) fn of(cluster: &mut Cluster) -> Self {
        let token = std::fs::read_to_string(cluster.lab().dir().join("service/token")).unwrap();
        let url = format!("http://{}", cluster.lab().plane_api_address(false).unwrap());
        Self { url, header: format!("Authorization: Bearer {token}") }
    }

    /// Waits its turn if a fast machine reaches the rate limit.
    pub(crate) fn send(&self, path: &str, more: &[&str]) -> (u16, Value) {
        let url = format!("{}{path}", self.url);
        let send = || curl(&[&["--header", &self.header, &url], more].concat());
        std::iter::repeat_with(send).take(1_000).find(|(status, _)| *status != 429).unwrap()
    }

    pub(crate) fn post(&self, route: &str, body: &Value) -> (u16, Value) {
        self.send(route, &["--data-binary", &body.to_string()])
    }

    fn continuity(&self, route: &str, body: &Value) -> (u16, Value) {
        self.post(&format!("/api/v1/continuity/{route}"), body)
    }
}

#[track_caller]
fn has_fields((status, body): &(u16, Value), fields: &str) {
    assert_eq!(*status, 200, "{body}");
    for field in fields.split(' ') {
        assert!(
            body.pointer(&format!("/{field}")).is_some_and(|v| !v.is_null()),
            "{field}: {body}"
        );
    }
}

#[test]
fn curl_plans_simulates_and_executes_with_approvals_and_meets_the_limits() {
    let mut cluster = Cluster::start(Options { approvals: 1, regions: 3, ..quick() });
    let primary = cluster.steady().primary.unwrap();
    let (dir, api) = (cluster.lab().dir().to_owned(), Service::of(&mut cluster));

    let status = api.continuity("status", &json!({"cluster": "lab"}));
    has_fields(
        &status,
        "request_id cluster_id healthy_nodes quorum_size primary_node_id timings_ms/total",
    );
    assert_eq!((&status.1["total_nodes"], &status.1["has_quorum"]), (&json!(3), &json!(true)));
    assert_eq!(api.continuity("plan", &json!({"cluster": "other"})).0, 404);
    let simulated = api.continuity("simulate", &json!({"scenario": "primary_failure", "seed": 42}));
    has_fields(
        &simulated,
        "failover/execution_id failover/total_duration_ms timings_ms/simulation",
    );
    assert!(simulated.1["success"] == true && simulated.1["verification"]["quorum_ok"] == true);
    let plan = api.continuity(
        "plan",
        &json!({"policy": {"policy_id": "lab-policy"}, "trigger_reason": "patch"}),
    );
    has_fields(
        &plan,
        "plan_id policy_id failover_target_id estimated_total_ms action_count timings_ms/planning",
    );

    let sign = |who, plan: &Value| -> Value {
        serde_json::from_str(&cluster.runs_as(who, &["sign", plan["plan_id"].as_str().unwrap()]))
            .unwrap()
    };
    let [executor, approver] = ["operator", "second"].map(|who| sign(who, &plan.1));
    let execute = |signatures: Value| {
        api.continuity("execute", &json!({"plan": plan.1, "signatures": signatures}))
    };
    for signatures in [json!([]), json!([executor])] {
        let (status, refusal) = execute(signatures);
        assert_eq!((status, &refusal["check"]), (409, &json!("approval")), "{refusal}");
    }
    assert_eq!(api.post("/api/v1/approvals", &approver).0, 200);
    assert_eq!(api.continuity("execute", &json!({"plan": plan.1, "dryrun": true})).0, 400);
    assert_eq!(
        api.continuity("execute", &json!({"plan": plan.1, "dry_run": true})).1["success"],
        true
    );
    cluster
        .until("the plan is still pending", 10, |view| view.plan.is_some() && view.run.is_none());
    let executed = execute(json!([executor, approver]));
    has_fields(
        &executed,
        "execution_id actions_failed audit_id confidence/band timings_ms/execution",
    );
    assert_eq!(executed.1["success"], true, "{}", executed.1);
    assert_eq!(json!(cluster.steady().primary), plan.1["failover_target_id"]);
    cluster.runs(&["audit", "--audit-id", executed.1["audit_id"].as_str().unwrap()]);

    let route = format!("/failover/{}", primary.as_str().replace("node", "region"));
    let (status, back) = api.post(&route, &json!({}));
    assert_eq!((status, &back["success"]), (202, &json!(false)), "{back}");
    let moved =
        api.post(&route, &json!({"signatures": [sign("operator", &back), sign("second", &back)]}));
    has_fields(
        &moved,
        "total_failover_time tier0_compliant steps/database_promotion steps/validation",
    );
    let steps = cluster.steady().run.map(|run| run.steps).unwrap_or_default();
    let after_warming = steps[1..].iter().filter_map(|step| step.took).reduce(|a, b| a + b);
    let after_warming = after_warming.unwrap().as_millis();
    assert_eq!(moved.1["total_failover_time"], json!(after_warming as f64 / 1e3), "{steps:?}");
    cluster.steady();
    assert_eq!(api.send("/status", &[]).1["current_region"], moved.1["target_region"]);

    // Every documented route exists, and needs credentials.
    let (_, document) = api.send("/api/v1/openapi.json", &[]);
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 15);
    for (path, methods) in paths {
        let path = path.replace("{level}", "live").replace(['{', '}'], "");
        for method in methods.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let (status, body) = api.send(&path, &["--request", &method, "--data", "?"]);
            assert!(
                status != 405 && !body.to_string().contains("no such route"),
                "{method} {path}"
            );
            let anonymous = curl(&["--request", &method, &format!("{}{path}", api.url)]).0;
            assert!([401, 429].contains(&anonymous), "{method} {path}");
        }
    }
    assert_eq!(api.send("/api/v1/audit?first=2&limit=3", &[]).1["next"], 5);

    let tls = cluster.lab().plane_api_address(true).unwrap();
    let file = |name: &str| dir.join("auditor").join(name).display().to_string();
    let (to, ca, cert, key) =
        (format!("plane:443:{tls}"), file("ca.pem"), file("cert.pem"), file("key.pem"));
    let secure = |route: &str, more: &[&str]| {
        let url = format!("https://plane/api/v1/continuity/{route}");
        curl(&[&["--connect-to", &to, "--cacert", &ca, "--data", "", &url], more].concat()).0
    };
    let auditor = ["--cert", &cert, "--key", &key];
    assert_eq!([secure("status", &auditor), secure("plan", &auditor)], [200, 403]);
    assert!([401, 429].contains(&secure("status", &["--header", "Authorization: Bearer qt_0"])));

    let large = cluster.directory.path().join("large");
    std::fs::write(&large, vec![b' '; 300 << 10]).unwrap();
    assert_eq!(
        api.send("/api/v1/incidents", &["--data-binary", &format!("@{}", large.display())]).0,
        413
    );
    let flood = format!("{}/health/live?[1-2000]", api.url);
    let flood = Command::new("curl")
        .args(["--silent", "--noproxy", "*", "--header", &api.header, &flood])
        .output();
    assert!(String::from_utf8(flood.unwrap().stdout).unwrap().contains("20 requests a second"));
    assert_eq!(secure("status", &auditor), 200, "another identity is not affected");
}
