//! The command line of the user's own `psql` or `redis-cli`, for one node. It has no login of quorate's.

use quorate_model::DatabaseKind;
use quorate_model::topology::Role;
use quorate_wire::redis::host_and_port;

use super::command::Action;
use crate::event::Client;
use crate::model::Model;
use crate::screen::node;

/// `argument` is an optional node, and then the program's own arguments.
pub(crate) fn of(model: &Model, action: Action, argument: &str) -> Result<Client, String> {
    let view = model.view().ok_or("no status received yet")?;
    let mut words = shell_words::split(argument).map_err(|why| why.to_string())?;
    let is_named = words.first().is_some_and(|word| !word.starts_with('-'));
    let name = if is_named { words.remove(0) } else { String::new() };
    let id = node::meant(model, &name)?;
    let node = view.nodes.iter().find(|one| one.node == id).filter(|one| one.role != Role::Witness);
    let node = node.ok_or_else(|| format!("{id} has no server"))?;
    let is_redis = match view.engine {
        DatabaseKind::Service => return Err("this cluster has no database".into()),
        DatabaseKind::Postgres if action == Action::RedisCli => {
            return Err("this cluster has no Redis".into());
        }
        engine => engine == DatabaseKind::Redis || action == Action::RedisCli,
    };
    let (host, port) =
        host_and_port(&node.address).ok_or_else(|| format!("the address of {id} is unknown"))?;
    let (program, own) = match is_redis {
        true => (
            "redis-cli",
            ["-h", host, "-p", &node.redis_port.unwrap_or(port).to_string()]
                .map(String::from)
                .into(),
        ),
        false => ("psql", vec![format!("--host={host}"), format!("--port={port}")]),
    };
    let role = if view.primary.as_ref() == Some(&id) { "the primary" } else { "not the primary" };
    Ok(Client {
        title: format!("{program} on {id} of {} ({}), {role}", view.name, view.environment),
        program,
        arguments: [own, words].concat(),
        database: node::selected_database(model),
    })
}
