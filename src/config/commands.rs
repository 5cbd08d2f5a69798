//! The `commands` section of `plane.yaml`: the programs that a runbook's `run` step may name.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::permission::Privilege;
use quorate_model::text::{TEXT_MAX, visible};
use quorate_model::{ClusterId, Span};
use serde::Deserialize;

use crate::number::Seconds;
use crate::problem::Spanned;
use crate::rbac::{Rbac, Workflow};
use crate::{Problem, names, routes};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct CommandEntry {
    /// The name by which a step refers to it. Required.
    name: Spanned<String>,
    /// The program and its arguments. An argument that is exactly `{NAME}` stands for that parameter. No shell is involved. Required.
    command: Spanned<Vec<String>>,
    /// The parameters that a step has to give, by name. Default: none.
    #[serde(default)]
    params: BTreeMap<String, Param>,
    /// The [permission](../operate/access.md) that requesting and running it need, such as `continuity:operate`. Required.
    permission: Spanned<String>,
    /// When it is killed, in seconds, from 1 to 3600. Default: 60.
    timeout_s: Option<Spanned<Seconds>>,
    /// The workflow in `rbac.yaml` whose approvals it needs: `manual_failover` or `emergency_override`. Default: none.
    approval_workflow: Option<WorkflowName>,
    /// The ids of the clusters whose runbooks may use it. Default: all.
    pub(super) clusters: Option<Vec<Spanned<String>>>,
}

#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Param {
    /// `word` (ASCII letters, digits and `._:-`) or `text` (one line). Both begin with a letter or a digit. Default: `word`.
    #[serde(default, rename = "type")]
    kind: ParamKind,
    /// The only values that are allowed, whatever the type. Default: any.
    one_of: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum ParamKind {
    #[default]
    Word,
    Text,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum WorkflowName {
    ManualFailover,
    EmergencyOverride,
}

/// The commands that one cluster's runbooks may run.
#[derive(Clone, Debug, Default)]
pub struct Commands(BTreeMap<String, Command>);

#[derive(Clone, Debug)]
pub struct Command {
    words: Vec<String>,
    params: BTreeMap<String, Param>,
    pub permission: Privilege,
    pub timeout: Span,
    workflow: Option<WorkflowName>,
}

fn placeholder(word: &str) -> Option<&str> {
    let name = word.strip_prefix('{')?.strip_suffix('}')?;
    (!name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
        .then_some(name)
}

impl CommandEntry {
    fn check(&self, path: &Path) -> Result<Command, Problem> {
        let refused = |what: String| Err(Problem::at(path, &self.command, what));
        let mut words = self.command.value.clone();
        let Some(program) = words.first_mut().filter(|program| placeholder(program).is_none())
        else {
            return refused("a command begins with a program, which cannot be a parameter".into());
        };
        *program = crate::secret::program(path, program);
        let used = Vec::from_iter(words.iter().filter_map(|word| placeholder(word)));
        if let Some(name) = used.iter().find(|name| !self.params.contains_key(**name)) {
            return refused(format!("{{{name}}} is not in params"));
        } else if let Some(name) = self.params.keys().find(|name| !used.contains(&name.as_str())) {
            return refused(format!(
                "no argument is exactly {{{name}}}; a parameter cannot be part of an argument"
            ));
        }
        for word in words.iter().filter(|word| placeholder(word).is_none()) {
            if let Some(name) =
                self.params.keys().find(|name| word.contains(&format!("{{{name}}}")))
            {
                let what =
                    format!("{{{name}}} is not replaced where it is only part of an argument");
                Problem::at(path, &self.command, what).warn();
            }
        }
        let given = &self.permission.value;
        let known = Privilege::ALL.iter().copied();
        let permission = known.clone().find(|one| one.word() == given).ok_or_else(|| {
            let what =
                format!("unknown permission {given:?}; expected one such as continuity:operate");
            Problem::at(path, &self.permission, what).nearest(given, known.map(Privilege::word))
        })?;
        let timeout =
            Span::secs(routes::within(path, ("timeout_s", &self.timeout_s), (60, 3_600))?);
        Ok(Command {
            words,
            params: self.params.clone(),
            permission,
            timeout,
            workflow: self.approval_workflow,
        })
    }
}

impl Commands {
    pub(super) fn check(
        path: &Path,
        entries: &[CommandEntry],
        cluster: &ClusterId,
    ) -> Result<Self, Problem> {
        let mut commands = BTreeMap::new();
        for entry in entries {
            names::id(path, &entry.name, "name")?;
            let command = entry.check(path)?;
            if entry
                .clusters
                .as_ref()
                .is_none_or(|ids| ids.iter().any(|id| id.value == cluster.as_str()))
                && commands.insert(entry.name.value.clone(), command).is_some()
            {
                return Err(Problem::at(
                    path,
                    &entry.name,
                    format!("command {:?} is listed twice", entry.name.value),
                ));
            }
        }
        Ok(Self(commands))
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn parse(entry: &str) -> Result<Self, Problem> {
        let path = Path::new("plane.yaml");
        Self::check(path, &[crate::parse(path, entry)?], &ClusterId::new("own"))
    }

    /// The command of that name, if it has exactly these parameters.
    pub fn find<T>(&self, name: &str, given: &BTreeMap<String, T>) -> Result<&Command, String> {
        let command = self.0.get(name).ok_or_else(|| {
            format!("plane.yaml declares no command {name} for this cluster. Hint: add it, and restart the plane")
        })?;
        match command.params.keys().eq(given.keys()) {
            true => Ok(command),
            false => Err(format!(
                "command {name} takes the parameters {:?}, and the step gives {:?}",
                command.params.keys(),
                given.keys()
            )),
        }
    }
}

impl Param {
    /// The first character keeps a value from being read as an option, a path or curl's `@file`.
    fn check(&self, value: &str) -> Result<(), String> {
        let is_line = value.starts_with(char::is_alphanumeric)
            && visible(value) == value
            && value.chars().count() <= TEXT_MAX;
        let is_word =
            is_line && value.chars().all(|c| c.is_ascii_alphanumeric() || "._:-".contains(c));
        let (is_valid, expected) = match (&self.one_of, self.kind) {
            (Some(values), _) => {
                (values.iter().any(|one| one == value), format!("one of {}", values.join(", ")))
            }
            (None, ParamKind::Word) => {
                (is_word, "a letter or digit, and then only letters, digits and ._:-".into())
            }
            (None, ParamKind::Text) => {
                (is_line, "one line that begins with a letter or a digit".into())
            }
        };
        is_valid.then_some(()).ok_or(expected)
    }
}

impl Command {
    /// The program and its arguments, with the parameters' values in place.
    pub fn describe(&self, values: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
        let one = |word: &String| {
            let Some((name, param)) =
                placeholder(word).and_then(|name| self.params.get_key_value(name))
            else {
                return Ok(word.clone());
            };
            let value = values.get(name).cloned().unwrap_or_default();
            param
                .check(&value)
                .map_err(|expected| format!("{name} is {value:?}; expected {expected}"))?;
            Ok(value)
        };
        self.words.iter().map(one).collect()
    }

    /// Removing the workflow from `rbac.yaml` does not lift the need for it.
    pub fn workflow<'a>(&self, rbac: &'a Rbac) -> Result<Option<&'a Workflow>, String> {
        let defined = self.workflow.map(|name| match name {
            WorkflowName::ManualFailover => rbac.manual_failover.as_ref(),
            WorkflowName::EmergencyOverride => rbac.emergency_override.as_ref(),
        });
        defined
            .map(|found| {
                found.ok_or_else(|| {
                    "rbac.yaml does not define the command's approval_workflow".into()
                })
            })
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(rest: &str, value: &str) -> Result<Vec<String>, String> {
        let commands =
            Commands::parse(&format!("{{name: c, permission: 'continuity:operate', {rest}}}"))
                .map_err(|problem| problem.to_string())?;
        let values = [("a".into(), value.into())].into();
        commands.find("c", &values)?.describe(&values)
    }

    #[test]
    fn a_value_is_one_whole_argument_of_its_type() {
        for (param, valid, invalid) in [
            ("{}", "10.0.0.1:6379", &["-rf", "a b", "a/../b", "", "é"][..]),
            ("{type: text}", "Down; $(reboot) 'é' {a}", &["@/etc/passwd", "--help", "a\nb"]),
            ("{one_of: [--force]}", "--force", &["force"]),
        ] {
            let rest = format!("command: [p, '{{a}}', '{{}}'], params: {{a: {param}}}");
            assert_eq!(describe(&rest, valid).unwrap(), ["p", valid, "{}"]);
            invalid.iter().for_each(|value| {
                assert!(describe(&rest, value).unwrap_err().contains("expected"), "{value}")
            });
        }
    }

    #[test]
    fn a_declaration_that_does_not_fit_is_refused() {
        for (rest, why) in [
            ("command: ['{a}'], params: {a: {}}", "cannot be a parameter"),
            ("command: [sh, -c, 'echo {a}'], params: {a: {}}", "cannot be part of an argument"),
            ("command: [p, '{b}'], params: {a: {}}", "{b} is not in params"),
            ("command: [p]", "the step gives [\"a\"]"),
            (
                "command: [p, '{a}'], params: {a: {}}, clusters: [other]",
                "no command c for this cluster",
            ),
        ] {
            assert!(describe(rest, "x").unwrap_err().contains(why), "{rest}");
        }
    }
}
