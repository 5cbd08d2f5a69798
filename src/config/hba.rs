//! The `pg_hba` rules of `cluster.yaml`, and the block of `pg_hba.conf` that an agent maintains.
//!
//! The block is first in the file, and the nodes' lines are first in the block. No other rule can
//! therefore lock out replication. Rules for the Unix socket, which the agent uses, are refused.
//!
//! A PgBouncer that applies the server's rules itself is admitted in that block too. The lines for any other are
//! in a second block at the end, so that the owner's rules apply first.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use bstr::{BString, ByteSlice as _, ByteVec as _};
use quorate_model::route::{AccessRules, Route};
use quorate_model::topology::{Cluster, Node, Role};
use quorate_model::wording::joined;

use crate::agent::PostgresConfig;
use crate::problem::Spanned;
use crate::{Problem, owners_rules};

/// The role for connections between the servers.
pub const PEER_USER: &str = "quorate_replication";
/// The role that `quorate install` creates for the test writes of routes.
pub const ROUTE_USER: &str = "quorate_route";
/// The role with which a PgBouncer from `quorate init` looks up its clients' passwords.
pub const POOLER_USER: &str = "quorate_pooler";
const BEGIN: &str = "# BEGIN quorate";
const END: &str = "# END quorate";
const METHODS: [&str; 4] = ["scram-sha-256", "md5", "cert", "reject"];
const PEER_DATABASES: &str = "all,replication";
const RULES_MAX: usize = 500;
/// Older servers refuse the whole file for a token of 256 bytes.
const TOKEN_BYTES_MAX: usize = 255;

/// Splits at each separator that is outside double quotes.
pub fn split(text: &str, separators: &[char]) -> Vec<String> {
    let mut is_quoted = false;
    let parts = text.split(|letter| {
        is_quoted ^= letter == '"';
        !is_quoted && separators.contains(&letter)
    });
    parts.map(Into::into).collect()
}

/// The type, databases, users, address, method and options of a rule.
pub fn fields(rule: &str) -> Vec<String> {
    split(rule, &[' ', '\t']).into_iter().filter(|field| !field.is_empty()).collect()
}

/// Excludes `@file` and `/pattern`, which could fail on the host.
fn is_name(token: &str) -> bool {
    let quoted = token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let name = quoted.unwrap_or(token.strip_prefix('+').unwrap_or(token));
    let is_allowed = |letter: char| match quoted {
        Some(_) => !letter.is_control() && !"\"\\".contains(letter),
        None => letter.is_alphanumeric() || "_-.$@".contains(letter),
    };
    (1..TOKEN_BYTES_MAX).contains(&name.len())
        && !name.starts_with(['@', '/'])
        && name.chars().all(is_allowed)
}

fn is_address(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else {
        // PostgreSQL reads 10.1 and 0x0a000001 as addresses that lack a mask.
        let last = text.rsplit('.').next().unwrap_or_default();
        return text.len() < TOKEN_BYTES_MAX
            && last.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
    };
    let both =
        address.parse::<IpAddr>().ok().zip(bits.parse::<u8>().ok().filter(|_| bits.len() <= 3));
    both.is_some_and(|(address, bits)| bits <= if address.is_ipv4() { 32 } else { 128 })
}

/// The rule with single spaces.
fn check_rule(rule: &str) -> Result<String, String> {
    let fields = fields(rule.trim());
    let words = Vec::from_iter(fields.iter().map(String::as_str));
    let [
        kind @ ("host" | "hostssl" | "hostnossl"),
        databases,
        users,
        address,
        method,
        ref options @ ..,
    ] = words[..]
    else {
        return Err(
            "expected host, hostssl or hostnossl, and then DATABASE USER ADDRESS METHOD".into()
        );
    };
    let mut names = [databases, users].into_iter().flat_map(|list| split(list, &[',']));
    let is_option = |option: &&&str| match option.split_once('=') {
        Some(("clientcert", "verify-full")) => true,
        Some(("clientcert", "verify-ca")) => method != "cert",
        Some(("map", name)) => method == "cert" && is_name(name) && option.len() < TOKEN_BYTES_MAX,
        _ => false,
    };
    Err(if let Some(name) = names.find(|name| !is_name(name)) {
        format!("{name:?} is not a name; files, patterns and spaces after commas are not supported")
    } else if !is_address(address) {
        format!("{address:?} is neither a network, such as 10.0.0.0/24, nor a host name")
    } else if !METHODS.contains(&method) {
        format!("the method {method:?} is not one of {}", METHODS.join(", "))
    } else if let Some(option) = options.iter().find(|option| !is_option(option)) {
        format!("the option {option:?} is not supported with {method}")
    } else if kind != "hostssl" && (method == "cert" || !options.is_empty()) {
        "a client certificate needs hostssl".into()
    } else {
        return Ok(words.join(" "));
    })
}

/// The databases, users and addresses of a valid rule that would be keywords in lower case.
fn miscased_keywords(rule: &str) -> Vec<String> {
    const KEYWORDS: [&[&str]; 3] = [
        &["all", "sameuser", "samerole", "samegroup", "replication"],
        &["all"],
        &["all", "samehost", "samenet"],
    ];
    let fields = split(rule, &[' ']).into_iter().skip(1).zip(KEYWORDS);
    let found = fields.flat_map(|(field, keywords)| {
        let is_miscased = move |word: &String| {
            keywords.iter().any(|own| own != word && own.eq_ignore_ascii_case(word))
        };
        split(&field, &[',']).into_iter().filter(is_miscased)
    });
    found.collect()
}

pub(super) fn check(
    path: &Path,
    rules: &[Spanned<String>],
    cluster: &Cluster,
) -> Result<Vec<String>, Problem> {
    let one = |(index, rule): (usize, &Spanned<String>)| {
        let checked = match index {
            _ if !cluster.has_managed_postgres() => {
                Err("it needs PostgreSQL nodes with agents".into())
            }
            RULES_MAX.. => Err(format!("the limit is {RULES_MAX} rules")),
            _ => check_rule(&rule.value),
        };
        for word in checked.iter().flat_map(|rule| miscased_keywords(rule)) {
            let what = format!(
                "pg_hba: PostgreSQL takes {word} for a name; the keyword is {}",
                word.to_lowercase()
            );
            Problem::at(path, rule, what).warn();
        }
        checked.map_err(|why| Problem::at(path, rule, format!("pg_hba: {why}")))
    };
    rules.iter().enumerate().map(one).collect()
}

/// The agent's lines, before and after the owner's.
#[derive(Debug, Default, PartialEq)]
pub struct Blocks {
    pub first: Vec<String>,
    pub last: Vec<String>,
}

/// The lines of the blocks. A node whose `addresses` are not known keeps those that it has in `file`.
pub fn lines(
    cluster: &Cluster,
    (postgres, requires_tls): (&PostgresConfig, bool),
    file: &str,
    addresses: impl Fn(&Node) -> Vec<IpAddr>,
) -> Blocks {
    let needs_tls = matches!(postgres.own_sslmode(), Some("require" | "verify-ca" | "verify-full"));
    let kind = if requires_tls || needs_tls { "hostssl" } else { "host" };
    // An older role may have an MD5 password. This method uses SCRAM if it has not.
    let method = if postgres.replication_user.is_some() { "scram-sha-256" } else { "md5" };
    let user = postgres.peer_user().replace('"', "\"\"");
    let has_route =
        cluster.routes.iter().any(|route| route.client.user.as_deref() == Some(ROUTE_USER));
    let route =
        |address: &str| has_route.then(|| format!("host all {ROUTE_USER} {address} scram-sha-256"));
    let for_node = |node: &Node, what: &str, rules: &dyn Fn(&str) -> Vec<String>| {
        let addresses = addresses(node);
        let label = format!(" # {what} {}", node.node_id);
        if addresses.is_empty() {
            let blocks = file.split(BEGIN).skip(1).filter_map(|rest| rest.split(END).next());
            let earlier = blocks.flat_map(str::lines).filter(|line| line.ends_with(&label));
            return Vec::from_iter(earlier.map(String::from));
        }
        let network = |one: &IpAddr| format!("{one}/{}", if one.is_ipv4() { 32 } else { 128 });
        addresses.iter().flat_map(|one| rules(&network(one))).map(|line| line + &label).collect()
    };
    let mut lines = vec![];
    for node in &cluster.nodes {
        lines.extend(for_node(node, "node", &|address| {
            let peer = format!("{kind} {PEER_DATABASES} \"{user}\" {address} {method}");
            // A later rule could admit it without TLS. A role of the owner's is left to those.
            let plain = (requires_tls && user == PEER_USER)
                .then(|| format!("hostnossl {PEER_DATABASES} \"{user}\" {address} reject"));
            let peer = [peer].into_iter().chain(plain).filter(|_| node.role != Role::Witness);
            peer.chain(route(address)).collect()
        }));
    }
    // A connection to the virtual IP comes from that address.
    lines.extend(route("samehost"));
    let mut last = vec![];
    let owners =
        format!("{}\n{}", cluster.pg_hba.join("\n"), owners_part(file).unwrap_or_default());
    let owners = owners_rules::parse(&owners);
    let mut pooled = vec![];
    for node in &cluster.nodes {
        let names = |enforces: Option<bool>| {
            let own = cluster.routes.iter().filter(|route| {
                let rules = route.pooler().and_then(|pooler| pooler.access_rules);
                route.nodes.contains(&node.node_id)
                    && enforces.is_none_or(|wanted| wanted == (rules == Some(AccessRules::PgHba)))
            });
            let names = own.flat_map(looked_up_databases);
            Vec::from_iter(names.filter(|name| is_name(&format!("\"{name}\""))))
        };
        let line = |names: &[&str], users: &str, address: &str, method: &str| {
            let names = joined(names.iter().map(|name| format!("\"{name}\"")), ",");
            (!names.is_empty() && !users.is_empty())
                .then(|| format!("host {names} {users} {address} {method}"))
        };
        lines.extend(for_node(node, "lookups from", &|address| {
            Vec::from_iter(line(&names(None), POOLER_USER, address, "scram-sha-256"))
        }));
        last.extend(for_node(node, "PgBouncer on", &|address| {
            Vec::from_iter(line(&names(Some(false)), "all", address, "md5"))
        }));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for name in names(Some(true)) {
            groups.entry(owners_rules::pooled_users(&owners, name)).or_default().push(name);
        }
        pooled.extend(for_node(node, "clients of PgBouncer on", &|address| {
            let both = groups.iter().flat_map(|(users, names)| {
                [(&users.rejected, "reject"), (&users.admitted, "md5")]
                    .map(|(users, method)| line(names, &joined(users, ","), address, method))
            });
            both.flatten().collect()
        }));
    }
    lines.append(&mut pooled);
    lines.extend(cluster.pg_hba.iter().cloned());
    Blocks { first: lines, last }
}

/// The file with nodes' lines that admit connections without TLS too.
pub fn without_required_tls(file: &[u8]) -> Vec<u8> {
    let relaxed = |line: &[u8]| match line.split_once_str(" ") {
        Some((kind, rest))
            if rest.starts_with_str(PEER_DATABASES) && rest.contains_str(" # node ") =>
        {
            (kind != b"hostnossl").then(|| [b"host ", rest].concat())
        }
        _ => Some(line.into()),
    };
    bstr::concat(file.lines_with_terminator().filter_map(relaxed))
}

fn setting<'a>(settings: &'a str, key: &str) -> Option<&'a str> {
    settings.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

/// The name on the server of a pooler's database with these settings.
pub fn on_server<'a>(name: &'a str, settings: &'a str) -> &'a str {
    setting(settings, "dbname").map_or(name, |own| own.trim_matches('\''))
}

/// The databases in which a route's PgBouncer looks up passwords as [`POOLER_USER`].
pub fn looked_up_databases(route: &Route) -> Vec<&str> {
    let all = route.pooler().into_iter().flat_map(|pooler| &pooler.databases);
    let own = all.filter(|(_, settings)| setting(settings, "auth_user") == Some(POOLER_USER));
    own.map(|(name, settings)| on_server(name, settings)).collect()
}

/// The file without the agent's blocks.
pub fn owners_part(file: impl AsRef<[u8]>) -> Result<BString, String> {
    let mut text = BString::default();
    let mut open = None;
    for (number, line) in (1..).zip(file.as_ref().lines_with_terminator()) {
        match (open, line.starts_with_str(BEGIN), line.starts_with_str(END)) {
            (None, true, _) => open = Some(number),
            (None, _, true) => return Err(format!("line {number} has no {BEGIN:?} before it")),
            (None, ..) => text.push_str(line),
            (Some(_), true, _) => break,
            (Some(_), _, is_end) => open = open.filter(|_| !is_end),
        }
    }
    open.map_or(Ok(text), |number| Err(format!("line {number} has no {END:?} after it")))
}

/// A file that [`with_blocks`] wrote, with another part of the owner's between its blocks.
pub fn with_owners_part(file: &[u8], owners: &[u8]) -> BString {
    let mut blocks = file.split_str(BEGIN).skip(1).map(|rest| {
        let lines = rest.split_str(END).next().unwrap_or_default();
        [BEGIN.as_bytes(), lines, END.as_bytes(), b"\n"].concat()
    });
    let mut text = BString::from(blocks.next().unwrap_or_default());
    text.push_str(owners);
    for block in blocks {
        let separator: &[u8] = if text.ends_with(b"\n") { b"" } else { b"\n" };
        text.push_str([separator, &block].concat());
    }
    text
}

/// The file with these blocks. Everything else is kept byte for byte.
pub fn with_blocks(
    file: impl AsRef<[u8]>,
    Blocks { first, last }: &Blocks,
) -> Result<BString, String> {
    let block = |lines: &[String]| {
        format!(
            "{BEGIN}: the agent rewrites this block; see pg_hba in cluster.yaml\n{}\n{END}\n",
            lines.join("\n")
        )
    };
    let mut text = BString::from(block(first));
    text.push_str(owners_part(file)?);
    if !last.is_empty() {
        let separator = if text.ends_with(b"\n") { "" } else { "\n" };
        text.push_str(separator.to_owned() + &block(last));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_that_every_server_can_load_is_accepted() {
        assert_eq!(check_rule(" host\tshop  web ::/0 md5\n").unwrap(), "host shop web ::/0 md5");
        for rule in [
            "hostssl shop,\"my db\" +staff,zoë .example.com cert map=staff",
            "hostssl all all samenet scram-sha-256 clientcert=verify-ca",
            "hostnossl all all all reject",
        ] {
            assert_eq!(check_rule(rule).unwrap(), rule);
        }
        for (rule, cause) in [
            ("local all all reject", "expected host"),
            ("host all all all trust", "method"),
            ("host all all all md5\nhost all all all trust", "method"),
            ("host all \"a\nb\" all md5", "not a name"),
            ("host all, all all md5 trust", "not a name"),
            ("host all @/etc/passwd all md5", "not a name"),
            ("host all \"/(\" all md5", "not a name"),
            ("host all a#b all md5", "not a name"),
            ("host all all 10.0.0.1 md5", "network"),
            ("host all all 10.0.0.0/33 md5", "network"),
            ("host all all all cert", "needs hostssl"),
            ("hostssl all all all md5 map=x", "option"),
            ("host all all all md5 \\", "option"),
        ] {
            assert!(check_rule(rule).unwrap_err().contains(cause), "{rule}");
        }
    }

    #[test]
    fn the_block_moves_to_the_top_and_nothing_else_changes() {
        let own = "# mine\r\nlocal all all peer";
        let line = |text: &str| Blocks { first: vec![text.into()], last: vec![] };
        let first = with_blocks(own, &line("old")).unwrap().to_string();
        assert_eq!(with_blocks(&first, &line("old")).unwrap(), first);
        let second = with_blocks(format!("above\n{first}"), &line("new")).unwrap().to_string();
        assert_eq!(second.split_once('\n').unwrap().1, format!("new\n{END}\nabove\n{own}"));
        assert!(with_blocks(b"# caf\xe9\n", &line("")).unwrap().ends_with(b"\n# caf\xe9\n"));
        for marker in [BEGIN, END] {
            assert!(
                with_blocks(first.replace(marker, "#"), &line("")).unwrap_err().contains(marker)
            );
        }
    }

    #[test]
    fn a_keyword_in_capitals_is_noticed_unless_it_is_quoted() {
        assert_eq!(miscased_keywords("host shop,ALL web SameNet reject"), ["ALL", "SameNet"]);
        assert!(miscased_keywords("host \"ALL\" Replication all reject").is_empty());
    }
}
