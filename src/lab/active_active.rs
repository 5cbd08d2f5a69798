//! A lab of two or three writing clusters, each in its own region. The plane is in a further region.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_config::Identity;
use quorate_model::route::Login;
use quorate_model::state::Verdict;
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_pgdata::programs::Programs;
use quorate_wire::Client;
use quorate_wire::outbound::Postgres;

use crate::cluster::{Lab, LabError, io};
use crate::layout::{self, Options};
use crate::measure;
use crate::ports::{Block, Link, Ports};

const TABLE: &str = "CREATE TABLE notes (id bigserial PRIMARY KEY, body text, \
    deleted boolean NOT NULL DEFAULT false, updated_at timestamptz NOT NULL, updated_in text NOT NULL)";

impl Options {
    /// Two clusters with a PgBouncer each, which declare the link `notes`.
    #[must_use]
    pub fn active_active(self) -> Self {
        Self { clusters: 2, pgbouncer: true, home_region: Some(0), ..self }
    }

    /// The same with three clusters. Each gets one more node, in the plane's region, for its PgBouncer.
    #[must_use]
    pub fn three_writers(self) -> Self {
        Self { clusters: 3, nodes: self.nodes + 1, ..self.active_active() }
    }

    /// The node that has neither a database nor a vote.
    pub(super) fn proxy_host(&self) -> Option<String> {
        self.home_region.filter(|_| self.clusters == 3).map(|_| format!("node-{}", self.nodes))
    }

    /// The indexes of the cluster's peers.
    fn peers(&self) -> impl Iterator<Item = usize> {
        (0..self.clusters).filter(|index| self.home_region.is_some_and(|own| own != *index))
    }

    pub(super) fn of_cluster(&self, index: usize) -> Self {
        Self { home_region: self.home_region.map(|_| index), ..self.clone() }
    }

    pub(super) fn check_active_active(&self) -> Result<(), LabError> {
        let found = match self.home_region.map(|_| Programs::find(self.postgres.as_deref())) {
            None => return Ok(()),
            Some(_)
                if self.nodes < 2 + self.proxy_host().iter().len()
                    || !matches!(self.clusters, 2 | 3) =>
            {
                return Err(LabError(
                    "active-active needs two or three clusters with a standby each".into(),
                ));
            }
            Some(Ok(programs)) if programs.major >= 17 => return Ok(()),
            Some(programs) => programs.map_or("none".into(), |programs| programs.major.to_string()),
        };
        Err(LabError(format!(
            "active-active needs PostgreSQL 17 or later, and {found} was found. Hint: install postgresql-17 \
             from the PostgreSQL project's packages, or run `micromamba create -p /tmp/pg17 -c conda-forge \
             postgresql=17` and pass --postgres /tmp/pg17/bin"
        )))
    }
}

impl Ports {
    pub(super) fn link_peer(
        &mut self,
        block: &mut Block,
        options: &Options,
    ) -> std::io::Result<()> {
        for peer in options.peers() {
            for (node, target) in self.postgres.iter().filter(|(node, _)| !options.is_witness(node))
            {
                self.links.push(Link {
                    from: layout::cluster_id(peer),
                    to: node.clone(),
                    what: "postgres".into(),
                    listen: block.take()?,
                    target: *target,
                    crosses: Some((
                        options.of_cluster(peer).region_of(node),
                        options.region_of(node),
                    )),
                    delay_ms: options.region_delay_ms,
                });
            }
        }
        Ok(())
    }
}

/// The `links` of one cluster's `cluster.yaml`, given the ports of all.
pub(super) fn section(dir: &Path, options: &Options, all: &[Ports]) -> Option<String> {
    let own = layout::cluster_id(options.home_region?);
    let keys = |peer: usize, indent| {
        let proxies = all[peer].links.iter().filter(|link| link.from == own);
        let hosts = joined(proxies.map(|link| format!("\"127.0.0.1:{}\"", link.listen)), ", ");
        let passfile = format!("{:indent$}passfile: {:?}\n", "", dir.join(layout::PASSFILE));
        let passfile = if options.is_private { &passfile } else { "" };
        format!("peer: {}\n{:indent$}hosts: [{hosts}]\n{passfile}", layout::cluster_id(peer), "")
    };
    let after = options.lease_ms.div_ceil(500).max(15);
    let peers = match Vec::from_iter(options.peers())[..] {
        [a, b] => format!(
            "divert_after_s: {after}\n    peers:\n      - {}      - {}",
            keys(a, 8),
            keys(b, 8)
        ),
        _ => keys(options.peers().next()?, 4),
    };
    Some(format!(
        "links:\n  - name: notes\n    direction: both\n    conflicts: last_write_wins\n    \
         database: postgres\n    tables: [notes]\n    {peers}"
    ))
}

impl Lab {
    fn peers(&self) -> Vec<Self> {
        let open = |index| Self::open(&self.identity("").join(layout::home(index))).ok();
        self.state.options.peers().filter_map(open).collect()
    }

    pub(super) fn peer_in(&self, region: &str) -> Option<Self> {
        self.peers().into_iter().find(|peer| peer.state.options.region_of("") == region)
    }

    pub(super) fn tell_every_net(&self, line: &str) -> Result<(), LabError> {
        self.peers().iter().chain([self]).try_for_each(|lab| lab.tell_net(line))
    }

    /// In an active-active lab, creates the table `notes` and its link, as a user would.
    ///
    /// # Errors
    /// If a cluster does not become ready, or a step fails.
    pub async fn create_link(&self) -> Result<(), LabError> {
        let peers = self.peers();
        let mut servers = vec![];
        if peers.is_empty() {
            return Ok(());
        }
        for lab in [self].into_iter().chain(&peers) {
            let server = lab.connect().await.map_err(|error| LabError(error.to_string()))?;
            server.rows(TABLE).await.map_err(LabError)?;
            servers.push((lab, server));
        }
        for (lab, server) in servers {
            server.rows(&lab.link_command("sql")?).await.map_err(LabError)?;
        }
        self.link_command("create").map(drop)
    }

    async fn connect(&self) -> Result<Postgres, Box<dyn std::error::Error>> {
        let client = Client::of(&Identity::read(&self.identity("operator"))?)?
            .about(self.cluster().as_ref());
        let is_ready = |view: &ClusterView| {
            view.primary.is_some() && view.nodes.iter().all(|node| node.verdict == Verdict::Healthy)
        };
        let primary = measure::until(&client, Duration::from_secs(120), "every node", is_ready)
            .await?
            .primary
            .ok_or("no primary")?;
        let port = self.postgres_ports()[primary.as_str()];
        Ok(Postgres::connect(&Login {
            host: "127.0.0.1".into(),
            port,
            user: None,
            database: None,
            password_file: self.state.options.is_private.then(|| self.identity(layout::PASSWORD)),
            ca: None,
        })
        .await?)
    }

    fn link_command(&self, verb: &str) -> Result<String, LabError> {
        let mut command = Command::new(&self.state.program);
        command.args([
            "link",
            verb,
            "notes",
            "--cluster",
            &joined(self.cluster(), ""),
            "--identity",
        ]);
        let done = command
            .arg(self.identity("operator"))
            .stderr(Stdio::inherit())
            .output()
            .map_err(io("quorate link"))?;
        let printed = String::from_utf8_lossy(&done.stdout).into_owned();
        if done.status.success() {
            Ok(printed)
        } else {
            Err(LabError(format!("quorate link {verb} failed. {printed}")))
        }
    }
}
