//! The top-level `--help` and `help --all`, with the commands grouped by task.

use std::fmt::Write as _;

use clap::CommandFactory as _;

use super::Arguments;

/// The visible commands, in the order of the help and of the reference.
pub(super) const GROUPS: [(&str, &[&str]); 10] = [
    ("Inspect", &["console", "attach", "status", "regions", "resilience", "why", "verify"]),
    (
        "Change the primary or the traffic",
        &["switchover", "plan", "execute", "dismiss", "evacuate", "rollout"],
    ),
    (
        "Runbooks and approvals",
        &["runbook", "approvals", "approve", "reject", "sign", "close-review"],
    ),
    ("Back up and restore", &["backup", "restore", "schedule"]),
    ("Incidents and evidence", &["incident", "audit", "report"]),
    (
        "Maintain",
        &[
            "reload",
            "settings",
            "upgrade",
            "link",
            "notify",
            "hold",
            "resume",
            "reset-limits",
            "node",
            "diverged-wal",
            "store",
        ],
    ),
    (
        "Set up",
        &[
            "init",
            "install",
            "config",
            "pki",
            "doctor",
            "adopt",
            "release",
            "approval-key",
            "token",
        ],
    ),
    ("Run the services", &["agent", "plane"]),
    ("Practise, test and simulate", &["drill", "lab", "simulate", "replay", "backtest"]),
    ("Customise", &["theme", "keymap", "completions", "man"]),
];

/// The commands of the short help.
const EVERYDAY: [(&str, &[&str]); 4] = [
    ("Set up", &["attach", "init", "install", "doctor"]),
    ("Inspect", &["console", "status", "why", "audit"]),
    ("Respond", &["switchover", "approve", "execute", "runbook", "incident"]),
    ("Maintain", &["hold", "resume", "node", "settings", "config", "backup", "restore", "upgrade"]),
];

/// The definition with a help that lists `groups`. clap has no headings for subcommands.
fn listing(groups: &[(&str, &[&str])], end: &str) -> clap::Command {
    let command = Arguments::command();
    let mut list = String::new();
    for (heading, names) in groups {
        let _ = writeln!(list, "{heading}:");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
            let aliases: String =
                sub.get_visible_aliases().map(|a| format!(" [alias: {a}]")).collect();
            let _ = writeln!(list, "  {:<13} {about}{aliases}", sub.get_name());
        }
        list.push('\n');
    }
    command.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}{end}"))
}

/// The command-line definition, with the short help.
pub(super) fn command() -> clap::Command {
    listing(
        &EVERYDAY,
        "Without a command, quorate opens the console on a demo cluster.\n\
         `quorate help COMMAND` explains a command.\n\
         `quorate help --all` lists all commands, the demo's options and the exit codes.",
    )
}

/// The whole help, if these arguments ask for it. clap's `help` command cannot have an option.
pub(super) fn whole(arguments: &[std::ffi::OsString]) -> Option<String> {
    let [_, first, second] = arguments else { return None };
    let is_asked = (first == "help" || first == "--help") && second == "--all";
    is_asked.then(|| listing(&GROUPS, "Options:\n{options}{after-help}").render_help().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command's section of the reference, followed by those of its subcommands.
    fn section(command: &clap::Command, path: &str, page: &mut String) {
        let path = format!("{path} {}", command.get_name());
        let about = command.get_long_about().or(command.get_about()).unwrap();
        let usage = command.clone().render_usage().to_string().replace("Usage: ", "");
        let usage = usage.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        write!(page, "\n### {path}\n\n{about}\n\n```text\n{usage}\n```\n").unwrap();
        for alias in command.get_visible_aliases() {
            writeln!(page, "\nAlias: `{alias}`").unwrap();
        }
        let listed = |a: &&clap::Arg| !a.is_hide_set() && a.get_id() != "help";
        for (i, argument) in command.get_arguments().filter(listed).enumerate() {
            if i == 0 {
                page.push_str("\n| Argument | Meaning |\n|---|---|\n");
            }
            let help = argument.get_long_help().or(argument.get_help());
            let mut help = help.map(ToString::to_string).unwrap_or_default().replace('\n', " ");
            let default = argument.get_default_values().first().filter(|value| !value.is_empty());
            if let Some(default) = default.filter(|_| argument.get_action().takes_values()) {
                help = format!("{}. Default: `{}`.", help.trim_end_matches('.'), default.display());
            }
            let help = help.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
            writeln!(page, "| `{argument}` | {help} |").unwrap();
        }
        for below in
            command.get_subcommands().filter(|c| !c.is_hide_set() && c.get_name() != "help")
        {
            section(below, &path, page);
        }
    }

    #[test]
    fn the_reference_is_generated_from_the_definitions() {
        let mut command = command();
        command.build();
        let mut page = format!(
            "# Command-line reference\n\nGenerated from the code: `UPDATE_GOLDEN=1 cargo test --lib \
             cli::help`.\n\n```text\n{}\n```\n",
            super::super::EXIT_CODES
        );
        for (heading, names) in GROUPS {
            write!(page, "\n## {heading}\n").unwrap();
            for name in names {
                section(command.find_subcommand(name).unwrap(), "quorate", &mut page);
            }
        }
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write("docs/reference/cli.md", &page).unwrap();
        }
        let stored = std::fs::read_to_string("docs/reference/cli.md").unwrap();
        assert!(stored == page, "docs/reference/cli.md is out of date; set UPDATE_GOLDEN=1");
    }

    #[test]
    fn every_visible_command_is_in_one_group() {
        let command = command();
        let visible = command.get_subcommands().filter(|c| !c.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.to_vec()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
    }

    #[test]
    fn the_short_help_fits_a_screen_and_the_whole_has_every_command() {
        let short = command().render_long_help().to_string();
        assert!(short.lines().count() <= 40, "{short}");
        assert!(short.lines().all(|line| line.len() <= 80), "{short}");
        let whole = whole(&["quorate", "help", "--all"].map(Into::into)).unwrap();
        for (help, groups) in [(short, &EVERYDAY[..]), (whole, &GROUPS[..])] {
            for name in groups.iter().flat_map(|(_, names)| *names) {
                assert!(help.contains(&format!("\n  {name} ")), "{name}");
            }
        }
    }

    fn parsed(line: &str) -> String {
        let words = std::iter::once("quorate").chain(line.split(' '));
        format!("{:?}", <Arguments as clap::Parser>::try_parse_from(words).unwrap())
    }

    #[test]
    fn an_old_spelling_means_the_same_as_the_new_one() {
        for (line, old, new) in [
            ("fork prune a", "fork", "diverged-wal"),
            ("acknowledge --reason r", "acknowledge", "reset-limits"),
            ("node history --with f", "history", "accept-data"),
            ("audit export --file f", "--file", "--out"),
            ("audit pack --file f", "--file", "--out"),
            ("incident export --dir d", "--dir", "--out"),
            ("man --dir d", "--dir", "--out"),
            ("replay j --export f", "--export", "--out"),
            ("simulate --days 1", "days", "seeds"),
            ("simulate --sharing-days 1", "days", "seeds"),
            ("simulate --region-days 1", "days", "seeds"),
            ("simulate --unattended-days 1", "days", "seeds"),
            ("simulate --async-days 1", "days", "seeds"),
        ] {
            assert_eq!(parsed(line), parsed(&line.replace(old, new)));
        }
    }

    #[test]
    fn the_names_that_patroni_uses_are_aliases() {
        for (line, name) in [
            ("list", "status"),
            ("history", "audit"),
            ("failover --to db2", "switchover"),
            ("pause --for 1h --reason work", "hold"),
            ("adopt --config agent.yaml --confirm db1", "adopt"),
        ] {
            let words = std::iter::once("quorate").chain(line.split(' '));
            assert_eq!(
                command().try_get_matches_from(words).unwrap().subcommand_name(),
                Some(name)
            );
        }
    }
}
