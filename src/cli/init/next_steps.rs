//! What `quorate init` prints: the directories it wrote and the commands that remain.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use quorate_model::wording::joined;
use quorate_setup::Deployment;
use quorate_setup::deployment::Member;
use quorate_setup::installation::Installation;

use crate::output;

/// A path as one word for a shell.
pub(crate) fn word(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.chars().all(|c| c.is_alphanumeric() || "/._-@".contains(c)) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

pub(super) fn data_dir(deployment: &Deployment, node: &Member) -> Option<PathBuf> {
    let redis = deployment.layout.node(&node.name).redis.map(|redis| redis.data_dir);
    node.server.as_ref().map(|server| server.data_dir.clone()).or(redis)
}

pub(super) struct NextSteps<'a> {
    pub(super) deployment: &'a Deployment,
    pub(super) out: &'a Path,
    /// The installation that the cluster was added to.
    pub(super) base: Option<&'a Installation>,
    /// The user and group that the agents must run as, if that is not the caller.
    pub(super) owner: Option<(u32, u32)>,
}

impl NextSteps<'_> {
    pub(super) fn text(&self, notes: &[String]) -> String {
        let Self { deployment, out, base, .. } = *self;
        let mut text = format!("Wrote {}:\n", out.display());
        let mut row = |directory: String, what: String| {
            let _ = writeln!(text, "  {directory:<18} {what}");
        };
        for node in &deployment.nodes {
            let server = data_dir(deployment, node).unwrap_or_else(|| "a witness".into());
            let plane = deployment.layout.node(&node.name).plane_port.map_or("", |_| ", a plane");
            row(
                format!("nodes/{}", node.name),
                format!("{}, {}{plane}", node.address.host, server.display()),
            );
        }
        row("shared".into(), "the files to edit for `config apply`".into());
        if base.is_none() {
            for (name, address, _) in deployment.planes().filter(|_| !deployment.has_own_etcd()) {
                row(name, format!("{}, the control plane", address.host));
            }
            for (name, _) in &deployment.users {
                row(format!("users/{name}"), "this user's certificate and keys".into());
            }
            row("authority".into(), "issues certificates; keep it private".into());
        }
        if let Some(tool) = deployment.layout.source {
            let _ = writeln!(text, "\nDifferent from {}:", tool.name());
            notes.iter().for_each(|note| _ = writeln!(text, "- {}", output::text(note)));
        }
        if deployment.voters().count() < 3 {
            text +=
                "\nWarning: automatic failover needs three voters. Add a node or a --witness.\n";
        }
        let beside =
            deployment.node_beside(&deployment.plane).filter(|node| deployment.has_data(node));
        if let Some(Member { name, .. }) =
            beside.filter(|_| deployment.layout.more_planes.is_empty())
        {
            let _ = writeln!(
                text,
                "\nWarning: the only plane shares the host of {name}. If {name} is the primary and that\n\
                 host is lost, nothing fails over. Hint: pass --planes 3, or --plane with another host."
            );
        }
        let joining = base.map(|base| self.joining(base)).unwrap_or_default();
        let steps =
            if deployment.is_local() { self.on_this_machine() } else { self.on_several_hosts() };
        let identity = self.identity();
        let backup = match deployment.layout.production.backups {
            Some(_) => {
                format!("Make the first backup:\n  quorate backup run --type full {identity}\n")
            }
            None => String::new(),
        };
        format!(
            "{text}\nBack up {}, and keep it private. Renewals and new hosts need its keys.\n\n\
             {joining}{steps}\n{backup}Open the console:\n  quorate console {identity}",
            out.display()
        )
    }

    fn identity(&self) -> String {
        match self.deployment.users.first() {
            Some((name, _)) => format!("--identity {}", word(&self.out.join("users").join(name))),
            None => format!("--cluster {}", self.deployment.cluster),
        }
    }

    fn joining(&self, base: &Installation) -> String {
        let first = &base.first;
        let id = &self.deployment.cluster;
        let (home, state) = match self.deployment.is_local() {
            true => (word(&base.root.join("plane")), word(&base.root.join("plane/state"))),
            false => ("/etc/quorate".into(), "/var/lib/quorate-plane".into()),
        };
        format!(
            "The identity.yaml files in {} now list this cluster; pass them on to the users.\n\
             If the plane has only had {first} so far, stop it, run this for each plane, and start it:\n  \
             (cd {home} && mkdir -p clusters/{first} && ln -s ../../cluster.yaml clusters/{first} && \
             sed -i 's/^cluster:.*/clusters: clusters/' plane.yaml)\n  \
             (cd {state} && set -- * && mkdir -p clusters/{first} && mv \"$@\" clusters/{first} && \
             chown -R --reference=. clusters)\n\
             Give the cluster to each plane, and reload:\n  cp -r {} {home}/clusters/{id}\n  \
             quorate reload --reason 'add {id}'\n",
            word(&base.root.join("users")),
            word(&self.out.join("shared")),
        )
    }

    /// What precedes the `adopt` command.
    fn adoption(&self) -> String {
        let primary = &self.deployment.nodes[0].name;
        let lead = self.deployment.layout.source.map_or(
            "If the servers are running, adopt them".into(),
            |tool| {
                let runbook = tool.name().to_lowercase();
                let identity = self.identity();
                format!(
                    "Follow the takeover:\n  quorate runbook start {runbook}-takeover {identity}\n\
                     Adopt the servers when it says so"
                )
            },
        );
        format!("{lead}. Each restarts once, and {primary} stays primary:")
    }

    fn on_this_machine(&self) -> String {
        let as_owner = self
            .owner
            .map(|(uid, gid)| format!("setpriv --reuid {uid} --regid {gid} --init-groups "));
        let as_owner = as_owner.unwrap_or_default();
        let start = |service: &str, directory: &Path| {
            let [config, log] = ["yaml", "log"]
                .map(|e| word(&self.out.join(directory).join(format!("{service}.{e}"))));
            format!("quorate {service} --config {config} 2>>{log} &")
        };
        let mut text = String::from("Start the services:\n");
        for (name, ..) in self.deployment.planes().filter(|_| self.base.is_none()) {
            if self.deployment.has_own_etcd() {
                let [config, log] =
                    ["plane.yaml", "etcd.log"].map(|file| word(&self.out.join(&name).join(file)));
                let _ = writeln!(text, "  quorate store member --config {config} 2>>{log} &");
            }
            let _ = writeln!(text, "  {}", start("plane", Path::new(&name)));
        }
        for directory in self.deployment.node_directories() {
            let _ = writeln!(text, "  {as_owner}{}", start("agent", &directory));
        }
        let primary = &self.deployment.nodes[0].name;
        let config = word(&self.out.join("nodes").join(primary).join("agent.yaml"));
        format!(
            "{text}{}\n  {as_owner}quorate adopt --config {config} --begin {primary}",
            self.adoption()
        )
    }

    fn on_several_hosts(&self) -> String {
        let deployment = self.deployment;
        let planes =
            deployment.planes().filter(|_| self.base.is_none() && !deployment.has_own_etcd());
        let planes = planes.map(|(name, address, _)| (&address.host, PathBuf::from(name)));
        let nodes = deployment
            .nodes
            .iter()
            .map(|node| &node.address.host)
            .zip(deployment.node_directories());
        let mut hosts: Vec<(&String, Vec<PathBuf>)> = vec![];
        for (host, directory) in nodes.chain(planes) {
            match hosts.iter_mut().find(|(other, _)| *other == host) {
                Some((_, directories)) => directories.push(self.out.join(directory)),
                None => hosts.push((host, vec![self.out.join(directory)])),
            }
        }
        hosts.rotate_left(1);
        let mut text = String::from("As root, on the primary's host last:\n");
        if deployment.has_own_etcd() {
            text += "  apt install etcd-server    # on each host with a plane\n";
        }
        let mut packages = deployment.layout.production.packages();
        if deployment.layout.is_from_backup && !packages.contains(&"pgbackrest") {
            packages.push("pgbackrest");
        }
        let packages = packages.join(" ");
        if !packages.is_empty() {
            let _ = writeln!(text, "  apt install {packages}    # on each host with a database");
        }
        text.extend(hosts.iter().map(|(host, directories)| install_commands(host, directories)));
        if deployment.layout.source.is_some() {
            let primary = &deployment.nodes[0].name;
            let _ = writeln!(
                text,
                "{}\n  quorate adopt --begin {primary}    # on {primary}",
                self.adoption()
            );
        }
        text
    }
}

/// The commands that take these directories to a host, and install them there.
pub(crate) fn install_commands(host: &str, directories: &[PathBuf]) -> String {
    let paths = joined(directories.iter().map(|path| word(path)), " ");
    if crate::host::has_address(host) {
        return format!("  quorate install {paths}    # on this host\n");
    }
    let names =
        joined(directories.iter().filter_map(|path| Some(word(path.file_name()?.as_ref()))), " ");
    let target = if host.contains(':') { format!("'[{host}]'") } else { host.into() };
    format!("  scp -r {paths} {target}:\n  quorate install {names}    # on {host}\n")
}
