//! The commands of `quorate node` that remedy a finding inside a server.

use std::io::IsTerminal as _;

use clap::{Arg, ArgMatches, Args, FromArgMatches, Subcommand};
use color_eyre::Result;
use quorate_client::inspection::Agents;
use quorate_config::Identity;
use quorate_model::inspection::{Activity, GroupName, Inspection, Sought};
use quorate_model::maintenance::{Finish, Repair, Task};
use quorate_model::remedy::{COMMANDS, Intervened, Intervention, Remedy, RemedyCommand};
use quorate_model::sessions::{self, Doing, Grouping, Member, Selection};
use quorate_model::{NodeId, NotDone, WallTime};
use quorate_os::errln;

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, say};
use crate::submission::{Submission, prompt, submit};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// End a session, or those of an application, and roll back their transactions.
    ///
    /// Commits that wait for a standby are skipped, and so are the sessions of quorate and of replication.
    Terminate {
        #[command(flatten)]
        change: Change,
        /// The session's pid, as `node activity` shows it.
        #[arg(required_unless_present = "user", conflicts_with = "Sessions")]
        pid: Option<i32>,
        #[command(flatten)]
        sessions: Sessions,
    },
    /// Set a role's connection limit on the primary, or undo that.
    LimitRole {
        #[command(flatten)]
        change: Change,
        /// Name of the role.
        role: String,
        /// The most sessions that it may have. Those that are open stay.
        #[arg(required_unless_present = "undo")]
        limit: Option<u32>,
        /// Restore the limit that the role had before quorate set one.
        #[arg(long, conflicts_with = "limit")]
        undo: bool,
    },
    /// Commit or roll back a prepared transaction, through a plan.
    ///
    /// Only the transaction's coordinator knows which is right.
    #[command(group = clap::ArgGroup::new("outcome").required(true))]
    FinishPrepared {
        /// Name of the primary.
        node: String,
        /// The transaction's identifier, as `node activity` shows it.
        gid: String,
        /// Commit it.
        #[arg(long, group = "outcome")]
        commit: bool,
        /// Roll it back.
        #[arg(long, group = "outcome")]
        rollback: bool,
        #[command(flatten)]
        submission: Submission,
    },
    #[command(flatten)]
    Declared(Declared),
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

/// One of `remedy::COMMANDS`.
#[derive(Debug)]
pub(super) struct Declared {
    change: Change,
    remedy: Remedy,
}

fn declared(name: &str) -> Option<&'static RemedyCommand> {
    COMMANDS.iter().find(|command| command.name == name)
}

impl Subcommand for Declared {
    fn augment_subcommands(parent: clap::Command) -> clap::Command {
        parent.subcommands(COMMANDS.iter().map(|declared| {
            let argument = declared.argument.iter().map(|argument| {
                let plain = Arg::new(argument.name).help(argument.help);
                if argument.is_required {
                    plain.required(true).value_name(argument.name.to_uppercase())
                } else {
                    plain.long(argument.name).value_name("NAME")
                }
            });
            Change::augment_args(clap::Command::new(declared.name))
                .args(argument)
                .about(declared.help)
        }))
    }

    fn augment_subcommands_for_update(parent: clap::Command) -> clap::Command {
        Self::augment_subcommands(parent)
    }

    fn has_subcommand(name: &str) -> bool {
        declared(name).is_some()
    }
}

impl FromArgMatches for Declared {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let missing = || clap::Error::new(clap::error::ErrorKind::MissingRequiredArgument);
        let (name, given) = matches.subcommand().ok_or_else(missing)?;
        let command = declared(name).ok_or_else(missing)?;
        let argument =
            command.argument.as_ref().and_then(|argument| given.get_one(argument.name).cloned());
        Ok(Self {
            change: Change::from_arg_matches(given)?,
            remedy: (command.remedy)(argument).ok_or_else(missing)?,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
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
    operator: IdentityArguments,
}

impl Change {
    fn place(&self) -> (&IdentityArguments, &str) {
        (&self.operator, &self.node)
    }
}

#[derive(Debug, Args)]
pub(super) struct Sessions {
    /// End the sessions of this user that have the name in --application, or the host in --client.
    #[arg(long, value_name = "NAME", requires = "origin")]
    user: Option<String>,
    /// Their application_name, or their client name in Redis. It may be empty.
    #[arg(long, value_name = "NAME", group = "origin")]
    application: Option<String>,
    /// Their host.
    #[arg(long, value_name = "ADDRESS", group = "origin")]
    client: Option<String>,
    /// End only those in this state.
    #[arg(long, value_enum)]
    state: Option<State>,
    /// On a node with PostgreSQL and Redis, end clients of Redis.
    #[arg(long)]
    redis: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum State {
    Idle,
    IdleInTransaction,
}

impl Sessions {
    fn group(&self) -> GroupName {
        let (by, first) = match &self.application {
            Some(_) => (Grouping::Application, &self.application),
            None => (Grouping::Client, &self.client),
        };
        let labels = [first, &self.user].map(|label| label.clone().unwrap_or_default());
        let doing = self.state.map(|state| match state {
            State::Idle => Doing::Idle,
            State::IdleInTransaction => Doing::IdleInTransaction,
        });
        GroupName { by, labels, doing }
    }

    fn select(&self, members: &[impl Member], at: WallTime) -> Option<Selection> {
        let GroupName { by, labels, doing } = self.group();
        let group = sessions::group(members, by).into_iter().find(|one| one.labels == labels)?;
        Some(group.select(by, doing, at)).filter(|selection| !selection.ids.is_empty())
    }
}

/// Reads what a node lists now, so that a remedy names exactly that. `pick` takes `sought` from the answer.
fn listed<T>(
    (operator, node): (&IdentityArguments, &str),
    of_redis: bool,
    sought: &Sought,
    pick: impl FnOnce(Inspection) -> Option<T>,
) -> Result<Result<T, NotDone>> {
    let (identity, id) = (operator.identity()?, NodeId::new(node));
    let found = crate::runtime()?.block_on(async {
        let agents = Agents::of(&identity).await?;
        let inquiry = crate::inspect::inquiry(&agents, &id, of_redis).await?;
        let found = agents.inspect(&id, inquiry).await?;
        Ok::<_, color_eyre::Report>(
            match found.as_ref().ok().and_then(|it| it.search_for(sought)) {
                Some(search) => agents.inspect(&id, search).await?,
                None => found,
            },
        )
    })?;
    let missing = match sought {
        Sought::Session(pid) => format!("session {pid}"),
        Sought::Group(_) => "such session that may be ended".into(),
        Sought::Prepared(gid) => format!("prepared transaction {gid}"),
        Sought::Role(_) => "roles".into(),
    };
    let missing = || NotDone::new("node", format!("{node} lists no {missing}"));
    Ok(found.and_then(|found| pick(found).ok_or_else(missing)))
}

fn activity(found: Inspection) -> Option<Activity> {
    if let Inspection::Activity(found) = found { Some(found) } else { None }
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
        Command::FinishPrepared { node, gid, commit, submission, .. } => {
            let find = |found| activity(found)?.prepared.into_iter().find(|one| one.gid == *gid);
            let sought = Sought::Prepared(gid.clone());
            return match listed((&submission.operator, node), false, &sought, find)? {
                Ok(one) => {
                    let finish = Finish { gid: one.gid, xid: one.xid, commits: *commit };
                    plan(node, Task::Finish(finish), submission)
                }
                Err(why) => Ok(refused(&why)),
            };
        }
        // A session is named by its start too, so that a reused pid is not hit.
        Command::Terminate { change, pid: Some(pid), .. } => {
            let find = |found| {
                let session = activity(found)?.sessions.into_iter().find(|one| one.id.pid == *pid);
                Some(Remedy::Terminate(session?.id))
            };
            (change, listed(change.place(), false, &Sought::Session(*pid), find)?)
        }
        Command::Terminate { change, sessions, .. } => {
            let find = |found| match found {
                Inspection::Activity(found) => {
                    sessions.select(&found.sessions, found.at).map(Remedy::TerminateSessions)
                }
                Inspection::Clients(found) => {
                    sessions.select(&found.clients, found.at).map(Remedy::KillClients)
                }
                _ => None,
            };
            (
                change,
                listed(change.place(), sessions.redis, &Sought::Group(sessions.group()), find)?,
            )
        }
        Command::LimitRole { change, role, limit, .. } => {
            let find = |found| {
                let (shown, role) = (activity(found)?.limit_of(role), role.clone());
                Some(match *limit {
                    Some(limit) => Remedy::LimitRole { role, limit, shown },
                    None => Remedy::UndoLimit { role, shown },
                })
            };
            (change, listed(change.place(), false, &Sought::Role(role.clone()), find)?)
        }
        Command::Declared(Declared { change, remedy }) => (change, Ok(remedy.clone())),
    };
    let remedy = match remedy {
        Ok(remedy) => remedy,
        Err(why) => return Ok(refused(&why)),
    };
    let asked =
        Intervention { node: NodeId::new(&change.node), remedy, reason: change.reason.clone() };
    let typed = match &change.confirm {
        None if std::io::stdin().is_terminal() => Some(prompt(&format!(
            "to confirm {}, type the node's name",
            output::text(&asked.describe())
        ))?),
        given => given.clone(),
    };
    if typed.as_ref() != Some(&change.node) {
        errln!("quorate: nothing was done: confirm with --confirm {}", output::text(&change.node));
        return Ok(Outcome::Usage);
    }
    send(&change.operator.identity()?, asked)
}

fn send(identity: &Identity, asked: Intervention) -> Result<Outcome> {
    let reply = crate::runtime()?.block_on(async {
        Ok::<_, color_eyre::Report>(IdentityArguments::client(identity)?.ask(asked).await?)
    })?;
    Ok(match reply {
        Ok(Intervened::Done(what)) => {
            say!("{}", output::text(&what));
            Outcome::Done
        }
        Ok(Intervened::Refused(why)) => refused(&NotDone::new("node", why)),
        Ok(Intervened::Unknown(why)) => {
            errln!("quorate: unknown: {}", output::text(&why));
            Outcome::Unknown
        }
        Err(why) => refused(&why),
    })
}
