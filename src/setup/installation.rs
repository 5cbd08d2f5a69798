//! The directory of an earlier `quorate init`, to which a further cluster is added.

use std::path::{Path, PathBuf};

use quorate_config as config;
use quorate_config::read_text;
use quorate_config::yaml::quoted;
use quorate_os::files::replace;
use quorate_wire::address::Address;
use serde_json::Value;

use crate::pki::{CERTIFICATE_DAYS, Enrolment, Pki};
use crate::{Deployment, FileSet, SetupError};

pub struct Installation {
    pub root: PathBuf,
    pki: Pki,
    pub planes: Vec<Address>,
    /// The cluster that the directory was written for.
    pub first: String,
    /// The entries of its allowlist.
    identities: Vec<Value>,
    rbac: Option<String>,
}

fn parsed(path: &Path) -> Result<Value, SetupError> {
    Ok(config::parse(path, &read_text(path)?)?)
}

impl Installation {
    pub fn open(root: &Path) -> Result<Self, SetupError> {
        let path = root.join("authority/addresses.yaml");
        let listed = parsed(&path)?["plane"].take();
        let planes = listed.as_array().cloned().unwrap_or(vec![listed]).into_iter();
        let planes: Result<_, _> =
            planes.map(|plane| plane.as_str().unwrap_or_default().parse()).collect();
        let shared = Some(root.join("shared"))
            .filter(|shared| shared.exists())
            .unwrap_or(root.join("plane"));
        let rbac = Some(shared.join("rbac.yaml")).filter(|file| file.exists());
        Ok(Self {
            root: root.to_owned(),
            pki: Pki::open(root)?,
            planes: planes.map_err(|why| SetupError::file(&path, why))?,
            first: config::cluster::read(&shared.join("cluster.yaml"))?.cluster_id.to_string(),
            identities: parsed(&shared.join("allowlist.yaml"))?["identities"]
                .as_array()
                .cloned()
                .unwrap_or_default(),
            rbac: rbac.as_deref().map(read_text).transpose()?,
        })
    }

    /// The entries of the plane and of the users that apply to the new cluster.
    fn allowlist(&self, deployment: &Deployment) -> Result<String, SetupError> {
        let has = |list: &Value, word: &str| {
            list.as_array().is_some_and(|list| list.contains(&word.into()))
        };
        let mut text = String::new();
        for entry in &self.identities {
            if let Some(node) = deployment.nodes.iter().find(|node| entry["name"] == *node.name) {
                return Err(SetupError::Invalid(format!(
                    "the name {:?} is used in {}",
                    node.name, self.first
                )));
            }
            if !has(&entry["roles"], "node")
                && (entry["clusters"].is_null() || has(&entry["clusters"], &deployment.cluster))
            {
                text += &format!("  - {entry}\n");
            }
        }
        Ok(text)
    }

    /// Writes the new cluster's `nodes` and `shared` to `out`, and adds its agents to the users' files.
    pub fn add(&self, deployment: &Deployment, out: &Path) -> Result<(), SetupError> {
        let id = &deployment.cluster;
        let addresses = self.root.join("authority/addresses.yaml");
        if *id == self.first || !parsed(&addresses)?["clusters"][id].is_null() {
            return Err(SetupError::Invalid(format!(
                "{} already lists the cluster {id}",
                addresses.display()
            )));
        }
        let enrolment = Enrolment {
            authority: &self.pki.authority,
            addresses: "",
            days: CERTIFICATE_DAYS,
            cluster: Some(id),
        };
        let (mut files, mut records) = (FileSet::default(), FileSet::default());
        let shared = deployment.add_nodes(
            &mut files,
            &mut records,
            &enrolment,
            self.allowlist(deployment)?,
        )?;
        for directory in deployment.node_directories().chain([PathBuf::from("shared")]) {
            let rbac = self.rbac.iter().map(|text| ("rbac.yaml", text.clone()));
            shared
                .iter()
                .cloned()
                .chain(rbac)
                .for_each(|(name, text)| files.add(directory.join(name), text));
        }
        files.write(out)?;
        records.write(&self.root)?;
        let entry = format!(
            "\nclusters:\n  {}: {{{}}}\n",
            quoted(id),
            deployment.agent_addresses()?.join(", ")
        );
        let users = self.root.join("users").read_dir().into_iter().flatten().flatten();
        for path in users
            .map(|user| user.path().join("identity.yaml"))
            .filter(|path| path.exists())
            .chain([addresses])
        {
            let text = read_text(&path)?.replace("\r\n", "\n");
            let (before, after) = text.split_once("\nclusters:\n").unwrap_or((text.trim_end(), ""));
            replace(&path, &format!("{before}{entry}{after}"))?;
        }
        Ok(())
    }
}
