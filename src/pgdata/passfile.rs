//! Reads the password file for the agent's own connections. libpq reads it for the command-line
//! tools, but the Rust client does not (PostgreSQL manual, "The Password File").

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_config::agent::PostgresConfig;
use quorate_model::topology::Cluster;
use quorate_os as os;
use ring::{hmac, pbkdf2};

/// The password for a Unix-socket connection; `None` if no line matches or the file is unreadable.
pub fn password(config: &PostgresConfig, user: &str) -> Option<String> {
    let file = config.replication_passfile.as_ref()?;
    look_up(file, &config.socket_dir, config.port, &config.database, user)
}

/// The same for any host or socket directory.
pub fn look_up(file: &Path, host: &Path, port: u16, database: &str, user: &str) -> Option<String> {
    // libpq ignores a file that group or others can access.
    std::fs::metadata(file).ok().filter(|found| found.mode() & 0o077 == 0)?;
    let text = os::read_text(file).ok()?;
    find(&text, host, port, database, user)
}

/// The one password that a file's `text` gives for every connection to a server of the cluster.
pub fn for_all_servers(
    text: &str,
    cluster: &Cluster,
    config: &PostgresConfig,
) -> Result<String, String> {
    let user = config.peer_user();
    let mut first = None;
    for node in cluster.data_nodes() {
        let (host, port) = (node.hostname.trim_matches(['[', ']']), node.postgres_port);
        // libpq looks a physical replication connection up under that name.
        for database in [&config.database, "replication"] {
            let found = find(text, host.as_ref(), port, database, user).filter(|it| !it.is_empty());
            let why = match found {
                None => "no password",
                Some(found) if *first.get_or_insert_with(|| found.clone()) == found => continue,
                Some(_) => "another password",
            };
            return Err(format!(
                "has {why} for {host}:{port}:{database}:{user}. Hint: write one line, *:*:*:{user}:PASSWORD"
            ));
        }
    }
    Ok(first.unwrap_or_default())
}

/// Whether a role with this `rolpassword` accepts the password (RFC 5803); `None` if that is not known.
pub fn is_accepted(stored: &str, user: &str, password: &str) -> Option<bool> {
    let ["SCRAM-SHA-256", rounds, salt, _, server_key] =
        Vec::from_iter(stored.split(['$', ':']))[..]
    else {
        return Some(stored == postgres_protocol::password::md5(password.as_bytes(), user));
    };
    let salt = BASE64_STANDARD.decode(salt).ok()?;
    let mut salted = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        rounds.parse().ok()?,
        &salt,
        password.as_bytes(),
        &mut salted,
    );
    let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), b"Server Key");
    // The server normalises other characters first.
    password.is_ascii().then(|| BASE64_STANDARD.encode(key) == server_key)
}

/// libpq's default socket directories, on Debian and upstream.
const DEFAULTS: [&str; 3] = ["/run/postgresql", "/var/run/postgresql", "/tmp"];

/// The password of the first matching `host:port:database:user:password` line. A socket's host is
/// its directory; a default directory also matches `localhost`.
fn find(text: &str, socket: &Path, port: u16, database: &str, user: &str) -> Option<String> {
    let socket = socket.display().to_string();
    let port = port.to_string();
    let fits = |fields: &[String]| {
        let hosts = [&*socket, if DEFAULTS.contains(&&*socket) { "localhost" } else { &*socket }];
        let is = |field: &String, wanted: &str| field == "*" || field == wanted;
        hosts.iter().any(|host| is(&fields[0], host))
            && is(&fields[1], &port)
            && is(&fields[2], database)
            && is(&fields[3], user)
    };
    let lines = text.lines().filter(|line| !line.starts_with('#')).map(fields);
    lines.filter(|fields| fields.len() >= 5).find(|f| fits(f))?.into_iter().nth(4)
}

/// Splits a line at `:`. A backslash escapes the next character, if there is one.
fn fields(line: &str) -> Vec<String> {
    let mut fields = vec![String::new()];
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        let last = fields.len() - 1;
        match letter {
            ':' => fields.push(String::new()),
            '\\' => fields[last].push(letters.next().unwrap_or('\\')),
            _ => fields[last].push(letter),
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_accepts_only_its_own_password() {
        use postgres_protocol::password::{md5, scram_sha_256};
        for stored in [scram_sha_256(b"one"), md5(b"one", "app")] {
            assert_eq!(
                ["one", "two"].map(|given| is_accepted(&stored, "app", given)),
                [Some(true), Some(false)]
            );
        }
        assert_eq!(is_accepted("", "app", "one"), Some(false));
    }

    #[test]
    fn a_password_has_to_serve_every_server_and_replication() {
        let text = "{cluster_id: c, name: C, regions: [r], nodes: [{node_id: a, hostname: a, role: primary, \
            region: r}, {node_id: b, hostname: b, role: secondary, region: r}]}";
        let cluster = quorate_config::cluster::parse("cluster.yaml".as_ref(), text).unwrap();
        let of = |text| for_all_servers(text, &cluster, &PostgresConfig::sample());
        assert_eq!(of("*:5432:*:postgres:end\\\r\n").as_deref(), Ok("end\\"));
        for (text, why) in [
            ("*:5432:postgres:postgres:x", "no password for a:5432:replication:postgres"),
            ("a:*:*:postgres:x", "no password for b:5432:postgres:postgres"),
            ("b:*:*:postgres:old\n*:*:*:postgres:x", "another password for b:"),
            ("*:*:*:postgres:", "no password"),
        ] {
            assert!(of(text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn the_first_matching_line_wins() {
        let text = "# a:b\nlocalhost:*:*:postgres:default\n*:5433:*:postgres:no\n\
                    /run/a\\:b:5432:postgres:postgres:it\\:s\\\\x\n*:*:*:postgres:later:a comment\n";
        let of = |socket: &str, port| find(text, Path::new(socket), port, "postgres", "postgres");
        assert_eq!(of("/run/a:b", 5432).as_deref(), Some("it:s\\x"));
        assert_eq!(of("/run/c", 5432).as_deref(), Some("later"));
        assert_eq!(of("/run/postgresql", 5432).as_deref(), Some("default"));
        assert_eq!(find(text, Path::new("/run/c"), 1, "postgres", "app"), None);
    }
}
