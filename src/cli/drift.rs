//! `quorate config drift`: compares what the plane, the agents and their servers are running with.

use clap::Args;
use color_eyre::Result;
use futures_util::future::join_all;
use quorate_config::Identity;
use quorate_config::drift::{self, Process};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::ClusterId;
use quorate_model::drift::{Drift, Setting, Settings};
use quorate_model::finding::{Code, Finding};
use quorate_model::notification::Severity;
use quorate_wire::Client;

use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::{Outcome, clusters, reload};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// A value from a process's own `cluster.yaml`.
fn declared<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    match settings.sections.get("cluster")?.get(key)? {
        Setting::Text(text) => Some(text),
        Setting::Hidden(_) => None,
    }
}

/// Compares one cluster. What could not be read is added to `unknown`.
async fn of_cluster(identity: &Identity, unknown: &mut Vec<String>) -> Result<Vec<Drift>> {
    let (mut processes, mut missed) = (vec![], vec![]);
    let identity = &Client::with_current_agents(identity).await?;
    let ask =
        async |(name, client): (String, Client)| (name, client.call(&CallRequest::Settings).await);
    let plane = IdentityArguments::client(identity)?;
    let (answers, view) = tokio::join!(
        join_all(reload::processes(identity)?.into_iter().map(ask)),
        IdentityArguments::view(&plane)
    );
    for (name, answer) in answers {
        match answer {
            Ok(CallReply::Settings(settings)) => {
                missed.extend(
                    settings.unknown.iter().map(|why| format!("the server of {name}: {why}")),
                );
                let region =
                    declared(&settings, &format!("nodes.{name}.region")).unwrap_or_default().into();
                processes.push(Process { name, region, settings });
            }
            Ok(other) => missed.push(format!("{name}: unexpected answer: {other:?}")),
            Err(error) if error.not_allowed => return Err(error.into()),
            Err(error) => missed.push(error.to_string()),
        }
    }
    let first = processes.first().map(|process| &process.settings);
    let id = first.and_then(|settings| declared(settings, "cluster_id")).map(ClusterId::new);
    let id = identity.cluster.clone().or(id).unwrap_or_else(|| ClusterId::new("cluster"));
    let keys = first.and_then(|settings| settings.sections.get("cluster")).into_iter().flatten();
    let nodes = keys.filter_map(|(key, _)| key.strip_prefix("nodes.")?.strip_suffix(".node_id"));
    let unlisted =
        nodes.filter(|node| !identity.agents.keys().any(|known| known.as_str() == *node));
    missed.extend(unlisted.map(|node| format!("identity.yaml has no address for {node}")));
    unknown.extend(missed.into_iter().map(|why| format!("{id}: {why}")));
    let mut found = drift::compare(&id, &processes);
    // A plane that does not answer is among the unknown already.
    if let Ok(view) = view {
        let differences = view.findings.iter().filter(|finding| finding.is(Code::PeerDiffers));
        found.extend(differences.map(|finding| of_link(&id, finding)));
    }
    Ok(found)
}

/// What this cluster lacks to serve the clients of a linked one, as the plane has found it.
fn of_link(cluster: &ClusterId, finding: &Finding) -> Drift {
    Drift {
        cluster: cluster.clone(),
        key: format!("link.{}", finding.subject),
        node_a: cluster.to_string(),
        node_b: finding.subject.clone(),
        region_a: String::new(),
        region_b: String::new(),
        value_a: Some(finding.detail.clone()),
        value_b: Some("differs".into()),
        severity: finding.severity.min(Severity::Warning),
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let (mut found, mut unknown) = (vec![], vec![]);
    crate::runtime()?.block_on(async {
        let all = match identity.cluster {
            Some(_) => vec![identity],
            None => clusters::expand(identity).await,
        };
        for identity in &all {
            found.extend(of_cluster(identity, &mut unknown).await?);
        }
        Ok::<_, color_eyre::Report>(())
    })?;
    found.sort_by_key(|drift| std::cmp::Reverse(drift.severity));
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&serde_json::json!({ "drift": found, "unknown": unknown }));
    } else {
        print(&found, &unknown);
    }
    Ok(match found.first().map(|drift| drift.severity) {
        Some(Severity::Critical) => Outcome::Critical,
        Some(Severity::Warning) => Outcome::Degraded,
        _ if !unknown.is_empty() => Outcome::Degraded,
        Some(Severity::Info) | None => Outcome::Done,
    })
}

fn print(found: &[Drift], unknown: &[String]) {
    let side = |node: &str, region: &str, value: &Option<String>| {
        let place = if region.is_empty() { node.to_owned() } else { format!("{node} ({region})") };
        format!("{place}: {}", value.as_deref().unwrap_or("not set"))
    };
    let row = |d: &Drift| {
        let (a, b) =
            (side(&d.node_a, &d.region_a, &d.value_a), side(&d.node_b, &d.region_b, &d.value_b));
        [d.severity.word(), d.cluster.to_string(), d.key.clone(), a, b]
    };
    match (found, unknown) {
        ([], []) => say!("No drift."),
        ([], _) => say!("No drift between the processes that could be read."),
        _ => output::table(["SEVERITY", "CLUSTER", "KEY", "A", "B"], found.iter().map(row)),
    }
    unknown.iter().for_each(|why| say!("not compared: {}", output::text(why)));
}
