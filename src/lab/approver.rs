//! The scripted identity that approves every request in the demo and in a solo drill.

use std::time::{Duration, Instant};

use quorate_access::{ApprovalKey, Verdict};
use quorate_config::Identity;
use quorate_messages::CallRequest;
use quorate_model::Digest;
use quorate_model::approval::RequestView;
use quorate_wire::Client;

use crate::{Lab, LabError, SCRIPTED_APPROVER};

/// Approves requests as [`SCRIPTED_APPROVER`].
pub struct ScriptedApprover {
    client: Client,
    key: ApprovalKey,
    reading_time: Duration,
    /// The request that it is "reading", and since when.
    seen: Option<(Digest, Instant)>,
}

impl ScriptedApprover {
    /// An approver that waits for `reading_time`, so that the user sees each request waiting.
    ///
    /// # Errors
    /// If the lab has no scripted identity.
    pub fn new(lab: &Lab, reading_time: Duration) -> Result<Self, LabError> {
        let identity = Identity::read(&lab.identity(SCRIPTED_APPROVER))
            .map_err(|e| LabError(e.to_string()))?;
        let client = Client::of(&identity).map_err(|e| LabError(e.to_string()))?;
        Ok(Self {
            client,
            key: ApprovalKey::of(&identity).map_err(LabError)?,
            reading_time,
            seen: None,
        })
    }

    /// Its connection to the plane.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Call this repeatedly with the current request.
    pub async fn consider(&mut self, request: Option<&RequestView>) {
        let Some(RequestView { plan, expires, .. }) = request.filter(|r| r.missing() > 0) else {
            return;
        };
        self.seen.take_if(|(seen, _)| seen != plan);
        let (_, since) = self.seen.get_or_insert_with(|| (plan.clone(), Instant::now()));
        if since.elapsed() < self.reading_time {
            return;
        }
        self.seen = None;
        let reason = "scripted approval in a lab";
        // If this fails, the request is still pending at the next call.
        if let Ok(signed) =
            self.key.decide(Verdict::Approve, plan.clone(), SCRIPTED_APPROVER, reason, *expires)
        {
            let _ = self.client.call(&CallRequest::Approval(signed)).await;
        }
    }
}
