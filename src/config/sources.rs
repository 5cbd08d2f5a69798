//! The text of the files that a process read, so that it can tell what has changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::layers::Merged;
use crate::model::reload::FileChange;
use crate::model::topology::Cluster;

const POLICY: &str = "policy.yaml";
/// The longest diff of one file, in bytes.
const DIFF_BYTES_MAX: usize = 32 << 10;
/// After this time, a longer diff than necessary is good enough.
const DIFF_TIME_MAX: Duration = Duration::from_millis(200);
/// The files that take effect only at start.
const READ_AT_START: [&str; 3] = ["agent.yaml", "plane.yaml", "cluster.yaml"];

/// File contents by standard name, such as `policy.yaml`. An absent file has no entry.
pub type Texts = BTreeMap<String, Arc<str>>;

/// Configuration files, each with its contents when it was read.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    paths: BTreeMap<&'static str, PathBuf>,
    texts: Texts,
    /// The cluster that selects the layers of `policy.yaml`.
    cluster: Option<Arc<Cluster>>,
}

impl Sources {
    /// Reads the files. Those that are absent are listed too, because their appearance is a change.
    pub(super) fn of(files: impl IntoIterator<Item = (&'static str, PathBuf)>) -> Self {
        let paths: BTreeMap<_, _> = files.into_iter().collect();
        let texts = paths.iter().filter_map(|(name, path)| Some(((*name).into(), read(path)?)));
        Self { texts: texts.collect(), paths, cluster: None }
    }

    /// Applies the policy's layers to its text, so that diffs and sign-offs cover them.
    pub(super) fn with_layers(mut self, cluster: &Cluster) -> Self {
        self.cluster = Some(Arc::new(cluster.clone()));
        self.texts.extend(self.read(POLICY).map(|text| (POLICY.into(), text)));
        self
    }

    fn read(&self, name: &str) -> Option<Arc<str>> {
        match self.cluster.as_ref().filter(|_| name == POLICY) {
            Some(cluster) => Some(Merged::read(self.path(name), cluster).ok()?.text.into()),
            None => read(self.path(name)),
        }
    }

    /// Adds a text that was read elsewhere, such as a runbook.
    pub fn add(&mut self, name: String, text: &str) {
        self.texts.insert(name, text.into());
    }

    /// The path of the file with this standard name; empty if the process reads no such file.
    pub fn path(&self, name: &str) -> &Path {
        self.paths.get(name).map_or(Path::new(""), PathBuf::as_path)
    }

    /// The contents as they were read.
    pub fn texts(&self) -> &Texts {
        &self.texts
    }

    /// The paths of the files that have changed since they were read.
    pub fn changed(&self) -> Vec<String> {
        let changed = self
            .paths
            .iter()
            .filter(|(name, _)| self.read(name).as_ref() != self.texts.get(**name));
        changed.map(|(_, path)| path.display().to_string()).collect()
    }

    /// With other contents for the files that a reload replaces.
    pub(crate) fn with_texts(&self, texts: Texts) -> Self {
        self.after_reload(Self { texts, ..self.clone() })
    }

    /// What a process is running with after it has reloaded `new`.
    #[must_use]
    pub fn after_reload(&self, mut new: Self) -> Self {
        let kept = self.texts.iter().filter(|(name, _)| is_read_at_start(name));
        new.texts.extend(kept.map(|(name, text)| (name.clone(), Arc::clone(text))));
        new
    }
}

/// Line endings are normalised, so that copies which differ only in them have the same digest.
fn read(path: &Path) -> Option<Arc<str>> {
    super::read_text(path).ok().map(|text| text.replace("\r\n", "\n").into())
}

/// Whether a change of this file needs a restart.
pub fn is_read_at_start(name: &str) -> bool {
    READ_AT_START.contains(&name)
}

/// A unified diff of each file that differs.
pub fn diff(old: &Texts, new: &Texts) -> Vec<FileChange> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    let one = |name: &String| {
        let [old, new] = [old, new].map(|texts| texts.get(name).map_or("", |text| text));
        let lines = similar::TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(old, new);
        let mut diff = lines.unified_diff().context_radius(1).to_string();
        let truncated = diff.len() > DIFF_BYTES_MAX;
        if truncated {
            diff.truncate(diff.floor_char_boundary(DIFF_BYTES_MAX));
            diff.push_str(&format!("\n(truncated at {} KiB)\n", DIFF_BYTES_MAX >> 10));
        }
        FileChange { file: name.clone(), diff, truncated }
    };
    changed.map(one).collect()
}
