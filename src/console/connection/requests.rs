//! Sends changes to the plane, each in its own task that reports the outcome. A read-only console
//! has no `CommandExecutor`, and so cannot send a change.

use quorate_access::ApprovalKey;
use quorate_client::evacuation::{self, Failure};
use quorate_client::node_changes::{self, Changed, GOOD_FOR_MS, NodeChange, Signer};
use quorate_client::verify;
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::approval::ApprovalRequest;
use quorate_model::message::message;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::{NodeId, NotDone, WallTime};
use quorate_os as os;
use quorate_wire::{Client, Refused};
use tokio::sync::mpsc;

use crate::event::{CallFailed, Change, EvacuationChange, Event};
use crate::input::confirm::TypedProof;

/// Sends one user's requests to one plane. Signed requests need an approval key.
#[derive(Debug)]
pub(crate) struct CommandExecutor {
    /// The index of the connection in `Model::doors`.
    connection: usize,
    identity: Identity,
    events: mpsc::Sender<Event>,
}

impl CommandExecutor {
    /// Creates an executor for an identity.
    pub(crate) fn of(endpoint: usize, identity: &Identity, events: mpsc::Sender<Event>) -> Self {
        Self { connection: endpoint, identity: identity.clone(), events }
    }

    /// Sends a change to the plane. Writes are never retried automatically.
    pub(crate) fn carry_out(&self, change: Change) {
        let instruction = match change {
            Change::Propose(Proposal { maintenance: Some(wanted), reason, .. }) => {
                let identity = self.identity.clone();
                return self.ask(|client| async move {
                    match client.settings_proposal(&identity, wanted.changes).await? {
                        Ok(checked) => {
                            client
                                .call(&CallRequest::Operate(OperatorRequest::Propose(Proposal {
                                    reason,
                                    ..checked
                                })))
                                .await
                        }
                        Err(refusal) => Ok(CallReply::Refused(refusal)),
                    }
                });
            }
            Change::Propose(what) => OperatorRequest::Propose(what),
            Change::Acknowledge(reason) => OperatorRequest::Acknowledge { reason },
            Change::Hold(lasts, reason) => OperatorRequest::Hold { lasts, reason },
            Change::Dismiss(plan) => {
                OperatorRequest::Dismiss { plan, reason: "dismissed in the console".into() }
            }
            Change::Verify => {
                return self.ask(|client| async move {
                    verify::prove(&client, "requested in the console").await
                });
            }
            Change::Node(change, node, reason) => return self.change_node(change, node, reason),
            Change::Evacuation(change) => return self.evacuate(change),
            Change::Execute(proof) => {
                return self.send(self.sign(&proof).map(CallRequest::Operate));
            }
            Change::Call(request) => return self.send(Ok(*request)),
            Change::Runbook(request) => return self.send(Ok(CallRequest::Runbook(request))),
            Change::Incident(request) => return self.send(Ok(CallRequest::Incident(request))),
            Change::Decide { verdict, plan, deadline, reason } => {
                let name = &self.identity.name;
                let signed = self.approval_key();
                let signed =
                    signed.and_then(|key| key.decide(verdict, plan, name, &reason, deadline));
                return self.send(signed.map(CallRequest::Approval));
            }
            Change::CloseReview { plan, reason } => {
                let request = ApprovalRequest::CloseReview { plan, reason };
                return self.send(Ok(CallRequest::Approval(request)));
            }
        };
        self.send(Ok(CallRequest::Operate(instruction)));
    }

    /// Sends a request, or reports why it could not be signed.
    fn send(&self, request: Result<CallRequest, String>) {
        match request {
            Ok(request) => self.ask(move |client| async move { client.call(&request).await }),
            Err(why) => {
                self.tell(Event::Reply(
                    self.connection,
                    Err(CallFailed { why, outcome_unknown: false }),
                ));
            }
        }
    }

    fn tell(&self, event: Event) {
        let events = self.events.clone();
        os::tasks::spawn(async move { events.send(event).await });
    }

    fn approval_key(&self) -> Result<ApprovalKey, String> {
        ApprovalKey::of(&self.identity)
    }

    fn sign(&self, proof: &TypedProof) -> Result<OperatorRequest, String> {
        let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
        let signed = proof.signed_digest();
        let name = &self.identity.name;
        let approval = self.approval_key()?.approve(signed, name, proof.reason(), expires)?;
        Ok(OperatorRequest::Execute {
            plan: proof.plan().clone(),
            demoted: proof.demoted().as_str().to_owned(),
            approval,
        })
    }

    fn change_node(&self, change: NodeChange, node: NodeId, reason: String) {
        let client = Client::of(&self.identity);
        let endpoint = self.connection;
        let events = self.events.clone();
        let key = self.approval_key().ok();
        let name = self.identity.name.clone();
        os::tasks::spawn(async move {
            let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
            let signer = key.as_ref().map(|key| Signer { key, name: &name, expires });
            let ended = match client {
                Ok(client) => {
                    node_changes::change_node(&client, change, &node, &reason, signer).await
                }
                Err(refused) => Err(refused),
            };
            let ended = ended.unwrap_or_else(|refused| {
                let why = refused.to_string();
                if refused.outcome_unknown { Changed::Unknown(why) } else { Changed::NotAsked(why) }
            });
            events.send(Event::Changed(endpoint, ended)).await
        });
    }

    fn evacuate(&self, change: EvacuationChange) {
        let endpoint = self.connection;
        let events = self.events.clone();
        let identity = self.identity.clone();
        os::tasks::spawn(async move {
            let work = async {
                let client = Client::of(&identity)?;
                Ok(match (change, ApprovalKey::of(&identity)) {
                    (EvacuationChange::Stop(parts, reason), _) => {
                        evacuation::stop(&client, &parts, &reason).await?;
                        Changed::Done("no further role change begins".into())
                    }
                    (_, Err(why)) => Changed::NotAsked(why),
                    (EvacuationChange::Start(plan), Ok(key)) => {
                        evacuation::check(&client, &plan).await?;
                        evacuation::start(&client, &plan, &key).await?;
                        Changed::Done("the plane is carrying out the evacuation".into())
                    }
                    (EvacuationChange::Approve(plans, reason), Ok(key)) => {
                        evacuation::approve(&client, &plans, (&key, &identity.name), &reason)
                            .await?;
                        Changed::Done("the plans are approved".into())
                    }
                })
            };
            let ended = work.await.unwrap_or_else(|failure| match failure {
                Failure::Refused(cluster, refusal) => Changed::Refused(NotDone {
                    why: message!("{cluster}: {}", refusal.why),
                    ..refusal
                }),
                // Earlier clusters may have taken their part.
                Failure::Call(error) => Changed::Unknown(error.to_string()),
            });
            events.send(Event::Changed(endpoint, ended)).await
        });
    }

    fn ask<R>(&self, what: impl FnOnce(Client) -> R + Send + 'static)
    where
        R: Future<Output = Result<CallReply, Refused>> + Send,
    {
        let client = Client::of(&self.identity);
        let endpoint = self.connection;
        let events = self.events.clone();
        os::tasks::spawn(async move {
            let reply = match client {
                Ok(client) => what(client).await,
                Err(refused) => Err(refused),
            };
            let reply = reply
                .map_err(|r| CallFailed { why: r.to_string(), outcome_unknown: r.outcome_unknown });
            events.send(Event::Reply(endpoint, reply)).await
        });
    }
}
