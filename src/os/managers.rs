//! Finds other tools that manage a database server on this host.

use std::path::Path;

use crate::processes;

/// Pacemaker's configuration, which only root and the group `haclient` can read.
const PACEMAKER_CIB: &str = "/var/lib/pacemaker/cib/cib.xml";
/// Patroni's copy of its dynamic configuration, in the data directory.
const PATRONI_FILE: &str = "patroni.dynamic.json";

/// The tool that runs the server in `data_dir`, and how to stop it; `None` if there is none.
pub fn of(data_dir: &Path) -> Option<&'static str> {
    let names: Vec<String> = processes::all().filter_map(program).collect();
    among(&names, data_dir, || crate::read_text(PACEMAKER_CIB).ok())
        .or_else(|| enabled_patroni(Path::new("/etc/systemd/system"), data_dir))
}

/// Whether Patroni was paused when it last saved its configuration; `None` if it never ran this server.
pub fn is_patroni_paused(data_dir: &Path) -> Option<bool> {
    let text = crate::read_text(data_dir.join(PATRONI_FILE)).ok()?;
    Some(serde_json::from_str::<serde_json::Value>(&text).is_ok_and(|saved| saved["pause"] == true))
}

fn enabled_patroni(units: &Path, data_dir: &Path) -> Option<&'static str> {
    let mut enabled = units.join("multi-user.target.wants").read_dir().ok()?.flatten();
    (data_dir.join(PATRONI_FILE).exists()
        && enabled.any(|unit| unit.file_name().to_string_lossy().contains("patroni")))
    .then_some("Patroni starts at boot; hint: run `systemctl disable` on its unit")
}

/// Says how to keep systemd from starting this process again, if it would.
pub async fn restarting_unit(pid: u32) -> Option<String> {
    let unit = processes::service_of(pid)?.file_name()?.to_str()?.to_owned();
    let mut show = tokio::process::Command::new("systemctl");
    show.args(["show", "--property=MainPID,Restart,UnitFileState", "--", &unit]).kill_on_drop(true);
    unit_problem(&unit, pid, &String::from_utf8_lossy(&show.output().await.ok()?.stdout))
}

fn unit_problem(unit: &str, pid: u32, properties: &str) -> Option<String> {
    let has = |property: &str| properties.lines().any(|line| line == property);
    let starts =
        ["Restart=always", "Restart=on-success", "UnitFileState=enabled"].into_iter().any(has);
    (starts && has(&format!("MainPID={pid}"))).then(|| {
        format!(
            "{unit} would start this server again; hint: run `systemctl disable {unit}`, and \
             set Restart=no with `systemctl edit {unit}`"
        )
    })
}

/// The name of a process's program, or of the script that Python runs.
fn program(pid: u32) -> Option<String> {
    let name = crate::read_text(format!("/proc/{pid}/comm")).ok()?.trim().to_owned();
    if !name.starts_with("python") {
        return Some(name);
    }
    let command = crate::read_text(format!("/proc/{pid}/cmdline")).ok()?;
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
    if runs("patroni") && has(PATRONI_FILE) {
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
    fn a_unit_that_would_start_the_server_again_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let wants = root.path().join("multi-user.target.wants");
        std::fs::create_dir(&wants).unwrap();
        std::fs::write(root.path().join(PATRONI_FILE), "{}").unwrap();
        assert_eq!(enabled_patroni(root.path(), root.path()), None);
        std::fs::write(wants.join("patroni@15-main.service"), "").unwrap();
        assert!(enabled_patroni(root.path(), root.path()).is_some());
        let starts =
            |rest: &str| unit_problem("redis.service", 7, &format!("MainPID=7\n{rest}")).is_some();
        assert!(
            starts("Restart=always\nUnitFileState=disabled")
                && starts("Restart=no\nUnitFileState=enabled")
        );
        assert!(!starts("Restart=no\nUnitFileState=disabled"));
    }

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
