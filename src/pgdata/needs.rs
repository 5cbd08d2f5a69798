//! `server/needs.yaml`: what a PostgreSQL server needs of its host, and a clone does not bring along.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_config::yaml::quoted;
use quorate_model::wording::joined;
use quorate_os::account::Account;
use quorate_os::mounts::is_left_alone;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "server/needs.yaml";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Needs {
    pub locales: BTreeSet<String>,
    /// Libraries, extensions and included files, each with its Debian package or an empty text.
    pub files: BTreeMap<PathBuf, String>,
    /// Those of the log and of sockets.
    pub directories: BTreeSet<PathBuf>,
    /// The MiB in each tablespace outside the data directory.
    pub tablespaces: BTreeMap<PathBuf, u64>,
    pub wal_dir: Option<PathBuf>,
    /// The MiB in the data directory.
    pub data_mib: u64,
}

/// glibc ignores the case and the punctuation of an encoding.
fn normalised(locale: &str) -> String {
    locale.to_lowercase().replace('-', "")
}

fn word(text: impl AsRef<Path>) -> String {
    shell_words::quote(&text.as_ref().to_string_lossy()).into_owned()
}

impl Needs {
    pub fn text(&self) -> String {
        let path = |path: &PathBuf| quoted(&path.to_string_lossy());
        let lines =
            |all: Vec<String>| String::from_iter(all.iter().map(|line| format!("\n  {line},")));
        format!(
            "# What the server needs of a new host. Edit it if this host is to differ.\n\
             locales: [{}]\nfiles: {{{}\n  }}\ndirectories: [{}]\ntablespaces: {{{}}}\n{}data_mib: {}\n",
            joined(self.locales.iter().map(|name| quoted(name)), ", "),
            lines(
                self.files
                    .iter()
                    .map(|(file, package)| format!("{}: {package:?}", path(file)))
                    .collect()
            ),
            joined(self.directories.iter().map(path), ", "),
            joined(
                self.tablespaces.iter().map(|(own, size)| format!("{}: {size}", path(own))),
                ", "
            ),
            String::from_iter(self.wal_dir.iter().map(|own| format!("wal_dir: {}\n", path(own)))),
            self.data_mib
        )
    }

    /// All that this host lacks, each with its remedy. It has to run as `user`. `locales` is the output of
    /// `locale -a`.
    pub fn lacking(&self, user: &Account, data_dir: &Path, locales: &str) -> Vec<String> {
        let mut found = vec![];
        let installed = BTreeSet::from_iter(locales.lines().map(normalised));
        for name in self.locales.iter().filter(|name| !installed.contains(&normalised(name))) {
            found.push(format!(
                "this host lacks the locale {name}. Hint: grep -F {} /usr/share/i18n/SUPPORTED \
                 >>/etc/locale.gen && locale-gen",
                word(name.split('.').next().unwrap_or_default())
            ));
        }
        let mut packages = BTreeSet::new();
        for (file, package) in self.files.iter().filter(|(file, _)| !file.exists()) {
            let hint = match package.as_str() {
                "" => "provide it as on the primary".into(),
                _ if !packages.insert(package) => continue,
                _ => format!("apt install {}", word(package)),
            };
            found.push(format!("this host lacks {}. Hint: {hint}", file.display()));
        }
        let cloned = self.tablespaces.keys().map(|own| (own, "a tablespace"));
        let cloned = cloned.chain(self.wal_dir.iter().map(|own| (own, "the WAL")));
        for (directory, purpose) in cloned.chain(self.directories.iter().map(|own| (own, ""))) {
            let is_cloned = !purpose.is_empty();
            let is_usable = match is_cloned {
                true => directory.metadata().is_ok_and(|own| own.is_dir() && own.uid() == user.uid),
                false => tempfile::tempfile_in(directory).is_ok(),
            };
            let mut entries = directory.read_dir().into_iter().flatten().flatten();
            let shown = directory.display();
            let owner = &user.name;
            if directory.is_relative() || directory.starts_with(data_dir) {
                found.push(format!(
                    "{FILE} names {shown}, which is not an absolute path outside the data directory"
                ));
            } else if !is_usable {
                let (purpose, mode) =
                    if is_cloned { (purpose, 700) } else { ("the log or a socket", 755) };
                found.push(format!(
                    "{owner} needs the directory {shown} for {purpose}; first mount its volume, if it has \
                     one. Hint: install -d -o {owner} -m {mode} {}",
                    word(directory)
                ));
            } else if is_cloned
                && entries.any(|entry| !is_left_alone(&entry.file_name().to_string_lossy()))
            {
                found.push(format!(
                    "{shown} is for {purpose}, and is not empty. Hint: move its files away"
                ));
            }
        }
        found.extend(self.lacking_space(data_dir));
        found
    }

    fn lacking_space(&self, data_dir: &Path) -> Vec<String> {
        let mut volumes = BTreeMap::new();
        let spaces = self.tablespaces.iter().map(|(directory, size)| (&**directory, *size));
        for (directory, size) in [(data_dir, self.data_mib)].into_iter().chain(spaces) {
            let existing =
                directory.ancestors().find_map(|own| Some((own.metadata().ok()?.dev(), own)));
            if let Some((device, own)) = existing {
                let (_, needed) = volumes.entry(device).or_insert((own, 0_u64));
                *needed = needed.saturating_add(size);
            }
        }
        let short = volumes.into_values().filter_map(|(directory, needed)| {
            let (free, total) = quorate_os::disk(directory);
            (total > 0 && free >> 20 < needed).then(|| {
                format!(
                    "the data needs {needed} MiB on the volume of {}, which has {} MiB free",
                    directory.display(),
                    free >> 20
                )
            })
        });
        short.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_that_a_host_lacks_is_listed_at_once() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let mut needs = Needs {
            locales: ["de_DE.UTF-8".into()].into(),
            files: [("cron.so", "cron"), ("cron.control", "cron"), ("it's, {own}", "")]
                .map(|(file, package)| (path(file), package.into()))
                .into(),
            directories: [path("log")].into(),
            tablespaces: [(path("fast: disk"), 1)].into(),
            wal_dir: Some(path("wal")),
            data_mib: 1 << 40,
        };
        for written in [&needs, &Needs::default()] {
            let read = || quorate_config::parse::<Needs>(FILE.as_ref(), &written.text()).unwrap();
            let (read, warnings) = quorate_config::Problem::warnings_of(read);
            assert_eq!((&read, warnings.len()), (written, 0));
        }
        let user = Account::named(&rustix::process::geteuid().as_raw().to_string()).unwrap();
        assert_eq!(needs.lacking(&user, &path("data"), "C\nde_DE").len(), 7);
        for name in
            ["cron.so", "cron.control", "it's, {own}", "log/old", "fast: disk/lost+found", "wal"]
        {
            std::fs::create_dir_all(path(name)).unwrap();
        }
        needs.data_mib = 1;
        assert_eq!(needs.lacking(&user, &path("data"), "de_DE.utf8"), [""; 0]);
        std::fs::write(path("wal/another server's"), "").unwrap();
        assert!(needs.lacking(&user, &path("data"), "de_DE.utf8")[0].contains("is not empty"));
        needs.wal_dir = Some(path("data/pg_wal"));
        assert!(needs.lacking(&user, &path("data"), "de_DE.utf8")[0].contains("outside the data"));
    }
}
