//! Builds a finding from its rule's defaults.

use super::{Action, Answer, Code, Finding};
use crate::error::ServerError;
use crate::message::Message;
use crate::notification::Severity;
use crate::operation::Operation;
use crate::text::shortened;
use crate::writes::Writes;

/// The most characters of another program's message in a summary.
pub(crate) const QUOTED_MAX: usize = 120;

impl Code {
    pub fn about(self, subject: impl ToString) -> Finding {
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
            evidence: None,
            summary,
            effect: rule.effect,
            action: Action::Manual,
            remedy: rule.remedy.replace("{}", &subject),
            permission: None,
            shell: None,
            silenced: None,
            error: None,
            query_id: None,
            sqlstate: None,
            caused_by: None,
            part_of: None,
            title: None,
            stem: None,
            plural: None,
            has_own_cause: false,
            is_tentative: false,
            subject,
        }
    }
}

impl Finding {
    /// Replaces the summary, and the detail unless it has its own.
    pub fn saying(mut self, summary: impl Into<String>) -> Self {
        let summary = summary.into();
        if self.detail == self.summary {
            self.detail.clone_from(&summary);
        }
        Self { summary, stem: None, plural: None, ..self }
    }

    /// Ends the summary with what may change while the problem lasts.
    pub fn ending(mut self, end: &str) -> Self {
        self.stem.get_or_insert_with(|| self.summary.clone());
        self.summary.push_str(end);
        self
    }

    /// Sets the summary for several nodes, whose names replace `{}`. Findings with the same one are equal.
    pub fn of_several(self, plural: impl Into<String>) -> Self {
        Self { plural: Some(plural.into()), ..self }
    }

    /// Says whether its own evidence names a cause.
    pub fn self_explained(self, has_own_cause: bool) -> Self {
        Self { has_own_cause, ..self }
    }

    /// Sets the detail. Its hint becomes the remedy.
    pub fn detailed(self, message: impl Into<Message>) -> Self {
        let message = message.into();
        let evidence = message.beyond(&self.subject, &self.summary);
        Self {
            evidence: (message != evidence).then_some(evidence),
            remedy: message.advice().map_or(self.remedy, str::to_owned),
            detail: message.into(),
            ..self
        }
    }

    /// Adds a detail that continues the summary.
    pub fn adding(self, detail: impl Into<Message>) -> Self {
        let message = Message::from(&self.summary).and(detail);
        self.detailed(message)
    }

    /// Takes the summary from a message, as well as the detail.
    pub fn quoting(self, message: impl Into<Message>) -> Self {
        let message = message.into();
        self.saying(shortened(&message.summary(), QUOTED_MAX)).detailed(message)
    }

    /// Like `with_error`, for a message that no agent has classified.
    pub fn because(self, message: &str) -> Self {
        self.with_error(ServerError::of_text(message))
    }

    /// Keeps an error of a known kind, and adds its reason to the summary.
    pub fn with_error(mut self, error: ServerError) -> Self {
        let Some(gist) = error.gist() else { return self };
        self.evidence = Some(self.evidence().to_owned());
        self = self.ending(&format!(": {gist}"));
        Self { error: Some(error), ..self }
    }

    pub fn remedied(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub fn by(self, action: Action) -> Self {
        let privilege = action.operation().and_then(Operation::privilege);
        Self { action, permission: privilege.map(|privilege| privilege.word().into()), ..self }
    }

    pub fn writes(mut self, writes: Writes) -> Self {
        self.effect.writes = writes;
        self
    }

    pub fn at(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub fn unknown(self) -> Self {
        Self { answer: Answer::Unknown, ..self }
    }

    pub fn into_advice(self) -> Self {
        Self { severity: Severity::Info, answer: Answer::Advice, ..self }
    }

    /// Lets it only show for now.
    pub fn tentative(self) -> Self {
        Self { severity: Severity::Info, is_tentative: true, ..self }
    }

    /// The same finding under another code, which keeps its weight and its effect on writes.
    pub fn recast(self, cause: Finding) -> Self {
        let Self { severity, answer, detail, evidence, action, permission, effect, .. } = self;
        Self { severity, answer, detail, evidence, action, permission, ..cause }
            .writes(effect.writes)
    }
}
