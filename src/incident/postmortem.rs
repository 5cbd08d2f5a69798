//! An incident as a list of facts and as a Markdown postmortem.

use std::fmt::Write as _;

use quorate_model::WallTime;
use quorate_model::incident::{ExecutedPlan, Incident};
use quorate_model::record::{ChainedRecord, RecordKind};
use quorate_model::text::visible;
use quorate_presentation::{events, number};

/// Text that Markdown shows as it is, on one line.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in visible(text).chars() {
        escaped.extend("\\`*_[]<>|&#~$".contains(c).then_some('\\'));
        escaped.push(if c == '\u{a0}' { ' ' } else { c });
    }
    escaped
}

/// A Markdown table, followed by a blank line.
pub fn table<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        let _ = writeln!(text, "| {} |", row.map(|cell| escaped(&cell)).join(" | "));
    }
    text + "\n"
}

/// Whether a record belongs in a timeline. Commands, steps and reminders would bury the rest.
pub fn is_notable(record: &ChainedRecord) -> bool {
    !matches!(record.record.kind(), RecordKind::Command | RecordKind::Step)
}

/// What an incident meant, what was done, and where it stands, in a few sentences.
pub fn summary(incident: &Incident, now: WallTime) -> String {
    let so_far = if incident.resolved.is_none() { " so far" } else { "" };
    let [full, partial] = [incident.application_outage(now), incident.partial_outage(now)];
    let mut all = vec![];
    if !incident.outages_of_applications().is_empty() {
        let length = number::span(full);
        all.push(format!(
            "Applications could not write for {}{length}{so_far}.",
            incident.at_least()
        ));
    }
    all.extend(
        (partial.0 > 0)
            .then(|| format!("Some writes failed for {}{so_far}.", number::span(partial))),
    );
    all.extend(all.is_empty().then(|| "No outage was observed.".to_owned()));
    let changes = Vec::from_iter(incident.plans.iter().filter(|plan| !plan.kind.keeps_primary()));
    all.push(match &changes[..] {
        [] => "No plan changed the primary.".into(),
        [earlier @ .., last] => {
            let how = if last.authority.is_some() { "An operator's" } else { "An automatic" };
            let more = if earlier.is_empty() {
                String::new()
            } else {
                format!(", the last of {},", changes.len())
            };
            format!(
                "{how} {} to {}{more} ended as {}.",
                last.kind.word(),
                last.to,
                last.outcome.word()
            )
        }
    });
    all.extend(incident.loss.as_ref().map(|_| format!("Data loss: {}.", incident.loss_text())));
    all.push(incident.resolved.map_or("It is still open.".into(), |at| {
        format!("It was resolved after {}.", number::span(incident.opened.until(at)))
    }));
    all.extend(incident.review.as_ref().map(|review| format!("Cause: {}", review.findings.cause)));
    all.join(" ")
}

/// The facts of an incident at `now`, each with its label.
pub fn facts(incident: &Incident, now: WallTime) -> Vec<(&'static str, String)> {
    let after = |at: WallTime| {
        format!("{} (after {})", at.seconds(), number::span(incident.opened.until(at)))
    };
    let ongoing = incident.outages.last().is_some_and(|outage| outage.until.is_none());
    let outage = match incident.at_least().to_owned() + &number::span(incident.outage(now)) {
        _ if incident.outages.is_empty() && !incident.application_outages.is_empty() => {
            "none of the database".to_owned()
        }
        _ if incident.outages.is_empty() => "none observed".to_owned(),
        length if ongoing => format!("{length} so far"),
        length => length,
    };
    let mut facts = vec![
        ("Status", incident.status.word().to_owned()),
        ("Severity", incident.severity.word().to_lowercase()),
        ("Outage", outage),
        ("Data loss", incident.loss.as_ref().map_or(incident.loss_text(), ToString::to_string)),
        ("Commander", incident.commander.clone().unwrap_or_else(|| "none".into())),
        ("Opened", incident.opened.seconds()),
    ];
    for (node, directory) in &incident.saved_wal {
        facts.insert(
            4,
            ("Saved WAL", format!("{directory} on {node}; see quorate diverged-wal show there")),
        );
    }
    if !incident.diverged.is_empty() {
        let each = incident.diverged.iter().map(|(node, wal)| format!("{node} had {wal}"));
        let note = "that did not reach the new primary, including the agent's test writes and commits that no client saw acknowledged";
        facts.insert(
            4,
            ("Measured", format!("{} {note}", quorate_model::wording::joined(each, "; "))),
        );
    }
    if incident.application_outage(now) > incident.outage(now) {
        let lasts = incident.application_outages.last().is_some_and(|last| last.until.is_none());
        let length =
            incident.at_least().to_owned() + &number::span(incident.application_outage(now));
        let so_far = if lasts { " so far" } else { "" };
        facts.insert(3, ("Applications", format!("could not write for {length}{so_far}")));
    }
    facts.extend(incident.acknowledged.map(|at| ("Acknowledged", after(at))));
    facts.extend(incident.resolved.map(|at| ("Resolved", after(at))));
    facts.extend(incident.drill.clone().map(|drill| ("Drill", drill)));
    facts.extend(incident.plans.iter().map(|plan| {
        (if plan.kind.keeps_primary() { "Plan" } else { "Role change" }, role_change(plan))
    }));
    let runs: Vec<String> = incident.runs.iter().map(ToString::to_string).collect();
    facts.extend((!runs.is_empty()).then(|| ("Runbook runs", runs.join(", "))));
    facts.push((
        "Records",
        format!(
            "{} to {}",
            incident.records.first,
            incident.records.last.max(incident.records.first)
        ),
    ));
    if let Some(review) = &incident.review {
        facts.push(("Reviewed", format!("{} by {}", review.at.seconds(), review.by)));
        facts.push(("Cause", review.findings.cause.clone()));
        let impact = Some(&*review.findings.compliance_impact).filter(|text| !text.is_empty());
        facts.push(("Compliance", impact.unwrap_or("not assessed").to_owned()));
        let actions = review.findings.actions.iter();
        facts.extend(actions.map(|a| ("Action", format!("{}: {}", a.owner, a.action))));
    }
    facts
}

fn role_change(plan: &ExecutedPlan) -> String {
    let from = plan.from.as_ref().map_or(String::new(), |from| format!(" from {from}"));
    let mut text = format!("{}{from} to {}, {}", plan.kind.word(), plan.to, plan.outcome.word());
    let by = plan.authority.as_ref().map_or("automatic".into(), ToString::to_string);
    let _ = write!(text, "; plan {}, {by}", plan.plan.short());
    text.extend(plan.times.map(|times| format!("; {times}")));
    text.extend(plan.fence.map(|fence| format!("; fence: {}", fence.describe())));
    text
}

/// The postmortem of an incident, with a timeline of its `records`.
pub fn markdown(incident: &Incident, records: &[ChainedRecord], now: WallTime) -> String {
    let Incident { id, cluster, title, .. } = incident;
    let mut text = format!("# {id} on {}: {}\n\n", escaped(cluster.as_str()), escaped(title));
    let _ = writeln!(text, "{}\n", escaped(&summary(incident, now)));
    let rows = facts(incident, now).into_iter().map(|(label, value)| [label.to_owned(), value]);
    text += &table(["Fact", "Value"], rows);
    if incident.review.is_none() {
        let _ = writeln!(text, "The review is outstanding: `quorate incident close {id}`.\n");
    }
    text += "## Timeline\n\n";
    let row = |r: &ChainedRecord| {
        [
            r.record.wall.rfc3339(),
            r.number.to_string(),
            r.record.actor.clone(),
            events::line(&r.record),
        ]
    };
    let notable = records.iter().filter(|record| is_notable(record));
    text += &table(["Time (UTC)", "Record", "Actor", "Event"], notable.map(row));
    let (last, hash) = (incident.records.last, &incident.records.last_hash);
    text + &format!("The hash of audit record {last} is `{hash}`.\n")
}
