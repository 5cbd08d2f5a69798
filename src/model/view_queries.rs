//! What readers ask of a `ClusterView`, beyond its fields.

use crate::cost::{Costs, Warning};
use crate::finding::cause::Cause;
use crate::finding::{Answer, CAUSES_MAX, Finding};
use crate::finding::{Code, Part};
use crate::revision::RevisionState;
use crate::state::{ClusterState, Maker};
use crate::supervised::Tool;
use crate::view::ClusterView;
use crate::wording::joined;
use crate::{Digest, NodeId};

impl ClusterView {
    /// Whether all that is known comes from SQL.
    pub fn is_only_queried(&self) -> bool {
        self.supervisor.as_ref().is_some_and(|by| by.tool == Tool::Postgres)
    }

    /// Whether `quorate attach` made it.
    pub fn is_attached(&self) -> bool {
        self.supervisor.is_some() && matches!(self.source, Maker::Text(_))
    }

    /// Whether that command has a login to the servers, without which it would not know their slots.
    pub fn has_own_login(&self) -> bool {
        self.is_attached() && self.answer(crate::finding::Part::Slots).is_some()
    }
}

impl ClusterView {
    /// The causes of its problems. That of the worst effect is the first.
    pub fn causes(&self) -> Vec<Cause<'_>> {
        let mut all: Vec<(&Finding, Vec<&Finding>)> = vec![];
        for problem in self.problems() {
            let root = problem.chain(&self.findings).last().unwrap_or(problem);
            match all.iter_mut().find(|(known, _)| std::ptr::eq(*known, root)) {
                Some((_, members)) => members.push(problem),
                None => all.push((root, vec![problem])),
            }
        }
        all.into_iter().map(|(root, members)| Cause::of(root, members)).collect()
    }

    /// The cause of its worst effect.
    pub fn cause(&self) -> Option<Cause<'_>> {
        self.causes().into_iter().next()
    }
}

/// The newest revision, and the name and a line for each host that has opted in and was last seen with another.
pub fn standing(
    plane: Option<&RevisionState>,
    view: &ClusterView,
) -> Option<(u64, Vec<(String, String)>)> {
    let agents = view
        .nodes
        .iter()
        .filter_map(|node| Some((node.node.as_str(), node.report.as_ref()?.revision.as_ref()?)));
    let all = Vec::from_iter(plane.map(|own| ("plane", own)).into_iter().chain(agents));
    let newest = all
        .iter()
        .rev()
        .map(|(_, state)| state)
        .max_by_key(|state| state.number)
        .filter(|state| state.number > 0)?;
    let others = all
        .iter()
        .filter(|(_, own)| own.digest != newest.digest || own.problem.is_some())
        .map(|(host, own)| {
            let name = if *host == "plane" { "the plane" } else { host };
            let (number, why) = (
                own.number,
                own.problem.as_ref().map(|why| format!(": {why}")).unwrap_or_default(),
            );
            let line = match (own.digest == newest.digest, number == newest.number) {
                (true, _) => format!("{name} runs only a part of revision {number}{why}"),
                (false, true) => format!("{name} runs a different revision {number}{why}"),
                (false, false) => {
                    format!("{name} runs revision {number}, not {}{why}", newest.number)
                }
            };
            ((*host).to_owned(), line)
        });
    Some((newest.number, others.collect()))
}

impl ClusterView {
    /// The state that decisions rest on. Unlike `state`, it ignores backups, links, the plane and whatever
    /// else no role change depends on.
    pub fn engine_state(&self) -> ClusterState {
        self.assessment.as_ref().map_or(self.state, |found| found.engine_state)
    }

    /// The findings that are more than advice, and not silenced; worst first.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.is_problem())
    }

    /// The messages of the worst findings that degrade the cluster, each after its cause, or else why it is healthy.
    pub fn messages(&self) -> String {
        let roots = self.causes().into_iter().filter(|cause| cause.finding.degrades());
        let shown = roots.flat_map(|cause| {
            let others = cause.members.into_iter().filter(|one| one.degrades());
            let others = others.filter(|one| one.caused_by.is_some() || one.part_of.is_some());
            [cause.finding.detail].into_iter().chain(others.map(|one| one.detail.clone()))
        });
        let mut causes = Vec::from_iter(shown);
        causes.dedup();
        match causes.split_at_checked(CAUSES_MAX) {
            _ if causes.is_empty() => self.why.to_string(),
            Some((first, more @ [_, ..])) => {
                format!("{}; and {} more", joined(first, "; "), more.len())
            }
            _ => joined(causes, "; "),
        }
    }

    pub fn finding(&self, code: Code) -> Option<&Finding> {
        self.problems().find(|finding| finding.is(code))
    }

    pub fn vitals(&self) -> impl Iterator<Item = (&NodeId, &crate::vitals::Vitals)> {
        self.assessment.iter().flat_map(|found| &found.vitals)
    }

    pub fn primary_vitals(&self) -> Option<&crate::vitals::Vitals> {
        self.assessment.as_ref()?.vitals.get(self.primary.as_ref()?)
    }

    /// A part's worst answer; `None` if it is not configured.
    pub fn answer(&self, part: Part) -> Option<Answer> {
        self.assessment.as_ref()?.parts.get(part.word()).copied()
    }
}

impl Finding {
    /// Whether its query id or its SQLSTATE is one of Redis, which are words.
    pub fn is_of_redis(&self, view: &ClusterView) -> bool {
        let is_word = |id: &String| id != "other" && !id.contains(|c: char| c.is_ascii_digit());
        view.engine == crate::DatabaseKind::Redis
            || self.query_id.iter().chain(&self.sqlstate).any(is_word)
    }
}

impl ClusterView {
    /// The assessment of this plan, if it is the pending one.
    pub fn costs(&self, plan: &Digest) -> Option<&Costs> {
        self.assessment.as_ref()?.costs.as_ref().filter(|costs| costs.plan == *plan)
    }

    pub fn warnings(&self, plan: &Digest) -> &[Warning] {
        self.costs(plan).map_or(&[], |costs| &costs.warnings)
    }
}
