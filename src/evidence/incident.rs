//! Writes an incident to a directory: its postmortem, its sealed audit records, and its journal.

use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::history;
use quorate_incident::postmortem;
use quorate_model::incident::Incident;
use quorate_model::seal::{ExportFormat, ExportPage, Filter};
use quorate_os as os;
use quorate_wire::Client;

use crate::Progress;
use crate::pack::document;

pub struct Written {
    /// What was written, and how to verify it.
    pub lines: [String; 2],
    /// Why there is no journal.
    pub without_journal: Option<String>,
    pub last: ExportPage,
}

/// `dir` must not exist yet.
pub async fn write(
    client: &Client,
    incident: &Incident,
    dir: &Path,
    progress: Progress,
) -> Result<Written> {
    std::fs::create_dir(dir).map_err(|e| {
        eyre!("cannot create {}: {e}; name a new directory with --out", dir.display())
    })?;
    let written = write_files(client, incident, dir, progress).await;
    if written.is_err() {
        // Half an export could be mistaken for a whole one.
        let _ = std::fs::remove_dir_all(dir);
    }
    written
}

async fn write_files(
    client: &Client,
    incident: &Incident,
    dir: &Path,
    progress: Progress,
) -> Result<Written> {
    let records = history::timeline(client, incident).await?;
    let write = |name: &str, text: String| {
        std::fs::write(dir.join(name), text).map_err(|e| eyre!("{}: {e}", dir.join(name).display()))
    };
    write("postmortem.md", postmortem::markdown(incident, &records, os::wall()))?;
    write("incident.json", format!("{:#}\n", document(incident, &records)))?;
    let range = (incident.records.first, incident.records.last);
    let also = incident.records.later.clone();
    let filter = Filter { records: Some(range), also, ..Filter::default() };
    let sealed = dir.join("audit.jsonl");
    let last = crate::to_file(client, ExportFormat::Jsonl, filter, &sealed, progress).await?;
    let mut files = "postmortem.md, incident.json, audit.jsonl".to_owned();
    let mut without_journal = None;
    match history::journal(client, &incident.id).await {
        Ok(journal) => {
            write("journal.jsonl", journal)?;
            files += ", journal.jsonl";
        }
        Err(why) => without_journal = Some(why.to_string()),
    }
    let lines = [
        format!("wrote {} to {}: {files}", incident.id, dir.display()),
        format!("verify it with: quorate audit verify --file {} --ca ca.pem", sealed.display()),
    ];
    Ok(Written { lines, without_journal, last })
}
