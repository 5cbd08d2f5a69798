//! The server's configuration, which is stored as an annotation of each backup. pgBackRest copies only the data directory, and
//! Debian keeps these files elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use encoding_rs::mem::{decode_latin1, encode_latin1_lossy};
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use quorate_config::{AgentConfig, hba};
use quorate_model::text::visible;
use quorate_model::wording::joined;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgdata::conf::{self as files, NESTING_MAX};
use quorate_pgdata::needs::Needs;
use quorate_pgdata::paths::ServerPaths;
use serde::{Deserialize, Serialize};

use super::catalog::Entry;
use super::pgbackrest::PgBackRest;
use crate::host_needs;

/// The key of the annotation. Its value is JSON, compressed with gzip and in Base64.
const ANNOTATION: &str = "quorate-configuration";
/// Linux limits one environment variable to 128 KiB.
const ANNOTATION_MAX: usize = 120 << 10;
/// The file in the backup's directory in which version 0.18.0 stored the same JSON.
const FILE: &str = "quorate-backup.info";
const VERSION: u32 = 1;
pub const SETTINGS: &str = "postgresql.conf";
const HBA: &str = "pg_hba.conf";
const IDENT: &str = "pg_ident.conf";
const MASKED: &str = "***";
/// The access rules of a new Debian server, for a backup that has none.
const DEFAULT_HBA: &str = "local all all peer\nhost all all 127.0.0.1/32 scram-sha-256\nhost all all ::1/128 scram-sha-256\n";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Carried {
    version: u32,
    pub superuser: String,
    settings: BTreeMap<String, String>,
    /// The settings that are left out, because they may be secret or are not UTF-8.
    withheld: BTreeSet<String>,
    /// Whether the server offered TLS with a certificate of its owner's.
    had_certificate: bool,
    /// These two may have any encoding, so each character stands for one byte.
    hba: String,
    ident: String,
    pub needs: Needs,
    /// The cluster's shared files, by name.
    pub shared: BTreeMap<String, String>,
}

/// Whether a setting ties a server to its host or to its cluster. A copy that kept them could write to the
/// original's archive, or follow its primary.
pub(crate) fn is_bound(name: &str) -> bool {
    const NAMES: [&str; 15] = [
        "archive_library",
        "archive_mode",
        "data_directory",
        "external_pid_file",
        "hba_file",
        "ident_file",
        "listen_addresses",
        "port",
        "promote_trigger_file",
        "ssl",
        "ssl_crl_dir",
        "stats_temp_directory",
        "synchronized_standby_slots",
        "synchronous_standby_names",
        "unix_socket_directories",
    ];
    NAMES.contains(&name)
        || name.ends_with("_command")
        || name.starts_with("ssl_") && name.ends_with("_file")
        || ["primary_", "recovery_target", "quorate."].iter().any(|start| name.starts_with(start))
}

/// No setting of PostgreSQL's own that is not bound is secret. The others have a dot and can hold anything, so they are
/// kept only if they look like a number or a few words.
fn is_withheld(name: &str, value: &str) -> bool {
    const WORDS: [&str; 9] =
        ["pass", "pwd", "secret", "token", "key", "salt", "pepper", "cred", "sig"];
    let is_word = |word: &str| word.len() <= 15 && word.chars().all(|c| c.is_ascii_alphanumeric());
    let is_plain = value.len() <= 100 && value.split([' ', ',', '.', '_', '-', '/']).all(is_word);
    name.contains('.') && (!is_plain || WORDS.iter().any(|word| name.contains(word)))
        || without_secrets(value) != value
        || value.contains(char::REPLACEMENT_CHARACTER)
}

/// The settings in these files that hold on any host, as lines of one file.
pub(crate) fn portable_lines(main_file: &Path) -> String {
    lines(
        files::configured(main_file)
            .iter()
            .filter(|(name, _)| !is_bound(name))
            .map(|(name, value)| (name, value)),
    )
}

fn lines<'a>(settings: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    settings
        .map(|(name, value)| format!("{name} = '{}'\n", quorate_pgdata::settings::quoted(value)))
        .collect()
}

/// The rules of `pg_hba.conf` or `pg_ident.conf`, as their fields. Included files and `@` lists are expanded.
fn rules(file: &Path, depth: usize) -> Result<Vec<Vec<String>>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("cannot read {}: {why}", file.display());
    if depth > NESTING_MAX {
        return Err(failed(&"it includes itself"));
    }
    let text = hba::owners_part(std::fs::read(file).map_err(|why| failed(&why))?)
        .map_err(|why| failed(&why))?;
    let text = decode_latin1(&text).replace("\r\n", "\n").replace("\\\n", "");
    let path = |word: &str| {
        String::from_utf8_lossy(&encode_latin1_lossy(&word.replace('"', ""))).into_owned()
    };
    let expand = |token: String| match token.strip_prefix('@').filter(|name| !name.is_empty()) {
        Some(name) => {
            let names = rules(&file.with_file_name(".").join(path(name)), depth + 1)?.concat();
            let names = joined(names.iter().map(|name| name.trim_end_matches(',')), ",");
            // An empty list matches nobody.
            Ok(if names.is_empty() { "\"\"".into() } else { names })
        }
        None => Ok::<_, String>(token),
    };
    let mut found = vec![];
    for line in text.lines() {
        let fields = hba::fields(&hba::split(line, &['#'])[0]);
        if let [directive, name] = &fields[..]
            && let Some(included) = files::included(file, directive, &path(name))
        {
            for file in included.iter().filter(|file| directive == "include" || file.exists()) {
                found.extend(rules(file, depth + 1)?);
            }
        } else if !fields.is_empty() {
            let expanded = fields.iter().map(|field| {
                let tokens = hba::split(field, &[',']).into_iter().map(expand);
                Ok(tokens.collect::<Result<Vec<_>, String>>()?.join(","))
            });
            found.push(expanded.collect::<Result<_, String>>()?);
        }
    }
    Ok(found)
}

/// Such a file without its comments and its secrets.
fn masked_rules(file: &Path) -> Result<String, String> {
    let mask_token = |token: String| match token.replace('"', "").split_once('=') {
        Some((name @ ("ldapbindpasswd" | "radiussecret" | "radiussecrets"), _)) => {
            format!("{name}={MASKED}")
        }
        Some(("ldapurl", _)) => without_secrets(&token),
        _ => token,
    };
    let mask = |field: &String| joined(hba::split(field, &[',']).into_iter().map(mask_token), ",");
    Ok(rules(file, 0)?.iter().map(|fields| joined(fields.iter().map(mask), " ") + "\n").collect())
}

impl Carried {
    /// For a backup that has no configuration.
    pub(crate) fn defaults(needs: Needs) -> Self {
        Self { hba: DEFAULT_HBA.into(), needs, ..Self::default() }
    }

    pub fn is_missing(&self) -> bool {
        self.version == 0
    }

    fn of_files(main_file: &Path, hba: &Path, ident: &Path) -> Result<Self, String> {
        let mut settings = BTreeMap::from_iter(files::configured(main_file));
        settings.retain(|name, _| !is_bound(name));
        let withheld = settings
            .extract_if(.., |name, value| is_withheld(name, value))
            .map(|(name, _)| name)
            .collect();
        let ident = if ident.exists() { masked_rules(ident)? } else { String::new() };
        Ok(Self {
            version: VERSION,
            settings,
            withheld,
            hba: masked_rules(hba)?,
            ident,
            ..Self::default()
        })
    }

    /// Reads the files of this node's running server.
    pub(crate) async fn collect(config: &AgentConfig) -> Result<Self, String> {
        let postgres = config.postgres.as_ref().ok_or("this node has no PostgreSQL")?;
        let session = quorate_pgclient::session::Session::connect(postgres).await;
        let session = session.map_err(|why| why.to_string())?;
        let values = async |sql| session.values(sql).await.map_err(|why| why.to_string());
        let [hba, ident] =
            [values("SHOW hba_file").await?.concat(), values("SHOW ident_file").await?.concat()];
        let carried = Self::of_files(&postgres.main_file(), hba.as_ref(), ident.as_ref())?;
        let needs = host_needs::survey(postgres, |why| tracing::warn!("{why}")).await;
        let mut needs = needs.map_err(|why| why.to_string())?;
        for file in values(host_needs::INCLUDED).await? {
            needs.files.remove(Path::new(&file));
        }
        let shared = config.sources.running_revision(&config.cluster.cluster_id).files;
        let shared =
            shared.iter().map(|(name, text)| (name.clone(), without_secrets(text))).collect();
        let had_certificate = files::is_on_at_start(postgres, "ssl")
            && !files::value_at_start(postgres, "ssl_cert_file")
                .is_some_and(|file| file.contains("snakeoil"));
        Ok(Self { superuser: postgres.user.clone(), had_certificate, needs, shared, ..carried })
    }

    pub(crate) async fn store(&self, tool: &PgBackRest<'_>, label: &str) -> Result<(), String> {
        tool.annotate(label, ANNOTATION, &self.packed()?).await
    }

    fn packed(&self) -> Result<String, String> {
        let mut encoder = GzEncoder::new(vec![], flate2::Compression::best());
        serde_json::to_writer(&mut encoder, self).map_err(|why| why.to_string())?;
        let packed = BASE64.encode(encoder.finish().map_err(|why| why.to_string())?);
        if packed.len() > ANNOTATION_MAX {
            let (size, limit) = (packed.len() >> 10, ANNOTATION_MAX >> 10);
            return Err(format!("it has {size} KiB when compressed, and the limit is {limit} KiB"));
        }
        Ok(packed)
    }

    fn unpack(packed: &str) -> Result<Self, String> {
        let bytes = BASE64.decode(packed).map_err(|why| format!("it is damaged: {why}"))?;
        let text = std::io::read_to_string(GzDecoder::new(&bytes[..]));
        Self::parse(&text.map_err(|why| format!("it is damaged: {why}"))?)
    }

    /// `None` if the backup has none.
    pub(crate) async fn fetch(
        tool: &PgBackRest<'_>,
        backup: &Entry,
    ) -> Result<Option<Self>, String> {
        let label = &backup.label;
        if let Some(packed) = backup.annotation.get(ANNOTATION) {
            let named = |why| format!("the configuration of backup {}: {why}", visible(label));
            return Self::unpack(packed).map(Some).map_err(named);
        }
        let tool = tool.holding(backup);
        let directory = format!("backup/{}/{label}", tool.settings.stanza);
        let listed =
            tool.run("repo-ls", &[tool.repo_option(), vec![directory.clone()]].concat()).await?;
        if listed.lines().all(|name| name != FILE) {
            return Ok(None);
        }
        let path = format!("{directory}/{FILE}");
        let text = tool.run("repo-get", &[tool.repo_option(), vec![path.clone()]].concat()).await?;
        Self::parse(&text).map(Some).map_err(|why| format!("{}: {why}", visible(&path)))
    }

    fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        let damaged =
            |why: serde_json::Error| format!("it is damaged: {}", visible(&why.to_string()));
        let Header { version } = serde_json::from_str(text).map_err(damaged)?;
        if version != VERSION {
            return Err(format!(
                "it has version {version}. Hint: use the release of quorate that made the backup"
            ));
        }
        let mut carried: Self = serde_json::from_str(text).map_err(damaged)?;
        let is_name = |name: &str| {
            !name.starts_with('.')
                && name.chars().all(|c| c.is_alphanumeric() || "_-.$".contains(c))
        };
        carried.settings.retain(|name, _| is_name(name) && !is_bound(name));
        carried.shared.retain(|name, _| is_name(name));
        Ok(carried)
    }

    /// The configuration files of a new server, by name.
    pub fn files(&self, paths: &ServerPaths, port: u16) -> [(&'static str, Vec<u8>); 3] {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let sockets = [&paths.socket_dir].into_iter().map(|directory| text(directory));
        let mut places =
            vec![("port", port.to_string()), ("unix_socket_directories", joined(sockets, ","))];
        if let Some(main) = &paths.config_file {
            places.push(("data_directory", text(&paths.data_dir)));
            places.push(("hba_file", text(&main.with_file_name(HBA))));
            places.push(("ident_file", text(&main.with_file_name(IDENT))));
            places.push(("include_dir", "conf.d".into()));
        }
        let places =
            Vec::from_iter(places.into_iter().map(|(name, value)| (name.to_owned(), value)));
        let all = self.settings.iter().chain(places.iter().map(|(name, value)| (name, value)));
        let settings = format!("# Written by quorate init --from-backup.\n{}", lines(all));
        let bytes = |text| encode_latin1_lossy(text).into_owned();
        [(SETTINGS, settings.into_bytes()), (HBA, bytes(&self.hba)), (IDENT, bytes(&self.ident))]
    }

    /// What the operator has to provide again.
    pub fn omissions(&self) -> Vec<String> {
        let mut found = vec![];
        if !self.withheld.is_empty() {
            let names = visible(&joined(&self.withheld, ", ")).into_owned();
            found.push(format!("these settings, which may be secret: {names}"));
        }
        if self.hba.contains(MASKED) {
            found.push(format!(
                "the LDAP or RADIUS secrets in {HBA}, which has {MASKED} in their place"
            ));
        }
        if self.had_certificate {
            found.push("your own TLS certificate and key, and the settings that name them".into());
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn carried(files: &[(&str, &[u8])]) -> Result<Carried, String> {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("conf.d")).unwrap();
        for (name, text) in files {
            std::fs::write(root.path().join(name), text).unwrap();
        }
        Carried::of_files(
            &root.path().join(SETTINGS),
            &root.path().join(HBA),
            &root.path().join(IDENT),
        )
    }

    #[test]
    fn no_secret_and_nothing_of_the_old_cluster_is_carried() {
        let main = b"work_mem = 4MB # was password=PLANTED\ninclude_dir 'conf.d'\npassword_encryption = md5\n\
            archive_command = 'upload -p PLANTED %p'\nprimary_conninfo = 'host=PLANTED'\nssl_key_file = '/PLANTED'\n\
            app.jwt_secret = 'PLANTED'\napp.blob = '/PLANTED+7=='\nanon.salt = PLANTED\npgaudit.log = 'write, ddl'\n\
            cron.host = 'postgres://u:PLANTED@h/d'\n";
        let hba = b"# PLANTED\nhost all all all ldap ldapserver=h \\\r\n ldapbindpasswd=\"a #\xa0 PLANTED\"\r\n\
            host all all all radius \"radiussecrets=PLANTED\" # PLANTED\nhost all all all ldap @options";
        let found = carried(&[
            (SETTINGS, main),
            ("conf.d/a.conf", b"Work_Mem = '9MB'"),
            (HBA, hba),
            ("options", b"ldapbinddn=me ldapbindpasswd=PLANTED"),
        ])
        .unwrap();
        let text = serde_json::to_string(&found).unwrap();
        assert!(!text.contains("PLANTED"), "{text}");
        assert_eq!(
            lines(found.settings.iter()),
            "password_encryption = 'md5'\npgaudit.log = 'write, ddl'\nwork_mem = '9MB'\n"
        );
        assert_eq!(joined(&found.withheld, " "), "anon.salt app.blob app.jwt_secret cron.host");
        assert_eq!((found.omissions().len(), Carried::parse(&text)), (2, Ok(found)));
    }

    #[test]
    fn access_rules_keep_their_order_their_lists_and_their_bytes() {
        let hba = b"host all caf\xe9,@banned all reject\ninclude_if_exists absent\ninclude more\nlocal all all peer";
        let mut files = vec![
            (HBA, &hba[..]),
            ("more", b"host \"a b\" +app all md5"),
            ("banned", b"x, y # z\nw"),
        ];
        let [_, (_, written), _] =
            carried(&files).unwrap().files(&ServerPaths::of("/data".as_ref()), 5432);
        assert_eq!(
            written,
            b"host all caf\xe9,x,y,w all reject\nhost \"a b\" +app all md5\nlocal all all peer\n"
        );
        // Without the list, the rule would reject fewer clients.
        files.pop();
        assert!(carried(&files).unwrap_err().contains("banned"));
    }

    #[test]
    fn the_first_version_opens_whole() {
        let stored =
            std::fs::read_to_string(Path::new("../../tests/formats/0.18.0").join(FILE)).unwrap();
        assert_eq!(serde_json::to_string(&Carried::parse(&stored).unwrap()).unwrap(), stored);
    }

    #[test]
    fn an_annotation_keeps_everything_and_a_damaged_or_huge_one_is_refused() {
        let stored =
            std::fs::read_to_string(Path::new("../../tests/formats/0.18.0").join(FILE)).unwrap();
        let mut carried = Carried::parse(&stored).unwrap();
        let packed = carried.packed().unwrap();
        // pgBackRest splits the variable at these two.
        assert!(!packed.contains([':', '=']));
        assert_eq!(Carried::unpack(&packed).unwrap(), carried);
        assert!(Carried::unpack(&packed[..packed.len() - 4]).is_err());
        let mut noise = vec![0; ANNOTATION_MAX];
        getrandom::fill(&mut noise).unwrap();
        carried.hba = hex::encode(noise);
        assert!(carried.packed().unwrap_err().contains("limit"));
    }

    #[test]
    fn a_damaged_or_newer_file_is_refused() {
        let whole = serde_json::to_string(&carried(&[(HBA, b"")]).unwrap()).unwrap();
        assert!((0..whole.len()).all(|end| Carried::parse(&whole[..end]).is_err()));
        assert!(Carried::parse(r#"{"version": 2}"#).unwrap_err().contains("version 2"));
    }
}
