//! What the declared routes need on a host.

use std::path::{Path, PathBuf};

use color_eyre::Result;
use secrecy::ExposeSecret as _;

use super::node::Node;
use super::plan::{self, Access, Plan, systemctl};
use super::roles;
use crate::agent::routing::virtual_ip;
use crate::config::hba::looked_up_databases;
use crate::model::link::sql::identifier;
use crate::model::route::{Backend, Login, Method, Pooler, VirtualIp};
use crate::model::topology::Role;
use crate::model::words::joined;

pub(super) const PGBOUNCER_INI: &str = "/etc/pgbouncer/pgbouncer.ini";
const OPEN: &str = "listen_addr = *";
/// The only directories that root creates for a route. A revision may have named the path, and owning
/// another one, such as a unit's drop-in directory, could make the agent's user root.
const AGENT_DIRECTORIES: [&str; 2] = ["/etc/pgbouncer/quorate", "/var/lib/quorate-haproxy"];
/// The `secure_path` of sudo on Debian.
const SYSTEM_PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The path of a program, whose absence is an obstacle.
pub(super) fn require(program: &str, package: &str, plan: &mut Plan) -> PathBuf {
    let found = SYSTEM_PATH
        .iter()
        .map(|directory| Path::new(directory).join(program))
        .find(|path| path.exists());
    let why = format!("cluster.yaml needs {program} on this host. Hint: apt install {package}");
    if found.is_none() && !plan.obstacles.contains(&why) {
        plan.obstacles.push(why);
    }
    found.unwrap_or_default()
}

pub(super) fn plan(node: &Node, plan: &mut Plan) -> Result<()> {
    let me = &node.config.node;
    let can_be_primary = me.role != Role::Witness && !me.non_voting;
    let own = node.declared.routes.iter().filter(|route| {
        route.nodes.contains(&me.node_id) || route.nodes.is_empty() && can_be_primary
    });
    for route in own {
        let lookup =
            (!looked_up_databases(route).is_empty()).then(|| roles::pooler_login(&route.client));
        let logins = lookup.iter().chain([&route.client]);
        let mut secrets = Vec::from_iter(logins.filter_map(|login| login.password_file.as_ref()));
        match &route.method {
            Method::Pgbouncer(pooler) => {
                pgbouncer(node, pooler, (&route.client, lookup.as_ref()), plan)?
            }
            Method::VirtualIp(ip) => sudoers(node, ip, plan)?,
            Method::Haproxy(backend) => haproxy(node, backend, plan)?,
            Method::Dns(name) => {
                require("nsupdate", "bind9-dnsutils", plan);
                secrets.push(&name.key_file);
            }
            Method::Command(command) => {
                let checked = node.user.act(|| crate::os::program::check(&command[0]))?;
                plan.remaining
                    .extend(checked.err().map(|why| format!("route {}: {why}", route.name)));
            }
        }
        for file in secrets.into_iter().filter(|file| !node.source_of(file).exists()) {
            plan.obstacles.push(format!(
                "route {} needs {}. Hint: create it, readable only by {}",
                route.name,
                file.display(),
                node.user.name
            ));
        }
    }
    Ok(())
}

pub(super) fn can_write(node: &Node, path: &Path) -> Result<bool> {
    Ok(node.user.act(|| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok())?)
}

/// Creates an empty file that the agent can replace.
fn agents_file(node: &Node, file: &Path, plan: &mut Plan) -> Result<()> {
    let directory = file.parent().unwrap_or(file);
    let user = &node.user.name;
    let is_created = !directory.exists() && AGENT_DIRECTORIES.iter().any(|own| directory == *own);
    if !is_created && !can_write(node, directory)? {
        plan.obstacles.push(format!(
            "{user} has to write {}. Hint: install -d -o {user} {}",
            file.display(),
            directory.display()
        ));
    } else if !file.exists() {
        plan.directory(directory, Access::of(&node.user, 0o755));
        plan.write(
            &format!("create {} and its directory for the user {user}", file.display()),
            file,
            "",
            Access::of(&node.user, 0o644),
        )?;
    }
    Ok(())
}

fn haproxy(node: &Node, backend: &Backend, plan: &mut Plan) -> Result<()> {
    backend.state_file.iter().try_for_each(|file| agents_file(node, file, plan))?;
    if !can_write(node, &backend.socket)? {
        let servers = node.declared.data_nodes().map(|one| {
            format!("    server {} {} disabled", one.node_id, one.address_for(node.declared.engine))
        });
        plan.remaining.push(format!(
            "give haproxy.cfg these lines, and reload HAProxy:\nglobal\n    stats socket {} user {} mode 660 level admin\nlisten {}\n{}",
            backend.socket.display(),
            node.user.name,
            backend.name,
            joined(servers, "\n")
        ));
    }
    Ok(())
}

/// sudo skips a file with a dot in its name, which includes the copies and temporary files.
pub(super) fn sudoers_file(ip: &VirtualIp) -> String {
    format!("/etc/sudoers.d/quorate-vip-{}", joined(ip.address.octets(), "_"))
}

fn sudoers(node: &Node, ip: &VirtualIp, plan: &mut Plan) -> Result<()> {
    let user = &node.user.name;
    let address = ip.address;
    let is_listed =
        |line: &str| line.split(':').next().is_some_and(|name| name.trim() == ip.interface);
    if !crate::os::read_text("/proc/net/dev")?.lines().any(is_listed) {
        plan.obstacles.push(format!("this host has no interface {} for {address}", ip.interface));
    }
    let commands = virtual_ip::commands(ip).into_iter().map(|(program, arguments)| {
        let path =
            require(program, if program == "ip" { "iproute2" } else { "iputils-arping" }, plan);
        format!("    {} {arguments}", path.display())
    });
    let commands = joined(commands, ", \\\n");
    if !ip.uses_sudo() {
        plan.remaining.push(format!("unless {user} has the privilege for {address} in another way, add this to its virtual_ip:\nrun_with: [sudo, -n]"));
        return Ok(());
    }
    require("sudo", "sudo", plan);
    let file = sudoers_file(ip);
    let alias = format!("QUORATE_VIP_{}", joined(address.octets(), "_"));
    let rules = format!(
        "# Written by quorate install. The agent runs these every second, so they are not logged.\n\
         Cmnd_Alias {alias} = \\\n{commands}\nDefaults!{alias} !syslog, !pam_session\n{user} ALL=(root) NOPASSWD: {alias}\n"
    );
    let text = format!(
        "let {user} add, announce and remove only {address} on {}, in {file}",
        ip.interface
    );
    plan.write(&text, file.as_ref(), &rules, Access((0, 0), 0o440)).map(drop)
}

/// The lines of a `pgbouncer.ini`.
struct Ini(Vec<String>);

impl Ini {
    /// The lines of a section that are neither blank nor comments, from its heading on.
    fn section(&self, name: &str) -> impl Iterator<Item = (usize, &str)> {
        let mut is_inside = false;
        self.0.iter().map(|line| line.trim()).enumerate().filter(move |(_, line)| {
            if let Some(heading) = line.strip_prefix('[') {
                is_inside = heading.split(']').next() == Some(name);
            }
            is_inside && !line.is_empty() && !line.starts_with([';', '#'])
        })
    }

    fn value(&self, key: &str) -> Option<&str> {
        let entries = self.section("pgbouncer").filter_map(|(_, line)| line.split_once('='));
        entries.filter(|(name, _)| name.trim() == key).last().map(|(_, value)| value.trim())
    }

    /// Adds a line where it overrides the others. A second heading would reset the section.
    fn add(&mut self, section: &str, line: &str) {
        match self.section(section).last() {
            Some((last, _)) => self.0.insert(last + 1, line.into()),
            None => self.0.extend([format!("[{section}]"), line.into()]),
        }
    }

    /// The lines that a route needs and this file lacks, with their sections.
    fn lacking(&self, file: &Path, admin: &str) -> Vec<(&'static str, String)> {
        let include = format!("%include {}", file.display());
        let admins = self.value("admin_users").unwrap_or_default().split(',').map(str::trim);
        let admins = Vec::from_iter(admins.filter(|name| !name.is_empty()));
        let lines = [
            (
                self.section("databases").all(|(_, line)| line != include),
                "databases",
                include.clone(),
            ),
            (
                !admins.contains(&admin),
                "pgbouncer",
                format!("admin_users = {}", joined(admins.iter().chain([&admin]), ", ")),
            ),
            (
                self.value("server_login_retry").is_none(),
                "pgbouncer",
                "server_login_retry = 0.05".into(),
            ),
        ];
        lines
            .into_iter()
            .filter_map(|(is_missing, section, line)| is_missing.then_some((section, line)))
            .collect()
    }

    /// The owner's entries in `[databases]`. `file` has those of the route.
    fn own_databases(&self, file: &Path) -> impl Iterator<Item = &str> {
        let include = format!("%include {}", file.display());
        let lines = self.section("databases").map(|(_, line)| line);
        lines.filter(move |line| !line.starts_with('[') && *line != include)
    }

    fn is_local(&self) -> bool {
        self.value("listen_addr").is_none_or(|own| own == "localhost")
    }

    /// The lines that open PgBouncer to the databases' users; `None` if its owner admits users in another way.
    ///
    /// `users` is its `auth_file`, if that was read. With users or databases of the owner's, it keeps its addresses.
    fn lacking_for_lookups(
        &self,
        file: &Path,
        users: Option<&str>,
    ) -> Option<Vec<(&'static str, String)>> {
        let query = self.value("auth_query");
        let asks_passwords =
            matches!(self.value("auth_type"), None | Some("md5" | "scram-sha-256"));
        // The query applies to every database. An included file may name an auth_user too.
        let looks_up = self.value("auth_user").is_some()
            || self
                .own_databases(file)
                .any(|line| line.contains("auth_user") || line.starts_with('%'));
        let is_free = query.map_or(!looks_up, |own| own == roles::LOOKUP);
        let is_owners = |line: &str| line.starts_with('"') && !line.starts_with("\"quorate_");
        let is_unused = self.own_databases(file).next().is_none()
            && users.is_some_and(|text| !text.lines().map(str::trim).any(is_owners));
        // Only the first time, so that the owner can take it back.
        let opens = query.is_none() && self.is_local() && is_unused;
        let lines = [
            query.is_none().then(|| format!("auth_query = {}", roles::LOOKUP)),
            opens.then(|| OPEN.into()),
        ];
        (asks_passwords && is_free)
            .then(|| lines.into_iter().flatten().map(|line| ("pgbouncer", line)).collect())
    }
}

/// `lookup` is the login with which it looks up passwords, if the route has one.
fn pgbouncer(
    node: &Node,
    pooler: &Pooler,
    (client, lookup): (&Login, Option<&Login>),
    plan: &mut Plan,
) -> Result<()> {
    require("pgbouncer", "pgbouncer", plan);
    agents_file(node, &pooler.file, plan)?;
    let user = |login: &Login| login.user.clone().unwrap_or("postgres".into());
    let path = Path::new(PGBOUNCER_INI);
    let admin = user(&pooler.admin);
    let port = client.port.to_string();
    let shown = |lines: &[(&str, String)]| {
        joined(lines.iter().map(|(section, line)| format!("[{section}] {line}")), "\n")
    };
    let found = plan::read(path)?.map(|text| Ini(text.lines().map(Into::into).collect()));
    // An included file may have settings that a new line would override.
    let is_plain = |ini: &Ini| ini.section("pgbouncer").all(|(_, line)| !line.starts_with('%'));
    let Some(mut ini) =
        found.filter(|ini| is_plain(ini) && ini.value("listen_port").unwrap_or("6432") == port)
    else {
        let mut lines = Ini(vec![]).lacking(&pooler.file, &admin);
        lines.extend(lookup.map(|_| ("pgbouncer", format!("auth_query = {}", roles::LOOKUP))));
        let lines = shown(&lines);
        let users = joined([admin].into_iter().chain(lookup.map(user)), " and ");
        plan.remaining.push(format!(
            "give the PgBouncer at port {port} these lines, and {users} in its auth_file:\n{lines}"
        ));
        return Ok(());
    };
    // That file belongs to PgBouncer's user, and must not choose where root writes.
    let auth_file = ini.value("auth_file").map(PathBuf::from);
    let is_elsewhere = auth_file.as_ref().is_some_and(|file| file.parent() != path.parent());
    let auth_file = auth_file.filter(|file| !is_elsewhere && file.exists());
    let mut users = auth_file.as_deref().map_or(Ok(None), plan::read)?.unwrap_or_default();
    let mut lacking = ini.lacking(&pooler.file, &admin);
    let known_users = (!is_elsewhere).then_some(users.as_str());
    match lookup.map_or(Some(vec![]), |_| ini.lacking_for_lookups(&pooler.file, known_users)) {
        Some(lines) if lines.is_empty() => {}
        Some(lines) => {
            if ini.is_local() && lines.iter().all(|(_, line)| line != OPEN) {
                plan.remaining.push(format!(
                    "PgBouncer has databases or users of yours, so it stays on loopback. If other \
                     hosts may reach those too, set this in {PGBOUNCER_INI}, and restart it:\n{OPEN}"
                ));
            }
            plan.announced.push(
                "WARNING: PgBouncer will admit clients from any address that reaches it; pg_hba.conf \
                 sees them as coming from this host"
                    .into(),
            );
            lacking.extend(lines);
        }
        None => plan.remaining.push(format!(
            "{PGBOUNCER_INI} admits users in its own way; remove auth_user from the route in cluster.yaml, or set:\n\
             auth_query = {}",
            roles::LOOKUP
        )),
    }
    let restarts = lacking.iter().any(|(_, line)| line == OPEN);
    if !lacking.is_empty() {
        lacking.iter().for_each(|(section, line)| ini.add(section, line));
        let text = format!("add to {PGBOUNCER_INI}, and reload PgBouncer:\n{}", shown(&lacking));
        plan.write(&text, path, &(ini.0.join("\n") + "\n"), Access::PUBLIC)?;
    }
    if ini.value("pool_mode").is_none_or(|mode| mode == "session")
        && pooler.databases.values().any(|line| !line.contains("pool_mode"))
    {
        plan.remaining.push(format!("a connected client blocks a switchover unless {PGBOUNCER_INI} has:\npool_mode = transaction"));
    }
    match &auth_file {
        None => {
            plan.remaining.push(format!("add {admin} and its password to PgBouncer's auth_file"))
        }
        Some(file) => {
            for login in [client, &pooler.admin].into_iter().chain(lookup) {
                let password = route_password(node, login);
                let name = identifier(&user(login));
                if let Some(password) =
                    password.filter(|_| !users.lines().any(|line| line.trim().starts_with(&name)))
                {
                    users = format!("{name} {}\n{users}", identifier(&password));
                }
            }
            let names = joined([admin].into_iter().chain(lookup.map(user)), " and ");
            plan.write(
                &format!("add {names} to {}", file.display()),
                file,
                &users,
                Access::PUBLIC,
            )?;
        }
    }
    if restarts {
        plan.systemctl(
            "restart PgBouncer, so that it listens on the network",
            &["restart", "pgbouncer"],
        );
    } else if systemctl(&["is-active", "pgbouncer"]).is_ok() {
        plan.systemctl("", &["reload", "pgbouncer"]);
    }
    Ok(())
}

/// An installed file is read as the agent's user, so that root discloses nothing to it.
fn route_password(node: &Node, login: &Login) -> Option<String> {
    let source = Login {
        password_file: Some(node.source_of(login.password_file.as_ref()?)),
        ..login.clone()
    };
    let read = || crate::wire::outbound::password(&source).ok().flatten();
    let password = if source == *login { node.user.act(read).ok()? } else { read() };
    Some(password?.expose_secret().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pgbouncer_keeps_its_admins_and_gets_each_line_once() {
        let text = "[databases]\nshop = host=old\n\n[pgbouncer]\n admin_users=dba\n;server_login_retry = 15\n[users]";
        let mut ini = Ini(text.lines().map(Into::into).collect());
        for _ in 0..2 {
            ini.lacking("/q.ini".as_ref(), "q")
                .iter()
                .for_each(|(section, line)| ini.add(section, line));
        }
        let expected = text
            .replace("old\n", "old\n%include /q.ini\n")
            .replace("dba\n", "dba\nadmin_users = dba, q\nserver_login_retry = 0.05\n");
        assert_eq!(ini.0.join("\n"), expected);
    }

    #[test]
    fn pgbouncer_is_opened_only_with_passwords_and_without_an_owners_lookup() {
        let added = |lines: &str| {
            let ini = Ini(format!("[pgbouncer]\n{lines}").lines().map(Into::into).collect());
            ini.lacking_for_lookups("/q.ini".as_ref(), Some("\"quorate_route\" \"a\""))
                .map(|lines| lines.len())
        };
        assert_eq!(added("listen_addr = localhost\nauth_type = md5"), Some(2));
        assert_eq!(added("listen_addr = 10.0.0.1"), Some(1));
        assert_eq!(
            added(&format!("listen_addr = localhost\nauth_query = {}", roles::LOOKUP)),
            Some(0)
        );
        for own in [
            "auth_type = trust",
            "auth_user = mine",
            "auth_query = SELECT 1",
            "[databases]\nlegacy = auth_user=mine",
            "[databases]\n%include /mine.ini",
        ] {
            assert_eq!(added(own), None, "{own}");
        }
    }

    #[test]
    fn pgbouncer_stays_on_loopback_with_an_owners_databases_or_users() {
        let opens = |databases: &str, users| {
            let ini = Ini(vec!["[databases]".into(), databases.into()]);
            let lines = ini.lacking_for_lookups("/q.ini".as_ref(), users).unwrap();
            lines.iter().any(|(_, line)| line == OPEN)
        };
        assert!(opens("%include /q.ini", Some("")));
        assert!(!opens("maint = user=postgres", Some("")));
        assert!(!opens("", Some("\"cron\" \"secret\"")) && !opens("", None));
    }
}
