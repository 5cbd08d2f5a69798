//! The session that the adapter polls the server over.

use std::sync::Arc;

use quorate_config::agent::PostgresConfig;
use quorate_model::Timestamp;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use tokio::sync::watch;

/// When the last successful connection attempt began. The health checks read it.
pub(crate) type LastLogin = watch::Sender<Option<Timestamp>>;

pub(crate) struct Connection {
    config: PostgresConfig,
    session: Option<Arc<Session>>,
    last_login: LastLogin,
    /// The version of the server that was last connected to.
    pub(crate) version: String,
}

impl Connection {
    pub(crate) fn new(config: PostgresConfig, last_login: LastLogin) -> Self {
        Self { config, session: None, last_login, version: String::new() }
    }

    /// The session, reconnected if necessary.
    pub(crate) async fn session(&mut self) -> Result<&Session, QueryError> {
        if let Some(session) = self.session.take().filter(|session| !session.is_closed()) {
            return Ok(self.session.insert(session));
        }
        let began = os::now();
        let session = Session::connect(&self.config).await?;
        Ok(self.keep(session, began))
    }

    /// The session, if it is open.
    pub(crate) fn current(&self) -> Option<Arc<Session>> {
        self.session.clone().filter(|session| !session.is_closed())
    }

    /// Keeps a session whose connection attempt began at `began`.
    pub(crate) fn keep(&mut self, session: Session, began: Timestamp) -> &Arc<Session> {
        self.last_login.send_replace(Some(began));
        self.version.clone_from(&session.version);
        self.session.insert(Arc::new(session))
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.session.is_some()
    }

    pub(crate) fn close(&mut self) {
        self.session = None;
    }
}
