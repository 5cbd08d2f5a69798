//! What a PgBouncer route needs on a host. Only a PgBouncer that serves nothing of its owner's is set up fully.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice as _};
use color_eyre::Result;
use quorate_model::link::sql::identifier;
use quorate_model::pooler_access::Gap;
use quorate_model::route::{AccessRules, Login, Pooler, Route};
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_pgclient::lookups::LOOKUP;
use quorate_routing::pooler_files::{self, CLIENTS_MAX, Features};
use quorate_routing::session_reset;
use rustix::process::{Resource, Rlimit};
use secrecy::ExposeSecret as _;

use super::node::Node;
use super::plan::{self, Access, Plan, systemctl};
use super::routes::{agents_file, require};

pub(super) const PGBOUNCER_INI: &str = "/etc/pgbouncer/pgbouncer.ini";
const DROP_IN: &str = "/etc/systemd/system/pgbouncer.service.d/quorate.conf";
const OPEN: &str = "listen_addr = *";
const ENFORCE: &str = "auth_type = hba";
/// The `auth_query` that 0.16.2 wrote.
const FORMER_LOOKUP: &str = "SELECT * FROM quorate_pooler.login($1)";
const FILES_MAX: u64 = CLIENTS_MAX * 2;

/// Whom a PgBouncer serves.
#[derive(Debug, PartialEq)]
enum Use {
    /// Only the route.
    Route,
    /// Also databases or users of its owner's.
    Shared,
    /// It admits users in a way that a lookup would break.
    Owners,
}

/// The lines of a `pgbouncer.ini`.
struct Ini(Vec<BString>);

impl Ini {
    /// The lines of a section that are neither blank nor comments, from its heading on.
    fn section(&self, name: &str) -> impl Iterator<Item = (usize, &str)> {
        let mut is_inside = false;
        // Only comments and passwords are likely to be in another encoding.
        let lines = self.0.iter().map(|line| line.utf8_chunks().next().map_or("", |it| it.valid()));
        lines.map(str::trim).enumerate().filter(move |(_, line)| {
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
            None => self.0.extend([format!("[{section}]").into(), line.into()]),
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

    /// `users` is its `auth_file`, if that was read.
    fn usage(&self, pooler: &Pooler, users: Option<&str>) -> Use {
        let query = self.value("auth_query");
        let own_databases = || self.own_databases(&pooler.file);
        let has_own_rules = self.value("auth_hba_file").is_some_and(|it| pooler.hba_file() != *it);
        let asks_passwords = match self.value("auth_type") {
            Some("hba") => !has_own_rules,
            kind => matches!(kind, None | Some("md5" | "scram-sha-256")),
        };
        // The query applies to every database. An included file may name an auth_user too.
        let looks_up = self.value("auth_user").is_some()
            || own_databases().any(|line| line.contains("auth_user") || line.starts_with('%'));
        let is_owners = |line: &str| line.starts_with('"') && !line.starts_with("\"quorate_");
        let is_unused = query.map_or_else(
            || users.is_some_and(|text| !text.lines().map(str::trim).any(is_owners)),
            |own| own == FORMER_LOOKUP && !self.is_local(),
        );
        if self.includes_settings(pooler) {
            Use::Route
        } else if !asks_passwords
            || query.map_or(looks_up, |own| ![LOOKUP, FORMER_LOOKUP].contains(&own))
        {
            Use::Owners
        } else if is_unused && own_databases().next().is_none() && !has_own_rules {
            Use::Route
        } else {
            Use::Shared
        }
    }

    fn includes_settings(&self, pooler: &Pooler) -> bool {
        self.section("pgbouncer").any(|(_, line)| line == settings_line(pooler))
    }

    /// The lines that make this file reset sessions as the route says. The agent's settings do that otherwise.
    fn lacking_for_reset(&self, pooler: &Pooler) -> Vec<(&'static str, String)> {
        let is_wanted = pooler.resets_sessions == Some(true);
        let lacks = |line: &String| {
            let (key, wanted) = line.split_once(" = ").unwrap_or_default();
            match self.value(key) {
                Some(own) if is_wanted => own != wanted,
                None => is_wanted && !self.includes_settings(pooler),
                Some(_) => false,
            }
        };
        let mut lines = Vec::from_iter(session_reset::lines().into_iter().filter(lacks));
        let [query, always] = session_reset::lines();
        let has_both = [query, always].iter().all(|own| self.0.iter().any(|line| line == own));
        if pooler.resets_sessions == Some(false)
            && has_both
            && self.value("server_reset_query_always") == Some("1")
        {
            lines.push("server_reset_query_always = 0".into());
        }
        lines.into_iter().map(|line| ("pgbouncer", line)).collect()
    }

    /// Includes the agent's settings first, so that the owner's lines override them. Returns the lines that have to
    /// override the owner's, because those only repeat a default or leave something out.
    fn include_settings(&mut self, pooler: &Pooler) -> Vec<String> {
        let heading = self.section("pgbouncer").next().map_or(0, |(at, _)| at + 1);
        self.0.insert(heading, settings_line(pooler).into());
        let ignored = self.value("ignore_startup_parameters");
        let lines = [
            (self.value("max_client_conn") == Some("100"))
                .then(|| format!("max_client_conn = {CLIENTS_MAX}")),
            (ignored.filter(|own| !own.contains("extra_float_digits")))
                .map(|own| format!("ignore_startup_parameters = {own}, extra_float_digits")),
        ];
        lines.into_iter().flatten().collect()
    }
}

fn settings_line(pooler: &Pooler) -> String {
    format!("%include {}", pooler.settings_file().display())
}

fn has_prepared_statements(pooler: &Pooler, program: &Path) -> bool {
    let output = std::process::Command::new(program).arg("--version").output();
    let version = output.map(|it| it.stdout).unwrap_or_default();
    session_reset::keeps_prepared_statements(pooler, &String::from_utf8_lossy(&version))
}

/// Creates the files that the agent keeps up to date, so that PgBouncer can start before that.
fn first_files(node: &Node, (route, pooler): (&Route, &Pooler), plan: &mut Plan) -> Result<()> {
    let group = Path::new(PGBOUNCER_INI).metadata()?.gid();
    let rules = pooler_files::rules((route, pooler), &[], &[], [].into())
        .map_err(color_eyre::Report::msg)?;
    let settings =
        pooler_files::settings(pooler, &Features { has_lookup: true, ..Features::default() });
    for (file, text) in [(pooler.hba_file(), rules.text()), (pooler.settings_file(), settings)] {
        if !file.exists() {
            plan.write("", &file, &text, Access((node.user.uid, node.user.gid()), 0o644))?;
        }
    }
    // PgBouncer's user may differ from the agent's, and reads the key through its group.
    let directory = pooler.file.with_file_name("");
    if group != node.user.gid() && directory == Path::new("/etc/pgbouncer/quorate") {
        plan.step("", move || {
            let flags = rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::NOFOLLOW;
            let path = directory.components().collect::<PathBuf>();
            let open =
                std::fs::File::from(rustix::fs::open(&path, flags, rustix::fs::Mode::empty())?);
            std::os::unix::fs::fchown(&open, None, Some(group))?;
            open.set_permissions(std::fs::Permissions::from_mode(0o2755))?;
            Ok(())
        });
    }
    Ok(())
}

/// Debian's unit leaves a PgBouncer that has crashed down, and systemd's default allows about a thousand clients.
fn adjust_unit(has_settings: bool, plan: &mut Plan) -> Result<()> {
    let mut text = String::from("[Service]\nRestart=on-failure\nRestartSec=1\n");
    let mut what = format!("in {DROP_IN}, restart PgBouncer after a crash");
    if has_settings {
        text += &format!("LimitNOFILE={FILES_MAX}\n");
        what += &format!(", and allow it {CLIENTS_MAX} clients");
    }
    if plan.write(&what, DROP_IN.as_ref(), text, Access::PUBLIC)? {
        plan.systemctl("", &["daemon-reload"]);
    }
    Ok(())
}

fn raise_file_limit(plan: &mut Plan) {
    let running = systemctl(&["show", "--value", "--property=MainPID", "pgbouncer"]).ok();
    if let Some(pid) = running.and_then(|pid| os::processes::pid(pid.parse().ok()?)) {
        plan.step("", move || {
            // Otherwise its next start has the limit.
            let limit = Rlimit { current: Some(FILES_MAX), maximum: Some(FILES_MAX) };
            #[cfg(target_os = "linux")]
            let _ = rustix::process::prlimit(Some(pid), Resource::Nofile, limit);
            Ok(())
        });
    }
}

/// Has PgBouncer look up passwords, and apply the server's rules. Returns the lines to add to its settings.
fn admit_clients(
    node: &Node,
    (route, pooler): (&Route, &Pooler),
    (ini, usage): (&mut Ini, Use),
    plan: &mut Plan,
) -> Result<Vec<String>> {
    let query = ini.value("auth_query").map(String::from);
    let enforces =
        ini.value("auth_type") == Some("hba") || pooler.access_rules == Some(AccessRules::Own);
    if usage == Use::Owners {
        plan.remaining.push(format!(
            "{PGBOUNCER_INI} admits users in its own way; remove auth_user from the route in cluster.yaml, or set:\n\
             auth_query = {LOOKUP}"
        ));
        return Ok(vec![]);
    }
    // The agent writes that line once it has read the primary's rules.
    let is_ready = plan::read(&pooler.settings_file())?.is_some_and(|text| text.contains(LOOKUP));
    if query.as_deref() == Some(FORMER_LOOKUP) && !is_ready {
        plan.remaining.push(
            "PgBouncer does not apply pg_hba.conf yet, because the agent has not read the primary's rules. \
             Upgrade every agent, and run this command again"
                .into(),
        );
        return Ok(vec![]);
    }
    first_files(node, (route, pooler), plan)?;
    ini.0.retain(|line| !line.ends_with_str(FORMER_LOOKUP));
    let mut lines = vec![];
    if usage == Use::Shared {
        lines.extend((query.as_deref() != Some(LOOKUP)).then(|| format!("auth_query = {LOOKUP}")));
        let rules = format!("{ENFORCE}\nauth_hba_file = {}", pooler.hba_file().display());
        if ini.is_local() && query.is_none() {
            plan.remaining.push(format!(
                "PgBouncer has databases or users of yours, so it stays on loopback. If other hosts may \
                 reach those too, set this in {PGBOUNCER_INI}, and restart it:\n{OPEN}\n{rules}"
            ));
        } else if !ini.is_local() && !enforces {
            plan.remaining.push(format!(
                "PgBouncer has databases or users of yours, and admits clients whom pg_hba.conf refuses. \
                 To apply those rules to the route's databases, set this in {PGBOUNCER_INI}, and reload it:\n{rules}"
            ));
        }
        return Ok(lines);
    }
    if !ini.includes_settings(pooler) {
        lines = ini.include_settings(pooler);
        // Only the first time, so that the owner can take it back.
        lines.extend((query.is_none() && ini.is_local()).then(|| OPEN.into()));
        raise_file_limit(plan);
        if !has_prepared_statements(pooler, &require("pgbouncer", "pgbouncer", plan)) {
            plan.announced.push(
                "WARNING: this PgBouncer is older than 1.22, so prepared statements fail through it. Set \
                 prepareThreshold=0 for JDBC, and prepare_threshold=None for psycopg"
                    .into(),
            );
        }
    }
    if !enforces {
        lines.push(ENFORCE.into());
        let gap =
            node.report.as_ref().and_then(|report| report.routes.get(&route.name)?.gap.as_ref());
        if let Some(Gap::Unenforced { refused: Some(clients) }) = gap
            && !clients.is_empty()
        {
            plan.announced.push(format!(
                "WARNING: PgBouncer will refuse these clients, because pg_hba.conf does:\n{}",
                joined(clients, "\n")
            ));
        }
    }
    Ok(lines)
}

/// `lookup` is the login with which it looks up passwords, if the route has one.
pub(super) fn plan(
    node: &Node,
    (route, pooler): (&Route, &Pooler),
    lookup: Option<&Login>,
    plan: &mut Plan,
) -> Result<()> {
    let client = &route.client;
    require("pgbouncer", "pgbouncer", plan);
    agents_file(node, &pooler.file, plan)?;
    let user = |login: &Login| login.user.clone().unwrap_or("postgres".into());
    let path = Path::new(PGBOUNCER_INI);
    let admin = user(&pooler.admin);
    let port = client.port.to_string();
    let shown = |lines: &[(&str, String)]| {
        joined(lines.iter().map(|(section, line)| format!("[{section}] {line}")), "\n")
    };
    let found = plan::read_bytes(path)?.map(|text| Ini(text.lines().map(Into::into).collect()));
    // An included file may have settings that a new line would override.
    let is_plain = |ini: &Ini| {
        ini.section("pgbouncer")
            .all(|(_, line)| !line.starts_with('%') || line == settings_line(pooler))
    };
    let Some(mut ini) =
        found.filter(|ini| is_plain(ini) && ini.value("listen_port").unwrap_or("6432") == port)
    else {
        let mut lines = Ini(vec![]).lacking(&pooler.file, &admin);
        lines.extend(lookup.map(|_| ("pgbouncer", format!("auth_query = {LOOKUP}"))));
        lines.extend(Ini(vec![]).lacking_for_reset(pooler));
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
    let mut users = auth_file.as_deref().map_or(Ok(None), plan::read_bytes)?.unwrap_or_default();
    let listed = users.to_str_lossy().into_owned();
    let mut lacking = ini.lacking(&pooler.file, &admin);
    let known_users = (!is_elsewhere).then_some(listed.as_str());
    let had_settings = ini.includes_settings(pooler);
    if lookup.is_some() {
        let usage = ini.usage(pooler, known_users);
        let lines = admit_clients(node, (route, pooler), (&mut ini, usage), plan)?;
        lacking.extend(lines.into_iter().map(|line| ("pgbouncer", line)));
    } else if !ini.is_local()
        && ini.value("auth_type") != Some("hba")
        && pooler.access_rules.is_none()
    {
        plan.remaining.push(format!(
            "PgBouncer admits clients whom pg_hba.conf refuses. Give it {ENFORCE} with rules of its own, or \
             accept that with access_rules: own in the route {}",
            route.name
        ));
    }
    let text = bstr::join("\n", &ini.0);
    check_connect_query(pooler, &text, plan);
    lacking.extend(ini.lacking_for_reset(pooler));
    adjust_unit(ini.includes_settings(pooler), plan)?;
    let restarts = lacking.iter().any(|(_, line)| line == OPEN);
    lacking.iter().for_each(|(section, line)| ini.add(section, line));
    lacking.extend(
        (had_settings != ini.includes_settings(pooler))
            .then(|| ("pgbouncer", settings_line(pooler))),
    );
    if !lacking.is_empty() {
        let text = format!("add to {PGBOUNCER_INI}, and reload PgBouncer:\n{}", shown(&lacking));
        plan.write(&text, path, [bstr::join("\n", &ini.0), "\n".into()].concat(), Access::PUBLIC)?;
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
                if let Some(password) = password
                    .filter(|_| !users.lines().any(|line| line.trim_ascii().starts_with_str(&name)))
                {
                    users = [format!("{name} {}\n", identifier(&password)).into_bytes(), users]
                        .concat();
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
    apply_changes(restarts, plan);
    Ok(())
}

fn apply_changes(restarts: bool, plan: &mut Plan) {
    if restarts {
        plan.systemctl(
            "restart PgBouncer, so that it listens on the network",
            &["restart", "pgbouncer"],
        );
    } else if systemctl(&["is-active", "pgbouncer"]).is_ok() {
        plan.systemctl("", &["reload", "pgbouncer"]);
    }
}

fn check_connect_query(pooler: &Pooler, text: &[u8], plan: &mut Plan) {
    if pooler.resets_sessions == Some(true)
        && let Some(name) = session_reset::with_connect_query(&text.to_str_lossy())
    {
        plan.obstacles.push(format!(
            "{name} in {PGBOUNCER_INI} {}",
            quorate_model::route::CONNECT_QUERY_IS_RESET
        ));
    }
}

/// An installed file is read as the agent's user, so that root discloses nothing to it.
fn route_password(node: &Node, login: &Login) -> Option<String> {
    let source = Login {
        password_file: Some(node.source_of(login.password_file.as_ref()?)),
        ..login.clone()
    };
    let read = || quorate_wire::outbound::password(&source).ok().flatten();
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
        assert_eq!(bstr::join("\n", &ini.0).as_bstr(), expected);
    }

    #[test]
    fn only_a_pgbouncer_that_serves_nothing_of_its_owners_is_set_up_fully() {
        let text = "{cluster_id: c, name: C, regions: [r], nodes: [{node_id: a, hostname: a, role: primary, \
            region: r}], routes: [{name: p, nodes: [a], client: {address: 'h:1'}, pgbouncer: {file: /q.ini, databases: {shop: ''}}}]}";
        let cluster = quorate_config::cluster::parse("cluster.yaml".as_ref(), text).unwrap();
        let own = Some("\"quorate_route\" \"a\"");
        let former = format!("listen_addr = *\nauth_query = {FORMER_LOOKUP}");
        for (lines, users, expected) in [
            ("auth_type = md5\n[databases]\n%include /q.ini", own, Use::Route),
            (&former, Some("\"cron\" \"secret\""), Use::Route),
            (
                "%include /q.settings\nauth_type = hba\n[databases]\nmaint = user=postgres",
                own,
                Use::Route,
            ),
            (&format!("{former}\n[databases]\nmaint = user=postgres"), own, Use::Shared),
            ("", Some("\"cron\" \"secret\""), Use::Shared),
            ("", None, Use::Shared),
            ("auth_type = trust", own, Use::Owners),
            ("auth_type = hba\nauth_hba_file = /mine", own, Use::Owners),
            ("auth_user = mine", own, Use::Owners),
            ("auth_query = SELECT 1", own, Use::Owners),
            ("[databases]\nlegacy = auth_user=mine", own, Use::Owners),
            ("[databases]\n%include /mine.ini", own, Use::Owners),
        ] {
            let ini = Ini(format!("[pgbouncer]\n{lines}").lines().map(Into::into).collect());
            assert_eq!(ini.usage(cluster.routes[0].pooler().unwrap(), users), expected, "{lines}");
        }
    }
}
