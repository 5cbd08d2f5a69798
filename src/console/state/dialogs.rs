//! The state of an open menu, form or evacuation dialog. `input` handles their keys, and `view` draws them.

use quorate_model::Timestamp;
use tui_input::Input;

use crate::event::EvacuationChange;
use crate::input::intent::Intent;
use crate::model::Model;

/// An open menu.
#[derive(Clone, Debug)]
pub(crate) struct Menu {
    pub(crate) title: String,
    /// The question, if the items are answers.
    pub(crate) question: String,
    pub(crate) items: Vec<Item>,
    /// The selected item. A question begins without one.
    pub(crate) at: Option<usize>,
}

pub(crate) fn item(label: impl Into<String>, intent: impl Into<Intent>) -> Item {
    Item { label: label.into(), intent: intent.into(), unfit: None }
}

impl Menu {
    pub(crate) fn new(title: impl Into<String>, items: Vec<Item>) -> Self {
        Self { title: title.into(), question: String::new(), items, at: Some(0) }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) label: String,
    pub(crate) intent: Intent,
    /// Why it does not apply to the menu's subject.
    unfit: Option<String>,
}

impl Item {
    pub(crate) fn unless(self, unfit: bool, why: &str) -> Self {
        Self { unfit: self.unfit.or(unfit.then(|| why.into())), ..self }
    }

    /// Why it cannot be chosen now.
    pub(crate) fn unavailable(&self, model: &Model) -> Option<String> {
        let action = self.intent.action;
        action.forbidden(model).or(self.unfit.clone()).or_else(|| action.unavailable(model))
    }
}

/// An open form.
#[derive(Clone, Debug)]
pub(crate) struct Form {
    pub(crate) intent: Intent,
    pub(crate) title: String,
    /// What sending it does.
    pub(crate) effect: String,
    pub(crate) fields: Vec<Field>,
    /// The selected field. The button comes after the last.
    pub(crate) at: usize,
    /// Why the last key was rejected; empty if it was not.
    pub(crate) hint: String,
    pub(crate) is_edited: bool,
    pub(crate) last_enter: Timestamp,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) label: String,
    pub(crate) input: Input,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    Optional,
    Required,
    Count,
    Duration,
    Time,
    Settings,
    SettingName,
    Choice(Vec<String>),
    /// A runbook's parameter, with its choices unless it is text.
    Parameter(Vec<String>),
    /// `no` or `yes`, for a command without arguments.
    Consent,
}

/// The dialog that confirms an evacuation. What it shows is what is signed.
#[derive(Clone, Debug)]
pub(crate) struct EvacuationDialog {
    /// The region, whose name has to be typed.
    pub(crate) region: String,
    /// What is sent.
    pub(crate) change: EvacuationChange,
    /// The text typed so far.
    pub(crate) typed: String,
    /// Why the last key was rejected; empty if it was not.
    pub(crate) hint: String,
    /// The first row of the list that is shown.
    pub(crate) scroll: usize,
    pub(crate) opened: Timestamp,
}
