//! Keys, typed commands and confirmations.
//!
//! `Action` (in `command`) names everything that a user can ask for. A `Keymap` maps key presses to
//! actions, and `palette` parses typed ones. `palette` then dispatches each action: `navigation`
//! handles those that only affect the console, `runbook_commands` those for runbooks and approvals,
//! and the rest become requests to the plane. Executing a plan first opens a `Confirm` dialog, and
//! removing a voter opens a `Sure` dialog.

pub mod command;
pub mod confirm;
pub mod confirm_removal;
pub mod evacuation;
mod incident_commands;
pub mod keymap;
pub(super) mod navigation;
pub(super) mod palette;
pub(super) mod runbook_commands;
