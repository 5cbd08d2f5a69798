//! Where a secret comes from. Configuration files never contain the secret itself, so their diffs
//! can be shown and recorded.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::problem::Spanned;
use crate::{Problem, relative_to};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SecretEntry {
    /// A file that contains the secret. Give exactly one of `file`, `env` and `command`.
    file: Option<PathBuf>,
    /// An environment variable of the process.
    env: Option<String>,
    /// A program and its arguments, which prints the secret. No shell is involved.
    command: Option<Vec<String>>,
}

/// The source of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    /// The contents of a file.
    File(PathBuf),
    /// An environment variable.
    Env(String),
    /// The output of a program, given with its arguments.
    Command(String, Vec<String>),
}

impl Secret {
    pub(super) fn check(path: &Path, entry: &Spanned<SecretEntry>) -> Result<Self, Problem> {
        let SecretEntry { file, env, command } = &entry.value;
        match (file, env, command.as_deref()) {
            (Some(file), None, None) => Ok(Self::File(relative_to(path, file))),
            (None, Some(name), None) => Ok(Self::Env(name.clone())),
            (None, None, Some([program, arguments @ ..])) => {
                Ok(Self::Command(self::program(path, program), arguments.to_vec()))
            }
            _ => {
                Err(Problem::at(path, entry, "a secret needs exactly one of file, env and command"))
            }
        }
    }
}

/// A program that the file `path` names. One with a `/` is relative to that file.
pub(super) fn program(path: &Path, program: &str) -> String {
    match program.contains('/') {
        true => relative_to(path, Path::new(program)).display().to_string(),
        false => program.to_owned(),
    }
}
