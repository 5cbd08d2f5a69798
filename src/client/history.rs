//! The client side of reading the past: summaries, one incident, its records and its journal.

use quorate_messages::{CallReply, CallRequest, HistoryRequest};
use quorate_model::WallTime;
use quorate_model::history::History;
use quorate_model::incident::Incident;
use quorate_model::record::ChainedRecord;
use quorate_wire::channel::Client;

/// The most records that are fetched for a timeline. An export has all of them.
const TIMELINE_MAX: u64 = 20_000;
const PAGE: u64 = 1_000;

/// A read that failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The plane was not reached, or denied the caller.
    #[error(transparent)]
    Call(#[from] quorate_wire::Refused),
    /// The plane has no answer.
    #[error("{0}")]
    Other(String),
}

fn unexpected<T>(reply: CallReply) -> Result<T, ReadError> {
    Err(ReadError::Other(match reply {
        CallReply::Refused(refused) => refused.why.into(),
        _ => "unexpected reply from the plane".into(),
    }))
}

async fn ask(client: &Client, request: HistoryRequest) -> Result<CallReply, ReadError> {
    Ok(client.call(&CallRequest::History(request)).await?)
}

/// The summary of a period; `None` leaves an end open.
///
/// # Errors
/// [`ReadError`].
pub async fn summary(
    client: &Client,
    from: Option<WallTime>,
    to: Option<WallTime>,
) -> Result<History, ReadError> {
    match ask(client, HistoryRequest::Summary { from, to }).await? {
        CallReply::History(history) => Ok(*history),
        other => unexpected(other),
    }
}

/// Adds the older incidents, role changes and drills that the summary has only counted.
pub async fn complete(client: &Client, history: &mut History) -> Result<(), ReadError> {
    while let Some(to) = history.end_of_missing() {
        if !history.add_older(summary(client, Some(history.from), Some(to)).await?) {
            return Err(ReadError::Other("the plane does not list all of this period".into()));
        }
    }
    Ok(())
}

/// An incident by its id, or the newest.
///
/// # Errors
/// [`ReadError`], also if there is none.
pub async fn incident(client: &Client, id: Option<&str>) -> Result<Incident, ReadError> {
    match (ask(client, HistoryRequest::Incident(id.map(ToOwned::to_owned))).await?, id) {
        (CallReply::Incident(Some(incident)), _) => Ok(*incident),
        (CallReply::Incident(None), Some(id)) => {
            Err(ReadError::Other(format!("there is no incident {id}")))
        }
        (CallReply::Incident(None), None) => {
            Err(ReadError::Other("this cluster has had no incident".into()))
        }
        (other, _) => unexpected(other),
    }
}

/// The audit records of an incident, oldest first.
///
/// # Errors
/// [`ReadError`].
pub async fn timeline(
    client: &Client,
    incident: &Incident,
) -> Result<Vec<ChainedRecord>, ReadError> {
    let (first, later) = (incident.records.first, &incident.records.later);
    let end = (incident.records.last + 1).min(first + TIMELINE_MAX);
    let pages = (first..end).step_by(PAGE as usize).map(|at| (at, PAGE.min(end - at)));
    let mut all = vec![];
    for (first, limit) in pages.chain(later.iter().map(|number| (*number, 1))) {
        let limit = usize::try_from(limit).unwrap_or(1);
        match client.call(&CallRequest::Audit { first, limit }).await? {
            CallReply::Audit { records, .. } => all.extend(records),
            other => return unexpected(other),
        }
    }
    Ok(all)
}

/// The journal that was recorded during an incident, as JSON lines.
///
/// # Errors
/// [`ReadError`].
pub async fn journal(client: &Client, incident: &str) -> Result<String, ReadError> {
    pages(client, |offset| HistoryRequest::Journal { incident: incident.into(), offset }).await
}

/// The samples of an incident, or else of the last minutes, as JSON lines.
pub async fn charts(client: &Client, incident: Option<&str>) -> Result<String, ReadError> {
    pages(client, |offset| HistoryRequest::Charts { incident: incident.map(Into::into), offset })
        .await
}

pub async fn day(client: &Client) -> Result<String, ReadError> {
    pages(client, |_| HistoryRequest::Day).await
}

async fn pages(
    client: &Client,
    request: impl Fn(u64) -> HistoryRequest,
) -> Result<String, ReadError> {
    let mut text = String::new();
    let mut next = Some(0);
    while let Some(offset) = next {
        match ask(client, request(offset)).await? {
            CallReply::Journal { lines, next: more } => {
                text += &lines;
                next = more;
            }
            other => return unexpected(other),
        }
    }
    Ok(text)
}
