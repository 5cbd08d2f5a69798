//! Resolves a connection string as libpq does: its own options, then its service's, then the environment
//! (PostgreSQL manual, "Connection Strings"). No error quotes a value that may be part of a password.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::{driver_urls, read_text};

/// An option, its environment variable, and the values that can be honoured; `None` for any.
type Known = (&'static str, &'static str, Option<&'static [&'static str]>);

const OPTIONS: &[Known] = &[
    ("host", "PGHOST", None),
    ("hostaddr", "PGHOSTADDR", None),
    ("port", "PGPORT", None),
    ("dbname", "PGDATABASE", None),
    ("user", "PGUSER", None),
    ("password", "PGPASSWORD", None),
    ("passfile", "PGPASSFILE", None),
    ("service", "PGSERVICE", None),
    ("options", "PGOPTIONS", None),
    ("application_name", "PGAPPNAME", None),
    ("fallback_application_name", "", None),
    ("connect_timeout", "PGCONNECT_TIMEOUT", None),
    ("channel_binding", "PGCHANNELBINDING", Some(&["disable", "prefer", "require"])),
    (
        "sslmode",
        "PGSSLMODE",
        Some(&["disable", "allow", "prefer", "require", "verify-ca", "verify-full"]),
    ),
    ("sslnegotiation", "PGSSLNEGOTIATION", Some(&["postgres", "direct"])),
    ("sslrootcert", "PGSSLROOTCERT", None),
    ("sslcert", "PGSSLCERT", None),
    ("sslkey", "PGSSLKEY", None),
    ("sslcertmode", "PGSSLCERTMODE", Some(&["disable", "allow"])),
    ("sslsni", "PGSSLSNI", Some(&["0", "1"])),
    // These have no effect: every host is queried each second, with a time limit.
    ("target_session_attrs", "", None),
    ("load_balance_hosts", "", None),
    ("client_encoding", "", None),
    ("keepalives", "", None),
    ("keepalives_idle", "", None),
    ("keepalives_interval", "", None),
    ("keepalives_count", "", None),
    ("tcp_user_timeout", "", None),
    // To ignore other values of these would give less protection than was asked for.
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Some(&["TLSv1", "TLSv1.1", "TLSv1.2"])),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Some(&["TLSv1.3"])),
    ("sslcompression", "PGSSLCOMPRESSION", Some(&["0"])),
    ("gssencmode", "PGGSSENCMODE", Some(&["disable", "prefer"])),
    ("requiressl", "PGREQUIRESSL", Some(&["0"])),
    ("sslcrl", "PGSSLCRL", Some(&[])),
    ("sslcrldir", "PGSSLCRLDIR", Some(&[])),
    ("require_auth", "PGREQUIREAUTH", Some(&[])),
    ("requirepeer", "PGREQUIREPEER", Some(&[])),
];
const DEFAULT_PORT: u16 = 5432;

/// Looks up an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Connection options. There is no `Debug`, because one may be a password.
#[derive(Clone, Default)]
pub struct Conninfo {
    options: BTreeMap<String, String>,
    /// The options of another driver that have no effect here.
    pub ignored: Vec<String>,
}

impl Conninfo {
    /// Reads a URL, `keyword=value` pairs, or the name of a database.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut ignored = vec![];
        let first = text.split('=').next().unwrap_or_default();
        let pairs = match driver_urls::without_scheme(text) {
            Some((url, is_jdbc)) => {
                let mut pairs = of_url(url)?;
                ignored = driver_urls::translate(&mut pairs, is_jdbc)?;
                pairs
            }
            None if first.contains([':', '@']) => {
                return Err("expected postgres://HOST:PORT/DATABASE, or keyword=value pairs".into());
            }
            None if text.contains('=') || text.is_empty() => of_keywords(text)?,
            None => vec![("dbname".into(), text.into())],
        };
        pairs.iter().try_for_each(|(key, value)| check(key, value))?;
        Ok(Self { options: pairs.into_iter().collect(), ignored })
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.options.insert(key.into(), value.into());
    }

    /// Sets an option unless it was given.
    pub fn default_to(&mut self, key: &str, value: impl Into<String>) {
        self.options.entry(key.into()).or_insert_with(|| value.into());
    }

    /// Adds the options of its service and of the environment.
    pub fn complete(&mut self, environment: Environment<'_>) -> Result<(), String> {
        let service = self.options.get("service").cloned().or_else(|| environment("PGSERVICE"));
        if let Some(name) = service.filter(|name| !name.is_empty()) {
            for (key, value) in of_service(&name, environment)? {
                self.default_to(&key, value);
            }
        }
        for (key, variable, _) in OPTIONS.iter().filter(|(_, variable, _)| !variable.is_empty()) {
            if let Some(value) = environment(variable).filter(|_| !self.options.contains_key(*key))
            {
                check(key, &value).map_err(|why| format!("{variable}: {why}"))?;
                self.set(key, value);
            }
        }
        self.options.remove("service");
        Ok(())
    }

    /// The options for each of its hosts.
    pub fn each_host(&self) -> Result<Vec<Self>, String> {
        let list = |key| self.get(key).map_or(vec![], |list| list.split(',').collect::<Vec<_>>());
        let [hosts, addresses, ports] = ["host", "hostaddr", "port"].map(list);
        let count = hosts.len().max(addresses.len()).max(1);
        let fits = |list: &Vec<&str>| list.is_empty() || list.len() == count;
        if !fits(&hosts) || !fits(&addresses) || !fits(&ports) && ports.len() > 1 {
            return Err("the lists in host, hostaddr and port differ in length".into());
        }
        let one = |index: usize| {
            let mut own = self.clone();
            for (key, list) in [("host", &hosts), ("hostaddr", &addresses), ("port", &ports)] {
                own.set(key, list.get(index).or(list.first()).map_or("", |value| value.trim()));
            }
            match own.get("port").map(str::parse::<std::num::NonZeroU16>) {
                Some(Err(_)) => Err("a port is not a number from 1 to 65535".into()),
                _ => Ok(own),
            }
        };
        (0..count).map(one).collect()
    }

    /// Of a single host: its name, its address or its socket's directory.
    pub fn host(&self) -> &str {
        const PACKAGED: &str = "/var/run/postgresql";
        let default = || if Path::new(PACKAGED).is_dir() { PACKAGED } else { "/tmp" };
        self.get("host").or(self.get("hostaddr")).unwrap_or_else(default)
    }

    pub fn port(&self) -> u16 {
        self.get("port").and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT)
    }

    /// The options with these keys, as `keyword=value` pairs.
    pub fn written(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let pair = |(key, value): (&String, &String)| match value
            .contains(|c: char| c.is_whitespace() || c == '\'' || c == '\\')
        {
            true => format!("{key}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'")),
            false => format!("{key}={value}"),
        };
        let wanted = self.options.iter().filter(|(key, value)| is_wanted(key) && !value.is_empty());
        Vec::from_iter(wanted.map(pair)).join(" ")
    }
}

fn check(key: &str, value: &str) -> Result<(), String> {
    match OPTIONS.iter().find(|(name, ..)| *name == key).map(|(.., values)| *values) {
        Some(None) => Ok(()),
        // It would override a stricter mode of the environment.
        _ if key == "sslmode" && value.is_empty() => Err("sslmode is empty".into()),
        Some(Some(values)) if value.is_empty() || values.contains(&value) => Ok(()),
        None | Some(Some([])) => Err(format!("the connection option {key:?} is not supported")),
        Some(Some(values)) => Err(format!("{key} must be one of: {}", values.join(", "))),
    }
}

fn of_keywords(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut pairs = vec![];
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (key, after) = (rest.split_once('='))
            .map(|(key, after)| (key.trim_end(), after.trim_start()))
            .filter(|(key, _)| !key.contains(char::is_whitespace))
            .ok_or("a word of the connection string lacks \"=\"; quote values that have spaces")?;
        let is_quoted = after.starts_with('\'');
        let mut letters = after[usize::from(is_quoted)..].chars();
        let mut value = String::new();
        loop {
            match letters.next() {
                None if is_quoted => {
                    return Err(format!("the value of {key} has no closing quote"));
                }
                Some('\\') => value.extend(letters.next()),
                Some('\'') if is_quoted => break,
                Some(letter) if is_quoted || !letter.is_whitespace() => value.push(letter),
                _ => break,
            }
        }
        pairs.push((key.to_owned(), value));
        rest = letters.as_str().trim_start();
    }
    Ok(pairs)
}

/// `url` is what follows the scheme. It may have several hosts, so no general parser accepts it.
fn of_url(url: &str) -> Result<Vec<(String, String)>, String> {
    const ENCODE: &str = "the URL is invalid; write special characters as %XX, such as %2F for /";
    let at = url.split('/').next().and_then(|authority| authority.rfind('@'));
    let (login, rest) = at.map_or(("", url), |at| (&url[..at], &url[at + 1..]));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (places, database) = rest.split_once('/').unwrap_or((rest, ""));
    if database.contains('@') {
        return Err(ENCODE.into());
    }
    let (hosts, ports): (Vec<_>, Vec<_>) = (places.split(','))
        .map(|place| {
            place.rsplit_once(':').filter(|_| !place.ends_with(']')).unwrap_or((place, ""))
        })
        .map(|(host, port)| (host.trim_matches(['[', ']']), port))
        .unzip();
    let [hosts, ports] = [hosts, ports].map(|list| list.join(","));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let keys = ["user", "password", "host", "port", "dbname"];
    let mut pairs =
        Vec::from_iter(keys.into_iter().zip([user, password, &hosts, &ports, database]));
    pairs.retain(|(_, value)| !value.is_empty());
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let follows_password = pairs.last().is_some_and(|(key, _)| *key == "password");
        let may_be_secret = follows_password || query.contains('@');
        let (key, value) = parameter.split_once('=').ok_or(ENCODE)?;
        if may_be_secret && OPTIONS.iter().all(|own| own.0 != key) && !driver_urls::is_known(key) {
            return Err(ENCODE.into());
        }
        pairs.push((key, value));
    }
    let decoded = |text| match percent_encoding::percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(ENCODE.to_owned()),
    };
    let pairs = pairs.into_iter().map(|(key, value)| Ok((decoded(key)?, decoded(value)?)));
    let mut pairs = pairs.collect::<Result<_, String>>()?;
    // As for libpq, a parameter overrides the host before the path.
    if hosts.is_empty() {
        driver_urls::join_hosts(&mut pairs);
    }
    Ok(pairs)
}

fn of_service(name: &str, environment: Environment<'_>) -> Result<Vec<(String, String)>, String> {
    let home = environment("HOME").map(|home| Path::new(&home).join(".pg_service.conf"));
    let own = environment("PGSERVICEFILE").map(PathBuf::from).or(home.filter(|file| file.exists()));
    let shared = environment("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
    let shared = Some(Path::new(&shared).join("pg_service.conf")).filter(|file| file.exists());
    for file in own.into_iter().chain(shared) {
        let text = read_text(&file).map_err(|problem| problem.to_string())?;
        let mut lines = text.lines().map(str::trim).zip(1..);
        if !lines.any(|(line, _)| line.starts_with(&format!("[{name}]"))) {
            continue;
        }
        let option = |(line, number): (&str, usize)| {
            let at = |why: &str| format!("{}:{number}: {why}", file.display());
            let (key, value) = line.split_once('=').ok_or_else(|| at("expected keyword=value"))?;
            check(key, value).map_err(|why| at(&why))?;
            Ok((key.to_owned(), value.to_owned()))
        };
        return (lines.take_while(|(line, _)| !line.starts_with('[')))
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
            .map(option)
            .collect();
    }
    Err(format!("no service file defines {name:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(text: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let mut options = Conninfo::parse(text)?;
        options.complete(&|name| Some(variables.iter().find(|(own, _)| *own == name)?.1.into()))?;
        Ok(Vec::from_iter(options.each_host()?.iter().map(|own| own.written(|_| true))).join(" | "))
    }

    #[test]
    fn urls_and_keywords_give_each_host_its_options() {
        for (text, expected) in [
            ("postgres://", ""),
            ("shop", "dbname=shop"),
            ("postgres://u:p%2Fq@r@a/d", "dbname=d host=a password=p/q@r user=u"),
            ("postgresql://a:1,[::1],[::2]:2", "host=a port=1 | host=::1 | host=::2 port=2"),
            ("postgres://%2Ftmp?port=7&ssl=true", "host=/tmp port=7 sslmode=require"),
            ("postgresql:///?host=a:1&host=[::1]:2", "host=a port=1 | host=::1 port=2"),
            ("postgresql:///?host=a&host=b&port=7", "host=a port=7 | host=b port=7"),
            ("postgresql://c?host=a&host=b", "host=b"),
            ("host = a,b port=7", "host=a port=7 | host=b port=7"),
            (r"password='it\'s \\' user=a\ b", r"password='it\'s \\' user='a b'"),
        ] {
            assert_eq!(resolved(text, &[]).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_urls_of_other_drivers_keep_their_protection() {
        for (text, expected, ignored) in [
            (
                "jdbc:postgresql://a:1/d?user=u&password=p&ssl=true&currentSchema=s",
                "dbname=d host=a password=p port=1 sslmode=verify-full user=u",
                "currentSchema",
            ),
            ("jdbc:postgresql://a?ssl=true&sslmode=verify-ca", "host=a sslmode=verify-ca", ""),
            ("postgresql+asyncpg://a?ssl=verify-full", "host=a sslmode=verify-full", ""),
            (
                "postgresql://a?schema=s&sslmode=require&sslaccept=strict&sslcert=ca",
                "host=a sslmode=verify-full sslrootcert=ca",
                "schema",
            ),
        ] {
            assert_eq!(resolved(text, &[]).as_deref(), Ok(expected), "{text}");
            assert_eq!(Conninfo::parse(text).unwrap().ignored.join(" "), ignored);
        }
        for option in
            ["sslfactory=own.Factory", "sslidentity=client.p12", "gssEncMode=require", "ssl=yes"]
        {
            assert!(resolved(&format!("jdbc:postgresql://a?{option}"), &[]).is_err(), "{option}");
        }
    }

    #[test]
    fn an_error_names_the_option_and_never_the_password() {
        for (text, expected) in [
            ("postgres://u:12/secret@a/d", "%2F"),
            ("postgres://u:1/2?secret=3@a/d", "%2F"),
            ("postgres://a/d?password=1&secret=2", "%2F"),
            ("sslmode=''", "sslmode is empty"),
            ("postgres://u:secret", "a port is not a number"),
            ("mysql://u:secret@a/d?x=1", "expected postgres://"),
            ("password=my secret host=a", "lacks \"=\""),
            ("password='secret", "no closing quote"),
            ("sslpassword=secret", "\"sslpassword\" is not supported"),
            ("gssencmode=require", "gssencmode must be one of: disable, prefer"),
            ("host=a,b,c port=1,2", "differ in length"),
        ] {
            let why = resolved(text, &[]).unwrap_err();
            assert!(why.contains(expected) && !why.contains("secret"), "{text}: {why}");
        }
        assert!(resolved("", &[("PGSSLCRL", "/crl")]).unwrap_err().starts_with("PGSSLCRL: "));
    }

    #[test]
    fn the_string_overrides_its_service_which_overrides_the_environment() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text =
            "\u{feff}[shop]\r\n# ours\r\nhost=service\r\nuser=service\r\n\r\n[bad]\r\nport 1\r\n";
        std::fs::write(&file, text).unwrap();
        let path = file.path().to_str().unwrap();
        let variables =
            [("PGSERVICEFILE", path), ("PGSERVICE", "shop"), ("PGUSER", "x"), ("PGPORT", "7")];
        assert_eq!(resolved("host=own", &variables).unwrap(), "host=own port=7 user=service");
        let why = |text| resolved(text, &variables).unwrap_err();
        assert_eq!(why("service=bad"), format!("{path}:7: expected keyword=value"));
        assert_eq!(why("service=other"), "no service file defines \"other\"");
    }
}
