//! Translates the options in the URLs of JDBC, SQLAlchemy and Prisma into libpq's. One that could ask for more
//! protection is translated or refused, and never ignored.

type Pairs = Vec<(String, String)>;

/// The options that only concern an application's own connections.
#[rustfmt::skip]
const IGNORED: &[&str] = &[
    // JDBC
    "ApplicationName", "assumeMinServerVersion", "autosave", "binaryTransfer", "currentSchema",
    "defaultRowFetchSize", "hostRecheckSeconds", "loadBalanceHosts", "loggerLevel", "loginTimeout",
    "preferQueryMode", "prepareThreshold", "preparedStatementCacheQueries", "readOnly",
    "reWriteBatchedInserts", "socketTimeout", "stringtype", "targetServerType", "tcpKeepAlive",
    // SQLAlchemy
    "async_fallback", "prepared_statement_cache_size",
    // Prisma
    "connection_limit", "pgbouncer", "pool_timeout", "schema", "socket_timeout", "statement_cache_size",
];
const OF_PRISMA: [&str; 5] =
    ["schema", "sslaccept", "connection_limit", "pool_timeout", "pgbouncer"];

/// What follows the scheme of a URL, and whether it is JDBC's.
pub(super) fn without_scheme(text: &str) -> Option<(&str, bool)> {
    let (scheme, rest) = text.split_once("://")?;
    let plain = scheme.strip_prefix("jdbc:").unwrap_or(scheme);
    let (dialect, driver) = plain.split_once('+').unwrap_or((plain, ""));
    let is_known = matches!(dialect, "postgres" | "postgresql")
        && driver.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_known.then_some((rest, plain != scheme))
}

pub(super) fn is_known(key: &str) -> bool {
    IGNORED.contains(&key)
        || ["ssl", "sslaccept", "sslfactory", "connectTimeout", "channelBinding"].contains(&key)
}

fn take(pairs: &mut Pairs, key: &str) -> Option<String> {
    pairs.extract_if(.., |(own, _)| own == key).last().map(|(_, value)| value)
}

fn add_default(pairs: &mut Pairs, key: &str, value: &str) {
    if pairs.iter().all(|(own, _)| own != key) {
        pairs.push((key.into(), value.into()));
    }
}

/// Rewrites the pairs, and returns the keys that it has dropped.
pub(super) fn translate(pairs: &mut Pairs, is_jdbc: bool) -> Result<Vec<String>, String> {
    let has = |pairs: &Pairs, key: &str| pairs.iter().any(|(own, _)| own == key);
    // Prisma's `sslcert` is the CA, and a client certificate would need its key.
    let is_prisma = OF_PRISMA.iter().any(|key| has(pairs, key)) && !has(pairs, "sslkey");
    for (key, _) in pairs.iter_mut() {
        match key.as_str() {
            "sslcert" if is_prisma => *key = "sslrootcert".into(),
            "connectTimeout" => *key = "connect_timeout".into(),
            "channelBinding" => *key = "channel_binding".into(),
            _ => {}
        }
    }
    let mut verified = if is_jdbc { "verify-full" } else { "require" };
    match take(pairs, "sslfactory").as_deref() {
        None | Some("org.postgresql.ssl.LibPQFactory") => {}
        Some("org.postgresql.ssl.NonValidatingFactory") => verified = "require",
        Some("org.postgresql.ssl.DefaultJavaSSLFactory") => verify_fully(pairs),
        Some(_) => {
            return Err("this sslfactory is not supported; use sslmode and sslrootcert".into());
        }
    }
    match take(pairs, "ssl").as_deref() {
        None | Some("false") => {}
        Some("true" | "") => add_default(pairs, "sslmode", verified),
        // asyncpg takes the modes of libpq.
        Some(mode) => add_default(pairs, "sslmode", mode),
    }
    match take(pairs, "sslaccept").as_deref() {
        None | Some("accept_invalid_certs") => {}
        Some("strict") => verify_fully(pairs),
        Some(_) => return Err("sslaccept must be one of: strict, accept_invalid_certs".into()),
    }
    Ok(pairs
        .extract_if(.., |(key, _)| IGNORED.contains(&key.as_str()))
        .map(|(key, _)| key)
        .collect())
}

/// SQLAlchemy lists several servers by repeating `host`, each with its port or with a `port` of its own.
pub(super) fn join_hosts(pairs: &mut Pairs) {
    let values = |name: &str| {
        Vec::from_iter(pairs.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()))
    };
    let (hosts, ports) = (values("host"), values("port"));
    let split = |host: &str| {
        let (name, port) =
            host.rsplit_once(':').filter(|(name, _)| !name.contains(':') || name.ends_with(']'))?;
        Some((name.trim_matches(['[', ']']).to_owned(), port.to_owned()))
    };
    let is_one_list = hosts.iter().any(|host| host.contains(','));
    if is_one_list || hosts.len() < 2 && hosts.iter().all(|host| split(host).is_none()) {
        return;
    }
    let place = |(at, host): (usize, &String)| {
        split(host).unwrap_or_else(|| {
            (host.clone(), ports.get(at).or(ports.first()).cloned().unwrap_or_default())
        })
    };
    let (names, numbers): (Vec<_>, Vec<_>) = hosts.iter().enumerate().map(place).unzip();
    pairs.retain(|(key, _)| key != "host" && key != "port");
    pairs.push(("host".into(), names.join(",")));
    pairs.extend(
        numbers.iter().any(|port| !port.is_empty()).then(|| ("port".into(), numbers.join(","))),
    );
}

/// Verifies the server, by default with the system's CAs, unless TLS is turned off.
fn verify_fully(pairs: &mut Pairs) {
    let is_off = take(pairs, "sslmode").is_some_and(|mode| mode == "disable");
    add_default(pairs, "sslmode", if is_off { "disable" } else { "verify-full" });
    add_default(pairs, "sslrootcert", "system");
}
