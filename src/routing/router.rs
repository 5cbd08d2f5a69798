//! The seam between a route's worker and the program that the route uses: PgBouncer, HAProxy, a name server, the
//! host's addresses or the owner's command.

use std::sync::Arc;

use quorate_config::AgentConfig;
use quorate_model::message::Message;
use quorate_model::pooler_access::Gap;
use quorate_model::route::{Method, Pooler, Route, RouteReport, Written};
use quorate_model::topology::Node;
use quorate_wire::outbound::{self, Postgres};

use crate::pgbouncer::{self, Inspection};
use crate::pooler_files::PoolerFiles;
use crate::target::Target;
use crate::{dns, haproxy, program, test_write, virtual_ip};

/// What can be done to one route. The worker decides when, and limits how long each may take.
pub(crate) trait Router {
    /// A connection to a pooler's console.
    type Console;
    /// A pause. If it is dropped, the guard ends it.
    type Paused;

    /// Points the route at `target`, and returns whether that has changed it. `is_known` if it was the last target.
    async fn update(&mut self, target: &Target, is_known: bool) -> Result<bool, Message>;
    /// Writes through the route. The outer error is the route's own, and the inner one the write's.
    async fn test_write(&mut self) -> Result<Result<Written, String>, Message>;
    /// Notes that a test write has reached the target.
    fn note_tested(&mut self);
    /// Gives up what only the primary's host may have.
    async fn withdraw(&mut self) -> Result<(), String>;
    /// Checks that this agent, on `host`, could update the route as primary.
    async fn check_takeover(&mut self, host: &str) -> Result<(), String>;

    /// Finds out whether a pooler is paused, or leads to one of `standbys`.
    async fn inspect(
        &mut self,
        pooler: &Pooler,
        standbys: &[&Node],
        has_failed: bool,
    ) -> Result<(Self::Console, Inspection), Message>;
    /// Brings a pooler's access rules up to date, and reports what it still lacks.
    async fn follow_files(
        &mut self,
        pooler: &Pooler,
        console: &Self::Console,
        report: &mut RouteReport,
    );
    /// Ends a pause that an earlier agent has left behind.
    async fn resume_abandoned(&mut self, pooler: &Pooler);
    /// Waits for the running transactions to end, and has new ones wait.
    async fn pause(&mut self, pooler: &Pooler) -> Result<Self::Paused, String>;
    /// Points a paused pooler at `target`.
    async fn retarget(&mut self, pooler: &Pooler, target: &Target) -> Result<(), Message>;
    async fn resume(&mut self, paused: Self::Paused);
    /// Has new transactions wait at once, because the `former` primary serves no more.
    async fn hold(
        &mut self,
        pooler: &Pooler,
        former: &Target,
        console: Option<Self::Console>,
    ) -> Result<Self::Paused, String>;
    /// Lets the waiting clients go on to `target`, or gives them an error if there is none.
    async fn end_hold(
        &mut self,
        pooler: &Pooler,
        paused: Self::Paused,
        target: Option<&Target>,
    ) -> Result<(), Message>;
}

/// The real programs.
pub(crate) struct Programs {
    /// As it was when the worker started.
    config: Arc<AgentConfig>,
    route: Route,
    pool: test_write::PoolHistory,
    files: PoolerFiles,
}

impl Programs {
    pub(crate) fn new(config: Arc<AgentConfig>, route: Route) -> Self {
        Self { config, route, pool: Default::default(), files: PoolerFiles::default() }
    }

    async fn run_command(&self, command: &[String], target: &Target) -> Result<(), String> {
        let variables = [
            ("QUORATE_CLUSTER", self.config.cluster.cluster_id.to_string()),
            ("QUORATE_ROUTE", self.route.name.clone()),
            ("QUORATE_EPOCH", target.epoch.to_string()),
            ("QUORATE_PRIMARY", target.node.to_string()),
            ("QUORATE_HOST", target.host.clone()),
            ("QUORATE_PORT", target.port.to_string()),
        ];
        program::run(command, &variables, "").await.map(drop)
    }
}

impl Router for Programs {
    type Console = Postgres;
    type Paused = pgbouncer::Paused;

    async fn update(&mut self, target: &Target, is_known: bool) -> Result<bool, Message> {
        let cluster = &self.config.cluster;
        Ok(match &self.route.method {
            Method::Pgbouncer(pooler) => {
                // If this fails, so does `follow_files`, which reports it.
                let _ = self.files.restore(&self.config, (&self.route, pooler));
                self.pool.has_resumed |= !is_known && pgbouncer::has_resumed(pooler, target);
                pgbouncer::update(pooler, target).await?
            }
            Method::Haproxy(backend) => {
                let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.node_id.as_str()));
                haproxy::update(backend, &nodes, target).await?
            }
            Method::Dns(name) => dns::update(name, target).await?,
            Method::VirtualIp(address) => {
                virtual_ip::add(address, virtual_ip::lifetime_s(cluster.lease)).await?
            }
            Method::Command(_) if is_known => false,
            Method::Command(command) => self.run_command(command, target).await.map(|()| true)?,
        })
    }

    async fn test_write(&mut self) -> Result<Result<Written, String>, Message> {
        let cluster = &self.config.cluster;
        let write = test_write::run(&self.route, cluster.engine, &mut self.pool);
        match &self.route.method {
            // The address must not expire during a slow write.
            Method::VirtualIp(address) => tokio::select! {
                written = write => Ok(written),
                why = virtual_ip::keep(address, cluster.lease) => Err(why.into()),
            },
            _ => Ok(write.await),
        }
    }

    fn note_tested(&mut self) {
        self.pool.has_resumed = false;
    }

    async fn withdraw(&mut self) -> Result<(), String> {
        match &self.route.method {
            Method::VirtualIp(address) => virtual_ip::remove(address).await,
            _ => Ok(()),
        }
    }

    async fn check_takeover(&mut self, host: &str) -> Result<(), String> {
        outbound::password(&self.route.client)?;
        match &self.route.method {
            Method::VirtualIp(address) => virtual_ip::check(address).await,
            Method::Dns(name) => dns::check(name, host.trim_matches(['[', ']'])).await,
            Method::Command(command) => program::check(&command[0]),
            Method::Pgbouncer(_) | Method::Haproxy(_) => Ok(()),
        }
    }

    async fn inspect(
        &mut self,
        pooler: &Pooler,
        standbys: &[&Node],
        has_failed: bool,
    ) -> Result<(Postgres, Inspection), Message> {
        let console = Postgres::connect(&pooler.admin).await?;
        let found = pgbouncer::inspect(&console, pooler, standbys, has_failed).await?;
        Ok((console, found))
    }

    async fn follow_files(
        &mut self,
        pooler: &Pooler,
        console: &Postgres,
        report: &mut RouteReport,
    ) {
        let rules = self.pool.rules.take();
        let gap = self.files.follow(&self.config, (&self.route, pooler), console, rules).await;
        report.gap = gap.unwrap_or_else(|why| Some(Gap::Stale(why.into())));
        report.leaks_sessions = self.files.leaks_sessions && pooler.resets_sessions != Some(false);
        report.unverified = self.files.unverified.clone();
    }

    async fn resume_abandoned(&mut self, pooler: &Pooler) {
        // A PgBouncer that does not answer is reported by the update.
        let _ = pgbouncer::resume_abandoned(pooler).await;
    }

    async fn pause(&mut self, pooler: &Pooler) -> Result<Self::Paused, String> {
        pgbouncer::pause(pooler).await
    }

    async fn retarget(&mut self, pooler: &Pooler, target: &Target) -> Result<(), Message> {
        pgbouncer::update(pooler, target).await.map(drop)
    }

    async fn resume(&mut self, paused: Self::Paused) {
        paused.resume().await;
    }

    async fn hold(
        &mut self,
        pooler: &Pooler,
        former: &Target,
        console: Option<Postgres>,
    ) -> Result<Self::Paused, String> {
        pgbouncer::hold(pooler, former, console).await
    }

    async fn end_hold(
        &mut self,
        pooler: &Pooler,
        paused: Self::Paused,
        target: Option<&Target>,
    ) -> Result<(), Message> {
        self.pool.has_resumed |= target.is_some_and(|to| pgbouncer::has_resumed(pooler, to));
        paused.end_hold(pooler, target).await
    }
}
