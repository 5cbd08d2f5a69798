//! `quorate node activity` and `quorate node log`. Both ask the node's agent, and need no plane.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::bail;
use quorate_client::inspection::Agents;
use quorate_model::inspection::{Inquiry, Inspection, LINES_MAX, LogSource, LogTail};
use quorate_model::sessions::{self, Group, Grouping};
use quorate_model::{DatabaseKind, NodeId};
use quorate_os::errln;
use quorate_presentation::activity::{self, Grouped};
use serde_json::json;

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
struct Server {
    /// Name of the node.
    node: String,
    /// On a node with PostgreSQL and Redis, show Redis.
    #[arg(long)]
    redis: bool,
    #[command(flatten)]
    operator: IdentityArguments,
}

#[derive(Debug, Args)]
pub(super) struct ActivityArguments {
    #[command(flatten)]
    server: Server,
    /// Count the sessions by this, instead of listing each.
    #[arg(long, value_enum)]
    by: Option<By>,
    /// Show the busiest statements and the errors of the last 30 s, instead of the sessions.
    #[arg(long, conflicts_with = "by")]
    statements: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum By {
    Application,
    Client,
    Wait,
    Statement,
}

#[derive(Debug, Args)]
pub(super) struct LogArguments {
    #[command(flatten)]
    server: Server,
    /// Show the agent's log since it started, instead of the server's.
    #[arg(long, conflicts_with = "redis")]
    agent: bool,
    /// Show only the lines that have all these words.
    #[arg(long, value_name = "WORDS")]
    filter: Option<String>,
    /// How many lines to show, up to 500.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(..=LINES_MAX as i64))]
    lines: u16,
    /// Keep printing new lines.
    #[arg(long)]
    follow: bool,
}

/// What lists the sessions of a node, or the clients of its Redis.
pub(super) async fn inquiry(agents: &Agents, node: &NodeId, of_redis: bool) -> Result<Inquiry> {
    Ok(match agents.0.get(node) {
        Some(agent)
            if of_redis || IdentityArguments::view(agent).await?.engine == DatabaseKind::Redis =>
        {
            Inquiry::Clients
        }
        _ => Inquiry::Activity,
    })
}

fn print_groups<M: Grouped>(members: &[M], by: By, format: Format) {
    let by = match by {
        By::Application => Grouping::Application,
        By::Client => Grouping::Client,
        By::Wait => Grouping::Wait,
        By::Statement => Grouping::Statement,
    };
    let groups = sessions::group(members, by);
    if matches!(format, Format::Json) {
        let document = |group: &Group<'_, M>| {
            let doing = BTreeMap::from_iter(group.doing());
            let oldest = group.members.iter().filter_map(|one| one.age_ms()).max();
            json!({"labels": group.labels, "count": group.members.len(), "doing": doing, "oldest_ms": oldest})
        };
        return output::json(&json!({"groups": Vec::from_iter(groups.iter().map(document))}));
    }
    let rows = groups.iter().map(|group| activity::group(group, by)).map(|mut row| {
        row[0] = quorate_model::text::shortened(&row[0], output::width() / 2);
        row
    });
    output::table(M::columns(by), rows);
}

fn print_statements(found: &quorate_model::statements::Statements) {
    use quorate_presentation::statements;
    say!("{}\n", statements::load(found));
    let rows = found.statements.iter().map(statements::row).map(|mut row| {
        row[4] = quorate_model::text::shortened(&row[4], output::width() / 2);
        row
    });
    output::table(statements::columns(statements::names(found.source).1).map(str::trim), rows);
    if let Some(errors) = found.errors.as_ref().filter(|all| !all.is_empty()) {
        say!("");
        output::table(statements::ERROR, errors.iter().map(statements::error));
    }
}

pub(super) async fn activity(
    ActivityArguments { server, by, statements, output }: &ActivityArguments,
) -> Result<Outcome> {
    let agents = Agents::of(&server.operator.identity()?).await?;
    let node = NodeId::new(&server.node);
    let asked = match inquiry(&agents, &node, server.redis).await? {
        Inquiry::Clients if *statements => Inquiry::Commands,
        _ if *statements => Inquiry::Statements,
        sessions => sessions,
    };
    let mut found = agents.inspect(&node, asked).await?;
    if let Ok(Inspection::Activity(first)) = &mut found {
        // An agent that has just started knows no rate yet.
        if first.transactions_per_second.is_none() && by.is_none() {
            tokio::time::sleep(INTERVAL).await;
            if let Ok(Inspection::Activity(mut later)) =
                agents.inspect(&node, Inquiry::Activity).await?
            {
                later.measure_rate(first);
                *first = later;
            }
        }
        first.derive_statements();
    }
    match (found, Format::or_default(*output)) {
        (Err(why), _) => return Ok(refused(&why)),
        (Ok(Inspection::Activity(found)), format) if let Some(by) = by => {
            print_groups(&found.sessions, *by, format)
        }
        (Ok(Inspection::Clients(found)), format) if let Some(by) = by => {
            print_groups(&found.clients, *by, format)
        }
        (Ok(Inspection::Activity(found)), Format::Json) => output::json(&found),
        (Ok(Inspection::Clients(found)), Format::Json) => output::json(&found),
        (Ok(Inspection::Statements(found)), Format::Json) => output::json(&found),
        (Ok(Inspection::Statements(found)), _) => print_statements(&found),
        (Ok(Inspection::Activity(found)), _) => {
            say!("{}\n{}\n", activity::load(&found), activity::transactions(&found));
            let rows = found.sessions.iter().map(activity::session).map(|mut row| {
                row[6] = quorate_model::text::shortened(&row[6], output::width() / 3);
                row
            });
            output::fitted_table(activity::SESSION, rows, &[2, 1]);
            if !found.prepared.is_empty() {
                say!("\nPrepared transactions");
                output::table(activity::PREPARED, found.prepared.iter().map(activity::prepared));
            }
            let mut limits = found.limits.iter().filter(|one| one.former.is_some()).peekable();
            if limits.peek().is_some() {
                say!("\nConnection limits set by operators");
                output::table(activity::LIMIT, limits.map(activity::limit));
            }
        }
        (Ok(Inspection::Clients(found)), _) => {
            say!("{}\n", activity::redis_load(&found));
            output::table(activity::CLIENT, found.clients.iter().map(activity::client));
            say!("\nSlow log");
            output::table(activity::SLOW, found.slow_log.iter().map(activity::slow));
        }
        _ => bail!("unexpected answer from the agent"),
    }
    Ok(Outcome::Done)
}

fn continues(new: &LogTail, old: &LogTail) -> bool {
    new.origin == old.origin && new.inode == old.inode && new.searched.end >= old.searched.end
}

fn lines_from(tail: &LogTail, position: u64) -> Vec<(u64, String)> {
    if position < tail.searched.start {
        errln!("quorate: the log grows too fast, and lines were skipped");
    }
    tail.lines.iter().filter(|(at, _)| *at >= position).cloned().collect()
}

pub(super) async fn log(
    LogArguments { server, agent, filter, lines, follow }: &LogArguments,
) -> Result<Outcome> {
    use std::io::Write as _;
    let agents = Agents::of(&server.operator.identity()?).await?;
    let node = NodeId::new(&server.node);
    let source = match (agent, server.redis) {
        (true, _) => LogSource::Agent,
        (_, true) => LogSource::Redis,
        _ => LogSource::Server,
    };
    let mut is_silent = false;
    let mut printed: Option<LogTail> = None;
    loop {
        let answer =
            agents.inspect(&node, Inquiry::Log(source, filter.clone().unwrap_or_default())).await;
        let was_silent = std::mem::replace(&mut is_silent, answer.is_err());
        if let (Err(error), Some(_)) = (&answer, &printed) {
            if !was_silent {
                errln!("quorate: {error}; trying again");
            }
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        let tail = match answer? {
            Ok(Inspection::Log(tail)) => tail,
            Ok(_) => bail!("unexpected answer from the agent"),
            Err(why) => return Ok(refused(&why)),
        };
        let new = match printed {
            None => tail.lines[tail.lines.len().saturating_sub(usize::from(*lines))..].to_vec(),
            Some(last) if continues(&tail, &last) => lines_from(&tail, last.searched.end),
            // The log was rotated, or the agent has restarted.
            Some(last) => {
                let rest =
                    Inquiry::RotatedLog(last.origin.clone(), filter.clone().unwrap_or_default());
                let rest = match agents.inspect(&node, rest).await {
                    Ok(Ok(Inspection::Log(rest))) if continues(&rest, &last) => Some(rest),
                    _ => None,
                };
                if rest.as_ref().is_none_or(|rest| rest.precedes_gap) {
                    errln!("quorate: the log has started anew, and lines may have been skipped");
                }
                [
                    rest.map_or(vec![], |rest| lines_from(&rest, last.searched.end)),
                    lines_from(&tail, 0),
                ]
                .concat()
            }
        };
        let written = new
            .iter()
            .try_for_each(|(_, line)| writeln!(std::io::stdout(), "{}", output::text(line)));
        match written {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                return Err(error.into());
            }
            Ok(()) if *follow => printed = Some(tail),
            _ => return Ok(Outcome::Done),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
