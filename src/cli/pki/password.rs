//! `quorate pki renew --replication-password`: a new password in the directory that `init` wrote.

use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::hba::PEER_USER;
use quorate_setup::bundle::{self, PEER_PASSFILE};

use crate::host;
use crate::init::next_steps::word;
use crate::output::say;

pub(super) fn renew(root: &Path) -> Result<()> {
    let cluster = config::cluster::read(&root.join("shared/cluster.yaml"))?;
    let file_of = |name: &str| root.join("nodes").join(name).join(PEER_PASSFILE);
    let nodes =
        Vec::from_iter(cluster.data_nodes().map(|node| (node, file_of(node.node_id.as_str()))));
    if let Some((_, file)) = nodes.iter().find(|(_, file)| !file.exists()) {
        return Err(eyre!(
            "{} does not exist. Hint: for a role of your own, write its password file, and pass that \
             to `quorate install --passfile` on each host",
            file.display()
        ));
    }
    let text = bundle::new_passfile()?;
    nodes.iter().try_for_each(|(_, file)| quorate_os::files::replace(file, &text))?;
    say!("Wrote a new password for {PEER_USER}. No server has it yet.");
    say!("Next, as root, and for the primary's host first:");
    for (node, file) in nodes {
        let file = word(&file);
        match host::has_address(&node.hostname) {
            true => say!("  quorate install --passfile {file}"),
            false => say!(
                "  ssh {} quorate install --passfile - --yes <{file}",
                word(node.hostname.as_ref())
            ),
        }
    }
    Ok(())
}
