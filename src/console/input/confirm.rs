//! The confirmation before a plan is executed: the operator gives a reason and types the name of
//! the node to demote. The dialog is bound to a cluster, epoch and plan digest, never to the
//! cursor. If any of them changes, or the view becomes stale, the dialog stops taking input and
//! says why.

use quorate_model::approval::break_glass_digest;
use quorate_model::plan::Plan;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Digest, Epoch, NodeId, Span, Timestamp};
use quorate_presentation::number;

/// A view older than this is stale, and no change can be made from it.
pub(crate) const STALE: Span = Span::secs(3);
/// Minimum time that a dialog must be open before it can be confirmed.
pub(crate) const READ_FOR: Span = Span::secs(1);
/// The message for a confirmation that came before `READ_FOR` had passed.
pub(crate) const READ_FIRST: &str = "read this dialog first: it opened less than a second ago";
/// The word to type before the node name if the data loss is unknown.
const UNKNOWN: &str = "unknown";

/// Proof that the operator saw the plan and typed the name. Only [`Confirm::enter`] creates one.
#[derive(Debug, PartialEq, Eq)]
pub struct TypedProof {
    plan: Digest,
    demoted: NodeId,
    reason: String,
    break_glass: bool,
}

impl TypedProof {
    /// The reason that was typed.
    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }
    /// The digest to sign: the plan's, or its break-glass form.
    pub(crate) fn signed_digest(&self) -> Digest {
        if self.break_glass { break_glass_digest(&self.plan) } else { self.plan.clone() }
    }
    /// The plan that was read.
    pub(crate) fn plan(&self) -> &Digest {
        &self.plan
    }
    /// The name that was typed.
    pub(crate) fn demoted(&self) -> &NodeId {
        &self.demoted
    }
}

/// An input field of the dialog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// The word `unknown`, which explicitly accepts unknown data loss.
    Loss,
    /// The name of the node to demote.
    Name,
    /// The reason, for the audit log. It comes first.
    Reason,
}

/// The state of an open confirmation dialog.
#[derive(Clone, Debug)]
pub(crate) struct Confirm {
    cluster: ClusterId,
    epoch: Epoch,
    digest: Digest,
    demoted: NodeId,
    opened: Timestamp,
    /// The plan being confirmed.
    pub(crate) plan: Plan,
    /// The executor's reason; empty until it has been typed.
    pub(crate) reason: String,
    /// The executor bypasses the approvers.
    pub(crate) break_glass: bool,
    /// The active field.
    pub(crate) field: Field,
    /// The text typed in the active field.
    pub(crate) typed: String,
    /// Why the last key was rejected; empty if it was not.
    pub(crate) hint: String,
    /// Set once the dialog is no longer valid. It then takes no more input.
    pub(crate) broken: Option<Broken>,
}

/// The change that invalidated a confirmation dialog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    /// `cluster`, `epoch`, `plan` or `picture`.
    pub(crate) part: &'static str,
    /// A description of the change, such as `epoch 41 → 42`.
    pub(crate) why: String,
}

/// The result of pressing Enter.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entered {
    /// The field was empty, or the dialog is no longer valid.
    Cancelled,
    /// The input was rejected, with this message.
    Wrong(String),
    /// The reason or the loss was accepted; the next field follows.
    Next,
    /// The name was correct, and the plan is confirmed.
    Proof(TypedProof),
}

impl Confirm {
    /// Opens the dialog for the pending plan in `view`.
    ///
    /// # Errors
    /// If no plan is pending, or the plan demotes no node.
    pub(crate) fn open(view: &ClusterView, now: Timestamp) -> Result<Self, String> {
        let plan =
            view.plan.clone().ok_or("no plan is pending; create one with :switchover NODE")?;
        let demoted = plan.demoted().cloned().ok_or("the plan demotes no node")?;
        Ok(Self {
            cluster: view.cluster.clone(),
            epoch: view.epoch,
            digest: plan.digest(),
            demoted,
            opened: now,
            plan,
            reason: String::new(),
            break_glass: false,
            field: Field::Reason,
            typed: String::new(),
            hint: String::new(),
            broken: None,
        })
    }

    /// Takes the reason, and moves on to the next field.
    pub(crate) fn give_reason(&mut self, reason: &str) {
        reason.trim().clone_into(&mut self.reason);
        // Redis is not promoted with a loss that the plan does not accept.
        let loss = if self.plan.accept_unknown_loss {
            self.plan.overall_loss()
        } else {
            self.plan.loss.clone()
        };
        // Another tool's switchover is not known to lose anything; it only offers no proof.
        let unknown = self.plan.supervised.is_none()
            && matches!(loss, quorate_model::loss::LossAssessment::Unknown { .. });
        self.field = match () {
            () if self.reason.is_empty() => Field::Reason,
            () if unknown => Field::Loss,
            () => Field::Name,
        };
    }

    /// The change that invalidates the dialog, if there is one.
    pub(crate) fn broken_by(&self, view: &ClusterView, age: Span) -> Option<Broken> {
        let broken = |part, why| Some(Broken { part, why });
        if age > STALE {
            return broken("picture", format!("the status is {} old", number::since(age)));
        }
        if view.cluster != self.cluster {
            return broken("cluster", format!("{} → {}", self.cluster, view.cluster));
        }
        if view.epoch != self.epoch {
            return broken("epoch", format!("epoch {} → {}", self.epoch, view.epoch));
        }
        match &view.plan {
            None => {
                let why = match view.outlook.plan_news.as_str() {
                    "" => String::new(),
                    news => format!(": {news}"),
                };
                broken("plan", format!("plan {} is no longer pending{why}", self.digest.short()))
            }
            Some(plan) if *plan == self.plan => None,
            Some(plan) => {
                let before = &self.plan.to.node;
                let after = &plan.to.node;
                let moved = if before == after {
                    format!("the plan changed: {} → {}", self.digest.short(), plan.digest().short())
                } else {
                    format!("the plan changed: {before} → {after}")
                };
                let because = match view.outlook.plan_news.as_str() {
                    "" => String::new(),
                    news => format!(", because {news}"),
                };
                broken("plan", format!("{moved}{because}"))
            }
        }
    }

    /// The name to type.
    pub(crate) fn demoted(&self) -> &NodeId {
        &self.demoted
    }
    /// The plan's digest.
    pub(crate) fn digest(&self) -> &Digest {
        &self.digest
    }
    /// The epoch that the dialog is valid for.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }
    /// The cluster that the dialog is valid for.
    pub(crate) fn cluster(&self) -> &ClusterId {
        &self.cluster
    }
    /// What has to be typed now; empty for the reason, which is free text.
    pub(crate) fn wanted(&self) -> &str {
        match self.field {
            Field::Reason => "",
            Field::Loss => UNKNOWN,
            Field::Name => self.plan.at_risk().unwrap_or(&self.demoted).as_str(),
        }
    }
    /// The earliest time at which the dialog can be confirmed.
    pub(crate) fn ready_at(&self) -> Timestamp {
        self.opened + READ_FOR
    }
    /// The number of leading characters typed correctly, and the number required.
    pub(crate) fn matching(&self) -> (usize, usize) {
        let wanted = self.wanted();
        let same = self.typed.chars().zip(wanted.chars()).take_while(|(a, b)| a == b).count();
        (same, wanted.chars().count())
    }

    /// Handles Enter in the active field.
    pub(crate) fn enter(&mut self, now: Timestamp) -> Entered {
        if self.broken.is_some() || self.typed.is_empty() {
            return Entered::Cancelled;
        }
        if self.field == Field::Reason {
            let typed = std::mem::take(&mut self.typed);
            self.give_reason(&typed);
            return Entered::Next;
        }
        if self.typed != self.wanted() {
            let why = match self.field {
                Field::Loss => format!("{:?} is not the word {UNKNOWN}", self.typed),
                Field::Name if let Some(wanted) = self.plan.confirmed_instead() => {
                    format!("{:?} is not {wanted}", self.typed)
                }
                Field::Name if self.typed == self.plan.to.node.as_str() => {
                    format!("{} is the new primary, not the node to demote", self.typed)
                }
                _ => format!("{:?} is not the node to demote", self.typed),
            };
            return Entered::Wrong(why);
        }
        if self.field == Field::Loss {
            self.field = Field::Name;
            self.typed.clear();
            return Entered::Next;
        }
        if now < self.ready_at() {
            return Entered::Wrong(READ_FIRST.into());
        }
        Entered::Proof(TypedProof {
            plan: self.digest.clone(),
            demoted: self.demoted.clone(),
            reason: self.reason.clone(),
            break_glass: self.break_glass,
        })
    }
}
