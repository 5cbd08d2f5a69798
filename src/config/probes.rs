//! `probes.yaml`: the checks that the plane runs on the services around a cluster.

use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_model::latency::{CHECKS_MIN, LatencyBudget};
use quorate_model::probe::Limits;
use quorate_model::route::Login;
use quorate_model::topology::Cluster;
use serde::Deserialize;
use url::Url;

use crate::notifications::http_url;
use crate::number::{Decimal, Millis, Whole};
use crate::problem::Spanned;
use crate::routes::{LoginEntry, within};
use crate::secret::{Secret, SecretEntry};
use crate::{Problem, names, relative_to};

const PROBES_MAX: usize = 64;
const INTERVAL_MIN: Span = Span::millis(100);

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// At most 64 probes, each with exactly one of `http`, `tcp`, `sql` and `prometheus`. Default: none.
    #[serde(default)]
    probes: Vec<ProbeEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ProbeEntry {
    /// A unique name. Required.
    name: Spanned<String>,
    /// The region whose health the probe counts in. Default: none.
    region: Option<Spanned<String>>,
    /// A GET request, which must return a 2xx status.
    http: Option<HttpEntry>,
    /// A `host:port` that must accept a connection.
    tcp: Option<Spanned<String>>,
    /// A PostgreSQL query. The value is the first column of its first row.
    sql: Option<SqlEntry>,
    /// An instant query. The value is that of its only series.
    prometheus: Option<PrometheusEntry>,
    /// The time between checks, in milliseconds; at least 100. Default: 10000.
    interval_ms: Option<Spanned<Millis>>,
    /// The limit for one check, in milliseconds, from 1 to 60000. Default: 5000.
    timeout_ms: Option<Spanned<Millis>>,
    /// How many consecutive worse results change the state, from 1 to 100. Default: 3.
    failure_threshold: Option<Spanned<Whole<100>>>,
    /// How many consecutive better results change the state, from 1 to 100. Default: 2.
    recovery_threshold: Option<Spanned<Whole<100>>>,
    /// Any other value has failed. Numbers and booleans are compared by what they mean. Default: none.
    equals: Option<String>,
    /// A greater value is degraded. Default: none.
    warn_above: Option<Decimal>,
    /// A greater value has failed. Default: none.
    fail_above: Option<Decimal>,
    /// A smaller value is degraded. Default: none.
    warn_below: Option<Decimal>,
    /// A smaller value has failed. Default: none.
    fail_below: Option<Decimal>,
    /// Raises an event when too many checks are slow. Default: none.
    latency_budget: Option<Spanned<BudgetEntry>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct BudgetEntry {
    /// 95% of the checks must succeed within this time, in milliseconds.
    p95_ms: Option<Millis>,
    /// The same for 99%. Give exactly one of the two.
    p99_ms: Option<Millis>,
    /// The period that is judged, in seconds. It must hold 20 to 10,000 checks. Default: 300.
    window_s: Option<crate::number::Seconds>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct HttpEntry {
    /// The URL. Redirects are not followed. Required.
    url: Spanned<String>,
    /// The value, as a JSON pointer into the reply, such as `/checks/0/lag`. Default: no value.
    field: Option<Spanned<String>>,
    /// The secret value of the `Authorization` header. Default: none.
    authorization_from: Option<Spanned<SecretEntry>>,
    /// The CA certificates (PEM) to trust. Default: the system's.
    ca: Option<PathBuf>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct SqlEntry {
    /// The server and the login. Required.
    client: LoginEntry,
    /// The secret that takes the place of `client.password_file`. Default: that file.
    password_from: Option<Spanned<SecretEntry>>,
    /// The query. It runs with all of the user's privileges. Required.
    query: Spanned<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PrometheusEntry {
    /// The server's base URL, such as `http://prometheus:9090`. Required.
    url: Spanned<String>,
    /// The PromQL expression. Required.
    query: Spanned<String>,
    /// The secret value of the `Authorization` header. Default: none.
    authorization_from: Option<Spanned<SecretEntry>>,
    /// The CA certificates (PEM) to trust. Default: the system's.
    ca: Option<PathBuf>,
}

/// A GET request.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The URL, without credentials.
    pub url: Url,
    /// The `Authorization` header.
    pub authorization: Option<Secret>,
    /// The CA certificates to trust; `None` for the system's.
    pub ca: Option<PathBuf>,
}

/// What a probe asks.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// A request, and the JSON pointer to the value, if any.
    Http(Request, Option<String>),
    /// A host and a port.
    Tcp(String, u16),
    /// A login and a query.
    Sql(Login, String),
    /// The request of an instant query.
    Prometheus(Request),
}

impl Check {
    /// Its kind, as in the file.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Http(..) => "http",
            Self::Tcp(..) => "tcp",
            Self::Sql(..) => "sql",
            Self::Prometheus(_) => "prometheus",
        }
    }
}

/// One probe.
#[derive(Clone, Debug, PartialEq)]
pub struct Probe {
    /// Unique in its file.
    pub name: String,
    /// The region whose health it counts in, if any.
    pub region: Option<String>,
    /// What it asks.
    pub check: Check,
    /// The password of an SQL check, unless it is in the file of its login.
    pub password: Option<Secret>,
    /// The limits for its value.
    pub limits: Limits,
    /// The time between checks.
    pub interval: Span,
    /// The limit for one check.
    pub timeout: Span,
    /// How many consecutive results make its state worse, and how many make it better.
    pub thresholds: (u64, u64),
    /// How slow its checks may be.
    pub budget: Option<LatencyBudget>,
}

/// Reads `probes.yaml`. With `cluster`, every region must be one of that cluster's.
///
/// # Errors
/// A [`Problem`] with file, line and column.
pub fn read(path: &Path, cluster: Option<&Cluster>) -> Result<Vec<Probe>, Problem> {
    parse(path, &crate::read_text(path)?, cluster)
}

/// Parses the text of `probes.yaml`; relative paths start at the directory of `path`.
///
/// # Errors
/// As [`read`].
pub(crate) fn parse(
    path: &Path,
    text: &str,
    cluster: Option<&Cluster>,
) -> Result<Vec<Probe>, Problem> {
    let (file, mut probes): (File, Vec<Probe>) =
        (crate::yaml::parse_list(path, text, "probes")?, vec![]);
    for entry in &file.probes {
        names::id(path, &entry.name, "name")?;
        if probes.iter().any(|other| other.name == entry.name.value) {
            return Err(Problem::at(
                path,
                &entry.name,
                format!("probe {:?} is listed twice", entry.name.value),
            ));
        } else if probes.len() == PROBES_MAX {
            return Err(Problem::at(
                path,
                &entry.name,
                format!("the limit is {PROBES_MAX} probes"),
            ));
        }
        if let Some((region, cluster)) = entry.region.as_ref().zip(cluster)
            && !cluster.regions.contains(&region.value)
        {
            let what = format!("region {:?} is not one of the cluster's regions", region.value);
            return Err(Problem::at(path, region, what)
                .nearest(&region.value, cluster.regions.iter().map(String::as_str)));
        }
        probes.push(probe(path, entry)?);
    }
    Ok(probes)
}

fn probe(path: &Path, entry: &ProbeEntry) -> Result<Probe, Problem> {
    let check = check(path, entry)?;
    let [warn_below, warn_above, fail_below, fail_above] =
        [entry.warn_below, entry.warn_above, entry.fail_below, entry.fail_above]
            .map(|limit| Some(limit?.0));
    let limits = Limits {
        equals: entry.equals.clone(),
        warn: (warn_below, warn_above),
        fail: (fail_below, fail_above),
    };
    let has_limits = limits != Limits::default();
    let ascending: Vec<f64> =
        [fail_below, warn_below, warn_above, fail_above].into_iter().flatten().collect();
    let interval =
        entry.interval_ms.as_ref().map_or(Span::secs(10), |interval| interval.value.span());
    let what = match &check {
        Check::Tcp(..) if has_limits => "a tcp probe has no value to compare",
        Check::Http(_, None) if has_limits => {
            "an http probe needs field to have a value to compare"
        }
        Check::Prometheus(_) if !has_limits => {
            "a prometheus probe needs a limit, such as fail_above"
        }
        _ if ascending.iter().any(|limit| !limit.is_finite()) || !ascending.is_sorted() => {
            "the limits must be numbers in the order fail_below, warn_below, warn_above, fail_above"
        }
        _ if interval < INTERVAL_MIN => {
            "interval_ms must be at least 100; write 10s for ten seconds"
        }
        _ => "",
    };
    if !what.is_empty() {
        return Err(Problem::at(path, &entry.name, what));
    }
    let password = entry.sql.as_ref().and_then(|sql| sql.password_from.as_ref());
    Ok(Probe {
        password: password.map(|secret| Secret::check(path, secret)).transpose()?,
        name: entry.name.value.clone(),
        region: entry.region.as_ref().map(|region| region.value.clone()),
        budget: entry
            .latency_budget
            .as_ref()
            .map(|entry| budget(path, entry, interval))
            .transpose()?,
        check,
        limits,
        interval,
        timeout: Span::millis(within(path, ("timeout_ms", &entry.timeout_ms), (5_000, 60_000))?),
        thresholds: (
            within(path, ("failure_threshold", &entry.failure_threshold), (3, 100))?,
            within(path, ("recovery_threshold", &entry.recovery_threshold), (2, 100))?,
        ),
    })
}

fn check(path: &Path, entry: &ProbeEntry) -> Result<Check, Problem> {
    let request = |url: &Spanned<String>,
                   secret: &Option<Spanned<SecretEntry>>,
                   ca: &Option<PathBuf>| {
        let plain = http_url(&url.value)
            .filter(|url| url.username().is_empty() && url.password().is_none());
        let invalid =
            || Problem::at(path, url, "expected an https:// or http:// URL without credentials");
        let authorization =
            secret.as_ref().map(|secret| Secret::check(path, secret)).transpose()?;
        Ok::<_, Problem>(Request {
            url: plain.ok_or_else(invalid)?,
            authorization,
            ca: ca.as_ref().map(|ca| relative_to(path, ca)),
        })
    };
    let query = |query: &Spanned<String>| match query.value.trim() {
        "" => Err(Problem::at(path, query, "query is empty")),
        text => Ok(text.to_owned()),
    };
    match (&entry.http, &entry.tcp, &entry.sql, &entry.prometheus) {
        (Some(http), None, None, None) => match &http.field {
            Some(field) if !field.value.starts_with('/') => Err(Problem::at(
                path,
                field,
                "field must be a JSON pointer, such as /status or /checks/0/lag",
            )),
            field => Ok(Check::Http(
                request(&http.url, &http.authorization_from, &http.ca)?,
                field.as_ref().map(|f| f.value.clone()),
            )),
        },
        (None, Some(address), None, None) => {
            names::host_and_port(path, address, "tcp").map(|(host, port)| Check::Tcp(host, port))
        }
        (None, None, Some(sql), None) => {
            Ok(Check::Sql(sql.client.check(path)?, query(&sql.query)?))
        }
        (None, None, None, Some(server)) => {
            let mut request = request(&server.url, &server.authorization_from, &server.ca)?;
            request
                .url
                .set_path(&format!("{}/api/v1/query", request.url.path().trim_end_matches('/')));
            request.url.query_pairs_mut().append_pair("query", &query(&server.query)?);
            Ok(Check::Prometheus(request))
        }
        _ => Err(Problem::at(
            path,
            &entry.name,
            "a probe needs exactly one of http, tcp, sql and prometheus",
        )),
    }
}

fn budget(
    path: &Path,
    entry: &Spanned<BudgetEntry>,
    interval: Span,
) -> Result<LatencyBudget, Problem> {
    let (percentile, limit) = match (entry.value.p95_ms, entry.value.p99_ms) {
        (Some(limit), None) => (95, limit.span()),
        (None, Some(limit)) => (99, limit.span()),
        _ => return Err(Problem::at(path, entry, "expected exactly one of p95_ms and p99_ms")),
    };
    let window = entry.value.window_s.map_or(Span::secs(300), |window| window.span());
    match window.0 / interval.0 {
        CHECKS_MIN..=10_000 => Ok(LatencyBudget { percentile, limit, window }),
        checks => Err(Problem::at(
            path,
            entry,
            format!("window_s holds {checks} checks at this interval; expected 20 to 10,000"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_loads_and_a_query_stays_one_parameter() {
        assert!(
            read("../../packaging/examples/probes.yaml.example".as_ref(), None).unwrap().len() > 3
        );
        let text =
            "probes: [{name: a, prometheus: {url: 'http://p/x/', query: 'a&b=1'}, fail_above: 1}]";
        let Check::Prometheus(request) = &parse("p.yaml".as_ref(), text, None).unwrap()[0].check
        else {
            panic!()
        };
        assert_eq!(request.url.as_str(), "http://p/x/api/v1/query?query=a%26b%3D1");
    }

    #[test]
    fn a_misconfigured_probe_is_refused_with_its_line() {
        for (probe, cause) in [
            ("equals: x", "exactly one of"),
            ("tcp: h", "host:port"),
            ("tcp: 'h:1', fail_above: 1", "no value"),
            ("tcp: 'h:1', interval_ms: 10", "at least 100"),
            ("tcp: 'h:1', failure_threshold: 0", "outside 1 to 100"),
            ("http: {url: 'http://u:p@h/'}", "without credentials"),
            ("http: {url: 'http://h/'}, equals: ok", "needs field"),
            ("http: {url: 'http://h/', field: a.b}", "JSON pointer"),
            ("http: {url: 'http://h/', field: /a}, warn_above: 9, fail_above: 1", "in the order"),
            ("prometheus: {url: 'http://h/', query: up}", "needs a limit"),
            ("sql: {client: {address: 'h:1'}, query: ' '}", "query is empty"),
        ] {
            let error =
                parse("p.yaml".as_ref(), &format!("probes:\n  - {{name: a, {probe}}}"), None)
                    .unwrap_err()
                    .to_string();
            assert!(error.starts_with("p.yaml:2:") && error.contains(cause), "{probe}: {error}");
        }
    }
}
