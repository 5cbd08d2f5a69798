//! What Redis needs on a host: its data, an address that the peers reach, and no unit that starts it.

use std::path::Path;

use color_eyre::Result;
use quorate_config::redis::RedisConfig;
use quorate_model::text::counted;
use quorate_model::topology::Role;
use quorate_os as os;
use quorate_os::account::Account;
use quorate_os::{files, processes};
use quorate_redis::unmanaged::PlainRedis;
use quorate_redis::{find_program, login};
use quorate_setup::bundle;
use quorate_wire::redis::Connection;

use super::node::{Node, Stage, unit_of};
use super::plan::{self, Access, Plan, systemctl};

const EVERY_ADDRESS: &str = "* -::*";
const NEEDS_PASSWORD: &str = "Redis has to listen on the network, so it needs a password. Hint: set requirepass, \
    and pass --redis-password-file to `quorate init`";

pub(super) fn plan(node: &Node, plan: &mut Plan) -> Result<()> {
    let Some(plain) = PlainRedis::of(&node.config).filter(|_| node.stage != Stage::Managed) else {
        return Ok(());
    };
    let (redis, data_dir) = (&plain.config, &plain.config.data_dir);
    plan.obstacles.extend(find_program(redis.program.as_deref()).err());
    if Account::owning(data_dir).transpose()?.is_some_and(|owner| owner != node.user) {
        plan.obstacles.push(format!(
            "one user has to run both servers. Hint: stop and disable Redis's unit, and give its \
             configuration, its log and {} to {}",
            data_dir.display(),
            node.user.name
        ));
    }
    let is_server = |pid: &u32| {
        processes::is_named(*pid, &["redis-server", "valkey-server"])
            && !processes::command_of(*pid).contains("sentinel")
    };
    let server = os::processes_in(&os::FolderId::of(data_dir).into_iter().collect())
        .into_iter()
        .find(is_server);
    let usual = (data_dir == "/var/lib/redis").then(|| "redis-server.service".to_owned());
    if let Some(unit) =
        server.and_then(unit_of).or(usual).filter(|unit| systemctl(&["cat", unit]).is_ok())
    {
        let text =
            format!("disable {unit} and give it Restart=no, so that only the agent starts Redis");
        if systemctl(&["is-enabled", &unit]).is_ok() {
            plan.systemctl(&text, &["disable", &unit]);
        }
        let drop_in = format!("/etc/systemd/system/{unit}.d/quorate.conf");
        plan.write(&text, drop_in.as_ref(), "[Service]\nRestart=no\n", Access::PUBLIC)?;
    }
    let status = crate::runtime()?.block_on(plain.status());
    match status {
        _ if node.is_founder() && server.is_none() && node.config.postgres.is_some() => {
            listen(redis, None, plan)?
        }
        Ok(status) if node.is_founder() && status.is_monitored => {}
        _ if node.is_founder() => {
            if status.is_err() {
                listen_now(redis, plan)?;
            }
            plan.announced
                .push("restart Redis once, as the primary; it saves and loads its data".into());
        }
        Ok(status) if !status.info.is_primary() && node.config.node.role == Role::Secondary => {}
        Ok(status) if status.is_monitored => {
            plan.obstacles.push(
                "Sentinel monitors this server, and its role differs from cluster.yaml".into(),
            );
        }
        _ => {
            let saved = files::files_below(data_dir).len();
            if server.is_some() || saved > 0 {
                node.move_aside(
                    data_dir,
                    &format!("{}, and any keys that it saves now", counted(saved, "file")),
                    server,
                    plan,
                );
            }
            let is_first = !plan.moved.is_empty() || !Path::new(crate::host::AGENT).exists();
            let copy = bundle::read(&node.directory.join(bundle::REDIS)).ok().filter(|_| is_first);
            if let Some((file, text)) = redis.config_file.as_ref().zip(copy.as_ref()) {
                plan.write(
                    &format!("copy the primary's settings to {}", file.display()),
                    file,
                    text,
                    Access::of(&node.user, 0o640),
                )?;
            }
            listen(redis, copy.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()), plan)?;
        }
    }
    if node.config.cluster.replication_tls == Some(true) && redis.tls.is_none() {
        plan.announced.push(format!(
            "have Redis replicate with TLS, at port {} unless it has a tls-port; the other nodes must reach it",
            quorate_redis::tls::port_of(&node.config.node, None)
        ));
    }
    plan.directory(data_dir, Access::of(&node.user, 0o700));
    Ok(())
}

/// Has a stopped server listen on every address. `copy` is the text that its file will have.
fn listen(redis: &RedisConfig, copy: Option<String>, plan: &mut Plan) -> Result<()> {
    let Some(file) = &redis.config_file else { return Ok(()) };
    let text = copy.or(plan::read(file)?).unwrap_or_default();
    let bind = text.lines().filter_map(|line| line.trim().strip_prefix("bind ")).next_back();
    if bind.is_some_and(|list| !list.split(' ').any(|one| ["*", "0.0.0.0"].contains(&one))) {
        plan.obstacles.extend(redis.password_file.is_none().then(|| NEEDS_PASSWORD.into()));
        plan.append(file, format!("bind {EVERY_ADDRESS}"));
    }
    Ok(())
}

/// The same for a running server, which the agent has to reach before the adoption.
fn listen_now(redis: &RedisConfig, plan: &mut Plan) -> Result<()> {
    let login = login(redis).map_err(color_eyre::Report::msg)?;
    let address = format!("127.0.0.1:{}", redis.port);
    let call = move |words: &[&str]| -> Result<()> {
        Ok(crate::runtime()?
            .block_on(async { Connection::tcp(&address, &login).await?.call::<()>(words).await })?)
    };
    if redis.password_file.is_none() {
        plan.obstacles.push(NEEDS_PASSWORD.into());
    } else if let Err(why) = call(&["PING"]) {
        plan.obstacles.push(format!("cannot log in to Redis: {why}. Hint: the first primary has to be running, with that password"));
    }
    listen(redis, None, plan)?;
    plan.step("have the running Redis listen on every address", move || {
        call(&["CONFIG", "SET", "bind", EVERY_ADDRESS])
    });
    Ok(())
}
