//! A user's identity directory: certificate, approval key, and the addresses of the plane and the
//! agents.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_model::{ClusterId, NodeId};
use serde::Deserialize;

use crate::planes::Planes;
use crate::problem::Spanned;
use crate::{Problem, TlsFiles};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// The user's name, which must match the common name in `cert.pem` and an entry in
    /// `allowlist.yaml`. Required.
    name: String,
    /// The `host:port` of the control plane, or a list of [several](../operate/planes.md). Required.
    plane: Planes,
    /// The `host:port` of each agent, by `node_id`. The console and `quorate status` ask the agents
    /// when the plane is unreachable. Default: none.
    #[serde(default)]
    agents: BTreeMap<String, String>,
    /// On a plane with several clusters, the one that commands mean without `--cluster`. Default:
    /// none.
    cluster: Option<String>,
    /// Like `agents`, for each of several clusters by `cluster_id`. Default: none.
    #[serde(default)]
    clusters: BTreeMap<String, BTreeMap<String, String>>,
    /// A label that identifies this plane in the console's header, which shows up to 16 characters.
    /// Default: the name given with `--context`, otherwise none.
    #[serde(default)]
    word: Option<String>,
    /// The background colour of that label, as `"#rrggbb"` in quotes. Default: the theme's colour
    /// for environment labels.
    #[serde(default)]
    colour: Option<Spanned<String>>,
}

/// A user's identity and the addresses to connect to.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name in the certificate.
    pub name: String,
    /// `host:port` of the plane; several are separated by commas.
    pub plane: String,
    /// `host:port` of each agent.
    pub agents: BTreeMap<NodeId, String>,
    /// The cluster that requests are for; `None` for the plane's only one.
    pub cluster: Option<ClusterId>,
    /// The agents of each of several clusters.
    pub clusters: BTreeMap<ClusterId, BTreeMap<NodeId, String>>,
    /// Certificate files.
    pub tls: TlsFiles,
    /// The label and colour that identify this plane on every screen.
    pub context: Context,
    /// The path of the approval key. A user without one can view and propose, but not sign.
    pub approval_key: Option<PathBuf>,
}

/// Distinguishes one plane from others in the console. Whether the cluster is production comes from
/// the plane, not from here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The label; empty for none.
    pub word: String,
    /// The label's background as RGB; `None` uses the colour of environment labels.
    pub colour: Option<(u8, u8, u8)>,
}

impl Identity {
    /// Reads `identity.yaml`, and locates `ca.pem`, `cert.pem`, `key.pem` and the optional
    /// `approval.key` beside it.
    ///
    /// # Errors
    /// A [`Problem`] with file, line and column.
    pub fn read(directory: &Path) -> Result<Self, Problem> {
        let path = directory.join("identity.yaml");
        let file: File = crate::read(&path)?;
        let colour = file.colour.as_ref().map(|colour| {
            rgb(&colour.value).ok_or_else(|| {
                let what = format!("colour {:?} is invalid: expected \"#rrggbb\"", colour.value);
                Problem::at(&path, colour, what)
            })
        });
        let context = Context { word: file.word.unwrap_or_default(), colour: colour.transpose()? };
        let key = directory.join("approval.key");
        let agents = |agents: BTreeMap<String, String>| {
            agents.into_iter().map(|(node, address)| (NodeId::new(node), address)).collect()
        };
        let identity = Self {
            cluster: None,
            clusters: file
                .clusters
                .into_iter()
                .map(|(id, own)| (ClusterId::new(id), agents(own)))
                .collect(),
            name: file.name,
            plane: file.plane.0,
            agents: agents(file.agents),
            tls: TlsFiles {
                ca: directory.join("ca.pem"),
                cert: directory.join("cert.pem"),
                key: directory.join("key.pem"),
            },
            context,
            approval_key: key.exists().then_some(key),
        };
        Ok(match file.cluster {
            Some(id) => identity.for_cluster(ClusterId::new(id)),
            None => identity,
        })
    }

    /// The same user, addressing another cluster.
    #[must_use]
    pub fn for_cluster(&self, id: ClusterId) -> Self {
        // Agents that may be another cluster's refuse the request, because it names its cluster.
        let inherited = self.cluster.as_ref().is_none_or(|own| *own == id).then_some(&self.agents);
        let agents = self.clusters.get(&id).or(inherited).cloned().unwrap_or_default();
        Self { cluster: Some(id), agents, ..self.clone() }
    }
}

fn rgb(text: &str) -> Option<(u8, u8, u8)> {
    let digits = text.strip_prefix('#').filter(|d| d.len() == 6)?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    Some((byte(0)?, byte(2)?, byte(4)?))
}
