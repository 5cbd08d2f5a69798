//! Keys, menus, forms, typed commands and confirmations.
//!
//! `Action` (in `command`) names everything that a user can ask for. A `Keymap` maps key presses to
//! actions, `prompt` parses typed ones, and `menu` and `form` build them. `palette` dispatches each action:
//! the screens handle their own, `navigation` those that only affect the console,
//! and `request` sends the rest to the plane. Executing a plan first opens a `Confirm` dialog, and
//! removing a voter opens a `Sure` dialog. `permissions` decides what this user is offered.

mod client;
pub(crate) mod command;
pub(crate) mod confirm;
pub(crate) mod confirm_removal;
pub(super) mod demo;
pub(crate) mod evacuation;
pub(super) mod form;
pub(super) mod intent;
pub mod keymap;
pub(super) mod line;
pub(super) mod menu;
pub(super) mod navigation;
pub(super) mod palette;
pub(super) mod permissions;
pub(super) mod prompt;
mod request;
mod settings;
