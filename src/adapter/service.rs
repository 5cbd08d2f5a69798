//! The adapter of a service that something else starts and stops. It only checks the service's health.
//! A healthy node with a share is reported as a primary, and one without as a standby.

use std::time::Duration;

use quorate_config::probes::{Check, Probe, Request};
use quorate_machine::{Goal, Resource};
use quorate_model::observation::{CheckTimes, ResourceFacts, ResourceState, Unproved, WriteProof};
use quorate_model::probe::{Limits, ProbeState};
use quorate_model::service::Service;
use quorate_model::{DatabaseKind, Span};
use quorate_os as os;
use quorate_probe::Checker;

use crate::{Port, Seen};

const INTERVAL: Duration = Duration::from_millis(250);
/// The limit for one health check.
pub(crate) const TIMEOUT: Span = Span::secs(2);

/// Checks the service at one address.
pub async fn check(
    checker: &mut Checker,
    service: &Service,
    (host, port): (&str, u16),
) -> Result<(), String> {
    let host = host.trim_matches(['[', ']']);
    let check = match &service.health_path {
        None => Check::Tcp(host.to_owned(), port),
        Some(path) => {
            let scheme = if service.ca.is_some() { "https" } else { "http" };
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
            let url = format!("{scheme}://{host}:{port}{path}")
                .parse()
                .map_err(|error| format!("invalid URL: {error}"))?;
            Check::Http(Request { url, authorization: None, ca: service.ca.clone() }, None)
        }
    };
    let name = String::new();
    let limits = Limits::default();
    let probe = Probe {
        name,
        region: None,
        password: None,
        check,
        limits,
        interval: INTERVAL.into(),
        timeout: TIMEOUT,
        thresholds: (1, 1),
        budget: None,
    };
    let reading = checker.check(&probe).await;
    if reading.state == ProbeState::Healthy { Ok(()) } else { Err(reading.why) }
}

/// Runs the adapter until the runtime closes its channels.
pub(crate) async fn run(service: Service, (host, service_port): (String, u16), mut port: Port) {
    let mut checker = Checker::default();
    let mut facts =
        ResourceFacts { kind: DatabaseKind::Service.word().into(), ..ResourceFacts::default() };
    loop {
        let (settled, goal) = port.goal.borrow_and_update().clone();
        let asked = port.asked.prove.borrow_and_update().clone();
        let (began, at) = (os::now(), os::wall());
        let result = check(&mut checker, &service, (&host, service_port)).await;
        let took = result.is_ok().then(|| os::now().since(began));
        let serving = match goal {
            Goal::Sharing { epoch, units } if units > 0 => Some(epoch),
            _ => None,
        };
        let state = match (&result, serving) {
            (Err(_), _) => ResourceState::Hung,
            (Ok(()), Some(_)) => ResourceState::Primary,
            (Ok(()), None) => ResourceState::Standby,
        };
        if state != facts.state {
            (facts.state, facts.since) = (state, at);
        }
        facts.trouble = result.err().unwrap_or_default().into();
        facts.check = CheckTimes { live: took, ready: took, deep: took };
        if !asked.is_empty() && facts.proof.as_ref().is_none_or(|proof| proof.asked != asked) {
            facts.proof = serving.zip(took).map(|(epoch, took)| WriteProof {
                epoch,
                took,
                at,
                asked: asked.clone(),
            });
            facts.unproved =
                took.is_none().then(|| Unproved { asked, why: facts.trouble.to_string(), at });
        }
        let resource = Resource {
            settled,
            writable: facts.state == ResourceState::Primary,
            ..Resource::default()
        };
        if port.seen.send(Seen::Now(Box::new((resource, facts.clone(), None)))).await.is_err() {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            Ok(()) = port.goal.changed() => {}
            Ok(()) = port.asked.prove.changed() => {}
        }
    }
}
