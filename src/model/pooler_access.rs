//! A server's access rules, translated for PgBouncer.
//!
//! PgBouncer logs in to the server with the client's password, so it can admit only by password. A rule with
//! another method rejects. So does a client that no rule names.

use std::fmt::{self, Write as _};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::link::sql::identifier;
use crate::message::Message;
use crate::text::visible;
use crate::wording::joined;

/// The methods that admit whoever has the role's password.
pub const BY_PASSWORD: [&str; 4] = ["scram-sha-256", "md5", "password", "trust"];

/// How a pooler differs from `pg_hba.conf`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gap {
    /// It does not apply the rules.
    Unenforced {
        /// The clients that it has had, and that the rules would refuse; `None` if the agent lacks the rules.
        refused: Option<Vec<Client>>,
    },
    /// It keeps earlier rules, for this reason.
    Stale(Message),
}

/// A client of a pooler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Client {
    pub user: String,
    pub database: String,
    /// `None` at the Unix socket.
    pub address: Option<IpAddr>,
    pub has_tls: bool,
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} ", visible(&self.user), visible(&self.database))?;
        match self.address {
            None => write!(f, "at the Unix socket"),
            Some(address) if self.has_tls => write!(f, "from {address}"),
            Some(address) => write!(f, "from {address} without TLS"),
        }
    }
}

/// A row of `pg_hba_file_rules`, as it applies to one database.
#[derive(Clone, Debug, Deserialize)]
pub struct ServerRule {
    pub(crate) database: String,
    pub(crate) kind: String,
    /// With the members of groups; `None` for all.
    pub(crate) users: Option<Vec<String>>,
    pub(crate) address: Option<String>,
    pub(crate) netmask: Option<IpAddr>,
    pub(crate) method: String,
    pub(crate) needs_certificate: bool,
}

impl ServerRule {
    /// The name that has to be resolved for it.
    pub fn host_name(&self) -> Option<&str> {
        let address = self.address.as_deref().filter(|_| self.netmask.is_none())?;
        (!["all", "samehost", "samenet"].contains(&address) && !address.starts_with('.'))
            .then_some(address)
    }
}

/// What the addresses in a rule mean on the pooler's host.
#[derive(Default)]
pub struct Surroundings {
    /// Each address of this host, with its network's prefix.
    pub interfaces: Vec<IpNet>,
    pub names: std::collections::BTreeMap<String, Vec<IpAddr>>,
}

fn everywhere() -> Vec<IpNet> {
    vec![ipnet::Ipv4Net::default().into(), ipnet::Ipv6Net::default().into()]
}

impl Surroundings {
    fn own_addresses(&self) -> Vec<IpNet> {
        self.interfaces.iter().map(|own| own.addr().into()).collect()
    }

    /// `None` if they are unknown.
    fn networks_of(&self, rule: &ServerRule) -> Option<Vec<IpNet>> {
        match (rule.address.as_deref()?, rule.netmask) {
            (address, Some(mask)) => {
                Some(vec![IpNet::with_netmask(address.parse().ok()?, mask).ok()?.trunc()])
            }
            ("all", _) => Some(everywhere()),
            ("samehost", _) => Some(self.own_addresses()),
            ("samenet", _) => Some(self.interfaces.iter().map(IpNet::trunc).collect()),
            (name, _) => Some(self.names.get(name)?.iter().map(|one| IpNet::from(*one)).collect()),
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Local,
    Host,
    Tls,
    Plain,
}

struct Rule {
    kind: Kind,
    /// `None` for all.
    database: Option<String>,
    users: Option<Vec<String>>,
    networks: Vec<IpNet>,
    method: &'static str,
}

/// The rules of an `auth_hba_file`.
pub struct Rules(Vec<Rule>);

fn translated(rule: &ServerRule, name: &str, here: &Surroundings) -> Option<Rule> {
    let kind = match rule.kind.as_str() {
        "local" => Kind::Local,
        "host" | "hostnogssenc" => Kind::Host,
        "hostssl" => Kind::Tls,
        "hostnossl" => Kind::Plain,
        _ => return None,
    };
    let admits = BY_PASSWORD.contains(&rule.method.as_str()) && !rule.needs_certificate;
    let is_writable = |name: &String| !name.contains(char::is_control);
    // What cannot be written down is left out of a rule that admits, and widens one that rejects.
    let (method, users, unknown) = if admits {
        let users = rule.users.as_ref().map(|all| all.iter().filter(|it| is_writable(it)).cloned());
        let method = if rule.method == "scram-sha-256" { "scram-sha-256" } else { "md5" };
        (method, users.map(Vec::from_iter), vec![])
    } else {
        ("reject", rule.users.clone().filter(|all| all.iter().all(is_writable)), everywhere())
    };
    let networks = here.networks_of(rule).unwrap_or(unknown);
    Some(Rule { kind, database: Some(name.into()), users, networks, method })
}

impl Rules {
    /// `databases` has each one's name in the pooler and on the server. `agents` are the users that only this host's
    /// agent logs in as, and `internal` those that no client does. The pooler's other databases ask for a password.
    pub fn new(
        server: &[ServerRule],
        databases: &[(&str, &str)],
        (agents, internal): (&[&str], &[&str]),
        here: &Surroundings,
    ) -> Self {
        let rule = |kind, database: Option<&str>, users: &[&str], networks, method| Rule {
            kind,
            database: database.map(Into::into),
            users: (!users.is_empty()).then(|| users.iter().map(|user| (*user).into()).collect()),
            networks,
            method,
        };
        let mut all = vec![
            rule(Kind::Host, None, agents, here.own_addresses(), "md5"),
            rule(Kind::Host, None, internal, everywhere(), "reject"),
        ];
        let rest = |database, method| {
            [Kind::Local, Kind::Host].map(|kind| rule(kind, database, &[], everywhere(), method))
        };
        for (name, on_server) in databases {
            let own = server.iter().filter(|rule| rule.database == *on_server);
            all.extend(own.filter_map(|rule| translated(rule, name, here)));
            all.extend(rest(Some(name), "reject"));
        }
        all.extend(rest(None, "md5"));
        all.retain(|rule| rule.users.as_ref().is_none_or(|users| !users.is_empty()));
        Self(all)
    }

    pub fn admit(&self, client: &Client) -> bool {
        let applies = |rule: &&Rule| {
            let is_there = match (rule.kind, client.address) {
                (Kind::Local, address) => address.is_none(),
                (_, None) => false,
                (kind, Some(address)) => {
                    kind != if client.has_tls { Kind::Plain } else { Kind::Tls }
                        && rule.networks.iter().any(|network| network.contains(&address))
                }
            };
            is_there
                && rule.database.as_ref().is_none_or(|own| *own == client.database)
                && rule.users.as_ref().is_none_or(|users| users.contains(&client.user))
        };
        self.0.iter().find(applies).is_some_and(|rule| rule.method != "reject")
    }

    pub fn text(&self) -> String {
        let mut text = String::from("# Written by quorate from the primary's pg_hba.conf.\n");
        for Rule { kind, database, users, networks, method } in &self.0 {
            let database = database.as_deref().map_or("all".into(), identifier);
            let users = users.as_ref().map(|all| joined(all.iter().map(|it| identifier(it)), ","));
            let users = users.as_deref().unwrap_or("all");
            let kind = match kind {
                Kind::Local => {
                    let _ = writeln!(text, "local {database} {users} {method}");
                    continue;
                }
                Kind::Host => "host",
                Kind::Tls => "hostssl",
                Kind::Plain => "hostnossl",
            };
            for network in networks {
                let _ = writeln!(text, "{kind} {database} {users} {network} {method}");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(lines: &[&str]) -> Rules {
        let rule = |line: &&str| {
            let [kind, user, address, method] = Vec::from_iter(line.split(' '))[..] else {
                panic!()
            };
            let network = address.parse::<IpNet>().ok();
            ServerRule {
                database: "shop".into(),
                kind: kind.into(),
                users: (user != "all").then(|| vec![user.into()]),
                address: Some(network.map_or(address.into(), |own| own.addr().to_string())),
                netmask: network.map(|own| own.netmask()),
                method: method.trim_end_matches("+cert").into(),
                needs_certificate: method.ends_with("+cert"),
            }
        };
        let here = Surroundings {
            interfaces: vec!["10.0.0.1/24".parse().unwrap()],
            names: [("app1".into(), vec!["10.1.0.7".parse().unwrap()])].into(),
        };
        let server = Vec::from_iter(lines.iter().map(rule));
        Rules::new(&server, &[("alias", "shop")], (&["route"], &["route"]), &here)
    }

    #[test]
    fn the_pooler_admits_nobody_whom_the_server_refuses() {
        let wide = "host all all md5";
        for (lines, user, address, has_tls, expected) in [
            (&["host web 10.9.9.5/24 md5"][..], "web", "10.9.9.1", false, true),
            (&["host web 10.9.9.0/24 md5"], "web", "10.0.0.9", false, false),
            (&["host web 10.9.9.0/24 md5"], "app", "10.9.9.1", false, false),
            (&["hostssl web all scram-sha-256"], "web", "fd00::1", true, true),
            (&["hostssl web all scram-sha-256"], "web", "10.0.0.9", false, false),
            (&["hostnossl all all reject", wide], "web", "10.0.0.9", true, true),
            (&["hostssl web all cert", wide], "web", "10.0.0.9", true, false),
            (&["hostssl web all md5+cert", wide], "web", "10.0.0.9", true, false),
            (&["host web all ldap", wide], "web", "10.0.0.9", false, false),
            (&["hostgssenc all all reject", wide], "web", "10.0.0.9", false, true),
            (&["host web samenet trust"], "web", "10.0.0.9", false, true),
            (&["host web samehost md5"], "web", "10.0.0.9", false, false),
            (&["host web app1 md5"], "web", "10.1.0.7", false, true),
            (&["host web .example.com md5"], "web", "10.1.0.7", false, false),
            (&["host web .example.com reject", wide], "web", "10.1.0.7", false, false),
            (&["host a\nb all reject", wide], "a\nb", "10.1.0.7", false, false),
            (&[], "route", "10.0.0.1", false, true),
            (&[wide], "route", "10.0.0.9", false, false),
        ] {
            let address = address.parse().ok();
            let client = Client { user: user.into(), database: "alias".into(), address, has_tls };
            assert_eq!(rules(lines).admit(&client), expected, "{client} under {lines:?}");
        }
    }

    #[test]
    fn a_name_is_quoted_and_trust_still_needs_a_password() {
        let text = rules(&["host a\"b 10.9.9.5/24 trust", "host x\nhost all md5"]).text();
        let own = Vec::from_iter(text.lines().filter(|line| line.contains("alias")));
        assert_eq!(
            own[..2],
            ["host \"alias\" \"a\"\"b\" 10.9.9.0/24 md5", "local \"alias\" all reject"]
        );
    }
}
