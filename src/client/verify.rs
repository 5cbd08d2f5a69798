//! The client side of `quorate verify`: requests a test write, waits for it and fetches the result.

use std::time::Duration;

use quorate_messages::{CallReply, CallRequest};
use quorate_model::request::OperatorRequest;
use quorate_model::view::ClusterView;
use quorate_model::wording::{PartName, Proof};
use quorate_wire::channel::{Client, Refused};

/// How long to wait for the write, which waits for standbys. The result reports a write that did
/// not finish.
const WRITE_MAX: Duration = Duration::from_secs(5);

/// The request ID of the primary's latest test write, whether it succeeded or failed.
fn proof(view: &ClusterView) -> Option<String> {
    let primary = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref())?;
    let resource = &primary.report.as_ref()?.resource;
    let read = resource.proof.as_ref().map(|p| p.asked.clone());
    read.or_else(|| resource.unproved.as_ref().map(|u| u.asked.clone()))
}

/// Requests a test write, waits for it, and verifies the cluster. If the request is refused,
/// the write check is reported as failed.
///
/// # Errors
/// As [`Client::call`]. It is then unknown whether the write was made.
pub async fn prove(client: &Client, reason: &str) -> Result<CallReply, Refused> {
    let before = match client.call(&CallRequest::View).await? {
        CallReply::View(view) => proof(&view),
        _ => None,
    };
    let request = OperatorRequest::Verify { reason: reason.to_owned() };
    let refused = match client.call(&CallRequest::Operate(request)).await? {
        CallReply::Refused(why) => Some(why.to_string()),
        _ => None,
    };
    let until = tokio::time::Instant::now() + WRITE_MAX;
    let mut pause = Duration::from_millis(2);
    while refused.is_none() && tokio::time::Instant::now() < until {
        if let CallReply::View(now) = client.call(&CallRequest::View).await?
            && proof(&now).is_some_and(|asked| Some(asked) != before)
        {
            break;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 3 / 2).min(Duration::from_millis(50));
    }
    let mut reply = client.call(&CallRequest::Verify).await?;
    if let (CallReply::Verified { parts, confidence }, Some(why)) = (&mut reply, refused) {
        parts.retain(|(name, ..)| *name != PartName::Write);
        parts.push(Proof::NotAllowed { reported: why }.part(false));
        *confidence = quorate_engine::confidence(parts);
    }
    Ok(reply)
}
