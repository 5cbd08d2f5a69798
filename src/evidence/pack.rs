//! One archive with the evidence of a period.

use std::fmt::Write as _;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_client::history;
use quorate_incident::postmortem::{self, escaped, table};
use quorate_incident::report::Report;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::WallTime;
use quorate_model::history::{Configuration, History};
use quorate_model::incident::Incident;
use quorate_model::record::ChainedRecord;
use quorate_model::seal::{ExportFormat, ExportPage, Filter};
use quorate_model::text::counted;
use quorate_os as os;
use quorate_presentation::drill;
use quorate_wire::Client;

use crate::{Output, Progress};

/// The availability objective, in percent, unless the user names another.
pub const OBJECTIVE: f64 = 99.99;

/// The period that a report covers, and the availability that it is measured against.
#[derive(Clone, Copy)]
pub struct Scope {
    pub from: Option<WallTime>,
    pub to: Option<WallTime>,
    pub objective: f64,
}

/// For each kind of evidence: what it is, where it is, and the controls of ISO/IEC 27001:2022 Annex
/// A, the SOC 2 Trust Services Criteria and NIST CSF 2.0 that it is relevant to.
const CONTROLS: [[&str; 5]; 10] = [
    ["Tamper-evident event log", "audit.jsonl", "A.8.15, A.5.28", "CC7.2", "PR.PS-04"],
    ["Approved role changes", "role-changes.json", "A.8.32, A.5.3", "CC8.1", "ID.RA-07"],
    ["Incidents and reviews", "incidents/", "A.5.26, A.5.27", "CC7.4, CC7.5", "RS.MA-01, RS.AN-03"],
    ["Failover drills", "drills/", "A.5.30", "A1.3", "ID.IM-02"],
    ["Availability and readiness", "report.md", "A.8.14", "A1.2", "PR.IR-03"],
    ["Roles and permissions", "report.md", "A.5.15, A.5.18", "CC6.3", "PR.AA-05"],
    ["Configuration in force", "configuration.json", "A.8.9", "CC7.1", "PR.PS-01"],
    ["Data flows", "data-flows.md", "A.5.14, A.5.31", "CC6.7", "ID.AM-03"],
    ["Backups and recovery tests", "jobs.json", "A.8.13", "A1.2, A1.3", "PR.DS-11"],
    ["Ages of keys", "report.md", "A.8.24", "CC6.1", "PR.DS-01"],
];

/// The same rows for the GDPR, the HIPAA Security Rule and PCI DSS.
const REGULATIONS: [[&str; 3]; CONTROLS.len()] = [
    ["Art. 5(2)", "164.312(b)", "10.2, 10.3"],
    ["Art. 32(4)", "164.308(a)(3)(ii)(A)", "6.5.1"],
    ["Art. 33(5)", "164.308(a)(6)(ii)", "12.10.1, 12.10.6"],
    ["Art. 32(1)(d)", "164.308(a)(7)(ii)(D)", "12.10.2"],
    ["Art. 32(1)(b)", "164.308(a)(7)(ii)(B)", "12.10.1"],
    ["Art. 32(4)", "164.312(a)(1)", "7.2"],
    ["Art. 24(1)", "164.316(b)(1)", "2.2"],
    ["Art. 30, 44", "164.312(e)(1)", "1.2.4, 4.2.1"],
    ["Art. 32(1)(c), (d)", "164.308(a)(7)(ii)(A), (D)", "12.10.1, 12.10.2"],
    ["Art. 32(1)(a)", "164.312(a)(2)(iv)", "3.7.4"],
];

/// Fetches the evidence, and builds the report from it.
pub async fn report(client: &Client, scope: Scope) -> Result<(Report, History, Configuration)> {
    let mut history = history::summary(client, scope.from, scope.to).await?;
    history::complete(client, &mut history).await?;
    if history.reliability.observed_ms == 0 {
        return Err(eyre!("the audit log does not cover any of this period"));
    }
    let configuration = client.call(&CallRequest::Configuration).await?;
    match (configuration, client.call(&CallRequest::View).await?) {
        (CallReply::Configuration(configuration), CallReply::View(view)) => {
            let report = Report::of(&history, &configuration, &view, scope.objective);
            Ok((report, history, *configuration))
        }
        _ => Err(eyre!("unexpected answer from the control plane")),
    }
}

/// An incident as JSON, with its total outage and its timeline.
pub fn document(incident: &Incident, records: &[ChainedRecord]) -> serde_json::Value {
    let event = |r: &ChainedRecord| {
        let (at, actor, text) = (r.record.wall.rfc3339(), &r.record.actor, &r.record.text);
        serde_json::json!({"record": r.number, "at": at, "actor": actor, "text": text})
    };
    let mut document = serde_json::json!(incident);
    document["outage_ms"] = incident.outage(os::wall()).as_millis().into();
    document["timeline"] =
        records.iter().filter(|r| postmortem::is_notable(r)).map(event).collect();
    document
}

/// Writes the pack. Returns a sentence about it, and the last page of its export.
pub async fn write(
    client: &Client,
    scope: Scope,
    path: Option<PathBuf>,
    progress: Progress,
) -> Result<(String, ExportPage)> {
    let (report, history, configuration) = report(client, scope).await?;
    let cluster = report.cluster.as_str().replace(|c: char| !c.is_alphanumeric(), "-");
    let name = format!("evidence-{cluster}-{:.10}-{:.10}", report.from, report.to);
    let path = path.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let file = Output::create(&path)?;

    // A tar header needs the size first. The export waits compressed, and in memory if no plain copy may be on disk.
    let beside = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let in_memory = if crate::is_stream(&path) { usize::MAX } else { 0 };
    let spool = tempfile::spooled_tempfile_in(in_memory, beside.unwrap_or(Path::new(".")));
    let mut sealed = GzEncoder::new(spool, Compression::fast());
    let mut size = 0;
    let filter = Filter { from: scope.from, to: scope.to, ..Filter::default() };
    let last = crate::fetch(client, ExportFormat::Jsonl, filter, progress, |lines| {
        size += lines.len();
        Ok(sealed.write_all(lines.as_bytes())?)
    })
    .await?;
    let mut sealed = sealed.finish()?;
    sealed.rewind()?;

    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
    let header = |size: usize| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size as u64);
        header.set_mode(0o644);
        header.set_mtime(os::wall().0.unsigned_abs() / 1_000);
        header
    };
    let mut private = header(size);
    private.set_mode(0o600);
    archive.append_data(
        &mut private,
        format!("{name}/audit.jsonl"),
        flate2::read::GzDecoder::new(sealed),
    )?;
    let mut add = |path: &str, text: String| {
        archive.append_data(&mut header(text.len()), format!("{name}/{path}"), text.as_bytes())
    };
    fn json(document: &impl serde::Serialize) -> Result<String> {
        Ok(serde_json::to_string_pretty(document)? + "\n")
    }
    add("README.md", readme(&configuration, &history, &last))?;
    add("data-flows.md", quorate_incident::data_flows::markdown(&configuration))?;
    add("report.md", report.markdown())?;
    add("report.json", json(&report)?)?;
    add("configuration.json", json(&configuration)?)?;
    add("jobs.json", json(&history.jobs)?)?;
    add("role-changes.json", json(&history.role_changes.items)?)?;
    for found in &history.incidents.items {
        let records = history::timeline(client, found).await?;
        let number = Incident::number_of(&found.id);
        let stem = format!("incidents/inc-{}", number.unwrap_or_default());
        add(&format!("{stem}.md"), postmortem::markdown(found, &records, os::wall()))?;
        add(&format!("{stem}.json"), json(&document(found, &records))?)?;
    }
    for (number, result) in (1..).zip(history.drills.items.iter().rev()) {
        let stem = format!("drills/{number}-{:.10}", result.started.rfc3339());
        add(&format!("{stem}.txt"), drill::report(result).join("\n") + "\n")?;
        add(&format!("{stem}.json"), json(result)?)?;
    }
    archive.into_inner()?.finish()?.keep()?;
    let path = if crate::is_stream(&path) { "to standard output".into() } else { path };
    let (incidents, drills) = (history.incidents.items.len(), history.drills.items.len());
    let (incidents, drills) = (counted(incidents, "incident"), counted(drills, "drill"));
    Ok((
        format!("wrote {}: {} audit records, {incidents}, {drills}", path.display(), last.count),
        last,
    ))
}

fn readme(configuration: &Configuration, history: &History, export: &ExportPage) -> String {
    let History { from, to, incidents, role_changes, drills, .. } = history;
    let listed = |shown: usize, count: usize| match count {
        0 => "none in this period".to_owned(),
        _ if shown < count => format!("the newest {shown} of {count}"),
        _ => count.to_string(),
    };
    let found = [
        format!("{} records", export.count),
        listed(role_changes.items.len(), role_changes.count),
        listed(incidents.items.len(), incidents.count),
        listed(drills.items.len(), drills.count),
        "for the period".into(),
        "as of packing".into(),
        "as of packing".into(),
        "as of packing".into(),
        format!("{} runs; at most 100 of each job", history.jobs.len()),
        "as of packing".into(),
    ];
    let rows = CONTROLS.iter().zip(found).map(|([what, file, iso, soc, nist], found)| {
        [what, file, &*found, iso, soc, nist].map(String::from)
    });
    let (from, to) = (from.seconds(), to.seconds());
    let mut text = format!(
        "# Evidence for {}, {from} to {to}\n\n",
        escaped(configuration.cluster.cluster_id.as_str())
    );
    if let Some(why) = &export.broken {
        let _ = writeln!(text, "**The audit log is broken:** {}.\n", escaped(why));
    }
    for (at, words) in &history.accepted_losses {
        let _ = writeln!(
            text,
            "**The audit log is incomplete.** {}: {}\n",
            at.seconds(),
            escaped(words)
        );
    }
    for violation in configuration.flows.iter().flat_map(|flow| &flow.violations) {
        let _ = writeln!(text, "**Violation:** {}.\n", escaped(&violation.to_string()));
    }
    text += "This archive lists evidence. It certifies nothing: whether the evidence satisfies a \
             control is for an auditor to decide.\n\n";
    text += &table(["Evidence", "File", "Found", "ISO 27001:2022", "SOC 2", "NIST CSF 2.0"], rows);
    let rows = CONTROLS
        .iter()
        .zip(REGULATIONS)
        .map(|([what, ..], [gdpr, hipaa, pci])| [what, gdpr, hipaa, pci].map(String::from));
    text += &table(["Evidence", "GDPR", "HIPAA (45 CFR)", "PCI DSS 4.0"], rows);
    let _ = writeln!(
        text,
        "Only `audit.jsonl` is sealed; the other files are summaries. Get the cluster's `ca.pem` \
         from a source that you trust, and run:\n\n    quorate audit verify --file audit.jsonl --ca \
         ca.pem"
    );
    text
}
