//! The text of the files that a process read, so that it can tell what has changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_model::ClusterId;
use quorate_model::reload::FileChange;
use quorate_model::revision::{FILES, Revision, RevisionQuery, RevisionState};
use quorate_model::topology::Cluster;

use crate::layers::Merged;
use crate::revisions::{Allowed, Archive};

const CLUSTER: &str = "cluster.yaml";
const POLICY: &str = "policy.yaml";
/// The longest diff of one file, in bytes.
const DIFF_BYTES_MAX: usize = 32 << 10;
/// After this time, a longer diff than necessary is good enough.
const DIFF_TIME_MAX: Duration = Duration::from_millis(200);
/// The files with keys that take effect only at start.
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
    /// What a revision may do; `None` if the process has not opted in.
    allowed: Option<Allowed>,
    /// The revision that takes the place of the shared files, and the start of its digest.
    revision: Option<Arc<(Revision, String)>>,
    /// Has the host's own shared files as they were when it accepted that revision.
    replaced: PathBuf,
}

impl Sources {
    /// Reads the files. Those that are absent are listed too, because their appearance is a change.
    pub(super) fn of(files: impl IntoIterator<Item = (&'static str, PathBuf)>) -> Self {
        let paths: BTreeMap<_, _> = files.into_iter().collect();
        let texts = paths.iter().filter_map(|(name, path)| Some(((*name).into(), read(path)?)));
        Self { texts: texts.collect(), paths, ..Self::default() }
    }

    /// Applies the policy's layers to its text, so that diffs and sign-offs cover them.
    pub(super) fn with_layers(mut self, cluster: &Cluster) -> Self {
        self.cluster = Some(Arc::new(cluster.clone()));
        self.texts.extend(self.read(POLICY).map(|text| (POLICY.into(), text)));
        self
    }

    pub(super) fn accepting(self, allowed: Option<Allowed>) -> Self {
        Self { allowed, ..self }
    }

    pub fn allowed(&self) -> Option<&Allowed> {
        self.allowed.as_ref()
    }

    pub(super) fn with_revision(mut self, revision: Revision, state_dir: &Path) -> Self {
        self.replaced = Archive::in_directory(state_dir).replaced();
        let digest = revision.digest().short().to_owned();
        self.revision = Some(Arc::new((revision, digest)));
        Self { texts: self.overlaid(self.texts.clone()), ..self }
    }

    /// These texts, with the revision's in place of the shared ones.
    pub fn overlaid(&self, mut texts: Texts) -> Texts {
        for name in FILES.into_iter().filter(|_| self.revision.is_some()) {
            texts.remove(name);
            texts.extend(self.read(name).map(|text| (name.into(), text)));
        }
        texts
    }

    pub fn revision(&self) -> Option<&Revision> {
        self.revision.as_deref().map(|(revision, _)| revision)
    }

    pub fn running_revision(&self, cluster: &ClusterId) -> Revision {
        self.revision()
            .cloned()
            .unwrap_or_else(|| Revision::base(cluster.clone(), self.texts.clone()))
    }

    /// May wait for the disk.
    pub fn find_revision(
        &self,
        cluster: &ClusterId,
        state_dir: &Path,
        query: &RevisionQuery,
    ) -> Option<Revision> {
        let running = self.allowed().map(|_| self.running_revision(cluster))?;
        let own =
            FILES.into_iter().filter_map(|name| Some((name.to_owned(), self.read_own(name)?)));
        match *query {
            RevisionQuery::Running => Some(running),
            RevisionQuery::Number(number) if number == running.number => Some(running),
            RevisionQuery::Number(0) => Some(Revision::base(cluster.clone(), own.collect())),
            RevisionQuery::Number(number) if number < running.number => {
                Archive::in_directory(state_dir).get(number).ok()
            }
            _ => None,
        }
    }

    pub fn revision_state(&self) -> Option<RevisionState> {
        let (number, digest) = self
            .revision
            .as_deref()
            .map(|(own, digest)| (own.number, digest.clone()))
            .unwrap_or_default();
        let waits =
            self.revision().is_some_and(|own| own.files.get(CLUSTER) != self.texts.get(CLUSTER));
        self.allowed().map(|_| RevisionState {
            number,
            digest,
            problem: waits.then(|| "cluster.yaml needs a restart".into()),
            revoked: None,
        })
    }

    /// The revision's cluster, if it waits for a restart only because of its nodes.
    pub fn with_new_nodes(&self, running: &Cluster) -> Option<Cluster> {
        let text = self
            .revision()?
            .files
            .get(CLUSTER)
            .filter(|text| Some(*text) != self.texts.get(CLUSTER))?;
        crate::cluster::parse(self.path(CLUSTER), text)
            .ok()
            .filter(|new| running.differs_in_nodes(new))
    }

    /// The host's own files that were edited although a revision had taken their place.
    pub fn overridden(&self) -> impl Iterator<Item = &Path> {
        let is_edited = |name: &&str| {
            self.revision().is_some_and(|revision| {
                let made =
                    std::time::UNIX_EPOCH + Duration::from_millis(revision.made.0.unsigned_abs());
                self.path(name)
                    .metadata()
                    .and_then(|file| file.modified())
                    .is_ok_and(|at| at > made)
                    && ![self.read(name), read(&self.replaced.join(name))]
                        .contains(&self.read_own(name))
            })
        };
        FILES.into_iter().filter(is_edited).map(|name| self.path(name))
    }

    fn read(&self, name: &str) -> Option<Arc<str>> {
        match self.revision().filter(|_| FILES.contains(&name)) {
            Some(revision) => revision.files.get(name).cloned(),
            None => self.read_own(name),
        }
    }

    pub fn read_own(&self, name: &str) -> Option<Arc<str>> {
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
            .filter(|(name, _)| !is_same(name, self.read(name).as_ref(), self.texts.get(**name)));
        changed.map(|(_, path)| path.display().to_string()).collect()
    }

    /// With other contents for the files that a reload replaces.
    pub(crate) fn with_texts(&self, texts: Texts, applies_cluster: bool) -> Self {
        self.reloaded(Self { texts, ..self.clone() }, applies_cluster)
    }

    /// Like [`Sources::after_reload`], and with the new `cluster.yaml` if that needs no restart.
    pub fn reloaded(&self, new: Self, applies_cluster: bool) -> Self {
        let cluster = new.texts.get(CLUSTER).filter(|_| applies_cluster).cloned();
        let mut after = self.after_reload(new);
        after.texts.extend(cluster.map(|text| (CLUSTER.into(), text)));
        after
    }

    /// What a process is running with after it has reloaded `new`.
    #[must_use]
    fn after_reload(&self, mut new: Self) -> Self {
        let kept = self.texts.iter().filter(|(name, _)| is_read_at_start(name));
        new.texts.extend(kept.map(|(name, text)| (name.clone(), Arc::clone(text))));
        new
    }
}

/// Line endings are normalised, so that copies which differ only in them have the same digest.
fn read(path: &Path) -> Option<Arc<str>> {
    crate::read_text(path).ok().map(|text| text.replace("\r\n", "\n").into())
}

/// Whether two versions of a file differ at most in the opt-ins, which an agent reads when it needs them.
pub fn is_same(name: &str, one: Option<&Arc<str>>, other: Option<&Arc<str>>) -> bool {
    let split = |text: Option<&Arc<str>>| {
        let mut keys: BTreeMap<String, serde_json::Value> =
            crate::parse(name.as_ref(), text?).ok()?;
        Some((["revisions_may_use", "allow_settings"].map(|key| keys.remove(key)), keys))
    };
    one == other
        || name == "agent.yaml"
            && split(one)
                .zip(split(other))
                .is_some_and(|(one, other)| one.0 != other.0 && one.1 == other.1)
}

/// Whether a change of this file may need a restart.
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
