//! What PostgreSQL needs on a host: its data, its settings, its roles, and no unit that starts it.

use std::path::Path;

use color_eyre::Result;
use quorate_config::agent::PostgresConfig;
use quorate_config::hba::{self, PEER_USER};
use quorate_config::owners_rules::{self, Rule};
use quorate_model::link::sql::literal;
use quorate_model::route::Method;
use quorate_model::text::{counted, visible};
use quorate_model::topology::Role;
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata::directory::{self, STANDBY_SIGNAL};
use quorate_pgdata::programs::Programs;
use quorate_pgdata::{conf as files, passfile};
use quorate_postgres as postgres;
use quorate_routing::pooler_files;
use quorate_setup::bundle::{self, PEER_PASSFILE};

use super::backups;
use super::node::{Node, Stage};
use super::plan::{Access, Plan};
use super::roles::Roles;
use crate::adopt::differences;
use crate::doctor::replication_tls::weakened_here;
use crate::{doctor, host};

pub(super) fn plan(node: &Node, plan: &mut Plan) -> Result<()> {
    let Some(postgres) = &node.config.postgres else { return Ok(()) };
    if let Err(why) = node.user.act(|| Programs::of(postgres))? {
        plan.obstacles.push(format!("{why}. Hint: install the primary's version of PostgreSQL"));
    }
    let data_dir = &postgres.data_dir;
    let is_standby = os::postmaster(data_dir).is_some() && data_dir.join(STANDBY_SIGNAL).exists();
    let is_cloned = node.is_newcomer() && !(is_standby && node.config.node.role == Role::Secondary);
    // The files that the server will read, where they are now.
    let mut future = postgres.clone();
    if is_cloned {
        make_space(node, postgres, plan);
        let copies = node.directory.join(bundle::POSTGRES);
        if !plan.moved.is_empty() || !Path::new(host::AGENT).exists() {
            super::needs::plan(node, data_dir, plan)?;
            copy_configuration(node, &copies, &mut future, plan)?;
        }
        future.data_dir = copies;
    }
    if future.main_file().exists() {
        settings(node, postgres, &future, is_cloned, plan);
    } else if postgres.config_file.is_some() {
        plan.obstacles.push(format!(
            "{} does not exist. Hint: copy it from the primary",
            future.main_file().display()
        ));
    }
    // After the edits: if one fails, the server still starts at the next boot.
    disable_units(node, postgres, plan)?;
    if !is_cloned {
        if node.stage != Stage::Managed {
            announce_access(node, postgres, plan)?;
            plan.obstacles.extend(node.act(async || weakened_here(&node.config).await)?);
        }
        announce(node, postgres, plan)?;
    }
    Ok(())
}

pub(super) fn disable_units(node: &Node, postgres: &PostgresConfig, plan: &mut Plan) -> Result<()> {
    let mut found = Vec::from_iter(
        doctor::autostart::starters(Path::new("/etc"), &postgres.data_dir)
            .into_iter()
            .map(|(path, _)| path.into()),
    );
    // Debian would also start a server whose directory is only about to be created.
    let debian = postgres.main_file().with_file_name("start.conf");
    found.extend((debian.starts_with("/etc/postgresql") && !debian.exists()).then_some(debian));
    for path in found {
        let name = Path::file_name(&path).unwrap_or_default().to_string_lossy();
        if name == "start.conf" {
            let text = format!(
                "write manual to {}, so that only the agent starts PostgreSQL",
                path.display()
            );
            plan.write(&text, &path, "manual\n", Access::of(&node.user, 0o644))?;
        } else {
            plan.systemctl(&format!("disable {name}, without stopping it"), &["disable", &name]);
        }
    }
    Ok(())
}

pub(super) fn make_space(node: &Node, postgres: &PostgresConfig, plan: &mut Plan) {
    let (data_dir, shown) = (&postgres.data_dir, postgres.data_dir.display());
    let inside = |name: &str| data_dir.join(name).read_dir().into_iter().flatten().flatten();
    if !directory::has_data(data_dir) {
        plan.directory(data_dir, Access::of(&node.user, 0o700));
    } else if let Some(manager) = os::managers::of(data_dir) {
        plan.obstacles.push(format!(
            "{shown} is not a running standby, as cluster.yaml expects, and {manager}"
        ));
    } else if inside("pg_tblspc").next().is_some() {
        plan.obstacles.push(format!(
            "{shown} has tablespaces, which a clone would overwrite. Hint: stop the server, and move them and that directory away"
        ));
    } else {
        let databases =
            inside("base").filter(|entry| entry.path().join("PG_VERSION").exists()).count();
        let sizes = quorate_os::files::files_below(data_dir)
            .into_iter()
            .filter_map(|name| data_dir.join(name).metadata().ok());
        let size = sizes.map(|file| file.len()).sum::<u64>() >> 20;
        let what = format!(
            "{size} MiB, {} besides postgres",
            counted(databases.saturating_sub(3), "database")
        );
        node.move_aside(data_dir, &what, os::postmaster(data_dir), plan);
    }
}

/// A clone brings along only the files in the data directory.
pub(super) fn copy_configuration(
    node: &Node,
    copies: &Path,
    future: &mut PostgresConfig,
    plan: &mut Plan,
) -> Result<()> {
    let Some(main) = future.config_file.clone() else { return Ok(()) };
    let (Some(directory), Some(name)) = (main.parent(), main.file_name()) else { return Ok(()) };
    if !copies.join(name).exists() {
        plan.remaining.push(format!(
            "copy the primary's settings and pg_hba.conf to {}",
            directory.display()
        ));
        return Ok(());
    }
    let text = format!("copy the primary's settings and access rules to {}", directory.display());
    for name in quorate_os::files::files_below(copies) {
        plan.write(
            &text,
            &directory.join(&name),
            &bundle::read(&copies.join(name))?,
            Access::of(&node.user, 0o640),
        )?;
    }
    plan.directory(&directory.join("conf.d"), Access::of(&node.user, 0o755));
    future.config_file = Some(copies.join(name));
    for name in ["ssl_cert_file", "ssl_key_file", "ssl_ca_file"]
        .into_iter()
        .filter(|_| files::is_on_at_start(future, "ssl"))
    {
        let absent = files::value_at_start(future, name)
            .filter(|file| file.starts_with('/') && !Path::new(file).exists());
        plan.obstacles.extend(
            absent.map(|file| format!("this host lacks {file}, which is the primary's {name}")),
        );
    }
    Ok(())
}

fn settings(
    node: &Node,
    postgres: &PostgresConfig,
    future: &PostgresConfig,
    is_cloned: bool,
    plan: &mut Plan,
) {
    let value = |name| files::value_at_start(future, name).filter(|value| !value.is_empty());
    let is_altered = |name| files::auto_value(&future.data_dir, name).is_some();
    let listed = value("listen_addresses").unwrap_or_default();
    let lists = |address: &str| listed.split(',').any(|one| one.trim() == address);
    let has_virtual_ip =
        node.declared.routes.iter().any(|route| matches!(route.method, Method::VirtualIp(_)));
    // A value in the data directory is cloned to the other hosts.
    let is_own = lists(&node.config.node.hostname)
        // Debian resolves a host's own name to a loopback address.
        && node.config.node.hostname.parse::<std::net::IpAddr>().is_ok()
        && postgres.config_file.is_some()
        && !is_altered("listen_addresses");
    let is_reached = is_own
        || !is_cloned
            && (node.stage == Stage::Managed || os::managers::of(&postgres.data_dir).is_some());
    let any = if node.config.node.hostname.contains(':') { "::" } else { "0.0.0.0" };
    let mut wanted = vec![];
    if !lists("*") && !lists(any) && (has_virtual_ip || !is_reached) {
        wanted.push(("listen_addresses", "*".to_owned()));
    }
    if let Some(backup) = &node.declared.backup {
        super::routes::require("pgbackrest", "pgbackrest", plan);
        backups::check_repository(node, backup, plan);
        let word = |path: &Path| shell_words::quote(&path.to_string_lossy()).replace('%', "%%");
        let config = backup.config.as_ref().map(|file| format!(" --config={}", word(file)));
        let tool = format!(
            "pgbackrest{} --stanza={} --pg1-path={}",
            config.unwrap_or_default(),
            backup.stanza,
            word(&postgres.data_dir)
        );
        let push = format!("{tool} archive-push %p");
        match value("archive_command").or(value("archive_library")) {
            Some(own) if !own.contains("pgbackrest") => {
                plan.remaining.push(format!("the server archives its WAL in another way; make sure that it also runs:\n{push}"));
            }
            own => {
                own.iter().for_each(|own| backups::check_command(node, backup, own, &push, plan));
                wanted.extend(
                    (!files::is_on_at_start(future, "archive_mode"))
                        .then(|| ("archive_mode", "on".into())),
                );
                wanted.extend(own.is_none().then_some(("archive_command", push)));
                wanted.extend(
                    value("archive_timeout").is_none().then(|| ("archive_timeout", "60s".into())),
                );
                let has_restore =
                    files::configured_value(&future.main_file(), "restore_command").is_some();
                wanted.extend(
                    (!has_restore)
                        .then(|| ("restore_command", format!("{tool} archive-get %f %p"))),
                );
            }
        }
    }
    // The agent masks restore_command in postgresql.auto.conf, and takes it from the other files.
    let (altered, plain): (Vec<_>, Vec<_>) =
        wanted.iter().partition(|(name, _)| *name != "restore_command" && is_altered(name));
    for (file, settings) in
        [(postgres.data_dir.join("postgresql.auto.conf"), altered), (postgres.main_file(), plain)]
    {
        let lines = Vec::from_iter(settings.iter().map(|(name, value)| {
            format!("{name} = '{}'", quorate_pgdata::settings::quoted(value))
        }));
        if !lines.is_empty() {
            plan.append(&file, lines.join("\n"));
        }
    }
    if node.stage == Stage::Managed && !wanted.is_empty() {
        plan.announced.push(
            "leave PostgreSQL running; `quorate node restart --all` applies those settings".into(),
        );
    }
}

/// Whether the servers log in to each other with the generated password.
pub(super) fn has_own_role(node: &Node, postgres: &PostgresConfig) -> bool {
    postgres.peer_user() == PEER_USER
        || node.stage != Stage::Managed
            && postgres.replication_passfile.is_none()
            && postgres.replication_user.is_none()
            && node.directory.join(PEER_PASSFILE).exists()
}

/// The roles that the primary needs for this installation.
pub(super) fn roles<'a>(node: &'a Node, postgres: &'a PostgresConfig) -> Roles<'a> {
    let has_peer = node.is_founder() && has_own_role(node, postgres);
    Roles { cluster: &node.declared, postgres, has_peer }
}

/// Says which of the owner's rules will admit other clients than before, and refuses one that asks for no password.
fn announce_access(node: &Node, postgres: &PostgresConfig, plan: &mut Plan) -> Result<()> {
    let file = quorate_pgdata::conf::hba_file(postgres);
    let text = hba::owners_part(super::plan::read(&file)?.unwrap_or_default())
        .unwrap_or_default()
        .to_string();
    let (rules, _) = owners_rules::parse(&text);
    let list = |heading: &str, is_listed: &dyn Fn(&Rule) -> bool| {
        let lines =
            joined(rules.iter().filter(|it| is_listed(it)).map(|it| visible(&it.text)), "\n");
        (!lines.is_empty()).then(|| format!("{heading}:\n{lines}"))
    };
    if node.declared.replication_tls == Some(true) && !files::is_on_at_start(postgres, "ssl") {
        plan.obstacles.extend(postgres::tls::overriding(postgres).map(String::from));
        let main = postgres.main_file();
        plan.announced.push(format!(
            "offer TLS with the node's certificate, by a line in {}",
            main.display()
        ));
        plan.announced
            .extend(list("WARNING: TLS changes whom these rules match", &Rule::depends_on_tls));
    }
    let listed = files::value_at_start(postgres, "listen_addresses").unwrap_or_default();
    if !pooler_files::is_reached_by_other_hosts(&listed) {
        let heading = "WARNING: other hosts can then reach the server, and these rules admit them";
        plan.announced.extend(list(heading, &Rule::admits_other_hosts));
        let trusting = rules.iter().filter(|rule| rule.admits_other_hosts() && rule.is_trust());
        plan.obstacles.extend(trusting.map(|rule| {
            format!(
                "the server has to listen on the network, where \"{}\" would admit clients without a password. \
                 Hint: remove that rule from {}, or set listen_addresses yourself",
                rule.text,
                file.display()
            )
        }));
    }
    let pooled = Vec::from_iter(node.declared.routes.iter().flat_map(hba::looked_up_databases));
    plan.announced.extend(list(
        "WARNING: PgBouncer checks only passwords, so it refuses the clients of these rules",
        &|rule| pooled.iter().any(|database| rule.is_beyond_pooler(database)),
    ));
    Ok(())
}

fn announce(node: &Node, postgres: &PostgresConfig, plan: &mut Plan) -> Result<()> {
    // The agent's user may not be able to read the node's directory.
    let copy = tempfile::Builder::new().tempfile_in("/run")?;
    let mut postgres = postgres.clone();
    if let Some(file) = postgres
        .replication_passfile
        .as_mut()
        .filter(|file| !file.starts_with(host::ETC) && file.starts_with(&node.directory))
    {
        std::fs::write(&copy, bundle::read(file)?)?;
        std::os::unix::fs::fchown(&copy, Some(node.user.uid), None)?;
        *file = copy.path().into();
    }
    let given = postgres.replication_passfile.as_ref().filter(|_| node.is_founder());
    if let Some(text) = given.and_then(|file| quorate_os::read_text(node.source_of(file)).ok()) {
        let problem = passfile::for_all_servers(&text, &node.declared, &postgres).err();
        plan.obstacles.extend(problem.map(|why| format!("the password file {why}")));
    }
    if has_own_role(node, &postgres) {
        postgres.replication_user = Some(PEER_USER.into());
    }
    let roles = node.act(async || roles(node, &postgres).missing().await)?;
    plan.announced.extend(roles.iter().flatten().flatten().map(ToString::to_string));
    match roles {
        _ if !node.is_founder() => {}
        Err(why) => plan.obstacles.push(format!(
            "cannot connect to the server in {}: {why}. Hint: the first primary has to be running",
            postgres.data_dir.display()
        )),
        Ok(None) => plan
            .obstacles
            .push("this server is a standby, but cluster.yaml has role: primary".into()),
        Ok(Some(_)) if os::managers::of(&postgres.data_dir).is_some() => {}
        Ok(Some(_)) => {
            plan.announced
                .push("restart PostgreSQL once, as the primary; that ends all sessions".into());
            let (losses, later) = node.act(async || {
                let mut later = vec![];
                (
                    differences::losses(&node.config, &postgres, &node.accepted, &mut later).await,
                    later,
                )
            })?;
            plan.obstacles.extend(losses);
            plan.remaining.extend(later);
        }
    }
    Ok(())
}

/// Why the other servers could not log in. This one may not listen on the network yet, so it is not tried.
pub(super) async fn peer_role_problem(postgres: &PostgresConfig) -> Option<String> {
    let role = postgres.peer_user();
    let password = passfile::password(postgres, role).filter(|_| postgres.manage_pg_hba)?;
    let sql = format!(
        "SELECT rolpassword FROM pg_authid WHERE rolname = {} AND rolsuper AND rolcanlogin \
         AND coalesce(rolvaliduntil > now(), true)",
        literal(role)
    );
    let stored = Session::connect(postgres).await.ok()?.values(&sql).await.ok()?.concat();
    let file = postgres.replication_passfile.as_ref()?.display();
    let hint = if role == PEER_USER { ". Hint: drop the role if it is no longer used" } else { "" };
    (!passfile::is_accepted(&stored, role, &password)?).then(|| {
        format!("{role} has to be a superuser that can log in with the password in {file}{hint}")
    })
}
