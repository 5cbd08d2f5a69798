//! Reads the owner's rules in `pg_hba.conf`, to see whom an installation would admit.

use std::collections::BTreeSet;
use std::net::IpAddr;

use quorate_model::pooler_access::BY_PASSWORD;

use crate::hba::{fields, split};

pub struct Rule {
    /// As in the file, without its comment.
    pub text: String,
    kind: String,
    databases: Vec<String>,
    users: Vec<String>,
    /// Empty for `local`.
    address: String,
    method: String,
    needs_certificate: bool,
}

impl Rule {
    fn parse(text: &str) -> Option<Self> {
        // A space may follow a comma.
        let mut fields = fields(&text.replace(", ", ",")).into_iter().peekable();
        let (kind, databases, users) = (fields.next()?, fields.next()?, fields.next()?);
        let address = if kind == "local" { String::new() } else { fields.next()? };
        fields.next_if(|mask| mask.parse::<IpAddr>().is_ok());
        Some(Self {
            text: crate::hba::fields(text).join(" "),
            kind,
            databases: split(&databases, &[',']),
            users: split(&users, &[',']),
            address,
            method: fields.next()?,
            needs_certificate: fields.any(|option| option.starts_with("clientcert=")),
        })
    }

    fn admits_by_password(&self) -> bool {
        BY_PASSWORD.contains(&self.method.as_str()) && !self.needs_certificate
    }

    /// Whether it matches other clients once the server offers TLS.
    pub fn depends_on_tls(&self) -> bool {
        self.kind == "hostssl" || self.kind == "hostnossl" && self.method == "reject"
    }

    pub fn admits_other_hosts(&self) -> bool {
        let host = self.address.split('/').next().unwrap_or_default();
        let is_local = ["", "localhost", "samehost"].contains(&host)
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        !is_local && self.method != "reject"
    }

    pub fn is_trust(&self) -> bool {
        self.method == "trust" && !self.needs_certificate
    }

    /// Whether it admits clients of this database over TCP whom PgBouncer cannot.
    pub fn is_beyond_pooler(&self, database: &str) -> bool {
        self.kind != "local"
            && self.may_cover(database)
            && self.method != "reject"
            && !self.admits_by_password()
    }

    fn covers(&self, database: &str) -> bool {
        self.databases.iter().any(|own| own == "all" || own.trim_matches('"') == database)
    }

    fn may_cover(&self, database: &str) -> bool {
        let is_open = |own: &String| own.contains(['@', '/']) || own.starts_with("same");
        self.covers(database) || self.databases.iter().any(is_open)
    }
}

/// The rules in a text, and whether it has nothing else, such as an `include`.
pub fn parse(text: &str) -> (Vec<Rule>, bool) {
    let text = text.replace("\r\n", "\n").replace("\\\n", "");
    let lines = text.lines().map(|line| split(line, &['#']).swap_remove(0));
    let all = Vec::from_iter(lines.filter(|it| !it.trim().is_empty()).map(|it| Rule::parse(&it)));
    let is_complete = all.iter().all(Option::is_some);
    (all.into_iter().flatten().collect(), is_complete)
}

/// The users for whom the servers admit a pooler, as fields of `pg_hba.conf`.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PooledUsers {
    /// Those whom the rules reject from everywhere, before they admit anyone from another host.
    pub(super) rejected: BTreeSet<String>,
    /// Those whom some rule admits by password.
    pub(super) admitted: BTreeSet<String>,
}

pub(super) fn pooled_users(
    (rules, is_complete): &(Vec<Rule>, bool),
    database: &str,
) -> PooledUsers {
    let (mut users, mut has_admitted_others) = (PooledUsers::default(), false);
    for rule in rules.iter().filter(|rule| rule.may_cover(database)) {
        let is_everywhere = rule.kind == "host" && ["all", "0.0.0.0/0"].contains(&&*rule.address);
        if rule.admits_by_password() {
            users.admitted.extend(rule.users.iter().cloned());
            has_admitted_others |= rule.admits_other_hosts();
        } else if *is_complete
            && !has_admitted_others
            && rule.users.iter().all(|user| user != "all")
            && rule.method == "reject"
            && is_everywhere
            && rule.covers(database)
        {
            users.rejected.extend(rule.users.iter().cloned());
        }
    }
    if !is_complete || users.admitted.contains("all") {
        users.admitted = ["all".into()].into();
    }
    users
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::wording::joined;

    #[test]
    fn the_servers_admit_the_pooler_only_for_users_who_have_a_rule() {
        for (text, expected) in [
            ("local all postgres peer\r\nhostssl shop a, +b 10.1.0.0 255.255.0.0 md5 # c", "|+b,a"),
            ("hostssl shop a all cert\nhost blog b all md5\nhost all all all reject", "|"),
            (
                "host all x all reject\nhost all all ::1/128 \\\n trust\nhost all y all reject",
                "x,y|all",
            ),
            ("host all x 10.0.0.0/8 reject\nhost @list \"a #\" all md5", "|\"a #\""),
            ("host all x 10.0.0.0/8 md5\nhost all x all reject", "|x"),
            ("include more.conf\nhost all x all reject", "|all"),
        ] {
            let PooledUsers { rejected, admitted } = pooled_users(&parse(text), "shop");
            assert_eq!(
                format!("{}|{}", joined(rejected, ","), joined(admitted, ",")),
                expected,
                "{text}"
            );
        }
    }
}
