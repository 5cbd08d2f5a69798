//! Console settings, saved in a small file in the user's configuration directory. An invalid file
//! is reported, not repaired.

use serde::{Deserialize, Serialize};

/// When the terminal bell rings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Bell {
    /// When a cluster starts to need an operator.
    #[default]
    NeedsMe,
    /// The bell is off.
    Never,
}

/// The contents of `console.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The theme's name; if empty, chosen to suit the terminal.
    pub(crate) theme: String,
    /// The keymap's name; if empty, the default.
    pub(crate) keymap: String,
    /// `full`, `blocks` or `ascii`; if empty, chosen to suit the terminal.
    pub(crate) glyphs: String,
    /// Show local time instead of UTC.
    pub(crate) local: bool,
    /// Use the mouse to select and scroll. It never confirms.
    pub(crate) mouse: bool,
    /// When the bell rings.
    pub(crate) bell: Bell,
}

impl Settings {
    /// The path of the settings file; `None` without a home directory.
    pub(crate) fn path() -> Option<std::path::PathBuf> {
        let directories = directories::ProjectDirs::from("", "", "quorate")?;
        Some(directories.config_dir().join("console.toml"))
    }
    /// Parses a settings file.
    ///
    /// # Errors
    /// A message with the line number, if the text is invalid.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|e| e.to_string().trim().to_owned())
    }
    /// Serialises the settings as TOML.
    pub(crate) fn text(&self) -> String {
        // Plain strings and booleans serialise without failing.
        toml::to_string(self).unwrap_or_default()
    }
}
