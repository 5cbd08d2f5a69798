//! The options shared by all operator commands: the caller's identity and the plane to contact.

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_access::ApprovalKey;
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest, reply};
use quorate_model::{ClusterId, NotDone};
use quorate_os::errln;
use quorate_wire::Client;

use crate::Outcome;

#[derive(Clone, Debug, Args)]
pub(super) struct IdentityArguments {
    /// Directory with identity.yaml, the certificate and the approval key.
    ///
    /// Default: ~/.config/quorate/identity, or else the lab's operator identity.
    #[arg(long, global = true, env = "QUORATE_IDENTITY")]
    identity: Option<PathBuf>,
    /// Use the identity in ~/.config/quorate/contexts/NAME.
    ///
    /// Keep one context for each control plane. Overrides --identity and QUORATE_IDENTITY.
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Address of the control plane as `host:port`, or of several separated by commas; default: from
    /// identity.yaml.
    #[arg(long, global = true)]
    plane: Option<String>,
    /// Id of the cluster, if the control plane has several.
    ///
    /// `status`, `why`, `verify`, `plan` and `execute --dry-run` also take the path of a cluster.yaml,
    /// which they simulate instead of contacting the plane.
    #[arg(long, global = true, value_name = "ID")]
    cluster: Option<String>,
}

/// The operator identity of a lab in the default directory.
pub(super) const LAB: &str = "/tmp/quorate-lab/operator";

impl IdentityArguments {
    /// Uses this identity directory, or the default one if `None`.
    pub(super) fn of(identity: Option<PathBuf>) -> Self {
        Self { identity, context: None, plane: None, cluster: None }
    }

    /// The value of `--cluster`, if it is the path of a file and not an id.
    pub(super) fn cluster_file(&self) -> Option<PathBuf> {
        let is_file = |text: &&String| {
            let path = Path::new(text);
            let extension = path.extension().and_then(|extension| extension.to_str());
            text.contains('/')
                || path.is_file()
                || matches!(extension, Some("yaml" | "yml" | "json"))
        };
        self.cluster.as_ref().filter(is_file).map(PathBuf::from)
    }

    /// The same user, for this cluster at these planes.
    pub(super) fn at(&self, cluster: &ClusterId, plane: String) -> Self {
        Self { cluster: Some(cluster.to_string()), plane: Some(plane), ..self.clone() }
    }

    /// The other options, and the value of `--cluster`.
    pub(super) fn without_cluster(&self) -> (Self, Option<String>) {
        (Self { cluster: None, ..self.clone() }, self.cluster.clone())
    }

    /// The identities of all readable contexts, and an error message for each of the others. One
    /// broken context does not prevent watching the other planes.
    pub(super) fn of_every_context() -> Result<(Vec<Identity>, Vec<String>)> {
        let contexts = configured().unwrap_or_default().join("contexts");
        let known = known(&contexts);
        if known.is_empty() {
            // Fails with the message that explains contexts.
            context(&contexts, "any")?;
        }
        let named = |name| Self { context: Some(name), ..Self::of(None) };
        let (mut identities, mut broken) = (vec![], vec![]);
        for name in known {
            match named(name.clone()).identity() {
                Ok(identity) => identities.push(identity),
                Err(why) => broken.push(format!("context {name} cannot be used: {why}")),
            }
        }
        match broken.first() {
            Some(why) if identities.is_empty() => Err(eyre!("{why}")),
            _ => Ok((identities, broken)),
        }
    }

    pub(super) fn identity(&self) -> Result<Identity> {
        self.identity_or(|| Ok(None))
    }

    /// With the result of `fallback` if there is no identity directory.
    pub(super) fn identity_or(
        &self,
        fallback: fn() -> Result<Option<Identity>>,
    ) -> Result<Identity> {
        let below = configured();
        let configured = below.as_ref().map(|below| below.join("identity"));
        let contexts = below.unwrap_or_default().join("contexts");
        let context = self.context.as_deref().map(|name| context(&contexts, name));
        let candidates = [
            context.transpose()?,
            self.identity.clone(),
            configured.filter(|p| p.exists()),
            Some(PathBuf::from(LAB)).filter(|p| p.exists()),
        ];
        let found = match candidates.into_iter().flatten().next() {
            Some(directory) => Some(Identity::read(&directory)?),
            None => fallback()?,
        };
        let mut identity = found.ok_or_else(|| {
            eyre!(
                "no identity found; pass an identity directory with --identity or \
                   QUORATE_IDENTITY, or start a lab with `quorate lab up`"
            )
        })?;
        if let Some(name) = self.context.as_ref().filter(|_| identity.context.word.is_empty()) {
            identity.context.word.clone_from(name);
        }
        if let Some(plane) = &self.plane {
            identity.plane.clone_from(plane);
        }
        match (&self.cluster, self.cluster_file()) {
            (_, Some(file)) => Err(eyre!(
                "--cluster {}: this command takes a cluster's id, not a file",
                file.display()
            )),
            (Some(id), _) => Ok(identity.for_cluster(ClusterId::new(id))),
            (None, _) => Ok(identity),
        }
    }

    pub(super) fn client(identity: &Identity) -> Result<Client> {
        Ok(Client::of(identity)?)
    }

    pub(super) async fn call(client: &Client, request: CallRequest) -> Result<CallReply> {
        Ok(client.call(&request).await?)
    }

    pub(super) async fn view(client: &Client) -> Result<quorate_model::view::ClusterView> {
        Ok(client.read(reply::View).await?)
    }

    /// Sends a change once. A refusal or a lost reply is reported here, and becomes the outcome.
    pub(super) async fn change(
        client: &Client,
        request: CallRequest,
    ) -> Result<Result<CallReply, Outcome>> {
        match client.call(&request).await {
            Ok(CallReply::Refused(refusal)) => Ok(Err(refused(&refusal))),
            Ok(reply) => Ok(Ok(reply)),
            Err(lost) if lost.outcome_unknown => {
                errln!(
                    "quorate: unknown: {lost}; the change may have been applied. Check before you \
                     retry"
                );
                Ok(Err(Outcome::Unknown))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Reports a refusal.
pub(super) fn refused(refusal: &NotDone) -> Outcome {
    errln!("quorate: {}", crate::output::text(&refusal.to_string()));
    Outcome::Refused
}

/// The user's configuration directory.
fn configured() -> Option<PathBuf> {
    directories::ProjectDirs::from("", "", "quorate").map(|d| d.config_dir().to_owned())
}

/// The sorted names of the contexts in the directory `all`.
fn known(all: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(all).into_iter().flatten().flatten();
    let mut known: Vec<String> = entries
        .filter(|e| e.path().join("identity.yaml").exists())
        .map(|e| e.file_name().to_string_lossy().into_owned())
        .collect();
    known.sort_unstable();
    known
}

/// The directory of a context, or an error that lists the existing contexts.
fn context(all: &Path, name: &str) -> Result<PathBuf> {
    let directory = all.join(name);
    // The name must be one path component, so that it cannot escape the directory.
    let is_name = matches!(
        Path::new(name).components().collect::<Vec<_>>()[..],
        [std::path::Component::Normal(_)]
    );
    if is_name && directory.join("identity.yaml").exists() {
        return Ok(directory);
    }
    let known = known(all);
    let known = if known.is_empty() { "none yet".into() } else { known.join(", ") };
    Err(eyre!(
        "there is no context {name:?} in {} ({known}): a context is a subdirectory with \
         identity.yaml, ca.pem, cert.pem, key.pem and optionally approval.key",
        all.display()
    ))
}

/// Reads the identity's approval key.
pub(super) fn approval_key(identity: &Identity) -> Result<ApprovalKey> {
    ApprovalKey::of(identity).map_err(|e| eyre!(e))
}
