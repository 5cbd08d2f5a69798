//! Compares who may log in to two servers. Replication carries neither `pg_hba.conf` nor Redis's users, so a
//! client that only the primary admits is locked out by a role change.

use std::net::IpAddr;

use quorate_model::drift::{HbaRule, Settings};

/// The section of a process's settings that has a digest of each Redis user.
pub const REDIS_USERS: &str = "redis_users";
/// The same by what each may do, whichever way its rules are written.
pub const REDIS_RIGHTS: &str = "redis_rights";
/// A client that can use one of these methods can use the others.
const PASSWORD_METHODS: [&str; 3] = ["scram-sha-256", "md5", "password"];

/// One kind of connection that a rule is about.
#[derive(Clone, Copy)]
struct Client<'a> {
    kind: &'a str,
    database: &'a str,
    user: &'a str,
    address: &'a str,
}

/// A network's bits, aligned to the left, with its prefix length and whether it is IPv4.
fn network(text: &str) -> Option<(u128, u32, bool)> {
    let (address, bits) = text.split_once('/')?;
    Some(match address.parse().ok()? {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96, bits.parse().ok()?, true),
        IpAddr::V6(address) => (address.to_bits(), bits.parse().ok()?, false),
    })
}

/// Groups, patterns and host names are not resolved, so they cover only themselves.
fn covers(rule: &HbaRule, client: Client<'_>) -> bool {
    let lists = |names: &[String], name| names.iter().any(|own| own == name || own == "all");
    let contains =
        network(&rule.address).zip(network(client.address)).is_some_and(|(own, theirs)| {
            own.2 == theirs.2 && own.1 <= theirs.1 && (own.0 ^ theirs.0).leading_zeros() >= own.1
        });
    (rule.kind == client.kind || rule.kind == "host")
        && lists(&rule.databases, client.database)
        && lists(&rule.users, client.user)
        && (contains || rule.address == client.address || rule.address == "all")
}

/// The rule that admits a client. As in PostgreSQL, the first that matches decides.
fn admitting<'a>(rules: &'a [HbaRule], client: Client<'_>) -> Option<&'a HbaRule> {
    rules.iter().find(|rule| covers(rule, client)).filter(|rule| rule.method != "reject")
}

/// Whether a rule for a single host is one between the servers. Those differ by design, because no server
/// needs one for itself.
fn is_between_servers(rules: &[HbaRule], client: Client<'_>) -> bool {
    let is_host =
        network(client.address).is_none_or(|(_, bits, is_v4)| bits == if is_v4 { 32 } else { 128 });
    let replicates = |rule: &&HbaRule| {
        rule.address == client.address && rule.databases.iter().any(|name| name == "replication")
    };
    is_host
        && client.address != "all"
        && rules.iter().filter(replicates).any(|rule| {
            ["all", "postgres", crate::hba::ROUTE_USER].contains(&client.user)
                || rule.users.iter().any(|user| user == client.user)
        })
}

fn rules_lacking(first: &[HbaRule], second: &[HbaRule]) -> Vec<String> {
    let mut lacking = vec![];
    // A narrower rule of `second` may turn away some of the clients of a wide one.
    for HbaRule { kind, databases, users, address, .. } in first.iter().chain(second) {
        let databases = databases.iter().filter(|database| *database != "replication");
        for (database, user) in
            databases.flat_map(|database| users.iter().map(move |user| (database, user)))
        {
            let client = Client { kind, database, user, address };
            let Some(HbaRule { method: wanted, map, .. }) = admitting(first, client) else {
                continue;
            };
            let own = admitting(second, client).filter(|HbaRule { method: own, .. }| {
                own == wanted
                    || own == "trust"
                    || [own, wanted].iter().all(|one| PASSWORD_METHODS.contains(&one.as_str()))
            });
            let unmapped =
                |own: &Vec<String>| map.iter().flatten().find(|entry| !own.contains(entry));
            let rule = match own.map(|own| own.map.as_ref().and_then(unmapped)) {
                _ if [first, second].iter().any(|rules| is_between_servers(rules, client)) => {
                    continue;
                }
                Some(None) => continue,
                Some(Some(entry)) => format!("the pg_ident.conf mapping \"{entry}\""),
                None => {
                    format!("the pg_hba.conf rule \"{kind} {database} {user} {address} {wanted}\"")
                }
            };
            if !lacking.contains(&rule) {
                lacking.push(rule);
            }
        }
    }
    lacking
}

/// What `second` lacks to admit every client of `first`. Nothing is said about what either has not read.
pub fn lacking(first: &Settings, second: &Settings) -> Vec<String> {
    let mut found = match (&first.hba, &second.hba) {
        (Some(first), Some(second)) if first != second => rules_lacking(first, second),
        _ => vec![],
    };
    let both = |name| first.sections.get(name).zip(second.sections.get(name));
    if let Some((first, second)) = both(REDIS_RIGHTS) {
        found.extend(first.iter().filter_map(|(user, digest)| {
            match second.get(user) {
                None => Some(format!("the Redis user {user}")),
                Some(other) => (other != digest)
                    .then(|| format!("the passwords or permissions of the Redis user {user}")),
            }
        }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> Vec<HbaRule> {
        let rule = |line: &str| {
            let [kind, databases, users, address, method] =
                Vec::from_iter(line.split_whitespace())[..]
            else {
                panic!()
            };
            let list = |names: &str| names.split(',').map(Into::into).collect();
            HbaRule {
                kind: kind.into(),
                databases: list(databases),
                users: list(users),
                address: address.into(),
                method: method.into(),
                map: None,
            }
        };
        text.split(';').map(rule).collect()
    }

    #[test]
    fn a_missing_mapping_is_named_unless_the_mappings_are_unknown() {
        let with = |map: Option<&[&str]>| {
            let mut rules = rules("hostssl shop web all cert");
            rules[0].map = map.map(|entries| entries.iter().map(ToString::to_string).collect());
            rules
        };
        let lacking = |second| rules_lacking(&with(Some(&["shop.example web"])), &with(second));
        assert_eq!(lacking(Some(&[])), ["the pg_ident.conf mapping \"shop.example web\""]);
        assert!(lacking(Some(&["a b", "shop.example web"])).is_empty() && lacking(None).is_empty());
    }

    #[test]
    fn a_client_is_named_unless_some_rule_of_the_other_server_admits_it() {
        const APP: &str = "hostssl shop web 10.1.2.0/24 scram-sha-256";
        const PEER: &str =
            "host replication repl 10.0.0.2/32 md5; host all repl,all 10.0.0.2/32 md5";
        for (first, second, expected) in [
            (APP, "host all all 10.0.0.0/8 md5", 0),
            (APP, "host shop,other web all trust", 0),
            (APP, "host all all 10.1.2.0/25 md5", 1),
            (APP, "host all all 10.1.3.0/24 md5; host all all ::/0 md5", 1),
            (APP, "hostnossl all all 0.0.0.0/0 md5", 1),
            (APP, "host all all 0.0.0.0/0 cert", 1),
            (APP, "host all web 0.0.0.0/0 reject; host all all 0.0.0.0/0 md5", 1),
            ("host all all all reject; host a b all md5", APP, 0),
            ("host a,b c,d app.example.com md5", "host a all app.example.com md5", 2),
            ("host all all 10.0.0.0/8 md5", "host a b 10.1.0.0/16 reject; host all all all md5", 1),
            (PEER, APP, 0),
            (&format!("{PEER}; host shop web 10.0.0.2/32 md5"), APP, 1),
        ] {
            assert_eq!(
                rules_lacking(&rules(first), &rules(second)).len(),
                expected,
                "{first} / {second}"
            );
        }
    }
}
