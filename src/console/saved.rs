//! Files kept between sessions: the settings in the configuration directory, and the last known
//! view in the state directory. They are optional and hold no secrets.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_health::Assessed as _;
use quorate_model::Span;
use quorate_model::view::ClusterView;

use crate::event::Moment;
use crate::model::Seen;
use crate::settings::Settings;
use crate::view::Glyphs;

/// Loads the settings. If the file is invalid, returns the defaults and an error message.
pub(super) fn settings() -> (Settings, Option<String>) {
    let Some(path) = Settings::path() else { return (Settings::default(), None) };
    match std::fs::read_to_string(&path) {
        Err(e) if e.kind() == ErrorKind::NotFound => (Settings::default(), None),
        Err(e) => (Settings::default(), Some(format!("{}: {e}", path.display()))),
        Ok(text) => match Settings::parse(&text) {
            Ok(settings) => (settings, None),
            Err(why) => (Settings::default(), Some(format!("{}: {why}", path.display()))),
        },
    }
}

/// Writes the settings file; fails with `NotFound` if its path cannot be determined.
pub(super) fn save_settings(settings: &Settings) -> std::io::Result<()> {
    let Some(path) = Settings::path() else { return Err(ErrorKind::NotFound.into()) };
    write(&path, settings.text().as_bytes())
}

fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(path, bytes)
}

/// The name under which the view of an identity's cluster is saved.
pub(super) fn key(identity: &quorate_config::Identity) -> String {
    let cluster = identity.cluster.as_ref().map(|id| format!("/{id}"));
    format!("{}{}", identity.plane, cluster.unwrap_or_default())
}

fn saved_view_path(plane: &str) -> Option<PathBuf> {
    let directories = directories::ProjectDirs::from("", "", "quorate")?;
    let name: String =
        plane.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let directory = directories.state_dir().unwrap_or_else(|| directories.data_local_dir());
    Some(directory.join(format!("last-{name}.json")))
}

/// Loads the saved view of `plane`, with its real age. `endpoint` is the connection's index.
pub(super) fn last_view(plane: &str, moment: Moment, endpoint: usize) -> Option<Seen> {
    let bytes = std::fs::read(saved_view_path(plane)?).ok()?;
    let view = quorate_wire::view_from_json(&bytes).ok()?;
    let old = Span::millis(u64::try_from(moment.wall.0 - view.made.0).unwrap_or(0));
    Some(Seen {
        view: view.assessed().into_owned().into(),
        at: moment.now,
        older: old,
        door: endpoint,
    })
}

/// Saves a view for the next start. Errors are ignored.
pub(super) fn save_view(plane: &str, view: &ClusterView) {
    if let Some(path) = saved_view_path(plane) {
        let _ = write(&path, &quorate_wire::view_to_json(view));
    }
}

/// Chooses the glyph set from `TERM` and the locale.
pub(super) fn glyphs(
    term: Option<&str>,
    all: Option<String>,
    ctype: Option<String>,
    lang: Option<String>,
) -> Glyphs {
    let locale = [all, ctype, lang].into_iter().flatten().find(|v| !v.is_empty());
    let utf8 = locale.as_deref().is_none_or(|l| {
        let l = l.to_lowercase();
        l.contains("utf-8") || l.contains("utf8")
    });
    match term {
        Some("linux") => Glyphs::Blocks,
        _ if !utf8 => Glyphs::Ascii,
        _ => Glyphs::Full,
    }
}
