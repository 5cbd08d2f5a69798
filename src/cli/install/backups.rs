//! Whether the declared backups can work on this host, and leave those of its owner alone.

use std::path::Path;

use quorate_model::backup::BackupSettings;
use quorate_setup::production::{BACKUP_CONFIG, Backups};

use super::node::{Node, Stage};
use super::plan::Plan;

/// The configuration from `quorate init`, if this run installs it.
fn new_config(node: &Node, backup: &BackupSettings) -> Option<String> {
    let installed = backup.config.as_ref().filter(|file| file.ends_with(BACKUP_CONFIG))?;
    let source = node.source_of(installed);
    quorate_os::read_text(&source).ok().filter(|_| source != *installed)
}

/// Checks a repository that is a directory.
pub(super) fn check_repository(node: &Node, backup: &BackupSettings, plan: &mut Plan) {
    let text = new_config(node, backup).unwrap_or_default();
    let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
    let is_remote = text.contains("repo1-type") || text.contains("repo1-host");
    let Some(directory) = value("repo1-path=").filter(|_| !is_remote) else { return };
    let user = &node.user.name;
    let real = quorate_config::real(directory.as_ref());
    let volume = quorate_os::mounts::of(&real);
    let data_volume =
        node.config.postgres.as_ref().and_then(|own| quorate_os::mounts::of(&own.data_dir));
    let is_local = volume.as_deref() == Some(Path::new("/")) || volume == data_volume;
    // With the owner's own configuration, the retention is the owner's too.
    let days = value("repo1-retention-full=").and_then(|days| days.parse().ok());
    let days = days.filter(|days| text == Backups::config_for(directory, *days));
    let stanza = real.join("backup").join(&backup.stanza).join("backup.info");
    let is_in_use = node.stage == Stage::New && node.user.act(|| stanza.exists()).unwrap_or(true);
    if !super::routes::can_write(node, &real).unwrap_or(false) {
        plan.obstacles.push(format!(
            "{user} cannot write to the backup repository {directory}. Hint: mount the shared file \
             system there, and give the directory to {user}"
        ));
    } else if let Some(days) = days.filter(|_| is_in_use) {
        plan.obstacles.push(format!(
            "{directory} already has the stanza {}, whose backups would be deleted after {days} days. \
             Hint: run `quorate init` again with another directory, or with your own --backup-config",
            backup.stanza
        ));
    } else if is_local && node.declared.nodes.len() > 1 {
        plan.obstacles.push(format!(
            "the backup repository {directory} is on this host's own file system, so the backups would be \
             lost with the host. Hint: mount a file system there that all data nodes share; on a host that \
             exports it, use a bind mount"
        ));
    }
}

/// The value of an option in a command of pgBackRest.
fn option(command: &str, name: &str) -> Option<String> {
    let words = shell_words::split(command).ok()?;
    let mut words = words.iter().flat_map(|word| word.splitn(2, '='));
    words.find(|word| *word == name)?;
    words.next().map(Into::into)
}

/// Whether the server's own command archives to another stanza than `wanted`, or with another configuration.
fn differs(own: &str, wanted: &str) -> bool {
    let stanza = option(own, "--stanza");
    stanza.is_some() && stanza != option(wanted, "--stanza")
        || option(wanted, "--config").is_some_and(|file| option(own, "--config") != Some(file))
}

/// Checks a server's own `archive_command` that runs pgBackRest, which is never replaced.
pub(super) fn check_command(
    node: &Node,
    backup: &BackupSettings,
    own: &str,
    wanted: &str,
    plan: &mut Plan,
) {
    if !differs(own, wanted) {
        return;
    }
    if node.stage == Stage::New && new_config(node, backup).is_some() {
        plan.obstacles.push(
            "archive_command runs pgBackRest with another stanza or configuration, so backups would \
             fail. Hint: run `quorate init` again without its options for backups, or after you \
             have removed archive_command and restore_command from the primary's settings"
                .into(),
        );
    } else {
        plan.remaining.push(format!(
            "archive_command runs pgBackRest with another stanza or configuration; make sure that \
             it archives where this does:\n{wanted}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_command_differs_by_its_stanza_or_by_a_declared_configuration() {
        let plain = "pgbackrest --stanza=orders --pg1-path=/data archive-push %p";
        let with_file = "pgbackrest --config='/etc/a b' --stanza=orders archive-push %p";
        assert!(!differs("pgbackrest --stanza orders archive-push %p", plain));
        assert!(!differs(with_file, with_file) && !differs("/opt/pgbackrest.sh %p", plain));
        assert!(differs("pgbackrest --stanza=main archive-push %p", plain));
        assert!(differs(plain, with_file));
    }
}
