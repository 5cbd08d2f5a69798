//! Builds a finding from its rule's defaults.

use crate::config::rbac::Privilege;
use crate::model::error::ServerError;
use crate::model::finding::{Action, Answer, Code, Finding};
use crate::model::notification::Severity;
use crate::model::text::shortened;
use crate::model::writes::Writes;

/// How the messages of agents and of the engine introduce their advice.
const HINTS: [&str; 3] = [" (hint: ", "; hint: ", ". Hint: "];
/// The most characters of another program's message in a summary.
const QUOTED_MAX: usize = 120;

impl Code {
    pub(crate) fn about(self, subject: impl ToString) -> Finding {
        let rule = self.rule();
        let subject = subject.to_string();
        let summary = rule.summary.replace("{}", &subject);
        Finding {
            code: self.word().into(),
            part: self.part().word().into(),
            severity: rule.severity,
            answer: rule.answer,
            since: None,
            detail: summary.clone(),
            summary,
            effect: rule.effect,
            action: Action::Manual,
            remedy: rule.remedy.replace("{}", &subject),
            permission: None,
            shell: None,
            silenced: None,
            error: None,
            caused_by: None,
            part_of: None,
            title: None,
            plural: None,
            has_own_cause: false,
            is_tentative: false,
            subject,
        }
    }
}

/// A message without its hint, and the hint.
fn without_hint(message: &str) -> (&str, Option<&str>) {
    match HINTS.iter().find_map(|start| Some((start, message.split_once(start)?))) {
        Some((start, (fact, hint))) if start.contains('(') => {
            (fact, Some(hint.rsplit_once(')').map_or(hint, |(hint, _)| hint)))
        }
        Some((_, (fact, hint))) => (fact, Some(hint)),
        None => (message, None),
    }
}

impl Finding {
    /// What the detail adds to the summary and the remedy; empty if nothing.
    pub(crate) fn evidence(&self) -> &str {
        let fact = without_hint(&self.detail).0;
        let of_subject = fact.strip_prefix(&self.subject).and_then(|rest| rest.strip_prefix(": "));
        fact.strip_prefix(&self.summary)
            .or_else(|| fact.strip_prefix(self.summary.split_once(": ")?.0))
            .or(of_subject)
            .unwrap_or(fact)
            .trim_start_matches([':', ';', ',', ' '])
    }

    /// Replaces the summary, and the detail unless it has its own.
    pub(super) fn saying(mut self, summary: impl Into<String>) -> Self {
        let summary = summary.into();
        if self.detail == self.summary {
            self.detail.clone_from(&summary);
        }
        Self { summary, plural: None, ..self }
    }

    /// Sets the summary for several nodes, whose names replace `{}`. Findings with the same one are equal.
    pub(super) fn of_several(self, plural: impl Into<String>) -> Self {
        Self { plural: Some(plural.into()), ..self }
    }

    /// Says whether its own evidence names a cause.
    pub(super) fn self_explained(self, has_own_cause: bool) -> Self {
        Self { has_own_cause, ..self }
    }

    /// Sets the detail. A hint in it becomes the remedy.
    pub(super) fn detailed(mut self, detail: impl ToString) -> Self {
        self.detail = detail.to_string();
        if let (_, Some(hint)) = without_hint(&self.detail) {
            let is_command = ["quorate ", "SELECT ", "ALTER "].iter().any(|c| hint.starts_with(c));
            self.remedy = if is_command { format!("run {hint}") } else { hint.to_owned() };
        }
        self
    }

    /// Takes a message as the detail, and its first clause as the summary.
    pub(super) fn quoting(self, message: &str) -> Self {
        let first = without_hint(message).0.split("; ").next().unwrap_or_default();
        self.saying(shortened(first, QUOTED_MAX)).detailed(message)
    }

    /// Like `with_error`, for a message that no agent has classified.
    pub(super) fn because(self, message: &str) -> Self {
        self.with_error(ServerError::of_text(message))
    }

    /// Keeps an error of a known kind, and adds its reason to the summary.
    pub(super) fn with_error(mut self, error: ServerError) -> Self {
        let Some(gist) = error.gist() else { return self };
        if !self.summary.contains(gist) {
            self.summary = format!("{}: {gist}", self.summary);
        }
        Self { error: Some(error), ..self }
    }

    pub(super) fn remedied(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub(super) fn by(self, action: Action) -> Self {
        let privilege = match action {
            Action::Wait | Action::Manual => None,
            Action::Recover
            | Action::SwitchOver
            | Action::Evacuate { .. }
            | Action::DropSlot { .. }
            | Action::FinishPrepared { .. }
            | Action::Rebuild { .. } => Some(Privilege::GeneratePlan),
            Action::Reload => Some(Privilege::ConfigurePolicy),
            Action::Readmit { .. } => Some(Privilege::ManageCluster),
            Action::RestartServer { .. }
            | Action::ResumeReplay { .. }
            | Action::TerminateSession { .. }
            | Action::TerminateSessions { .. }
            | Action::ResumePooler { .. }
            | Action::KillScript { .. }
            | Action::AllowWrites { .. }
            | Action::ReloadServer { .. }
            | Action::Undrain { .. }
            | Action::EndHold
            | Action::RunBackup
            | Action::RunJob { .. } => Some(Privilege::Operate),
        };
        Self { action, permission: privilege.map(|privilege| privilege.word().into()), ..self }
    }

    pub(super) fn writes(mut self, writes: Writes) -> Self {
        self.effect.writes = writes;
        self
    }

    pub(super) fn at(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub(super) fn unknown(self) -> Self {
        Self { answer: Answer::Unknown, ..self }
    }

    pub(super) fn into_advice(self) -> Self {
        Self { severity: Severity::Info, answer: Answer::Advice, ..self }
    }

    /// Lets it only show for now.
    pub(super) fn tentative(self) -> Self {
        Self { severity: Severity::Info, is_tentative: true, ..self }
    }

    /// The same finding under another code, which keeps its weight and its effect on writes.
    pub(super) fn recast(self, cause: Finding) -> Self {
        let Self { severity, answer, detail, action, permission, effect, .. } = self;
        Self { severity, answer, detail, action, permission, ..cause }.writes(effect.writes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_gives_the_summary_and_the_remedy() {
        for (message, summary, remedy) in [
            ("a is odd (hint: call f(x))", "a is odd", "call f(x)"),
            ("no backup. Hint: quorate backup run", "no backup", "run quorate backup run"),
            ("a is odd; b too", "a is odd", "see quorate why"),
        ] {
            let found = Code::ClusterDegraded.about("cluster").quoting(message);
            assert_eq!([found.summary, found.remedy, found.detail], [summary, remedy, message]);
        }
    }
}
