//! The runbooks that can be started: the built-in ones, and the user's own from a directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use quorate_config::Problem;
use quorate_config::problem::nearest;
use quorate_model::NotDone;
use quorate_model::runbook::{ParamSummary, RunbookSummary};
use quorate_model::view::ClusterView;

use crate::definition::Runbook;
use crate::expression::Evaluator;
use crate::variables::Variables;

/// The most runbook files in a directory.
const FILES_MAX: usize = 100;

macro_rules! built_in {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("builtin/", $name, ".yaml")))),*] };
}

/// When several are suggested, the first is offered first, so the more specific ones lead.
const BUILT_IN: &[(&str, &str)] = built_in![
    "power-loss",
    "quorum-not-achieved",
    "region-failure",
    "promotion-fails",
    "redis-primary-failure",
    "sentinel-does-not-fail-over",
    "no-target-found",
    "primary-failure",
    "routing-failed",
    "verification-failed",
    "replication-failure",
    "data-corruption",
    "every-host-lost",
    "planned-maintenance",
    "major-upgrade",
    "failback",
    "switchover-drill",
    "replication-password",
    "link-stopped",
    "patroni-takeover",
    "sentinel-takeover"
];

#[derive(Clone, Debug)]
struct Entry {
    runbook: Arc<Runbook>,
    /// `None` for a built-in runbook.
    file: Option<PathBuf>,
}

/// A set of runbooks with distinct ids. The default is empty.
#[derive(Clone, Debug, Default)]
pub struct Library(Vec<Entry>);

impl Library {
    /// The `.yaml` and `.yml` files of `directory`, then the built-in runbooks whose ids they do
    /// not override.
    ///
    /// # Errors
    /// The first [`Problem`] in any file.
    pub fn load(directory: Option<&Path>) -> Result<Self, Problem> {
        let mut library = Self::default();
        for file in directory.map(Self::files).transpose()?.unwrap_or_default() {
            let runbook = Arc::new(Runbook::read(&file)?);
            if let Some(other) = library.entry(&runbook.id).and_then(|e| e.file.as_ref()) {
                let what = format!("id {:?} is also used by {}", runbook.id, other.display());
                return Err(Problem::file(&file, what));
            }
            library.0.push(Entry { runbook, file: Some(file) });
        }
        library.with_built_in()
    }

    /// Adds the built-in runbooks whose ids it does not have.
    pub fn with_built_in(mut self) -> Result<Self, Problem> {
        // Parsed once, and shared by all clusters of a plane.
        static PARSED: LazyLock<Result<Vec<Arc<Runbook>>, Problem>> = LazyLock::new(|| {
            BUILT_IN
                .iter()
                .map(|(id, text)| Runbook::parse(Path::new(id), text).map(Arc::new))
                .collect()
        });
        for runbook in PARSED.clone()? {
            if self.entry(&runbook.id).is_none() {
                self.0.push(Entry { runbook, file: None });
            }
        }
        Ok(self)
    }

    /// The runbook files of a directory in name order, without hidden files such as editors leave.
    ///
    /// # Errors
    /// If the directory cannot be read or has too many runbooks.
    pub fn files(directory: &Path) -> Result<Vec<PathBuf>, Problem> {
        let unreadable = |e| Problem::file(directory, format!("cannot be read: {e}"));
        let mut files = vec![];
        for entry in std::fs::read_dir(directory).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let name = entry.file_name().to_string_lossy().to_lowercase();
            if !name.starts_with('.') && (name.ends_with(".yaml") || name.ends_with(".yml")) {
                files.push(entry.path());
            }
        }
        if files.len() > FILES_MAX {
            let what = format!("has {} runbook files; the limit is {FILES_MAX}", files.len());
            return Err(Problem::file(directory, what));
        }
        files.sort();
        Ok(files)
    }

    /// The runbooks that were read from files.
    pub fn own(&self) -> impl Iterator<Item = &Runbook> {
        self.0.iter().filter(|entry| entry.file.is_some()).map(|entry| &*entry.runbook)
    }

    /// A library of just these runbooks.
    pub fn of(runbooks: impl IntoIterator<Item = Runbook>) -> Self {
        let entry = |runbook: Runbook| Entry {
            file: Some(PathBuf::from(&runbook.id)),
            runbook: Arc::new(runbook),
        };
        Self(runbooks.into_iter().map(entry).collect())
    }

    fn entry(&self, id: &str) -> Option<&Entry> {
        self.0.iter().find(|entry| entry.runbook.id == id)
    }

    /// A runbook by its id.
    ///
    /// # Errors
    /// If there is none, with the nearest id.
    pub fn get(&self, id: &str) -> Result<&Arc<Runbook>, NotDone> {
        self.entry(id).map(|entry| &entry.runbook).ok_or_else(|| {
            let id = format!("{id:.64}");
            let hint = match nearest(&id, self.0.iter().map(|entry| entry.runbook.id.as_str())) {
                Some(near) => format!("did you mean {near:?}?"),
                None => "`quorate runbook list` shows them".to_owned(),
            };
            NotDone::new("runbook", format!("there is no runbook {id:?}; {hint}"))
        })
    }

    /// Every runbook. With a view, only those for its engine, and those whose `when` holds are marked as
    /// suggested.
    pub fn summaries(&self, view: Option<&ClusterView>) -> Vec<RunbookSummary> {
        let view = view.filter(|_| !self.0.is_empty());
        let now = view.map(|view| Evaluator::new(Variables::of(view, &BTreeMap::new(), None)));
        // The built-in runbooks are about databases, which a restore or an upgrade stops on purpose.
        let only_own = view.is_some_and(|view| {
            view.engine == quorate_model::DatabaseKind::Service
                || view.is_restoring()
                || view.is_upgrading()
        });
        let param = |param: &crate::definition::Param| ParamSummary {
            name: param.name.clone(),
            is_node: param.is_node,
            default: param
                .default
                .as_ref()
                .zip(now.as_ref())
                .and_then(|(text, now)| text.resolve(now)),
        };
        let applies = |Entry { runbook, .. }: &&Entry| {
            runbook.engines.is_empty()
                || view.is_none_or(|view| runbook.engines.contains(&view.engine))
        };
        let summary = |Entry { runbook, file }: &Entry| {
            let required = runbook.params.iter().filter(|param| param.default.is_none());
            let when =
                runbook.when.as_ref().zip(now.as_ref()).filter(|_| file.is_some() || !only_own);
            RunbookSummary {
                id: runbook.id.clone(),
                title: runbook.title.clone(),
                description: runbook.description.clone(),
                steps: runbook.steps.len(),
                required: required.map(|param| param.name.clone()).collect(),
                params: runbook.params.iter().map(param).collect(),
                built_in: file.is_none(),
                suggested: when.is_some_and(|(when, now)| when.holds(now) == Some(true)),
            }
        };
        self.0.iter().filter(applies).map(summary).collect()
    }

    /// Checks that a runbook exists, and has the parameters that it needs and no others.
    pub fn check_start(&self, id: &str, given: &BTreeMap<String, String>) -> Result<(), String> {
        let params = &self.get(id).map_err(|refusal| refusal.why)?.params;
        if let Some(name) =
            given.keys().find(|name| params.iter().all(|param| param.name != **name))
        {
            return Err(format!("{id} has no parameter {name:.64?}"));
        }
        let missing =
            params.iter().find(|param| param.default.is_none() && !given.contains_key(&param.name));
        missing.map_or(Ok(()), |param| Err(format!("{id} needs the parameter {}", param.name)))
    }
}
