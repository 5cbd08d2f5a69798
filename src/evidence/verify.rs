//! Checks an export offline, or the plane's log against the agents' heads. Each check returns whether it
//! passed, and adds what it found to `lines`.

use std::collections::BTreeMap;
use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_audit::check::{CheckError, Checked, check};
use quorate_audit::export::ExportError;
use quorate_audit::stored::Stored;
use quorate_audit::{Broken, Verifier};
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NodeId;
use quorate_model::record::ChainVerdict;
use quorate_model::seal::{ExportFormat, Filter, Statement};
use quorate_model::text::visible;
use quorate_wire::Client;
use quorate_wire::signing::Authorities;

use crate::Progress;

/// Without `ca`, only the hash chain is checked.
pub fn file(path: &Path, ca: Option<&Path>, lines: &mut Vec<String>) -> Result<bool> {
    let authorities = ca.map(Authorities::read).transpose()?;
    let (opened, path): (Box<dyn std::io::Read>, _) = match crate::is_stream(path) {
        true => (Box::new(std::io::stdin()), Path::new("standard input")),
        false => (
            Box::new(std::fs::File::open(path).map_err(|e| eyre!("{}: {e}", path.display()))?),
            path,
        ),
    };
    let checked = match check(std::io::BufReader::with_capacity(1 << 20, opened)) {
        Ok(checked) => checked,
        Err(CheckError::Record(unreadable @ ExportError::Unreadable { .. })) => {
            return Err(eyre!("{}:{unreadable}", path.display()));
        }
        Err(failure) => return Ok(failed(lines, &failure.to_string())),
    };
    let Some((seal, statement)) = &checked.seal else {
        return unsealed(path, &checked, authorities.is_some(), lines);
    };
    if let Some(Err(why)) = authorities.as_ref().map(|authorities| authorities.verify(seal)) {
        return Ok(failed(lines, &format!("the seal is not valid: {why}")));
    }
    let Some(export) = &statement.export else { return Ok(false) };
    if let Some(why) = &export.broken {
        return Ok(failed(
            lines,
            &format!("the plane's log was broken when it was exported: {why}"),
        ));
    }
    let Statement { cluster, at, head, accepted_loss, .. } = statement;
    if export.filter == Filter::default() {
        lines.push(format!(
            "hash chain verified up to record {}, last hash {}",
            head.number, head.hash
        ));
    } else {
        lines.push(format!("extract of {} records verified: {}", export.count, export.filter));
    }
    let at = at.seconds();
    let by = visible(&export.requested_by);
    if let Some(words) = accepted_loss {
        lines.push(format!("the log is INCOMPLETE; {}", visible(words)));
    }
    if authorities.is_none() {
        lines.push(
            "the seal's signature was NOT checked, so an edited file would not be detected".into(),
        );
        return Ok(true);
    }
    lines.push(format!("sealed by the control plane of {cluster} at {at}, for {by}"));
    let witnessed = export.witnesses.iter().map(|(node, head)| (node, head.number));
    witnesses(lines, witnessed, head.number);
    Ok(true)
}

fn unsealed(
    path: &Path,
    checked: &Checked,
    seal_required: bool,
    lines: &mut Vec<String>,
) -> Result<bool> {
    let last = checked.last.as_ref();
    let last = last.ok_or_else(|| eyre!("{} contains no records", path.display()))?;
    if seal_required {
        return Ok(failed(
            lines,
            "the file has no seal; `quorate audit export` writes one that has, and --chain-only checks one without",
        ));
    }
    if checked.first > 1 {
        let first = checked.first;
        lines.push(format!(
            "this file begins at record {first}: earlier records cannot be checked from it"
        ));
    }
    lines
        .push(format!("hash chain verified up to record {}, last hash {}", last.number, last.hash));
    lines.push(
        "unsealed: records missing from the end, or a rebuilt chain, would not be detected".into(),
    );
    Ok(true)
}

fn failed(lines: &mut Vec<String>, why: &str) -> bool {
    lines.push(visible(why).into());
    false
}

fn witnesses<'a>(
    lines: &mut Vec<String>,
    heads: impl Iterator<Item = (&'a NodeId, u64)>,
    last: u64,
) {
    let heads: Vec<_> = heads.map(|(node, number)| (node, number.min(last))).collect();
    let newest = heads.iter().map(|(_, number)| *number).max().unwrap_or(0);
    if newest > 0 {
        let nodes = heads.iter().filter(|(_, number)| *number == newest);
        let nodes: Vec<&str> = nodes.map(|(node, _)| node.as_str()).collect();
        lines
            .push(format!("signed heads up to record {newest} are stored on {}", nodes.join(", ")));
    }
    if newest < last {
        lines.push(format!("no agent has a signed head for records {} to {last} yet", newest + 1));
    }
}

/// The heads that the agents have stored, fetched from the agents themselves.
#[derive(Default)]
struct Heads {
    /// The hashes that each record is said to have, with the agents that say so.
    by_number: BTreeMap<u64, Vec<(NodeId, String)>>,
    /// Each agent's newest head.
    newest: BTreeMap<NodeId, u64>,
}

impl Heads {
    async fn fetch(identity: &Identity, lines: &mut Vec<String>) -> Result<Self> {
        let mut heads = Self::default();
        let mut notices = std::collections::BTreeSet::new();
        // The plane may name further witnesses, but cannot leave one out.
        let mut agents = identity.agents.clone();
        agents.extend(Client::with_current_agents(identity).await?.agents);
        for (node, address) in &agents {
            let agent = Client::new(address, node.as_str(), &identity.tls)?
                .about(identity.cluster.as_ref());
            let mut all = match of_agent(&agent).await {
                Ok(all) => all,
                Err(why) => {
                    lines.push(format!("the heads of {node} were not checked: {}", visible(&why)));
                    continue;
                }
            };
            let accepted = all.iter().filter_map(|s| Some((s.at, s.accepted_loss.clone()?)));
            notices.extend(accepted.map(|(at, words)| format!("{}: {words}", at.seconds())));
            all.drain(..all.iter().rposition(|s| s.accepted_loss.is_some()).unwrap_or(0));
            for Statement { head, .. } in all {
                heads.newest.insert(node.clone(), head.number);
                heads.by_number.entry(head.number).or_default().push((node.clone(), head.hash));
            }
        }
        for notice in notices {
            lines.push(format!(
                "the log is INCOMPLETE, and heads are checked only since {}",
                visible(&notice)
            ));
        }
        Ok(heads)
    }

    fn compare(&mut self, record: &Stored<'_>) -> Result<(), Broken> {
        let mut witnessed = self.by_number.remove(&record.number).into_iter().flatten();
        witnessed.find(|(_, hash)| hash != record.hash).map_or(Ok(()), |(node, _)| {
            let how =
                format!("it, or a record before it, does not match the signed head on {node}");
            Err(Broken { number: record.number, how })
        })
    }

    /// Checks that no head lies beyond a log of `count` records.
    fn end(&self, count: u64) -> Result<(), Broken> {
        let beyond = self.by_number.last_key_value();
        beyond.and_then(|(number, by)| Some((number, &by.first()?.0))).map_or(
            Ok(()),
            |(n, node)| {
                let how =
                    format!("it is missing, although {node} has a signed head for record {n}");
                Err(Broken { number: count + 1, how })
            },
        )
    }
}

async fn of_agent(agent: &Client) -> Result<Vec<Statement>, String> {
    let mut all = vec![];
    let mut next = Some(0);
    while let Some(offset) = next {
        match agent.call(&CallRequest::AuditHeads { offset }).await.map_err(|e| e.to_string())? {
            CallReply::AuditHeads { heads, next: more } => {
                all.extend(heads);
                next = more.filter(|more| *more > offset);
            }
            CallReply::Refused(refused) => return Err(refused.to_string()),
            _ => return Err("unexpected answer".into()),
        }
    }
    Ok(all)
}

/// Fetches every record and checks it here, so that the result does not rest on the plane's own.
pub async fn plane(
    client: &Client,
    identity: &Identity,
    progress: Progress,
    lines: &mut Vec<String>,
) -> Result<bool> {
    // The heads come first: the log may grow meanwhile, but never shrink.
    let mut heads = Heads::fetch(identity, lines).await?;
    let mut verifier = Verifier::default();
    let each = |page: &str| {
        for line in page.lines() {
            let record: Stored<'_> = serde_json::from_str(line).map_err(|error| Broken {
                number: verifier.so_far().0 + 1,
                how: format!("unreadable: {error}"),
            })?;
            verifier.check_stored(&record)?;
            heads.compare(&record)?;
        }
        Ok(())
    };
    let fetched =
        crate::fetch(client, ExportFormat::Stored, Filter::default(), progress, each).await;
    let count = verifier.so_far().0;
    let broken = match fetched {
        Ok(last) => heads.end(count).err().map(|broken| broken.to_string()).or(last.broken),
        Err(error) => Some(error.downcast::<Broken>()?.to_string()),
    };
    if let Some(how) = broken {
        return Ok(failed(lines, &how));
    }
    lines.push(format!("hash chain: {}", ChainVerdict::Verified { to: count }));
    witnesses(lines, heads.newest.iter().map(|(node, number)| (node, *number)), count);
    Ok(true)
}
