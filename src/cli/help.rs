//! The top-level `--help` and `help --all`, with the commands grouped by task.

use std::fmt::Write as _;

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
            "uninstall",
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
    ("Respond", &["switchover", "plan", "approve", "execute", "runbook", "incident"]),
    ("Maintain", &["hold", "resume", "node", "settings", "config", "backup", "restore", "upgrade"]),
];

/// The definition with a help that lists `groups`. clap has no headings for subcommands.
fn listing(groups: &[(&str, &[&str])], end: &str) -> clap::Command {
    let command = crate::definition();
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
