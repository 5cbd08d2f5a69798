//! What else would start the server at boot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_pgdata::conf as files;

use super::{Finding, Verdict};

/// Finds services that start the server at boot, which would leave it writable without a lease
/// until the agent stops it. `etc` is the host's `/etc`. Returns each `start.conf` or unit, with a hint.
pub(crate) fn starters(etc: &Path, data_dir: &Path) -> Vec<(String, &'static str)> {
    let same = |directory: &str| {
        quorate_config::real(Path::new(directory)) == quorate_config::real(data_dir)
    };
    let mut found = vec![];
    // Debian: each cluster in /etc/postgresql/VERSION/NAME.
    let mut units = vec![];
    for version in folders(&etc.join("postgresql")) {
        for cluster in folders(&version) {
            let read = |name: &str| std::fs::read_to_string(cluster.join(name)).unwrap_or_default();
            let data = files::configured_value(&cluster.join("postgresql.conf"), "data_directory");
            if !data.as_deref().is_some_and(same) {
                continue;
            }
            let name = |path: &Path| path.file_name().map(|n| n.to_string_lossy().into_owned());
            let (of, own) = (name(&version), name(&cluster));
            units.extend(of.zip(own).map(|(of, own)| format!("postgresql@{of}-{own}.service")));
            // The default is to start the server (postgresql-common, `systemd-generator`).
            let start = read("start.conf");
            let mut words = start.lines().filter_map(|l| l.split('#').next()).map(str::trim);
            if words.find(|word| !word.is_empty()).is_none_or(|word| word == "auto") {
                found.push((
                    cluster.join("start.conf").display().to_string(),
                    "write \"manual\" to this file (pg_ctlcluster can still be run manually)",
                ));
            }
        }
    }
    let system = etc.join("systemd/system");
    let pulls_in = |path: &PathBuf| {
        path.extension()
            .is_some_and(|end| ["wants", "requires", "upholds"].iter().any(|own| end == *own))
    };
    for wants in folders(&system).into_iter().filter(pulls_in) {
        for entry in std::fs::read_dir(wants).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let started = started_directories(&name, &unit_text(&system, &name, &entry.path()));
            // -D may also name a directory that has only the configuration.
            let leads_here = |directory: &String| {
                let main = Path::new(directory).join("postgresql.conf");
                same(&files::configured_value(&main, "data_directory").unwrap_or(directory.clone()))
            };
            if units.contains(&name) || started.iter().any(leads_here) {
                found.push((
                    entry.path().display().to_string(),
                    "run systemctl disable on the unit, without --now, which would stop the server",
                ));
            }
        }
    }
    found
}

/// A unit with its drop-in files and its template's, and with its instance's name filled in.
fn unit_text(system: &Path, name: &str, link: &Path) -> String {
    let (template, instance) =
        name.trim_end_matches(".service").split_once('@').unwrap_or_default();
    let directories =
        [format!("{template}@.service.d"), format!("{name}.d")].map(|own| system.join(own));
    let found = directories.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let mut drop_ins = Vec::from_iter(
        found.map(|file| file.path()).filter(|file| file.extension() == Some("conf".as_ref())),
    );
    drop_ins.sort_by(|a, b| a.file_name().cmp(&b.file_name()));
    let main = Some(system.join(name)).filter(|own| own.exists()).unwrap_or(link.into());
    let texts = Vec::from_iter([main].into_iter().chain(drop_ins).flat_map(quorate_os::read_text));
    texts
        .join("\n")
        .replace("\\\n", " ")
        .replace("%i", instance)
        .replace("%I", &instance.replace('-', "/"))
}

/// The directories in which a unit starts PostgreSQL.
fn started_directories(name: &str, unit: &str) -> Vec<String> {
    let split = |text: &str| shell_words::split(text).unwrap_or_default();
    let mut assignments = vec![];
    let mut words = vec![];
    for (key, value) in unit.lines().filter_map(|line| line.split_once('=')) {
        match (key.trim(), value.trim()) {
            ("Environment", value) => assignments.extend(split(value)),
            ("EnvironmentFile", file) => {
                let text = quorate_os::read_text(file.trim_start_matches('-')).unwrap_or_default();
                assignments.extend(text.lines().flat_map(split));
            }
            ("ExecStart", "") => words.clear(),
            ("ExecStart", command) => words.extend(split(command)),
            _ => {}
        }
    }
    // The command of `sh -c` or `su -c`.
    words.extend(Vec::from_iter(
        words.windows(2).filter(|pair| pair[0] == "-c").flat_map(|pair| split(&pair[1])),
    ));
    let variables = BTreeMap::from_iter(assignments.iter().filter_map(|own| own.split_once('=')));
    let is_server = |(at, word): (usize, &String)| match word.rsplit('/').next() {
        Some("postmaster") => true,
        // It is also the name of a user, a database and a home directory.
        Some("postgres") => at == 0 || word.ends_with("bin/postgres"),
        Some("pg_ctl") => words.iter().any(|word| ["start", "restart"].contains(&word.as_str())),
        _ => false,
    };
    if !name.starts_with("postgresql") && !words.iter().enumerate().any(is_server) {
        return vec![];
    }
    let mut given = Vec::from_iter(words.iter().enumerate().filter_map(|(at, word)| {
        let options = ["-D", "--pgdata", "--data-directory", "--data_directory", "data_directory"];
        match options.iter().find_map(|option| word.strip_prefix(option))? {
            "" => words.get(at + 1).map(String::as_str),
            joined => Some(joined.trim_start_matches('=')),
        }
    }));
    given.extend(variables.get("PGDATA").filter(|_| given.is_empty()));
    let expand = |text: String, (name, value): (&&str, &&str)| {
        text.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value)
    };
    given.into_iter().map(|text| variables.iter().rev().fold(text.to_owned(), expand)).collect()
}

pub(super) fn check_autostart(etc: &Path, data_dir: &Path, findings: &mut Vec<Finding>) {
    let found = starters(etc, data_dir);
    if found.is_empty() {
        findings.push(Finding::new("starters", "who else may start it", "no autostart found"));
    }
    for (what, hint) in found {
        let finding = Finding::new("starters", what, "starts this server at boot");
        findings.push(finding.but(
            Verdict::Wrong,
            format!(
                "only the agent may start the server, or it could be writable without a \
                     lease; hint: {hint}"
            ),
        ));
    }
}

fn folders(path: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|e| e.path())
        .filter(|p| p.is_dir())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_starts_the_server_at_boot_is_found() {
        let top = tempfile::tempdir().unwrap();
        let (data, etc) = (top.path().join("data"), top.path().join("etc"));
        let cluster = etc.join("postgresql/15/main");
        let wants = etc.join("systemd/system/multi-user.target.wants");
        for directory in [&data, &cluster, &wants] {
            std::fs::create_dir_all(directory).unwrap();
        }
        let conf = format!("data_directory = '{}'  # here\n", data.display());
        // As Patroni leaves it.
        std::fs::write(cluster.join("postgresql.base.conf"), conf).unwrap();
        let main = "data_directory = '/'\ninclude 'postgresql.base.conf'\n";
        std::fs::write(cluster.join("postgresql.conf"), main).unwrap();
        let found = || {
            let mut findings = vec![];
            check_autostart(&etc, &data, &mut findings);
            findings.iter().filter(|f| f.verdict == Verdict::Wrong).count()
        };
        assert_eq!(found(), 1, "without the file it is started");
        for (text, wrong) in [("manual\n", 0), ("# auto\nauto # at boot\n", 1), ("disabled", 0)] {
            std::fs::write(cluster.join("start.conf"), text).unwrap();
            assert_eq!(found(), wrong, "{text}");
        }
        std::fs::write(wants.join("postgresql@15-main.service"), "[Service]\n").unwrap();
        assert_eq!(found(), 1, "its unit is enabled");
    }

    #[test]
    fn a_units_data_directory_is_found_however_it_is_given() {
        for (unit, expected) in [
            ("ExecStart=/usr/local/pgsql/bin/postgres -D /d", "/d"),
            ("ExecStart=/bin/pg_ctl start \"--pgdata=/a b\"", "/a b"),
            ("Environment=ROOT=/r\nExecStart=postgres -D${ROOT}/d", "/r/d"),
            ("Environment=PGDATA=/old\nEnvironment=\"PGDATA=/d\"\nExecStart=/bin/postmaster", "/d"),
            ("ExecStart=/bin/su postgres -c 'pg_ctl -D /d start'", "/d"),
            ("ExecStart=postgres -D /old\nExecStart=\nExecStart=postgres -D /d", "/d"),
            ("Environment=PGDATA=/d\nExecStart=/bin/backup -U postgres -D /d", ""),
        ] {
            assert_eq!(started_directories("db.service", unit).concat(), expected, "{unit}");
        }
    }
}
