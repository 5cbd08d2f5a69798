//! The commands of `quorate node` that remedy a finding inside a server.

use std::io::IsTerminal as _;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::bail;

use super::Outcome;
use super::identity::{IdentityArguments, refused};
use super::output::{self, say};
use super::submission::{Submission, prompt, submit};
use crate::config::Identity;
use crate::model::inspection::{Inquiry, Inspection, Intervened, Intervention, Remedy};
use crate::model::maintenance::{Repair, Task};
use crate::model::{NodeId, NotDone};
use crate::wire::inspection::Agents;
use crate::wire::message::{CallReply, CallRequest};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// End a session, and roll back its transaction.
    Terminate {
        #[command(flatten)]
        change: Change,
        /// The session's pid, as `node activity` shows it.
        pid: i32,
    },
    /// Resume a standby's paused replay.
    ResumeReplay(Change),
    /// Undo default_transaction_read_only, where ALTER SYSTEM, ROLE ALL or DATABASE has set it.
    AllowWrites {
        #[command(flatten)]
        change: Change,
        /// Undo the setting of this database, instead of the server's.
        #[arg(long, value_name = "NAME")]
        database: Option<String>,
    },
    /// Make a node's PostgreSQL read its configuration files again.
    Reload(Change),
    /// Forget a node's failed page checksums, after you have repaired the data.
    ClearCorruption(Change),
    /// Drop an inactive replication slot, through a plan.
    ///
    /// Its consumer has to start over. The slots of quorate and of its links are never dropped.
    DropSlot {
        /// Name of the node.
        node: String,
        /// Name of the slot.
        slot: String,
        #[command(flatten)]
        submission: Submission,
    },
    /// Replace a standby's data with a new copy of the primary, through a plan.
    ///
    /// The primary must be sound and writable, and commit without this standby. The old data stays until
    /// the copy is complete.
    Rebuild {
        /// Name of the standby.
        node: String,
        #[command(flatten)]
        submission: Submission,
    },
}

#[derive(Debug, Args)]
pub(super) struct Change {
    /// Name of the node.
    node: String,
    /// Confirm with the node's name; prompted for on a terminal.
    #[arg(long)]
    confirm: Option<String>,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
    #[command(flatten)]
    person: IdentityArguments,
}

pub(super) fn run(command: &Command) -> Result<Outcome> {
    let plan = |node: &str, task, submission| {
        submit(submission, Repair { node: NodeId::new(node), task }.proposal())
    };
    let (change, remedy) = match command {
        Command::DropSlot { node, slot, submission } => {
            return plan(node, Task::DropSlot(slot.clone()), submission);
        }
        Command::Rebuild { node, submission } => return plan(node, Task::Rebuild, submission),
        Command::Terminate { change, pid } => {
            let found = termination(change.person.identity()?, &change.node, *pid)?;
            match found {
                Ok(remedy) => (change, remedy),
                Err(why) => return Ok(refused(&why)),
            }
        }
        Command::ResumeReplay(change) => (change, Remedy::ResumeReplay),
        Command::AllowWrites { change, database } => {
            (change, Remedy::AllowWrites(database.clone()))
        }
        Command::Reload(change) => (change, Remedy::Reload),
        Command::ClearCorruption(change) => (change, Remedy::ClearCorruption),
    };
    let asked =
        Intervention { node: NodeId::new(&change.node), remedy, reason: change.reason.clone() };
    let typed = match &change.confirm {
        None if std::io::stdin().is_terminal() => Some(prompt(&format!(
            "to confirm {}, type the node's name",
            output::text(&asked.words())
        ))?),
        given => given.clone(),
    };
    if typed.as_ref() != Some(&change.node) {
        eprintln!(
            "quorate: nothing was done: confirm with --confirm {}",
            output::text(&change.node)
        );
        return Ok(Outcome::Usage);
    }
    send(&change.person.identity()?, asked)
}

/// A session is named by its start too, so that a reused pid is not hit.
fn termination(identity: Identity, node: &str, pid: i32) -> Result<Result<Remedy, NotDone>> {
    super::runtime()?.block_on(async {
        let agents = Agents::of(&identity).await?;
        let found = agents.inspect(&NodeId::new(node), Inquiry::Activity).await?;
        Ok(found.and_then(|found| {
            let sessions =
                if let Inspection::Activity(found) = found { found.sessions } else { vec![] };
            let session = sessions.iter().find(|session| session.id.pid == pid);
            let missing = || NotDone::new("node", format!("{node} lists no session {pid}"));
            session.map(|session| Remedy::Terminate(session.id)).ok_or_else(missing)
        }))
    })
}

fn send(identity: &Identity, asked: Intervention) -> Result<Outcome> {
    let reply = super::runtime()?.block_on(async {
        let plane = IdentityArguments::client(identity)?;
        IdentityArguments::call(&plane, CallRequest::Intervene(asked)).await
    })?;
    Ok(match reply {
        CallReply::Intervened(Intervened::Done(what)) => {
            say!("{}", output::text(&what));
            Outcome::Done
        }
        CallReply::Intervened(Intervened::Refused(why)) => refused(&NotDone::new("node", why)),
        CallReply::Intervened(Intervened::Unknown(why)) => {
            eprintln!("quorate: unknown: {}", output::text(&why));
            Outcome::Unknown
        }
        CallReply::Refused(why) => refused(&why),
        other => bail!("unexpected answer: {other:?}"),
    })
}
