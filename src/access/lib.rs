//! Signs and verifies approvals. An approval is an Ed25519 signature over a plan's digest.
//!
//! An operator signs with an `ApprovalKey`, and the resulting `Approval` travels with the plan. The
//! plane is not trusted with approvals: each agent that acts on a command (`check_order`) and each
//! voter that grants a claim (`check_claim`) verifies them against its own `Allowlist`. The
//! `workflow` module enforces the number of approvers and their roles.
//!
//! It reads key files, and opens no connection.

pub mod certificates;
pub mod operators;
pub mod permissions;
pub mod reload;
pub mod revision;
pub mod workflow;

use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use quorate_config::Allowlist;
use quorate_model::approval::{ApprovalRequest, rejection_digest};
use quorate_model::command::Instruction;
use quorate_model::permission::Privilege;
use quorate_model::plan::{Approval, Plan};
use quorate_model::topology::Strategy;
use quorate_model::{Digest, Span, WallTime};

/// An approver's signature stays valid this long after the request's deadline, because agents check
/// it again after a checkpoint of up to ten minutes.
const VALID_PAST_DEADLINE: Span = Span::secs(15 * 60);

/// Begins the nonce of a signature that only agrees to someone else's action. The nonce is signed, and earlier
/// releases accept any, so this needs no new protocol.
const AGREES_ONLY: &str = "approval-";

/// An approver's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The plan may be executed.
    Approve,
    /// The request ends.
    Reject,
}

/// A user's private key for signing approvals.
#[derive(Debug)]
pub struct ApprovalKey(SigningKey);

impl ApprovalKey {
    /// A new key.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn generate() -> Result<Self, String> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|e| e.to_string())?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }
    /// Parses a key from 64 hex digits.
    ///
    /// # Errors
    /// If the text is not 64 hex digits.
    pub fn from_hex(text: &str) -> Result<Self, String> {
        let bytes = hex::decode(text.trim()).ok().and_then(|b| <[u8; 32]>::try_from(b).ok());
        Ok(Self(SigningKey::from_bytes(&bytes.ok_or("an approval key must have 64 hex digits")?)))
    }
    /// The secret, for the key file.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0.to_bytes())
    }
    /// The public key, for the allowlist.
    pub fn public_hex(&self) -> String {
        hex::encode(self.0.verifying_key().to_bytes())
    }

    /// Reads the approval key of an identity.
    ///
    /// # Errors
    /// If the identity has none, or its file is not a key.
    pub fn of(identity: &quorate_config::Identity) -> Result<Self, String> {
        let path = identity.approval_key.as_ref().ok_or_else(|| {
            let name = &identity.name;
            format!("{name} has no approval.key: this identity can view and plan, but cannot approve or execute")
        })?;
        let text = std::fs::read_to_string(path).map_err(|e| e.to_string());
        text.and_then(|text| Self::from_hex(&text)).map_err(|e| format!("{}: {e}", path.display()))
    }

    /// Signs a digest with a random nonce.
    ///
    /// # Errors
    /// When the system has no randomness for the nonce.
    pub fn approve(
        &self,
        plan: Digest,
        by: &str,
        reason: &str,
        expires: WallTime,
    ) -> Result<Approval, String> {
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(|e| e.to_string())?;
        Ok(self.approve_with(plan, by, reason, expires, nonce))
    }

    /// Like [`Self::approve`], but the signature cannot execute the plan, or be the author's of a change.
    ///
    /// # Errors
    /// When the system has no randomness for the nonce.
    pub fn agree(
        &self,
        plan: Digest,
        by: &str,
        reason: &str,
        expires: WallTime,
    ) -> Result<Approval, String> {
        let mut approval = self.approve(plan, by, reason, expires)?;
        approval.nonce.insert_str(0, AGREES_ONLY);
        Ok(self.signed(approval))
    }

    /// Signs an approver's decision on the request for `plan`, which expires at `deadline`.
    ///
    /// # Errors
    /// When the system has no randomness for the nonce.
    pub fn decide(
        &self,
        verdict: Verdict,
        plan: Digest,
        by: &str,
        reason: &str,
        deadline: WallTime,
    ) -> Result<ApprovalRequest, String> {
        let sign = |digest| self.agree(digest, by, reason, deadline + VALID_PAST_DEADLINE);
        Ok(match verdict {
            Verdict::Approve => ApprovalRequest::Approve(sign(plan)?),
            Verdict::Reject => {
                ApprovalRequest::Reject { signature: sign(rejection_digest(&plan))?, plan }
            }
        })
    }

    /// Signs with a nonce that the caller knows to be new.
    pub fn approve_with(
        &self,
        plan: Digest,
        by: &str,
        reason: &str,
        expires: WallTime,
        nonce: [u8; 16],
    ) -> Approval {
        self.signed(Approval {
            plan,
            by: by.to_owned(),
            reason: reason.to_owned(),
            nonce: hex::encode(nonce),
            expires,
            signature: String::new(),
        })
    }

    fn signed(&self, mut approval: Approval) -> Approval {
        approval.signature = hex::encode(self.0.sign(&signed_bytes(&approval)).to_bytes());
        approval
    }
}

/// The canonical bytes under a signature: every field but the signature itself.
fn signed_bytes(approval: &Approval) -> Vec<u8> {
    let fields =
        (&approval.plan, &approval.by, &approval.reason, &approval.nonce, approval.expires);
    // Strings and one number serialise without failing.
    serde_json::to_vec(&fields).unwrap_or_default()
}

/// Refuses an approver's signature in the place of an executor's or an author's.
fn check_acts(signature: &Approval) -> Result<(), String> {
    if signature.nonce.starts_with(AGREES_ONLY) {
        return Err(format!(
            "{} has only approved this, and has not asked to carry it out",
            signature.by
        ));
    }
    Ok(())
}

/// Whether this is a valid signature by a user who may execute a plan alone.
///
/// # Errors
/// A message that explains the refusal.
fn check_approval(
    approval: &Approval,
    plan: &Digest,
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let needed = (1, Privilege::TriggerManualFailover);
    check_signers(plan, std::slice::from_ref(approval), needed, allowlist, now)
}

/// Whether a signature is over this digest, has not expired and matches its signer's key. It does
/// not check what the signer may do.
///
/// # Errors
/// Which of those fails.
pub fn check_signature(
    approval: &Approval,
    plan: &Digest,
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let by = &approval.by;
    if approval.plan != *plan {
        return Err(format!(
            "{by} approved plan {}, but this is plan {}",
            approval.plan.short(),
            plan.short()
        ));
    }
    if approval.expires < now {
        let expires = approval.expires.rfc3339();
        let now = now.rfc3339();
        return Err(format!("{by}'s approval expired at {expires} (this host's clock: {now})"));
    }
    let key = allowlist
        .approval_key(by)
        .ok_or_else(|| format!("the allowlist has no approval key for {by}"))?;
    let key = VerifyingKey::from_bytes(&key)
        .map_err(|_| format!("the approval key of {by} is invalid"))?;
    let signature =
        hex::decode(&approval.signature).ok().and_then(|b| Signature::from_slice(&b).ok());
    let signature = signature.ok_or_else(|| format!("{by}'s signature is malformed"))?;
    key.verify_strict(&signed_bytes(approval), &signature)
        .map_err(|_| format!("{by}'s signature does not match"))
}

/// Checks an unsigned, automatic role change that accepts unknown data loss against this node's own
/// policy. `None` for any other command, which [`check_order`] decides.
pub fn check_accepted_by_policy(
    instruction: &Instruction,
    policy: &quorate_model::topology::Policy,
    engine: quorate_model::DatabaseKind,
) -> Option<Result<(), String>> {
    use quorate_model::plan::PlanKind::{Failover, Switchover};
    let (Instruction::Arm { plan, approvals, .. } | Instruction::Demote { plan, approvals }) =
        instruction
    else {
        return None;
    };
    let is_automatic = plan.is_by_policy() && approvals.is_empty();
    let replaces = matches!(plan.kind, Failover | Switchover);
    let applies = is_automatic && replaces && plan.accept_unknown_loss;
    applies.then(|| match policy.accepts_unknown_loss(engine) {
        true => Ok(()),
        false => Err("the plan accepts unknown data loss, which this node's policy leaves to an \
                      operator (redis.accept_unknown_loss)"
            .into()),
    })
}

/// Whether a plan has the signatures that this node's policy requires. It needs them under the
/// manual strategy, if an operator requested it, or if it accepts unknown data loss or more than
/// `max_loss_bytes`.
///
/// # Errors
/// A message that explains the refusal.
fn check_authority(
    plan: &Plan,
    digest: &Digest,
    approvals: &[Approval],
    (strategy, max_loss_bytes): (Strategy, u64),
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let by_policy = plan.is_by_policy();
    if by_policy && strategy != Strategy::Manual && !plan.accept_unknown_loss {
        // The plane's policy may differ. Only an operator can override this node's limit.
        if plan.max_loss_bytes <= max_loss_bytes {
            return Ok(());
        }
        if approvals.is_empty() {
            return Err(format!(
                "the plan accepts a data loss of {} bytes, but this node's policy allows {} \
                 (max_loss_bytes): set the same limit on the plane and this node, or have an \
                 operator approve the plan",
                plan.max_loss_bytes, max_loss_bytes
            ));
        }
    }
    workflow::check_plan(plan, digest, approvals, allowlist, now)
}

/// Whether a command has the signatures that it needs.
///
/// # Errors
/// As [`check_authority`].
pub fn check_order(
    instruction: &Instruction,
    policy: (Strategy, u64),
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    match instruction {
        Instruction::Arm { plan, approvals, .. }
        | Instruction::Demote { plan, approvals }
        | Instruction::Pause { plan, approvals }
        | Instruction::Shift { plan, approvals } => {
            check_authority(plan, &plan.digest(), approvals, policy, allowlist, now)
        }
        Instruction::Restore { plan, approvals, .. }
        | Instruction::Divert { plan, approvals, .. }
        | Instruction::BeginUpgrade { plan, approvals }
        | Instruction::BeginMaintenance { plan, approvals } => {
            workflow::check_plan(plan, &plan.digest(), approvals, allowlist, now)
        }
        Instruction::Voters { instruction, approvals } => check_signers(
            &instruction.digest(),
            approvals,
            (1, Privilege::ManageCluster),
            allowlist,
            now,
        ),
        Instruction::Override { instruction, approvals } => {
            check_signed(&instruction.digest(), approvals, 2, allowlist, now)
        }
        Instruction::CommitAlone { instruction, approvals } => {
            check_signed(&instruction.digest(), approvals, 2, allowlist, now)
        }
        Instruction::History { instruction, approvals } => {
            check_signed(&instruction.digest(), approvals, 2, allowlist, now)
        }
        Instruction::Disarm { .. }
        | Instruction::Backup { .. }
        | Instruction::Copy { .. }
        | Instruction::Maintain { .. }
        | Instruction::CancelRestore { .. }
        | Instruction::Upgrade { .. }
        | Instruction::Unpause { .. }
        | Instruction::PauseForPeer { .. }
        | Instruction::Prove
        | Instruction::Checkpoint
        | Instruction::EndLease { .. }
        | Instruction::ResumeNow
        | Instruction::Drain { .. }
        | Instruction::Restart => Ok(()),
    }
}

/// Whether `operators` different users who may sign an override have signed the digest.
///
/// # Errors
/// A message that explains the refusal.
fn check_signed(
    digest: &Digest,
    approvals: &[Approval],
    operators: usize,
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    check_signers(digest, approvals, (operators, Privilege::EmergencyOverride), allowlist, now)
}

/// Whether this many users with this permission, each with another key, signed the digest.
///
/// # Errors
/// The first signature that is invalid or not permitted, or how many are missing.
pub fn check_signers(
    digest: &Digest,
    approvals: &[Approval],
    (operators, privilege): (usize, Privilege),
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let mut by = std::collections::BTreeSet::new();
    for approval in approvals {
        if !allowlist.may(&approval.by, privilege) {
            let by = &approval.by;
            let needed = privilege.word();
            return Err(format!(
                "{by} is not an approver in the allowlist (no role with {needed})"
            ));
        }
        check_signature(approval, digest, allowlist, now)?;
        check_acts(approval)?;
        by.insert(allowlist.approval_key(&approval.by));
    }
    if by.len() < operators {
        return Err(format!(
            "too few signatures: {operators} required from different users with their own keys, {} given",
            by.len()
        ));
    }
    Ok(())
}

/// A voter's check of a claim: its signatures must satisfy a workflow, and under the manual
/// strategy it must have some. A holder that resumes or bumps its epoch on its own has no plan.
///
/// # Errors
/// A message that explains the refusal.
pub fn check_claim(
    plan: Option<&Digest>,
    approvals: &[Approval],
    strategy: Strategy,
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    match plan {
        Some(_) if approvals.is_empty() && strategy == Strategy::Manual => {
            Err("the policy is manual and the claim carries no approval".into())
        }
        Some(plan) if !approvals.is_empty() => {
            workflow::check_digest(plan, approvals, allowlist, now)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::plan::PlanKind;
    use quorate_model::{Epoch, Member};

    fn allowlist(key: &ApprovalKey) -> Allowlist {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("allowlist.yaml");
        let text = format!(
            "identities:\n  - {{name: alice, roles: [approver], approval_key: \"{}\"}}\n  - \
                {{name: bob, roles: [viewer]}}\n",
            key.public_hex()
        );
        std::fs::write(&path, text).unwrap();
        Allowlist::read(&path).unwrap()
    }

    /// A compromised plane must not be able to accept more data loss than the nodes' own policy
    /// allows.
    #[test]
    fn a_plan_by_policy_accepts_no_more_loss_than_the_nodes_own_policy() {
        let list = allowlist(&ApprovalKey::generate().unwrap());
        for (limit, strategy, good) in [
            (0, Strategy::Automatic, true),
            (100, Strategy::Automatic, true),
            (101, Strategy::Automatic, false),
            (u64::MAX, Strategy::Automatic, false),
            (0, Strategy::Manual, false),
        ] {
            let plan = Plan {
                kind: PlanKind::Failover,
                from: None,
                requested_by: "policy any".into(),
                max_loss_bytes: limit,
                ..Plan::sample(Epoch(1), Member::new("a", "1"), Member::new("b", "2"))
            };
            let instruction =
                Instruction::Arm { plan: Box::new(plan), approvals: vec![], late_transfer: None };
            let message = check_order(&instruction, (strategy, 100), &list, WallTime(1));
            assert_eq!(message.is_ok(), good, "{limit} {strategy:?}: {message:?}");
        }
    }

    #[test]
    fn an_approval_is_bound_to_its_plan_user_and_time() {
        let key = ApprovalKey::generate().unwrap();
        let list = allowlist(&key);
        let plan = Digest::new("aa");
        let good = key.approve(plan.clone(), "alice", "drill", WallTime(1_000)).unwrap();
        let check = |a: &Approval, p: &Digest, now| check_approval(a, p, &list, WallTime(now));
        assert_eq!(check(&good, &plan, 999), Ok(()));
        assert!(check(&good, &Digest::new("bb"), 999).unwrap_err().contains("approved plan"));
        assert!(check(&good, &plan, 1_001).unwrap_err().contains("expired"));
        let other = Approval { reason: "changed".into(), ..good.clone() };
        assert!(check(&other, &plan, 999).unwrap_err().contains("does not match"));
        let forged = ApprovalKey::generate()
            .unwrap()
            .approve(plan.clone(), "alice", "drill", WallTime(1_000))
            .unwrap();
        assert!(check(&forged, &plan, 999).unwrap_err().contains("does not match"));
        let nobody = key.approve(plan.clone(), "bob", "drill", WallTime(1_000)).unwrap();
        assert!(check(&nobody, &plan, 999).unwrap_err().contains("not an approver"));
    }

    #[test]
    fn only_a_switchover_with_an_unknown_loss_may_use_the_emergency_workflow() {
        let rbac = "rbac: {approval_workflows: {emergency_override: {required_approvers: 1, allowed_roles: [admin], timeout_sec: 60}}}";
        let rbac = quorate_config::rbac::Rbac::parse("r".as_ref(), rbac).unwrap();
        let users = ["a", "b"].map(|name| {
            let key = ApprovalKey::generate().unwrap().public_hex();
            format!("{{name: {name}, roles: [admin], approval_key: '{key}'}}")
        });
        let users = format!("identities: [{}]", users.join(", "));
        let list = Allowlist::parse_with_rbac("a".as_ref(), &users, rbac).unwrap();
        let mut plan = Plan::sample(Epoch(1), Member::new("a", "1"), Member::new("b", "2"));
        plan.kind = PlanKind::Switchover;
        plan.accept_unknown_loss = true;
        plan.loss = quorate_model::loss::LossAssessment::None {
            proof: String::new(),
            by: vec![],
            excluded: vec![],
        };
        assert!(workflow::check_accepted_loss(&plan, &list).is_err());
        plan.loss = quorate_model::loss::LossAssessment::unknown("Redis does not respond");
        assert_eq!(workflow::check_accepted_loss(&plan, &list), Ok(()));
    }

    #[test]
    fn an_approvers_signature_cannot_execute() {
        let keys = [(); 2].map(|()| ApprovalKey::generate().unwrap());
        let [a, b] = [0, 1].map(|at| keys[at].public_hex());
        let users = format!(
            "identities: [{{name: a, roles: [admin], approval_key: '{a}'}}, {{name: b, roles: [admin], approval_key: '{b}'}}]"
        );
        let workflow = "rbac: {approval_workflows: {manual_failover: {required_approvers: 1, allowed_roles: [admin], timeout_sec: 60}}}";
        let plan = Digest::new("aa");
        let executes = keys[0].approve(plan.clone(), "a", "", WallTime(9)).unwrap();
        let agrees = |at: usize, by| keys[at].agree(plan.clone(), by, "", WallTime(9)).unwrap();
        for rbac in
            [Default::default(), quorate_config::rbac::Rbac::parse("r".as_ref(), workflow).unwrap()]
        {
            let list = Allowlist::parse_with_rbac("a".as_ref(), &users, rbac).unwrap();
            let check =
                |first| workflow::check_digest(&plan, &[first, agrees(1, "b")], &list, WallTime(1));
            assert_eq!(check(executes.clone()), Ok(()));
            assert!(check(agrees(0, "a")).unwrap_err().contains("only approved"));
            let mut stripped = agrees(0, "a");
            stripped.nonce = stripped.nonce.replace(AGREES_ONLY, "");
            assert!(check(stripped).unwrap_err().contains("does not match"));
        }
    }

    #[test]
    fn one_key_under_two_names_is_one_signer() {
        let keys = [(); 2].map(|()| ApprovalKey::generate().unwrap());
        let users = [("a", &keys[0]), ("b", &keys[0]), ("c", &keys[1])];
        let entries = users.map(|(name, key)| {
            format!("{{name: {name}, roles: [admin], approval_key: '{}'}}", key.public_hex())
        });
        let list = Allowlist::parse("a".as_ref(), &format!("identities: [{}]", entries.join(", ")))
            .unwrap();
        let digest = Digest::new("aa");
        let signed =
            users.map(|(name, key)| key.approve(digest.clone(), name, "", WallTime(9)).unwrap());
        let check = |two| {
            check_signers(&digest, two, (2, Privilege::EmergencyOverride), &list, WallTime(1))
        };
        assert!(check(&signed[..2]).is_err() && check(&signed[1..]).is_ok());
    }
}
