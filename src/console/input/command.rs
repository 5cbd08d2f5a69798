//! The list of console commands, shared by the keymap, key bar, help, menus and prompt. A command that
//! changes production has no key, and a keymap that binds one is rejected.

use quorate_client::node_changes::NodeChange;

use crate::event::Link;
use crate::model::{Access, Model, Screen};

macro_rules! actions {
    ($($name:ident $text:literal $short:literal $doc:literal;)*) => {
        /// One named command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action { $($name),* }
        impl Action {
            /// All commands, in display order.
            pub const ALL: &[Action] = &[$(Action::$name),*];
            /// The name used in keymaps and at the prompt.
            pub fn name(self) -> &'static str {
                match self { $(Action::$name => $text),* }
            }
            /// A short label for the key bar.
            pub fn short(self) -> &'static str {
                match self { $(Action::$name => $short),* }
            }
            /// The description shown in the help and at the prompt.
            pub fn doc(self) -> &'static str {
                match self { $(Action::$name => $doc),* }
            }
        }
    };
}
actions! {
    Open "open" "open" "open the next step or the selection; never changes production";
    Back "back" "back" "go back or close the dialog; never confirms anything";
    Next "next" "down" "select the next row, or scroll down";
    Previous "previous" "up" "select the previous row, or scroll up";
    NextPanel "next-panel" "panel" "focus the next panel";
    PreviousPanel "previous-panel" "panel" "focus the previous panel";
    ReadAll "read-all" "read more" "show the full text, including what \"+n more\" hides";
    PageDown "page-down" "page" "scroll one page down";
    PageUp "page-up" "page" "scroll one page up";
    First "first" "first" "select the first row";
    Last "last" "last" "select the last row";
    Filter "filter" "filter" "filter the lists on this screen";
    Earlier "earlier" "history" "select the previous audit record";
    Later "later" "history" "select the next audit record";
    NextTrouble "next-trouble" "next problem" "open the next unhealthy cluster";
    PreviousTrouble "previous-trouble" "problem" "open the previous unhealthy cluster";
    Why "why" "why" "show every problem in full, and the checks of a failover";
    WhatIf "what-if" "what-if" "simulate the loss of a node or region (resilience)";
    Fleet "fleet" "fleet" "list all clusters, those that need action first";
    Cluster "cluster" "cluster" "show the cluster: write path, problems and charts";
    Plan "plan" "change" "show the change at hand, or else the runbooks";
    Statements "statements" "activity" "show statements, sessions, slots and logs: statements [NODE]";
    NextPage "page" "page" "go to the next page of this screen";
    PreviousPage "previous-page" "page" "go to the previous page of this screen";
    Span "span" "span" "let the charts show an hour, six hours, a day, or the last minutes";
    CursorEarlier "cursor-earlier" "cursor" "read the charts and the events at an earlier moment";
    CursorLater "cursor-later" "cursor" "read the charts and the events at a later moment";
    Psql "psql" "psql" "open your own psql on the node: psql [NODE] [-U USER …]";
    RedisCli "redis-cli" "redis-cli" "open your own redis-cli on the node: redis-cli [NODE] [--user …]";
    Run "run" "run" "show the running or last change, even if one is pending";
    Audit "audit" "audit" "show the auditor's answers, and the audit log (history): audit [FILTER]";
    Log "log" "messages" "show the console's last 50 messages";
    Settings "settings" "settings" "change the theme, keymap, glyphs or time zone";
    Home "home" "home" "go to the fleet screen";
    LastPlace "last-place" "last screen" "return to the previous screen";
    Switchover "switchover" "switchover" "plan a change of primary: switchover [NODE]";
    FreeReplay "free-replay" "free replay" "plan a role change, unblocking replay: free-replay NODE";
    AcceptLoss "accept-loss" "accept loss" "plan a failover with unknown loss: accept-loss [NODE]";
    Failback "failback" "failback" "plan a switchover back to the preferred node";
    Resume "resume" "resume" "plan to make the former primary the primary again";
    Execute "execute" "execute" "confirm and run the pending plan: execute [REASON]";
    Dismiss "dismiss" "dismiss" "dismiss a pending plan, or one that has changed nothing";
    Acknowledge "acknowledge" "acknowledge" "reset the failover limits: reset-limits REASON";
    Hold "hold" "hold" "pause automatic role changes: hold 2h REASON; hold end";
    Drain "drain" "drain" "mark a standby for host maintenance: drain NODE";
    Undrain "undrain" "undrain" "return a drained node to service: undrain NODE";
    Restart "restart" "restart" "restart a standby's server cleanly: restart NODE";
    Add "add" "add" "add a configured node to the voters: add NODE";
    Remove "remove" "remove" "remove a node from the voters: remove NODE";
    Readmit "readmit" "readmit" "readmit a reinstalled node: readmit NODE";
    Verify "verify" "verify" "verify the cluster with a test write, and read it back";
    Approvals "approvals" "approvals" "show the pending change, and break-glass reviews";
    Region "region" "region" "show a region's health and its evacuation: region [NAME]";
    Runbook "runbook" "runbook" "show the open run or list the runbooks: runbook [ID]";
    Drill "drill" "drill" "show the drill: question, objectives, score and debrief";
    Replay "replay" "replay" "step through an incident with [ and ]: replay [ID]";
    WarRoom "war-room" "war room" "show the incident in large type, for screen sharing";
    Incident "incident" "incident" "show an incident and its postmortem: incident [ID]";
    Notifications "notifications" "notified" "show the notification channels and failed deliveries";
    Schedules "schedules" "jobs" "show each scheduled job's last result and next time";
    OnCall "on-call" "on call" "show who is on call";
    Help "help" "help" "list keys and commands, and why any are unavailable";
    Palette "palette" "command" "type a command";
    Retry "retry" "reconnect" "reconnect now";
    Export "export" "export" "export the records, the period or the incident shown, sealed";
    Freeze "freeze" "freeze" "freeze or unfreeze the display";
    Copy "copy" "copy" "copy the selection, or the EXPLAIN line of a statement";
    CopyScreen "copy-screen" "copy screen" "copy the screen as text";
    Save "save" "save" "save the screen as SVG, ANSI and text in this directory";
    Zone "zone" "UTC/local" "switch between UTC and local time";
    Theme "theme" "theme" "switch to the next theme";
    Suspend "suspend" "suspend" "suspend the console; any run continues";
    Quit "quit" "quit" "quit the console; any run continues";
    Start "start" "start" "start a runbook, or join its run: start ID [NAME=VALUE]";
    Done "done" "done" "mark the runbook's current task as done: done [NOTE]";
    Answer "answer" "answer" "answer the runbook's question: answer OPTION [NOTE]";
    Request "request" "request" "send the step's command, or request its plan: request [REASON]";
    Waive "waive" "waive" "continue although the simulation has not passed: waive REASON";
    RetryStep "retry-step" "retry step" "continue a paused run by entering its step again";
    Skip "skip" "skip" "skip the current step: skip REASON";
    Note "note" "note" "add a note to the run or incident shown: note TEXT";
    Abort "abort" "abort" "end the run early; nothing is undone: abort REASON";
    Approve "approve" "approve" "sign your approval of the plan on the screen: approve REASON";
    Reject "reject" "reject" "reject the plan on the screen: reject REASON";
    BreakGlass "break-glass" "break glass" "execute a failover without approvers; it is reviewed later";
    CloseReview "close-review" "close review" "close a break-glass review: close-review TEXT";
    Take "take" "take" "become the commander of the incident on the screen";
    Auditor "auditor" "auditor" "show incidents, role changes and drills: auditor [FROM [TO]]";
    Period "period" "period" "show the auditor's answers for another period";
    Names "names" "names" "show or hide users' names in the war room";
    Pick "pick" "pick" "answer the drill's question: pick NUMBER";
    Hint "hint" "hint" "show the drill's next hint, for 5 points";
    CueDone "cue-done" "cue done" "confirm that you have carried out the drill's cue";
    EndDrill "end" "end" "end the drill early and heal its faults";
    Evacuate "evacuate" "evacuate" "start or resume an evacuation: evacuate REGION REASON";
    ApproveEvacuation "approve-region" "approve" "approve an evacuation: approve-region REGION REASON";
    StopEvacuation "cancel-region" "cancel" "stop an evacuation: cancel-region REGION REASON";
    Menu "menu" "menu" "list the actions of the selected node, plan, route or cluster";
    Restore "restore" "restore" "plan a restore from the backups: restore TIME REASON";
    SetSetting "set-setting" "set" "plan a change of PostgreSQL settings: set-setting NAME=VALUE… -- REASON";
    ResetSetting "reset-setting" "reset" "plan the reset of a PostgreSQL setting: reset-setting NAME… -- REASON";
    NextTab "next-tab" "tab" "go to the next tab, or part of the write path";
    PreviousTab "previous-tab" "tab" "go to the previous tab, or part of the write path";
    Activity "activity" "activity" "show sessions, locks and queries: activity [NODE]";
    ServerLog "server-log" "log" "follow the log of a server: server-log [NODE]";
    Terminate "terminate" "terminate" "terminate the session or group selected in a node's activity";
    ResumeReplay "resume-replay" "resume replay" "resume a standby's paused replay: resume-replay [NODE]";
    Backups "backups" "backups" "list the backups; take, verify or restore one";
    Jobs "jobs" "jobs" "list the scheduled jobs, and run one";
    Links "links" "links" "list the logical replication links";
    Config "config" "config" "list the configuration's revisions, with their diffs";
    Incidents "incidents" "incidents" "list the incidents; declare or close one";
    RunBackup "run-backup" "back up" "take or verify a backup, from their list";
    RunJob "run-job" "run job" "run a scheduled job now, from their list";
    Divert "divert" "divert" "plan to move clients across a link, from their list";
    Declare "declare" "declare" "declare an incident, from their list";
    CloseIncident "close-incident" "close" "close a resolved incident, from their list";
    VerifyAudit "check-chain" "verify chain" "verify the whole audit log against the agents' heads";
    Pack "pack" "pack" "write the evidence pack for the auditor's period";
    RunCommand "run-command" "run" "start the step's command on the plane's host: run-command REASON";
    ApproveCommand "approve-command" "approve" "approve the step's command: approve-command REASON";
    RejectCommand "reject-command" "reject" "reject the step's command: reject-command REASON";
    Remedy "remedy" "remedy" "apply the remedy of a node's worst finding: remedy [NODE]";
    NextStep "next-step" "next step" "open what NEXT says, wherever the cursor is";
    Nodes "nodes" "nodes" "switch the view: write path or nodes, or the groups of sessions";
    Stage "stage" "break it" "stage an incident in the demo's lab";
}

impl Action {
    /// Whether the command leads to a change in production. Such a command has no key.
    pub(crate) fn is_mutating(self) -> bool {
        matches!(
            self,
            Action::Switchover
                | Action::FreeReplay
                | Action::AcceptLoss
                | Action::Failback
                | Action::Resume
                | Action::Execute
                | Action::Dismiss
                | Action::Acknowledge
                | Action::Hold
                | Action::Verify
                | Action::BreakGlass
                | Action::Take
                | Action::Restore
                | Action::SetSetting
                | Action::Terminate
                | Action::ResumeReplay
                | Action::Remedy
                | Action::RunBackup
                | Action::RunJob
                | Action::Divert
                | Action::Declare
                | Action::CloseIncident
                | Action::ResetSetting
        ) || self.of_a_node().is_some()
            || self.is_guided()
            || self.is_of_region()
    }

    /// Whether the command acts on all clusters of a region.
    pub(super) fn is_of_region(self) -> bool {
        matches!(self, Action::Evacuate | Action::ApproveEvacuation | Action::StopEvacuation)
    }

    /// Whether the command acts on a runbook run or an approval request.
    pub(crate) fn is_guided(self) -> bool {
        use Action::*;
        matches!(self, Start | Done | Answer | Request | Waive | RetryStep | Skip | Note | Abort)
            || matches!(self, Approve | Reject | CloseReview)
            || matches!(self, RunCommand | ApproveCommand | RejectCommand)
    }

    /// The node change that the command requests. It takes effect without a plan.
    pub(crate) fn of_a_node(self) -> Option<NodeChange> {
        Some(match self {
            Action::Drain => NodeChange::Drain,
            Action::Undrain => NodeChange::Undrain,
            Action::Restart => NodeChange::Restart,
            Action::Add => NodeChange::Add,
            Action::Remove => NodeChange::Remove,
            Action::Readmit => NodeChange::Readmit,
            _ => return None,
        })
    }

    /// Whether the command takes a node name.
    pub(crate) fn takes_node(self) -> bool {
        matches!(self, Action::Switchover | Action::FreeReplay | Action::AcceptLoss)
            || matches!(
                self,
                Action::Activity | Action::ServerLog | Action::ResumeReplay | Action::Remedy
            )
            || matches!(self, Action::Statements | Action::Psql | Action::RedisCli)
            || self.of_a_node().is_some()
    }

    /// Whether the name is reserved for a screen that is not implemented yet.
    pub(crate) fn is_reserved(self) -> bool {
        self == Action::OnCall
    }

    /// Splits typed input into a command and its argument. The first word must be a command's name
    /// or a prefix of one; descriptions are not matched.
    ///
    /// # Errors
    /// If there is no such command. The message suggests the nearest name.
    pub(crate) fn parse(input: &str) -> Result<(Action, &str), String> {
        let (word, rest) = input.trim().split_once(' ').unwrap_or((input.trim(), ""));
        let begins = |a: &Action| a.name().starts_with(word) || a.label().starts_with(word);
        if let Some(action) =
            Action::by_name(word).or_else(|| Action::ALL.iter().copied().find(begins))
            && !word.is_empty()
        {
            return Ok((action, rest.trim()));
        }
        let names = Action::ALL.iter().copied().map(Action::name);
        let hint = quorate_config::problem::nearest(word, names)
            .map_or(String::new(), |n| format!("; did you mean {n}?"));
        Err(format!("unknown command {word:?}{hint}"))
    }

    /// Looks up a command by its exact name.
    pub(crate) fn by_name(name: &str) -> Option<Action> {
        let is_named = |a: &Action| a.name() == name || a.label() == name;
        Action::ALL.iter().copied().find(is_named)
    }

    /// The name that the help and the prompt offer. `quorate resume` ends a hold, so that word is not offered.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Action::Resume => "reinstate",
            Action::Acknowledge => "reset-limits",
            _ => self.name(),
        }
    }

    /// The equivalent CLI command, if there is one.
    pub(crate) fn twin(self) -> Option<&'static str> {
        Some(match self {
            Action::Switchover => "quorate switchover --to NODE",
            Action::FreeReplay => "quorate plan --to NODE --free-replay",
            Action::AcceptLoss => "quorate plan --to NODE --accept-unknown-loss",
            Action::Resume => "quorate plan --resume",
            Action::Execute => "quorate execute DIGEST --confirm NODE",
            Action::Acknowledge => "quorate reset-limits --reason TEXT",
            Action::Verify => "quorate verify",
            Action::Hold => "quorate hold --for 2h --reason TEXT",
            Action::Drain => "quorate node drain NODE",
            Action::Undrain => "quorate node undrain NODE",
            Action::Restart => "quorate node restart NODE",
            Action::Add => "quorate node add NODE",
            Action::Remove => "quorate node remove NODE",
            Action::Readmit => "quorate node readmit NODE",
            Action::Runbook => "quorate runbook status",
            Action::Start => "quorate runbook start ID",
            Action::Approvals => "quorate approvals",
            Action::Notifications => "quorate notify status",
            Action::Schedules => "quorate schedule list",
            Action::RunCommand => "quorate runbook run RUN STEP --yes",
            Action::Approve | Action::ApproveCommand => "quorate approve DIGEST --reason TEXT",
            Action::Reject | Action::RejectCommand => "quorate reject DIGEST --reason TEXT",
            Action::BreakGlass => "quorate execute DIGEST --break-glass --reason TEXT",
            Action::CloseReview => "quorate close-review DIGEST --reason TEXT",
            Action::Restore => "quorate restore --to-time TIME",
            Action::SetSetting => "quorate settings set NAME=VALUE",
            Action::ResetSetting => "quorate settings reset NAME",
            Action::Take => "quorate incident take ID",
            Action::Incident => "quorate incident show ID",
            Action::Region => "quorate regions",
            Action::Evacuate => "quorate evacuate --leave REGION",
            Action::ApproveEvacuation => "quorate evacuate --leave REGION --approve",
            Action::StopEvacuation => "quorate evacuate --leave REGION --stop",
            Action::Activity => "quorate node activity NODE",
            Action::ServerLog => "quorate node log NODE",
            Action::WhatIf => "quorate resilience",
            Action::Why => "quorate why",
            Action::Audit => "quorate audit",
            Action::Cluster => "quorate status",
            _ => return None,
        })
    }

    /// Whether the command must be signed with an approval key.
    pub(super) fn is_signed(self) -> bool {
        matches!(self, Action::Execute | Action::Add | Action::Remove | Action::Readmit)
            || matches!(self, Action::Approve | Action::Reject | Action::BreakGlass)
            || matches!(self, Action::ApproveCommand | Action::RejectCommand)
            || matches!(self, Action::Evacuate | Action::ApproveEvacuation)
    }

    /// Whether the command shows what only a control plane has.
    fn needs_plane(self) -> bool {
        use Action::*;
        matches!(self, Plan | Run | Approvals | Runbook | WhatIf | Region | Drill | Notifications)
            || matches!(self, Schedules | Backups | Jobs | Links | Config)
    }

    /// Whether the help and the prompt list the command. A read-only user is offered no change.
    pub(crate) fn is_offered(self, model: &Model) -> bool {
        match self {
            Action::Stage => model.screens.demo.is_some(),
            Action::Drill | Action::Pick | Action::Hint | Action::CueDone | Action::EndDrill => {
                model.screens.drill.is_some()
            }
            // They are other names of a command, or work only from a list's menu.
            Action::Run | Action::Approvals | Action::Home | Action::Schedules | Action::OnCall => {
                false
            }
            Action::RunBackup
            | Action::RunJob
            | Action::Divert
            | Action::Declare
            | Action::CloseIncident => false,
            Action::Region
            | Action::Evacuate
            | Action::ApproveEvacuation
            | Action::StopEvacuation
                if !model.has_regions() =>
            {
                false
            }
            Action::Psql | Action::RedisCli => model.door().access != Access::ReadOnly,
            _ if self.needs_plane() && model.view().is_some_and(|view| view.is_attached()) => false,
            _ => !self.is_mutating() || model.door().access != Access::ReadOnly,
        }
    }

    /// Why the command is unavailable now; `None` if it is available.
    pub(crate) fn unavailable(self, model: &Model) -> Option<String> {
        if self.is_reserved() {
            return Some("not implemented in this version".into());
        }
        if self.is_mutating() {
            return self.refused(model);
        }
        match self {
            _ if self.needs_plane() && model.view().is_some_and(|view| view.is_attached()) => {
                Some("attach only watches; this needs a control plane".into())
            }
            Action::Export if model.place() == Screen::Incident => None,
            Action::Export | Action::Pack | Action::VerifyAudit
                if !matches!(model.place(), Screen::Audit | Screen::Auditor) =>
            {
                Some("open the Audit screen first".into())
            }
            Action::Psql | Action::RedisCli if model.door().access == Access::ReadOnly => {
                Some("this session is read-only".into())
            }
            Action::Psql | Action::RedisCli
                if model.replay.is_some()
                    || matches!(model.place(), Screen::WarRoom | Screen::Simulation) =>
            {
                Some("go back to the live cluster first".into())
            }
            Action::Drill if model.screens.drill.is_none() => {
                Some("none is running; start one with quorate drill run".into())
            }
            Action::Freeze if model.place() == Screen::Fleet => {
                Some("only a single cluster can be frozen: open one first".into())
            }
            Action::Pick | Action::Hint | Action::CueDone | Action::EndDrill
                if model
                    .screens
                    .drill
                    .as_ref()
                    .is_none_or(|drill| !drill.report.ending.is_empty()) =>
            {
                Some("this console is not playing a drill".into())
            }
            Action::NextStep if matches!(model.place(), Screen::WarRoom | Screen::Simulation) => {
                Some(format!("leave the {} first", model.place().name()))
            }
            Action::NextStep if model.place() == Screen::Fleet && model.clusters.len() > 1 => {
                Some("open a cluster first".into())
            }
            Action::Stage if model.screens.demo.is_none() => {
                Some("only the demo has a lab to break".into())
            }
            Action::Period if model.place() != Screen::Auditor => {
                Some("only the auditor's answers have a period".into())
            }
            Action::Names if model.place() != Screen::WarRoom => {
                Some("only the war room hides names".into())
            }
            Action::Retry if model.doors.iter().all(|endpoint| is_live(&endpoint.link)) => {
                Some("already connected".into())
            }
            _ => None,
        }
    }

    fn refused(self, model: &Model) -> Option<String> {
        if let Some(why) = self.forbidden(model) {
            return Some(why);
        }
        if model.place() == Screen::WarRoom || model.place() == Screen::Simulation {
            return Some(format!("the {} sends no requests; leave it first", model.place().name()));
        }
        if model.place() == Screen::Fleet && model.clusters.len() > 1 && !self.is_of_region() {
            return Some("open a cluster first".into());
        }
        if !is_live(&model.door().link) {
            return Some("no plane is connected".into());
        }
        if let Some(why) = model.stale() {
            return Some(why);
        }
        if model.frozen.is_some() {
            return Some("the display is frozen; press f to unfreeze".into());
        }
        let view = model.view()?;
        let runs = view.run.as_ref().filter(|r| r.outcome.is_none());
        match self {
            Action::Acknowledge | Action::Verify | Action::Hold | Action::Take => None,
            Action::Terminate
            | Action::ResumeReplay
            | Action::Remedy
            | Action::Declare
            | Action::CloseIncident => None,
            _ if self.is_guided() || self.is_of_region() => None,
            // The plane decides whether the run can still be stopped.
            Action::Dismiss if runs.is_some() => None,
            _ if let Some(run) = runs => {
                Some(format!("a run is in progress: plan {}", run.plan.short()))
            }
            Action::Execute | Action::BreakGlass | Action::Dismiss if view.plan.is_none() => {
                Some("no plan is pending; create one with :switchover NODE".into())
            }
            Action::BreakGlass if !view.approvals.break_glass.contains(&model.door().who) => {
                Some("break_glass in rbac.yaml does not allow any of your roles".into())
            }
            Action::BreakGlass if view.plan.as_ref()?.kind.is_planned() => {
                Some("applies only to a failover or resume".into())
            }
            _ => None,
        }
    }
}

fn is_live(link: &Link) -> bool {
    matches!(link, Link::Live { plane: true, .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_names_and_nothing_else() {
        assert_eq!(Action::parse("why"), Ok((Action::Why, "")));
        assert_eq!(Action::parse("switchover node-2 now"), Ok((Action::Switchover, "node-2 now")));
        assert_eq!(Action::parse("exe").map(|(a, _)| a), Ok(Action::Execute));
        assert_eq!(Action::parse("remove node-2"), Ok((Action::Remove, "node-2")));
        for unknown in ["launch", "stop node-1", "show", ""] {
            assert!(Action::parse(unknown).is_err(), "{unknown:?}");
        }
        assert!(Action::parse("audti").unwrap_err().contains("did you mean audit?"));
    }
}
