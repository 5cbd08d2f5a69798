//! A cluster's part of an evacuation. The operator has signed its pending plan in advance. When the
//! earlier waves have ended, that signature is submitted like any other execution.

use quorate_engine::links::diversion_obstacle;
use quorate_engine::{Decision, evacuation, regions};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::evacuation::{EvacuationPart, EvacuationRequest, Standing};
use quorate_model::link::Divert;
use quorate_model::message::Message;
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::text::{counted, visible};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Digest, NodeId, NotDone, Timestamp, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Controller, EVACUATION, Rejection, Transaction};

/// The largest part, as JSON.
const PART_BYTES_MAX: usize = 16 << 10;

/// The durable state. The signature is in no view or record, because it executes the plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Evacuation {
    pub(super) part: EvacuationPart,
    signature: Option<Approval>,
}

impl Controller {
    /// Checks what the engine cannot see: the links, and the other cluster.
    pub(super) fn admit_diversion(
        &self,
        divert: Option<Divert>,
        to: Option<&ClusterId>,
    ) -> Result<(), NotDone> {
        let own = &self.engine.cluster().cluster_id;
        let obstacle = divert.and_then(|divert| {
            let peer = if divert.back { self.engine.view().diverted_to.as_ref() } else { to };
            diversion_obstacle((own, peer), &self.links, divert)
        });
        obstacle.map_or(Ok(()), |why| Err(NotDone::new("link", why)))
    }

    pub(super) fn admit_join(
        &self,
        who: &str,
        part: &EvacuationPart,
        signature: Option<&Approval>,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        let refused = |why: &str| Err(NotDone::new(EVACUATION, why));
        if part.requested_by != who || part.change.cluster != self.engine.cluster().cluster_id {
            return refused("the request is another user's, or for another cluster");
        }
        if crate::json(part).len() > PART_BYTES_MAX {
            return refused("the request is larger than 16 KiB");
        }
        let pending = self.engine.snapshot().pending.as_ref().filter(|p| p.digest == part.plan);
        match (&part.standing, signature, pending) {
            (Standing::Failed { .. }, None, _) => Ok(()),
            (Standing::Waiting, Some(signature), Some(pending)) => {
                self.check_own_signature(who, signature, &part.plan, wall)?;
                evacuation::still_fits(&part.change, &pending.plan).or_else(|why| refused(&why))
            }
            _ => refused(&self.approvals.why_gone(&part.plan)),
        }
    }

    pub(super) fn evacuation(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &EvacuationRequest,
    ) -> Result<CallReply, NotDone> {
        match request {
            EvacuationRequest::Check => {}
            EvacuationRequest::Join { part, signature } => {
                let (wave, change) = (part.wave.saturating_add(1), &part.change.summary);
                let text = match &part.standing {
                    Standing::Failed { why } => format!("{who} could not plan {change}: {why}"),
                    _ => format!(
                        "{who} signed plan {} ({change}) for wave {wave}",
                        part.plan.short()
                    ),
                };
                self.evacuation =
                    Some(Evacuation { part: (**part).clone(), signature: signature.clone() });
                self.record_evacuation(transaction, who, &text);
            }
            EvacuationRequest::Stop { id, reason } => {
                let own = self.evacuation.as_ref().filter(|own| own.part.id == *id);
                let own =
                    own.ok_or_else(|| NotDone::new(EVACUATION, "the cluster is not part of it"))?;
                if self.is_waiting(&own.part) {
                    self.stop_evacuation(transaction, who, format!("{who} stopped it: {reason}"));
                }
            }
        }
        Ok(CallReply::Accepted { plan: Digest::new("") })
    }

    fn is_waiting(&self, part: &EvacuationPart) -> bool {
        let pending = self.engine.snapshot().pending.as_ref();
        part.standing == Standing::Waiting
            && pending.is_some_and(|pending| pending.digest == part.plan)
    }

    /// Whether [`Controller::observe_others`] has anything to do.
    pub fn needs_others(&self) -> bool {
        self.runs.any_open()
            || self.evacuation.as_ref().is_some_and(|own| !own.part.standing.has_ended())
    }

    /// Advances the cluster's part of an evacuation, given the plane's other clusters. The caller does
    /// this on a timer.
    pub fn observe_others(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        others: &[&ClusterView],
    ) -> Decision {
        let own = self.engine.view();
        let mut transaction = Transaction::new(now, wall);
        let primaries = others.iter().filter_map(|other| regions::primary_region(other));
        self.stranded = primaries.filter(|region| regions::has_failed(own, region)).count();
        let open = self.evacuation.clone().filter(|own| !own.part.standing.has_ended());
        let Some(Evacuation { part, signature }) = open else { return transaction.decision };
        let parts: Vec<_> = others.iter().filter_map(|other| other.evacuation.as_ref()).collect();
        match signature
            .filter(|_| self.is_waiting(&part))
            .map(|s| (s, evacuation::is_due(&part, &parts)))
        {
            Some((_, Ok(false))) => {}
            Some((signature, Ok(true))) => self.begin_part(&mut transaction, &part, signature),
            Some((_, Err(why))) => self.stop_evacuation(&mut transaction, "plane", why),
            None => match self.standing_of(&part) {
                standing if standing == part.standing => {}
                standing => self.set_standing(&mut transaction, "plane", standing),
            },
        }
        transaction.decision
    }

    /// The state of a part whose plan is no longer pending. A failover that left the region counts too.
    fn standing_of(&self, part: &EvacuationPart) -> Standing {
        let view = self.engine.view();
        let terms = &part.terms;
        let has_left = regions::primary_region(view).is_some_and(|region| region != terms.leave);
        let counts = |run: &&quorate_model::view::RunView| {
            run.plan == part.plan
                || run.outcome.is_none()
                || has_left
                    && part.change.to.is_some()
                    && Some(&run.body.to.node) == view.primary.as_ref()
        };
        match view.run.as_ref().filter(counts) {
            Some(run) => Standing::of(run, terms.least_confidence).unwrap_or(Standing::Running),
            None => Standing::Failed { why: self.approvals.why_gone(&part.plan) },
        }
    }

    /// A refusal may pass, as when approvals arrive. The plan's expiry ends the wait.
    fn begin_part(
        &mut self,
        transaction: &mut Transaction,
        part: &EvacuationPart,
        approval: Approval,
    ) {
        let pending = self.engine.snapshot().pending.as_ref();
        let demoted = pending.and_then(|p| p.plan.demoted()).map_or("", NodeId::as_str).to_owned();
        let instruction = OperatorRequest::Execute { plan: part.plan.clone(), demoted, approval };
        match self.submit(transaction, &part.requested_by, &CallRequest::Operate(instruction)) {
            Ok(_) => self.set_standing(transaction, "plane", Standing::Running),
            Err(rejection) => {
                let request = self.approvals_view().request;
                let why = match request.map_or(0, |request| request.missing_for(&part.requested_by))
                {
                    0 => match rejection {
                        Rejection::Denied(why) => why,
                        Rejection::Refused(refusal) => refusal.why.into(),
                    },
                    missing => format!(
                        "it needs {}. Hint: quorate evacuate --leave {} --approve",
                        counted(missing, "approval"),
                        part.terms.leave
                    ),
                };
                self.evacuation.iter_mut().for_each(|own| own.part.blocked = Some(why.clone()));
            }
        }
    }

    fn stop_evacuation(&mut self, transaction: &mut Transaction, who: &str, why: String) {
        let Some(own) = &mut self.evacuation else { return };
        let plan = own.part.plan.clone();
        own.part.stopped = Some(why.clone());
        self.set_standing(transaction, who, Standing::NotBegun);
        self.withdraw(transaction, who, plan, why);
    }

    fn set_standing(&mut self, transaction: &mut Transaction, who: &str, standing: Standing) {
        let Some(own) = &mut self.evacuation else { return };
        let details = own.part.stopped.clone().unwrap_or_else(|| standing.details());
        let text = Message::from(standing.word()).about(&own.part.change.summary).because(details);
        (own.part.standing, own.part.blocked, own.signature) = (standing, None, None);
        self.record_evacuation(transaction, who, &text);
    }

    fn record_evacuation(&self, transaction: &mut Transaction, who: &str, text: &str) {
        let Some(Evacuation { part, .. }) = &self.evacuation else { return };
        let text = visible(&format!("evacuation of {}: {text}", part.terms.leave)).into_owned();
        self.record(
            transaction,
            (rules::EVACUATION, EVACUATION),
            who,
            text,
            json!({ "evacuation": part }),
        );
    }
}
