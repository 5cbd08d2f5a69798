//! What the declared routes need on a host.

use std::path::{Path, PathBuf};

use color_eyre::Result;
use quorate_config::hba::looked_up_databases;
use quorate_model::route::{Backend, Method, VirtualIp};
use quorate_model::topology::Role;
use quorate_model::wording::joined;
use quorate_routing::virtual_ip;

use super::node::Node;
use super::plan::{Access, Plan};
use super::roles;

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
        let lookup = (!looked_up_databases(route).is_empty())
            .then(|| roles::pooler_login(&route.client, |file| node.source_of(file).exists()));
        let logins = lookup.iter().chain([&route.client]);
        let mut secrets = Vec::from_iter(logins.filter_map(|login| login.password_file.as_ref()));
        match &route.method {
            Method::Pgbouncer(pooler) => {
                super::pgbouncer::plan(node, (route, pooler), lookup.as_ref(), plan)?
            }
            Method::VirtualIp(_) => {}
            Method::Haproxy(backend) => haproxy(node, backend, plan)?,
            Method::Dns(name) => {
                require("nsupdate", "bind9-dnsutils", plan);
                secrets.push(&name.key_file);
            }
            Method::Command(command) => {
                let checked = node.user.act(|| quorate_os::program::check(&command[0]))?;
                plan.remaining
                    .extend(checked.err().map(|why| format!("route {}: {why}", route.name)));
            }
        }
        route.ip().into_iter().try_for_each(|ip| sudoers(node, ip, plan))?;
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
pub(super) fn agents_file(node: &Node, file: &Path, plan: &mut Plan) -> Result<()> {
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
    if !quorate_os::read_text("/proc/net/dev")?.lines().any(is_listed) {
        plan.obstacles.push(format!("this host has no interface {} for {address}", ip.interface));
    }
    let commands = virtual_ip::commands(ip).into_iter().map(|(program, arguments)| {
        let path =
            require(program, if program == "arping" { "iputils-arping" } else { "iproute2" }, plan);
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
        "let {user} add, announce and remove only {address} on {}, and close its connections, in {file}",
        ip.interface
    );
    plan.write(&text, file.as_ref(), &rules, Access((0, 0), 0o440)).map(drop)
}
