//! The numbered rules of the engine, each with a description. Every audit record carries the number
//! of the rule that produced it. Ranges: 1xx evidence, 2xx suspicion, 3xx decisions, 4xx plan
//! execution, 5xx follow-up, 6xx approvals, 7xx runbooks, 8xx incidents and drills, 9xx the control
//! plane itself.

macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal;)*) => {
        $($(#[$doc])* #[doc = $text] pub const $name: RuleId = $number;)*
        /// All rules in order.
        pub const RULES: &[(RuleId, &str)] = &[$(($number, $text)),*];
    };
}

rules! {
    VERDICT = 102, "A node's health changed, based on its own report, missed reports or the votes \
                    of its observers.";
    CLUSTER_STATE = 103, "The cluster's state changed.";
    FOUND = 105, "An agent reported an event on its node, and the action that it took.";
    ROLE_TAKEN = 106, "A node became primary in a newer epoch without a plan from this plane: it \
                       resumed automatically, or another plane promoted it.";
    SUSPECTING = 201, "The primary is unreachable or reports conflict, but no quorum has declared \
                       it failed.";
    PRIMARY_RECOVERED = 202, "The primary recovered before a failover started. No role change is needed.";
    GAVE_BACK = 301, "The primary stopped its server and stepped down. Target selection starts \
                      immediately.";
    FAILED = 302, "A quorum of observers declared the primary failed. Target selection starts.";
    PLAN_RUNS = 310, "A plan was created and started automatically, as the policy allows.";
    PLAN_WAITS = 311, "A plan was created and is pending, because the policy requires an operator.";
    NO_CANDIDATE = 312, "No plan can be created. Each candidate's failing check is recorded.";
    HELD_BACK = 314, "A policy constraint blocks automatic action. The record has the constraint, \
                      the measured value and the remedy.";
    GRACEFUL = 303, "The primary's health score stayed below the graceful threshold, so a \
                     switchover is planned while it still runs.";
    VOLUME_FROZEN = 304, "The primary's data volume is frozen and a standby can take over, so its \
                          agent is told to end the lease.";
    PORT_BLOCKED = 321, "No standby can reach the port of the running primary, so a switchover is planned.";
    RESUMES_EARLY = 322, "No other node is taking over and the former primary has every commit, so its agent is \
                          told not to wait before it resumes.";
    NO_GOOD_TARGET = 315, "The primary is unhealthy and no target is healthy enough. An operator \
                           must decide.";
    FAILS_BACK = 316, "Automatic failback is enabled and the preferred node has been healthy for \
                       long enough.";
    SHARES_APART = 317, "Agents disagree on the traffic shares and no majority resolves it. The \
                         shares are reassigned.";
    LOAD_REFUSED = 318, "Load is being rejected although a node has spare capacity. The shares \
                         are reassigned.";
    FLEET_PAUSED = 104, "Automatic action was paused or resumed. Many simultaneous suspected \
                         failures suggest that the plane itself is at fault.";
    DIVERTS = 319, "The cluster has had no primary for divert_after_s, and cannot elect one. Its clients \
                    are diverted to a peer.";
    WORLD_MOVED = 313, "The epoch changed after a plan was created, so the plan is invalid.";
    PROPOSED = 320, "An operator requested a plan, which now awaits confirmation.";
    EXECUTED = 401, "An operator confirmed a plan, which started.";
    COMMANDED = 402, "A command was sent or resent to an agent.";
    VERIFY_ASKED = 404, "An operator requested verification of the cluster with a test write.";
    VOTERS_CHANGE = 420, "An operator changed which nodes vote and acknowledge commits. The \
                          primary applies the change.";
    OVERRIDDEN = 421, "Two operators attested that voters are powered off and removed them while \
                       there was no primary.";
    HISTORY = 422, "Two operators declared a node's data authoritative. Data loss is unknown \
                    until a later epoch accepts writes.";
    REQUEST_REFUSED = 423, "A request was refused. The record has the requester, the request and \
                            the reason. Requests from unknown identities are grouped.";
    STEP_DONE = 403, "A step was verified, and the next one starts.";
    STEP_LATE = 411, "A step failed verification or timed out. The plan stops and waits for an \
                      operator.";
    ABANDONED = 410, "The candidate withdrew from the election. No node was promoted.";
    ROLLED_BACK = 412, "The former primary resumed, so the plan is rolled back.";
    OVERTAKEN = 413, "Another node holds a newer epoch than the plan's, so the plan has ended.";
    DISARMED = 415, "A candidate was still prepared for a plan that is not running, and was told \
                     to discard it.";
    NOT_ROUTED = 416, "The new primary is verified, but a route does not lead to it. The agents keep trying.";
    REFUSED = 414, "An agent refused a command.";
    VERIFIED = 408, "All parts of the verification passed, including a test write. The plan is \
                     complete.";
    UNPROVED = 409, "The primary changed, but the verification is incomplete.";
    STABLE = 501, "The stabilisation period ended, and health checks are back to normal.";
    APPROVAL_TIMEOUT = 502, "A plan was not approved in time and expired.";
    DISMISSED = 503, "An operator dismissed a plan, or stopped one before it changed anything.";
    ACKNOWLEDGED = 504, "An operator reset the failover cooldown, rate limit and crash-loop \
                         counters.";
    DRAINED = 505, "An operator drained a node, so it is not chosen as a target while its host \
                    may be stopped.";
    UNDRAINED = 506, "A drained node was returned to normal service.";
    RESTARTED = 507, "An operator requested a restart of a standby's server.";
    HELD = 508, "An operator put automatic role changes on hold until a given time.";
    HOLD_OVER = 509, "A hold ended and no longer blocks automatic role changes.";
    APPROVAL_REQUESTED = 601, "A plan needs approval, or an operator requested the policy's plan.";
    APPROVED = 602, "An approver signed the pending plan.";
    REJECTED = 603, "An approver rejected the pending plan.";
    APPROVAL_REMINDER = 604, "Half of a request's time has passed, and it still needs approval.";
    APPROVAL_ENDED = 605, "A request was withdrawn, expired or was invalidated. Its approvals are \
        discarded.";
    BREAK_GLASS = 606, "An operator executed a failover without approvers, which opens a review.";
    REVIEW_CLOSED = 607, "An approver closed a break-glass review.";
    RELAYED = 608, "A user or a service submitted a signature that another user had made.";
    WARNED = 609, "An operator executed a plan whose assessment had warnings. The record lists them.";
    RUNBOOK_STARTED = 701, "An operator started a runbook. The record holds its text and parameters.";
    RUNBOOK_STEP_DONE = 702, "A runbook step was completed.";
    RUNBOOK_STEP_FAILED = 703, "A runbook step failed.";
    RUNBOOK_STEP_SKIPPED = 704, "A runbook step was skipped or superseded.";
    RUNBOOK_PLAN = 705, "A runbook step sent its request, or its plan or simulation changed state.";
    RUNBOOK_PAUSED = 706, "A run is paused until an operator retries, skips or aborts.";
    RUNBOOK_RETRIED = 707, "An operator retried a paused step.";
    RUNBOOK_RESOLVED = 708, "A runbook's resolved condition became true, and its run jumped ahead.";
    RUNBOOK_NOTICE = 709, "A runbook step has a message, or reminds operators that it is waiting.";
    RUNBOOK_NOTE = 710, "An operator joined a run or added a note.";
    RUNBOOK_ENDED = 711, "A run was completed or aborted.";
    RUNBOOK_COMMAND = 712, "A step's command was prepared, requested or started, or has ended. The last has its exit status and output.";
    COMMAND_DECIDED = 713, "An approver approved or rejected a step's command.";
    INCIDENT_OPENED = 801, "An incident was opened: writes stopped, an unplanned role change began, \
                            the cluster stayed degraded, or an operator declared it.";
    INCIDENT_RESOLVED = 802, "The cluster has been healthy for the stabilisation period, which \
                              resolves its incident.";
    INCIDENT_NOTE = 803, "An operator added a note to an incident.";
    INCIDENT_TAKEN = 804, "An operator became the commander of an incident.";
    INCIDENT_CLOSED = 805, "An operator closed an incident with its review.";
    DRILL_STARTED = 811, "An operator started a drill.";
    DRILL_EVENT = 812, "A drill is about to inject or heal a fault, or its runbook may be started.";
    DRILL_ENDED = 813, "A drill ended. The record holds its report.";
    RESTORED = 901, "The control plane restarted and restored its state from its records.";
    AUDIT_CONFLICT = 902, "An agent has a signed head that the audit log does not contain: the log \
                           was truncated, rolled back, rewritten or replaced.";
    AUDIT_LOSS_ACCEPTED = 903, "An operator accepted that audit records were lost. The agents \
                                store signed heads of the current log from here on.";
    RECONFIGURED = 904, "The plane or an agent applied changed configuration files or certificates. The \
                         record has the author, the reason, the diff and any sign-off.";
    ALERT_RAISED = 905, "A certificate expires soon, a disk is nearly full, the audit log does not \
                         verify, the error budget is exhausted, a probe is not healthy, or the backups are too old.";
    ALERT_CLEARED = 906, "The cause of an alert has been gone for 30 seconds.";
    RESIDENCY_REFUSED = 907, "A data residency rule blocked a requested or automatic role change.";
    CHANNEL_TESTED = 908, "An operator requested a test message on a notification channel.";
    LEADER_ELECTED = 909, "One of several planes took the lead. The record has its name and token.";
    EVACUATION = 910, "The cluster joined an evacuation, or its part of one began, ended or was stopped.";
    REPLICATES_ACROSS = 911, "A standby replicates from another region. The record has each data class, and \
        the exception that allows it.";
    ROLLOUT = 912, "A rollout began, advanced to its next stage, was promoted, or has been rolled back.";
    ROLLOUT_FAILED = 913, "A rollout is being rolled back, because of a probe, a node, a plan or an operator.";
    DIRECTED = 914, "A plan was started to change the traffic shares for a rollout or a drain.";
    BACKUP = 915, "A backup, its verification or a read-only copy was requested, or has succeeded.";
    BACKUP_FAILED = 916, "A backup or its verification has failed.";
    JOB = 917, "A job was scheduled, removed, postponed or started, has measured a recovery, or has succeeded.";
    JOB_FAILED = 918, "A scheduled job was missed or interrupted, has failed, or is overdue.";
    JOB_NOTICE = 919, "A scheduled runbook has started, and needs operators or approvers.";
    INTERVENTION = 920, "An operator asked for a change inside a server, such as terminating a session. A second record has the outcome.";
    NODE_READ = 921, "A user read a node's queries or logs. Further reads within five minutes have no record of their own.";
}

/// The description of a rule; `None` if the number is unknown.
pub fn sentence(rule: RuleId) -> Option<&'static str> {
    RULES.iter().find(|(number, _)| *number == rule).map(|(_, text)| *text)
}

/// The rules under which a user changes something in the cluster.
pub const OPERATORS_CHANGES: [u16; 11] = [
    EXECUTED,
    VOTERS_CHANGE,
    OVERRIDDEN,
    DRAINED,
    UNDRAINED,
    RESTARTED,
    HELD,
    HOLD_OVER,
    RECONFIGURED,
    INTERVENTION,
    RUNBOOK_COMMAND,
];

/// The number of a rule in `rules::RULES`.
pub type RuleId = u16;
