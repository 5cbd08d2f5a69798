//! The command with which work outside quorate begins, and the host to run it on.

use quorate_model::error::ErrorKind;
use quorate_model::finding::{Action, Code, Finding, Shell};
use quorate_model::link::sql::literal;
use quorate_model::vitals::{Vital, percent};
use quorate_model::{DatabaseKind, NodeId};

use super::Case;

/// It suits any shell, and is shorter than a quoted word if the statement has no special character.
fn psql(statement: &str) -> String {
    match statement.contains(['"', '$', '`', '\\', '!']) {
        true => format!("psql -c {}", shell_words::quote(statement)),
        false => format!("psql -c \"{statement}\""),
    }
}

/// What an agent would do, for servers that have none.
fn without_agent(action: &Action) -> Option<(&NodeId, String)> {
    Some(match action {
        Action::TerminateSession { node, pid } => {
            (node, psql(&format!("SELECT pg_terminate_backend({pid})")))
        }
        Action::TerminateSessions { node, owner, state } => {
            let [application, user, state] =
                [&owner.application, &owner.user, state.describe()].map(literal);
            let filter = format!(
                "application_name = {application} AND usename = {user} AND state = {state}"
            );
            (
                node,
                psql(&format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {filter}"
                )),
            )
        }
        Action::FinishPrepared { node } => (node, psql("TABLE pg_prepared_xacts")),
        Action::Apply(offered) => (&offered.node, psql(offered.remedy.command()?.sql?)),
        _ => return None,
    })
}

fn fullest_volume(case: &Case<'_>, node: &NodeId) -> Option<String> {
    let now = &case.vitals(node)?.now;
    let share = |(path, used): &(&str, u64)| {
        percent(*used, used.saturating_add(now.of(Vital::FreeBytes, path).unwrap_or(0)))
    };
    Some(shell_words::quote(now.each(Vital::UsedBytes).max_by_key(share)?.0).into_owned())
}

fn failed_route(case: &Case<'_>, name: &str) -> Option<Shell> {
    let mut own = case.view.routes.iter().filter(|route| route.name == name);
    let route = own.find(|route| route.state == quorate_model::route::RouteState::Failed)?;
    let unit = ["pgbouncer", "haproxy"].into_iter().find(|unit| route.kind.as_str() == *unit)?;
    Some(Shell {
        host: route.node.as_ref()?.to_string(),
        command: format!("systemctl status {unit}"),
    })
}

/// `None` if the console does the work, or no one command fits.
pub(crate) fn of(case: &Case<'_>, finding: &Finding) -> Option<Shell> {
    use Code::*;
    let on = |host: &dyn ToString, command: &str| {
        Some(Shell { host: host.to_string(), command: command.into() })
    };
    if let Some((node, command)) =
        without_agent(&finding.action).filter(|_| case.view.supervisor.is_some())
    {
        return on(node, &command);
    }
    let node = NodeId::new(&finding.subject);
    let refuser = finding.error.as_ref().filter(|error| {
        matches!(error.kind, ErrorKind::LoginRefused | ErrorKind::NoAccessRule)
            && case.view.engine != DatabaseKind::Redis
    });
    match Code::named(&finding.code).filter(|_| finding.action == Action::Manual)? {
        NotStreaming | RecoveryFailing => {
            on(refuser?.host.as_ref()?, &psql("TABLE pg_hba_file_rules"))
        }
        AgentSilent => on(&node, "sudo systemctl start quorate-agent"),
        NoPlane => on(&"the plane's host", "sudo systemctl start quorate-plane"),
        RouteFailed => failed_route(case, &finding.subject),
        DiskFull | DiskLow | DiskFilling => on(
            &node,
            &format!("sudo du -xh --max-depth=3 {} | sort -h | tail", fullest_volume(case, &node)?),
        ),
        ClockSkew => on(&node, "timedatectl"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::sessions::{Doing, Owner};

    #[test]
    fn an_applications_name_stays_text_in_the_shell_and_in_sql() {
        let owner = Owner { application: "a'; $(reboot) \"".into(), user: "bill".into() };
        let action = Action::TerminateSessions { node: "n1".into(), owner, state: Doing::Idle };
        let words = shell_words::split(&without_agent(&action).unwrap().1).unwrap();
        assert!(
            words.len() == 3 && words[2].contains("application_name = 'a''; $(reboot) \"' AND")
        );
        assert_eq!(psql("SELECT 'a'"), "psql -c \"SELECT 'a'\"");
    }
}
