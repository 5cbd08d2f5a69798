//! Finds other tools that manage a PostgreSQL server on this host.

use std::path::Path;

use super::processes;

/// Pacemaker's configuration, which only root and the group `haclient` can read.
const PACEMAKER_CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

/// The tool that runs the server in `data_dir`, and how to stop it; `None` if there is none.
pub(crate) fn of(data_dir: &Path) -> Option<&'static str> {
    let names: Vec<String> = processes::all().filter_map(program).collect();
    among(&names, data_dir, || super::read_text(PACEMAKER_CIB).ok())
}

/// The name of a process's program, or of the script that Python runs.
fn program(pid: u32) -> Option<String> {
    let name = super::read_text(format!("/proc/{pid}/comm")).ok()?.trim().to_owned();
    if !name.starts_with("python") {
        return Some(name);
    }
    let command = super::read_text(format!("/proc/{pid}/cmdline")).ok()?;
    let script = command.split('\0').skip(1).find(|word| !word.starts_with('-'))?;
    Some(Path::new(script).file_stem()?.to_string_lossy().into_owned())
}

fn among(
    running: &[String],
    data_dir: &Path,
    pacemaker: impl Fn() -> Option<String>,
) -> Option<&'static str> {
    let runs = |name: &str| running.iter().any(|other| other == name);
    let has = |file: &str| data_dir.join(file).exists();
    if runs("patroni") && has("patroni.dynamic.json") {
        Some(
            "Patroni manages this server; hint: run `patronictl pause`, then stop and disable Patroni on every host, which leaves the servers running",
        )
    } else if runs("pg_autoctl") && has("postgresql-auto-failover.conf") {
        Some(
            "pg_autoctl manages this server; hint: stop and disable it on every host, then start the servers with pg_ctl",
        )
    } else if runs("repmgrd") {
        Some("repmgrd runs on this host; hint: stop and disable it on every host")
    } else if runs("pacemakerd") && pacemaker().is_none_or(|cib| cib.contains("type=\"pgsql")) {
        Some(
            "Pacemaker may manage this server; hint: unmanage and delete its pgsql resource, and add this user to the group haclient so that this can be checked",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_counts_only_while_it_runs_and_has_this_server() {
        let data = tempfile::tempdir().unwrap();
        let found = |name: &str, cib: &str| {
            let found = among(&[name.to_owned()], data.path(), || Some(cib.to_owned()));
            found.and_then(|text| text.split(' ').next())
        };
        assert_eq!(found("patroni", ""), None, "it has another data directory");
        std::fs::write(data.path().join("patroni.dynamic.json"), "").unwrap();
        assert_eq!([found("patroni", ""), found("bash", "")], [Some("Patroni"), None]);
        assert_eq!(found("repmgrd", ""), Some("repmgrd"));
        assert_eq!(found("pacemakerd", r#"<primitive type="pgsqlms"/>"#), Some("Pacemaker"));
        assert_eq!(found("pacemakerd", r#"<primitive type="IPaddr2"/>"#), None);
    }
}
