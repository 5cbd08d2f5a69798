//! Chooses the database that `agent.yaml` describes.

use quorate_adapter::database::{Database, Service, Witness};
use quorate_config::AgentConfig;
use quorate_config::agent::ResourceKind;
use quorate_postgres::database::Postgres;
use quorate_redis::database::Redis;

use crate::combined::database::Both;
use crate::start_error::{StartError, other};

/// The database that `agent.yaml` describes. Nothing is read or started yet.
pub(crate) fn of(config: &AgentConfig) -> Box<dyn Database> {
    match (Postgres::of(config), Redis::of(config)) {
        (Some(postgres), Some(redis)) => Box::new(Both { postgres, redis }),
        (Some(postgres), None) => Box::new(postgres),
        (None, Some(redis)) => Box::new(redis),
        (None, None) if config.resource == ResourceKind::Service => Box::new(Service),
        (None, None) => Box::new(Witness),
    }
}

/// Refuses to run as root or on a released node, and creates the state directory.
pub(crate) fn check_startable(config: &AgentConfig) -> Result<(), StartError> {
    if config.resource.has_postgres() && rustix::process::geteuid().is_root() {
        let why = "PostgreSQL refuses to run as root: start the agent as the user that owns the \
            data directory (postgres)";
        return Err(StartError::Other(why.into()));
    }
    std::fs::create_dir_all(&config.state_dir)
        .map_err(|e| other(&config.state_dir.display().to_string(), e))?;
    let released = config.state_dir.join(quorate_config::agent::RELEASED);
    match std::fs::read_to_string(&released) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(other(&released.display().to_string(), error)),
        Ok(text) => {
            let why = format!(
                "this node was released ({}): quorate no longer manages its server, and \
                 nothing was changed. Disable this unit; to adopt the server again, first \
                 rename {}",
                text.trim(),
                config.state_dir.display()
            );
            return Err(StartError::Released(why));
        }
    }
    Ok(())
}
