//! Writes and verifies evidence, as `quorate audit` does. It changes nothing on the plane.

use std::path::Path;

use color_eyre::Result;
use quorate_client::history;
use quorate_config::Identity;
use quorate_evidence as evidence;
use quorate_evidence::{Progress, pack, verify};
use quorate_model::seal::ExportFormat;
use quorate_model::text::counted;
use quorate_wire::Client;

use crate::event::{Proof, Proved};

/// It hashes and waits for the disk, so it must not run on the console's thread. `name` is that of a new file,
/// without its extension.
pub(crate) async fn prove(identity: &Identity, proof: Proof, name: &str) -> Proved {
    let mut lines = vec![];
    let title = match proof {
        Proof::Export(..) => "EXPORTED AND VERIFIED",
        Proof::Chain => "HASH CHAIN VERIFIED",
        Proof::Pack(..) => "EVIDENCE PACK WRITTEN",
        Proof::Incident(_) => "POSTMORTEM WRITTEN",
    };
    match attempt(identity, proof, name, &mut lines).await {
        Ok(passed) => {
            Proved { title: if passed { title } else { "VERIFICATION FAILED" }, passed, lines }
        }
        Err(error) => Proved {
            title: "NOT COMPLETED",
            passed: false,
            lines: [lines, vec![error.to_string()]].concat(),
        },
    }
}

async fn attempt(
    identity: &Identity,
    proof: Proof,
    name: &str,
    lines: &mut Vec<String>,
) -> Result<bool> {
    let client = Client::of(identity)?;
    match proof {
        Proof::Export(filter, unsearched) => {
            let name = format!("{name}.jsonl");
            let last = evidence::to_file(
                &client,
                ExportFormat::Jsonl,
                filter,
                Path::new(&name),
                Progress::Hidden,
            )
            .await?;
            lines.push(format!("wrote {} to {name}", counted(last.count as usize, "record")));
            lines.extend((unsearched > 0).then(|| {
                format!(
                    "{unsearched} older records were not loaded, and are not in it; End loads more"
                )
            }));
            verify::file(Path::new(&name), Some(&identity.tls.ca), lines)
        }
        Proof::Incident(id) => {
            let incident = history::incident(&client, Some(&id)).await?;
            let written =
                evidence::incident::write(&client, &incident, Path::new(name), Progress::Hidden)
                    .await?;
            lines.extend(
                written
                    .lines
                    .into_iter()
                    .chain(written.without_journal)
                    .chain(written.last.broken.clone()),
            );
            Ok(written.last.broken.is_none())
        }
        Proof::Chain => verify::plane(&client, identity, Progress::Hidden, lines).await,
        Proof::Pack(from, to) => {
            let scope = pack::Scope { from, to, objective: pack::OBJECTIVE };
            let (written, last) = pack::write(
                &client,
                scope,
                Some(format!("{name}.tar.gz").into()),
                Progress::Hidden,
            )
            .await?;
            lines.push(written);
            lines.extend(last.broken.clone());
            Ok(last.broken.is_none())
        }
    }
}
