//! `rbac.yaml`: roles with their permissions, approval workflows and break-glass.
//!
//! The allowlist assigns these roles to identities, so the two files are checked together
//! ([`crate::Allowlist::read_with_rbac`]).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_model::permission::Privilege;
use quorate_model::text::counted;
use serde::Deserialize;

use crate::Problem;
use crate::number::{SecondsUpTo, Whole};
use crate::problem::Spanned;

/// The largest `rbac.yaml`, in bytes.
pub(crate) const FILE_MAX: u64 = 256 * 1024;

const EVERYTHING: &str = "continuity:*";

/// The roles that exist without `rbac.yaml`. `node` and `plane` are for processes.
const BUILT_IN: [&str; 9] = [
    "node",
    "plane",
    "viewer",
    "auditor",
    "operator",
    "approver",
    "sre_oncall",
    "admin",
    "service",
];

fn built_in(role: &str) -> BTreeSet<Privilege> {
    use Privilege::*;
    let read = [ReadStatus, ViewAudit, ListPlans, Simulate].into_iter();
    let operate = read.clone().chain([GeneratePlan, Operate, OverrideConstraints, ViewActivity]);
    match role {
        "viewer" | "auditor" => read.collect(),
        "operator" => operate.collect(),
        "approver" | "sre_oncall" => operate
            .chain([TriggerManualFailover, ManageCluster, EmergencyOverride, ConfigurePolicy])
            .collect(),
        "service" => read.chain([GeneratePlan]).collect(),
        "admin" => Privilege::ALL.iter().copied().collect(),
        _ => BTreeSet::new(),
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// The file's only top-level key. It must not be empty; to require no approvals, remove the
    /// file. Required.
    rbac: Spanned<Section>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Section {
    /// Roles in addition to the built-in ones, which `allowlist.yaml` can assign. Default: none.
    #[serde(default)]
    roles: Vec<RoleEntry>,
    /// The approvals that plans need. If present, it must define at least one workflow. Default: no
    /// approvals are required.
    #[serde(default, deserialize_with = "present")]
    approval_workflows: Option<Spanned<Workflows>>,
    /// Who may execute a failover or a resume without approvals. It requires an approval workflow,
    /// and each use opens a review. Default: disabled.
    break_glass: Option<BreakGlassEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct RoleEntry {
    /// The role's unique name. Of the built-in roles, only `sre_oncall` and `service` may be
    /// redefined. Required.
    name: Spanned<String>,
    /// The role's permissions, each with the prefix `continuity:`: `read_status`, `view_audit`,
    /// `list_plans`, `simulate`, `generate_plan`, `operate`, `trigger_manual_failover`,
    /// `override_constraints`, `manage_cluster`, `emergency_override`, `configure_policy`,
    /// `view_activity`, or `*` for all. Required.
    permissions: Vec<Spanned<String>>,
    /// A note for readers of the file; quorate ignores it. Default: none.
    #[serde(default, rename = "description")]
    _description: String,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Workflows {
    /// The workflow for every plan that an operator executes. Automatic failovers need no approval.
    /// Default: none.
    #[serde(default, deserialize_with = "present")]
    manual_failover: Option<WorkflowEntry>,
    /// The workflow that applies instead to every plan whose data loss is unknown. It may not
    /// require fewer approvers than `manual_failover`. Default: `manual_failover` applies.
    #[serde(default, deserialize_with = "present")]
    emergency_override: Option<WorkflowEntry>,
    /// The sign-off that a reload of `policy.yaml`, `allowlist.yaml` or `rbac.yaml` needs. Default:
    /// none.
    #[serde(default, deserialize_with = "present")]
    policy_change: Option<WorkflowEntry>,
}

/// Distinguishes a key with no value, as in a truncated file, from an absent key, which would
/// switch approvals off.
fn present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WorkflowEntry {
    /// The number of approvers, from 1 to 16. The requester and the executor do not count.
    /// Required.
    required_approvers: Spanned<Whole<16>>,
    /// The roles whose users may approve; `node` and `plane` are not allowed. Required.
    allowed_roles: Vec<Spanned<String>>,
    /// How long a plan waits for approval and execution, counted from its creation, in seconds,
    /// from 1 to 604800 (7 days). It takes a plain number without a unit. Required.
    timeout_sec: Spanned<SecondsUpTo<604_800>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct BreakGlassEntry {
    /// The roles whose users may use break-glass; `node` and `plane` are not allowed. At least one
    /// such user needs an `approval_key`. Required.
    allowed_roles: Spanned<Vec<Spanned<String>>>,
}

/// Who has to approve a plan, and how soon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workflow {
    /// `manual_failover`, `emergency_override` or `policy_change`.
    pub name: &'static str,
    /// How many approvers have to sign, besides the executor. At least 1.
    pub required: usize,
    /// The roles that may approve.
    pub roles: BTreeSet<String>,
    /// How long a plan waits, from the moment it was made.
    pub timeout: Span,
    /// Line and column of `required_approvers`.
    pub(super) place: Option<(u64, u64)>,
}

/// The contents of `rbac.yaml`. The default has only the built-in roles and needs no approvals.
#[derive(Clone, Debug, Default)]
pub struct Rbac {
    pub(super) file: PathBuf,
    roles: BTreeMap<String, BTreeSet<Privilege>>,
    /// The workflow for every plan that an operator executes.
    pub(crate) manual_failover: Option<Workflow>,
    /// The workflow that replaces it for restores, and for plans that accept unknown data loss.
    pub emergency_override: Option<Workflow>,
    /// The workflow for reloads of the policy, the allowlist and the roles.
    pub policy_change: Option<Workflow>,
    /// The roles that may execute a failover without approvers.
    pub break_glass: BTreeSet<String>,
    /// Line and column of those roles; `None` if break-glass is not configured.
    pub(super) break_glass_place: Option<(u64, u64)>,
}

impl Rbac {
    /// Reads `rbac.yaml`.
    ///
    /// # Errors
    /// A [`Problem`] with file, line, column and the nearest valid word.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        Self::parse(path, &crate::read_limited(path, FILE_MAX)?)
    }

    /// Parses the text of `rbac.yaml`; `path` is for messages.
    ///
    /// # Errors
    /// As [`Rbac::read`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, Problem> {
        let File { rbac: section } = crate::parse(path, text)?;
        refuse_empty(path, &section)?;
        let file = section.value;
        let mut rbac = Self { file: path.to_owned(), ..Self::default() };
        for role in file.roles {
            let name = &role.name.value;
            // A site may define its own `sre_oncall` and `service`.
            let reserved = BUILT_IN.contains(&name.as_str())
                && !matches!(name.as_str(), "sre_oncall" | "service");
            if reserved || rbac.roles.contains_key(name) {
                let how = if rbac.roles.contains_key(name) { "defined twice" } else { "built in" };
                let what = format!("role {name:?} is {how}: choose another name");
                return Err(Problem::at(path, &role.name, what));
            }
            rbac.roles.insert(role.name.value, privileges(path, &role.permissions)?);
        }
        let Workflows { manual_failover, emergency_override, policy_change } =
            file.approval_workflows.map(|workflows| workflows.value).unwrap_or_default();
        rbac.manual_failover = rbac.workflow("manual_failover", manual_failover)?;
        rbac.emergency_override = rbac.workflow("emergency_override", emergency_override)?;
        rbac.policy_change = rbac.workflow("policy_change", policy_change)?;
        // Otherwise a requester could lower the number of approvers by accepting data loss.
        if let (Some(usual), Some(emergency)) = (&rbac.manual_failover, &rbac.emergency_override)
            && emergency.required < usual.required
        {
            let what = format!(
                "emergency_override requires {}, fewer than the {} of manual_failover. Hint: use \
                 break_glass for emergencies without enough approvers",
                counted(emergency.required, "approver"),
                usual.required
            );
            return Err(Problem { place: emergency.place, ..Problem::file(path, what) });
        }
        if let Some(BreakGlassEntry { allowed_roles }) = file.break_glass {
            if rbac.workflows().next().is_none() {
                let what = "break_glass bypasses an approval workflow, and none is configured";
                return Err(Problem::at(path, &allowed_roles, what));
            }
            rbac.break_glass = rbac.user_roles(&allowed_roles.value)?;
            rbac.break_glass_place = Problem::at(path, &allowed_roles, "").place;
        }
        Ok(rbac)
    }

    fn workflow(
        &self,
        name: &'static str,
        entry: Option<WorkflowEntry>,
    ) -> Result<Option<Workflow>, Problem> {
        let Some(entry) = entry else { return Ok(None) };
        let (required, timeout) = (&entry.required_approvers, &entry.timeout_sec);
        let at_required = Problem::at(
            &self.file,
            required,
            format!("required_approvers must be at least 1; to require none, remove {name}"),
        );
        if required.value.0 == 0 {
            return Err(at_required);
        }
        if timeout.value.0 == 0 {
            return Err(Problem::at(&self.file, timeout, "timeout_sec must be at least 1"));
        }
        Ok(Some(Workflow {
            name,
            required: usize::try_from(required.value.0).unwrap_or(usize::MAX),
            roles: self.user_roles(&entry.allowed_roles)?,
            timeout: Span::secs(timeout.value.0),
            place: at_required.place,
        }))
    }

    fn user_roles(&self, names: &[Spanned<String>]) -> Result<BTreeSet<String>, Problem> {
        for name in names {
            self.check_role(&self.file, name)?;
            if matches!(name.value.as_str(), "node" | "plane") {
                let what = format!("role {:?} is for processes and cannot approve", name.value);
                return Err(Problem::at(&self.file, name, what));
            }
        }
        Ok(names.iter().map(|name| name.value.clone()).collect())
    }

    fn role_names(&self) -> impl Iterator<Item = &str> {
        BUILT_IN.into_iter().chain(self.roles.keys().map(String::as_str))
    }

    /// Refuses a role that is neither built in nor defined; `file` is where it is named.
    pub(super) fn check_role(&self, file: &Path, role: &Spanned<String>) -> Result<(), Problem> {
        if self.role_names().any(|known| known == role.value) {
            return Ok(());
        }
        let known = self.role_names().collect::<Vec<_>>().join(", ");
        let what = format!(
            "unknown role {:?}: expected one of {known}, or a role defined in rbac.yaml",
            role.value
        );
        Err(Problem::at(file, role, what).nearest(&role.value, self.role_names()))
    }

    /// What a role may do.
    pub(crate) fn privileges(&self, role: &str) -> BTreeSet<Privilege> {
        self.roles.get(role).cloned().unwrap_or_else(|| built_in(role))
    }

    /// The workflows that are configured for plans.
    pub fn workflows(&self) -> impl Iterator<Item = &Workflow> {
        self.manual_failover.iter().chain(&self.emergency_override)
    }

    /// The workflow for a plan; `None` if it needs no approval.
    pub fn workflow_for(&self, accepts_unknown_loss: bool) -> Option<&Workflow> {
        let emergency = self.emergency_override.as_ref().filter(|_| accepts_unknown_loss);
        emergency.or(self.manual_failover.as_ref())
    }
}

/// A truncated file must not load as one that requires no approvals.
fn refuse_empty(path: &Path, section: &Spanned<Section>) -> Result<(), Problem> {
    let Section { roles, approval_workflows, break_glass } = &section.value;
    match approval_workflows {
        Some(listed)
            if listed.value.manual_failover.is_none()
                && listed.value.emergency_override.is_none()
                && listed.value.policy_change.is_none() =>
        {
            Err(Problem::at(
                path,
                listed,
                "approval_workflows is empty; to require no approvals, remove the key",
            ))
        }
        None if roles.is_empty() && break_glass.is_none() => Err(Problem::at(
            path,
            section,
            "rbac is empty; to require no approvals, remove the file",
        )),
        _ => Ok(()),
    }
}

fn privileges(path: &Path, names: &[Spanned<String>]) -> Result<BTreeSet<Privilege>, Problem> {
    let mut granted = BTreeSet::new();
    for name in names {
        let matches = |p: &&Privilege| name.value == EVERYTHING || name.value == p.word();
        if !Privilege::ALL.iter().any(|p| matches(&p)) {
            let known = || Privilege::ALL.iter().map(|p| p.word()).chain([EVERYTHING]);
            let what = format!("unknown permission {:?}", name.value);
            let meant = format!("continuity:{}", name.value.rsplit(':').next().unwrap_or_default());
            return Err(Problem::at(path, name, what).nearest(&meant, known()));
        }
        granted.extend(Privilege::ALL.iter().filter(matches));
    }
    // Whoever may change the primary or the voters may also do the routine work around it.
    if granted.contains(&Privilege::TriggerManualFailover)
        || granted.contains(&Privilege::ManageCluster)
    {
        granted.insert(Privilege::Operate);
    }
    Ok(granted)
}
