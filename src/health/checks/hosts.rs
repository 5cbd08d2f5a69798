//! What each host has beside its server's role: the archive, slots, certificates, disks and configuration.

use quorate_engine::evidence::{certificates, disk_space};
use quorate_engine::status::without_plane::node_warnings;
use quorate_model::encryption::Encryption;
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::message::{Message, message};
use quorate_model::observation::{
    Certificate, DiskSpace, NodeReport, ResourceFacts, ResourceState,
};
use quorate_model::readiness::Serving;
use quorate_model::reason::{NodeReason, NodeWarning, Problem};
use quorate_model::remedy::Remedy;
use quorate_model::state::Verdict;
use quorate_model::text::shortened;
use quorate_model::view::NodeView;
use quorate_model::writes::Writes;
use quorate_model::{DatabaseKind, NodeId, Span, WallTime, freshness, view_queries};

use super::Case;
use crate::answers::{Answers, Evidence, Fresh, Missing};

/// A file system with fewer free bytes counts as full.
const FULL_BELOW: u64 = 1 << 20;

/// A stream outlasts a change of the password, but a role change needs a new login.
fn refused_login(report: &NodeReport) -> Option<Finding> {
    let (id, server) = (&report.member.node, &report.resource);
    let is_connected = report.holding.is_some() || server.receiving_from.is_some();
    let tries = server.serving.iter().filter(|_| is_connected).flat_map(|own| &own.reaches);
    let mut errors = tries.map(|tried| (&tried.node, ServerError::of_text(&tried.refused)));
    let (peer, error) = errors.find(|(_, error)| error.kind == ErrorKind::LoginRefused)?;
    let found = Code::PasswordStale
        .about(id)
        .saying(format!("{id} could not follow a new primary: {}", error.reason))
        .of_several(format!("{{}} could not follow a new primary: {}", error.reason));
    let found = found.adding(format!("{peer} refused its test login"));
    Some(found.remedied("correct the replication password, or the replication rule"))
}

/// A running PostgreSQL with its periodic checks; `None` if the node has none.
fn surveyed<'a>(
    case: &Case<'a>,
    node: &'a NodeView,
) -> Option<Evidence<(&'a ResourceFacts, &'a Serving)>> {
    let was_queried = case.view.supervisor.is_some()
        && (case.queried(node).is_some() || case.trends?.of(&node.node).is_some());
    if !was_queried {
        node.report.as_ref()?.resource.serving.as_ref()?;
    }
    let of_server = |server: &'a ResourceFacts| {
        let runs = matches!(server.state, ResourceState::Standby | ResourceState::Primary);
        Some((server, server.serving.as_ref().filter(|_| runs)?))
    };
    let Some(fresh) = case.server(node).and_then(|server| server.part(of_server)) else {
        return Some(Err(Missing::FromNode));
    };
    let age = fresh.get().1.age.or(Some(Span::ZERO));
    let unchecked = || Code::NotChecked.about(&node.node).by(Action::Wait).into();
    Some(Fresh::within(fresh.get(), age, freshness::SURVEY).ok_or_else(unchecked))
}

/// Has a part answer for each node, with the maintenance warnings that belong to it.
fn by_warnings(case: &Case<'_>, answers: &mut Answers, part: Part) {
    for node in &case.view.nodes {
        let Some(evidence) = surveyed(case, node) else { continue };
        answers.judge((part, Some(node.node.as_str())), evidence, |(server, serving)| {
            let found = node_warnings(&node.node, &server.version, serving).into_iter().filter_map(
                |warning| {
                    let since = if let NodeWarning::Archive(fails) = &warning {
                        case.began(fails.age)
                    } else {
                        None
                    };
                    Some(Finding { since, ..of_warning(case, &node.node, &warning)? })
                },
            );
            found.filter(move |finding| finding.part == part.word())
        });
    }
}

/// The tool's reason is part of the summary, even if it is of no known kind.
fn archive_failing(node: &NodeId, reported: &str) -> Finding {
    let found = Code::ArchiveFailing.about(node).because(reported);
    let error = ServerError::of_text(reported);
    if found.error.is_some() || error.reason.is_empty() {
        return found;
    }
    // pgBackRest begins with the number of its error.
    let reason = error.reason.split_once("]: ").map_or(&*error.reason, |(_, reason)| reason);
    let summary = format!("{}: {}", found.summary, shortened(reason, 80));
    let found = match reason.starts_with("stop file exists") {
        true => found.remedied(format!("run pgbackrest start on {node}")),
        false => found,
    };
    Finding { summary, error: Some(error), ..found }
}

/// `None` for what the check of the successors reports.
fn of_warning(case: &Case<'_>, node: &NodeId, warning: &NodeWarning) -> Option<Finding> {
    let finding = match warning {
        NodeWarning::Archive(fails) if fails.hangs() => Code::ArchiveFailing
            .about(node)
            .saying(format!("archive_command is hanging on {node}"))
            .remedied(format!("kill archive_command on {node}; the server retries it")),
        NodeWarning::Archive(fails)
            if fails.reported.contains("FileMissingError")
                && fails.reported.contains("archive.info") =>
        {
            Code::ArchiveFailing
                .about(node)
                .saying(format!("WAL archiving is failing on {node}: pgBackRest has no stanza"))
                .remedied("take a first backup, or else mount the repository")
                .by(Action::RunBackup)
        }
        NodeWarning::Archive(fails) => archive_failing(node, &fails.reported),
        NodeWarning::Owes(owed) => Code::ArchiveBacklog.about(node).because(&owed.reported),
        NodeWarning::Gaps => Code::ArchiveGaps.about(node),
        NodeWarning::Slot(slot) if slot.lost => Code::SlotLost
            .about(node)
            .saying(format!("slot {} on {node} has lost its WAL", slot.name)),
        NodeWarning::Slot(slot) => Code::SlotAbandoned.about(node).saying(format!(
            "inactive slot {} retains {} MiB of WAL on {node}",
            slot.name,
            slot.holds >> 20
        )),
        NodeWarning::Replaced { .. } | NodeWarning::Restart { .. } => {
            Code::RestartPending.about(node).by(Action::RestartServer { node: node.clone() })
        }
        NodeWarning::Rule { .. } => Code::ConfigurationInvalid
            .about(node)
            .saying(format!("pg_hba.conf on {node} has an error")),
        NodeWarning::Unread { .. } => {
            Code::ReloadPending.about(node).by(Action::apply(Remedy::Reload, node))
        }
        NodeWarning::Stale { .. } => {
            Code::ReloadPending.about(node).remedied("run quorate reload").by(Action::Reload)
        }
        NodeWarning::Libraries { .. } => Code::LibrariesMissing.about(node),
        NodeWarning::Unlogged(_) => Code::UnloggedKept.about(node),
        NodeWarning::DivergedWal { .. } => Code::DivergedWalKept.about(node),
        NodeWarning::Preloads { .. }
        | NodeWarning::Lacks { .. }
        | NodeWarning::NoRebuild { .. } => return None,
    };
    let finding = finding.detailed(warning.message().about(node));
    Some(match warning {
        NodeWarning::Slot(slot) if slot.may_be_dropped() => {
            super::resources::dropping(case, finding, node, slot)
        }
        NodeWarning::Unread { .. } => finding.remedied(format!("reload the server of {node}")),
        _ => finding,
    })
}

pub(super) fn archive(case: &Case<'_>, answers: &mut Answers) {
    let reported = case.view.nodes.iter().filter_map(|node| Some(&node.report.as_ref()?.resource));
    let queried = case.queried.into_iter().flatten().map(|(_, own)| &own.facts);
    let mut servers = reported.chain(queried).filter_map(|server| server.serving.as_ref());
    if case.view.backup.is_some() || servers.any(Serving::archives) {
        by_warnings(case, answers, Part::Archive);
    }
}

pub(super) fn slots(case: &Case<'_>, answers: &mut Answers) {
    by_warnings(case, answers, Part::Slots);
}

fn encryption(case: &Case<'_>, report: &NodeReport) -> Option<Finding> {
    let id = &report.member.node;
    let nodes = || case.view.nodes.iter().map(|node| &node.node);
    let mut senders = report.resource.serving.iter().flat_map(|it| it.senders.iter().flatten());
    let has_plain_stream = senders.any(|sender| sender.is_plain_between(nodes()));
    let has_replica = report.resource.redis().is_some_and(|redis| !redis.standbys.is_empty());
    match report.encryption.as_ref()? {
        Encryption::Blocked(why) => Some(
            Code::EncryptionBlocked.about(id).because(why).detailed(Message::from(why).about(id)),
        ),
        Encryption::Undecided { has_plain_redis } => (has_plain_stream
            || *has_plain_redis && has_replica)
            .then(|| Code::ReplicationPlain.about(id)),
        Encryption::Required => has_plain_stream.then(|| {
            let remedy = "wait until each standby and linked cluster has tested its peers";
            Code::ReplicationPlain.about(id).remedied(remedy)
        }),
    }
}

pub(super) fn configuration(case: &Case<'_>, answers: &mut Answers) {
    by_warnings(case, answers, Part::Configuration);
    let settings = |node: &NodeView| Some(node.report.as_ref()?.maintenance.as_ref()?.version);
    let newest = case.view.nodes.iter().filter_map(settings).max();
    for node in &case.view.nodes {
        let id = &node.node;
        answers.judge((Part::Configuration, Some(id.as_str())), case.report(node), |report| {
            let files = (!report.stale.is_empty())
                .then(|| NodeWarning::Stale { files: report.stale.clone() });
            let line = report.resource.serving.as_ref().map(|serving| &serving.unreadable);
            let invalid = line.filter(|line| !line.is_empty()).map(|line| {
                let why = NodeReason::Unreadable { line: line.clone() };
                Code::ConfigurationInvalid.about(id).detailed(why.message().about(id))
            });
            let of_redis = report.resource.redis().and_then(|redis| redis.start_problem.as_ref());
            let invalid =
                invalid.or(report.resource.start_problem.as_ref().or(of_redis).map(|why| {
                    Code::ConfigurationInvalid.about(id).quoting(why.clone().about(id))
                }));
            // It has tried to catch up with the cluster's settings, and could not.
            let own = report
                .maintenance
                .as_ref()
                .filter(|own| Some(own.version) < newest || own.is_unreadable);
            let lacking = own.and_then(|own| own.problem.as_ref()).map(|problem| {
                Code::SettingsLacking
                    .about(id)
                    .detailed(message!("{id} lacks the cluster's settings").because(problem))
            });
            let rules = report.hba_problem.as_ref().map(|why| {
                Code::AccessRulesStale.about(id).because(why).detailed(Message::from(why).about(id))
            });
            let password = report.secret_problems.first().map(|why| {
                Code::PasswordStale.about(id).because(why).detailed(Message::from(why).about(id))
            });
            let password = password.or_else(|| refused_login(report));
            let tls = encryption(case, report);
            [
                files.and_then(|files| of_warning(case, id, &files)),
                invalid,
                lacking,
                rules,
                password,
                tls,
            ]
            .into_iter()
            .flatten()
        });
    }
    // The chart wrote this rule until 0.18.0.
    let mut rules = case.engine.into_iter().flat_map(|engine| &engine.cluster().pg_hba);
    if rules.any(|rule| rule == "host all all all scram-sha-256") {
        answers.add(Part::Configuration, Code::PasswordsWithoutTls.about("cluster"));
    }
    let Some(facts) = case.facts() else { return };
    let is_compared =
        case.plane.is_some_and(|facts| facts.drift.is_some() || facts.uncompared.is_empty());
    let evidence =
        facts.and_then(|facts| if is_compared { Ok(facts) } else { Err(Missing::FromNode) });
    answers.judge((Part::Configuration, None), evidence, |facts| {
        facts.drift.as_ref().map(|what| Code::ConfigurationDrift.about("cluster").quoting(what))
    });
}

/// The hosts whose revocation list was shorter than an agent's when they last reported.
fn revocations(case: &Case<'_>, answers: &mut Answers) {
    let agents = case.view.nodes.iter().filter_map(|node| {
        Some((node.node.as_str(), node.report.as_ref()?.revision.as_ref()?.revoked?))
    });
    let most = agents.clone().map(|(_, count)| count).max().unwrap_or_default();
    let plane = case.view.revision.as_ref().and_then(|own| Some(("plane", own.revoked?)));
    for (host, count) in agents.chain(plane).filter(|(_, count)| *count < most) {
        let detail = format!("{host} refuses {count} of {most} revoked certificates");
        answers.add(Part::Revisions, Code::RevocationMissed.about(host).detailed(detail));
    }
}

pub(super) fn revisions(case: &Case<'_>, answers: &mut Answers) {
    revocations(case, answers);
    let Some((_, others)) = view_queries::standing(case.view.revision.as_ref(), case.view) else {
        return;
    };
    let has_opted_in =
        |node: &&NodeView| node.report.as_ref().is_some_and(|report| report.revision.is_some());
    for node in case.view.nodes.iter().filter(has_opted_in) {
        answers.judge((Part::Revisions, Some(node.node.as_str())), case.report(node), |_| None);
    }
    for (host, text) in others {
        answers.add(Part::Revisions, Code::RevisionBehind.about(host).quoting(text));
    }
}

fn expiring<'a>(
    subject: &str,
    whose: &str,
    all: impl Iterator<Item = &'a Certificate>,
) -> Option<Finding> {
    let first = all.filter(|one| certificates::is_ending(one)).min_by_key(|one| one.until)?;
    let ends = first.ends(whose);
    let finding = Code::CertificateExpiring.about(subject).saying(ends.clone());
    // The engine's sentence is for files that their owner replaces.
    Some(match first.what.as_str() {
        "own" if first.left == Span::ZERO => finding.detailed(ends),
        "own" => finding.detailed(ends).of_several(valid_until(first.until)),
        _ => finding.detailed(
            Problem::Certificate { whose: whose.into(), certificate: first.clone() }.message(),
        ),
    })
}

/// The summary of the services' certificates that end on one day, as those of one renewal do.
pub(super) fn valid_until(end: WallTime) -> String {
    format!("the certificates of {{}} are valid only until {}", end.date())
}

pub(super) fn certificates(case: &Case<'_>, answers: &mut Answers) {
    for node in case.view.nodes.iter().filter(|_| case.view.supervisor.is_none()) {
        let id = node.node.as_str();
        answers.judge((Part::Certificates, Some(id)), case.report(node), |report| {
            let of_server =
                report.resource.serving.iter().flat_map(|serving| &serving.certificates);
            expiring(id, id, report.certificates.iter().chain(of_server))
        });
    }
    if let Some(own) = case.engine.map(|engine| engine.own_host().0).filter(|own| !own.is_empty()) {
        let key = (Part::Certificates, Some("plane"));
        answers.judge(key, case.current(own), |own| expiring("plane", "the plane", own.iter()));
    }
}

fn low(subject: &str, whose: &str, free: u64, path: &str) -> Finding {
    let detail = message!("{whose} is low on disk space");
    let found = Code::DiskLow.about(subject).saying(detail.as_str());
    found.detailed(detail.because(format!("{} MiB free in {path}", free >> 20)))
}

pub(super) fn disks(case: &Case<'_>, answers: &mut Answers) {
    let (view, policy) = (case.view, case.engine.map(|engine| engine.policy()));
    let least = policy.map_or(FULL_BELOW, |policy| policy.constraints.disk_free_min);
    for node in view.nodes.iter().filter(|_| view.supervisor.is_none()) {
        let id = node.node.as_str();
        answers.judge((Part::Disks, Some(id)), case.report(node), |report| {
            let is_full =
                |disk: &DiskSpace| disk.what != "state" && disk.total > 0 && disk.free < FULL_BELOW;
            // PostgreSQL removes the segment that did not fit, which leaves some space.
            let is_full = report.disks.iter().any(is_full)
                || node.verdict != Verdict::Healthy && disk_space::is_database_full(report);
            let filling = super::resources::disk(case, report);
            if !is_full && disk_space::enough(report, least) {
                return filling;
            }
            let space = disk_space::tightest(report, least);
            let path = space.folder.as_ref().map_or("the data directory", |(_, path)| path);
            let low = low(id, id, space.free.unwrap_or_default(), path);
            // A test write needs only WAL that is already allocated, so it succeeds where no table can grow.
            let is_written = view.primary.as_ref() == Some(&node.node)
                && matches!(view.engine, DatabaseKind::Postgres | DatabaseKind::PostgresRedis);
            let writes = if is_written { Writes::Unknown } else { Writes::Yes };
            let found = if is_full {
                Code::DiskFull.about(id).detailed(low.detail).writes(writes)
            } else {
                low
            };
            Some(match filling {
                Some(filling) => Finding { summary: filling.summary, ..found }
                    .self_explained(filling.has_own_cause)
                    .remedied(filling.remedy)
                    .by(filling.action),
                None => found.self_explained(true),
            })
        });
    }
    if view.supervisor.is_none() {
        by_warnings(case, answers, Part::Disks);
    }
    if let Some((width_left, policy)) =
        case.engine.and_then(|engine| engine.own_host().1).zip(policy)
    {
        answers.judge((Part::Disks, Some("plane")), case.current(width_left), |width_left| {
            disk_space::is_short(width_left, policy)
                .then(|| low("plane", "the plane", width_left.free, &width_left.path))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Assessed as _;
    use quorate_model::revision;

    #[test]
    fn a_host_with_a_shorter_revocation_list_is_a_finding() {
        use quorate_engine::testing::World;
        use quorate_model::fixtures::report;
        let mut world = World::steady(quorate_model::topology::Strategy::Manual);
        // The agent of n2 is older, and reports no count.
        for (node, revoked) in [("n1", Some(2)), ("n2", None), ("n3", Some(1))] {
            let own = revision::RevisionState {
                number: 0,
                digest: String::new(),
                problem: None,
                revoked,
            };
            world.receive(quorate_model::observation::NodeReport {
                revision: Some(own),
                ..report(node)
            });
        }
        let view = world.engine.view().assessed();
        let missed = view.findings.iter().filter(|one| one.is(Code::RevocationMissed));
        assert_eq!(Vec::from_iter(missed.map(|one| &one.subject)), ["n3"]);
    }
}
