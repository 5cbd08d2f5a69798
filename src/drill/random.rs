//! The drill `random`: one of the lab's incidents. The participant chooses its cause and its remedy, and then ends it.

use std::path::Path;

use quorate_config::Problem;
use quorate_lab::Engine;
use quorate_model::drill::DebriefStep;
use quorate_model::finding::Action;
use quorate_model::staged_incident::Incident;
use quorate_model::view::ClusterView;
use quorate_runbook::Library;

use crate::definition::{Drill, Goal, Place};
use crate::lessons::{LESSONS, Lesson, Symptom};

pub const ID: &str = "random";
/// So many of the incidents that were played last are avoided.
pub const AVOIDED: usize = 8;
/// The indices of the two questions among the objectives.
const CAUSE: usize = 0;
const REMEDY: usize = 1;

/// The programs that are installed besides PostgreSQL.
#[derive(Clone, Copy)]
pub struct Installed {
    pub pgbouncer: bool,
    pub redis: bool,
}

/// The incident that `number` picks among those that can run here. `played` has the latest first.
pub fn draw(number: usize, played: &[Incident], installed: Installed) -> Incident {
    let can_run = |incident: &Incident| match incident {
        Incident::IdleTransactions | Incident::PausedPooler => installed.pgbouncer,
        Incident::EndlessScript => installed.redis,
        _ => true,
    };
    let mut all = Vec::from_iter(incidents().filter(can_run));
    let avoided = &played[..played.len().min(AVOIDED).min(all.len() - 2)];
    all.retain(|incident| !avoided.contains(incident));
    all[number % all.len()]
}

pub fn incidents() -> impl Iterator<Item = Incident> {
    LESSONS.iter().filter_map(|lesson| lesson.incident)
}

fn ask(goal: &mut Goal, right: &'static str, wrong: impl Iterator<Item = &'static str>) {
    if let Goal::Question { options, answer, .. } = goal {
        *options = wrong.chain([right]).map(Into::into).collect();
        options.sort();
        options.dedup();
        *answer = options.partition_point(|option| **option < *right);
    }
}

/// The drill with one of [`incidents`]. Every lab has a pooler if it can, because that would give some away.
pub fn drill(library: &Library, incident: Incident, has_pooler: bool) -> Result<Drill, Problem> {
    let mut drill = Drill::parse(Path::new(ID), include_str!("builtin/random.yaml"), library)?;
    for lesson in LESSONS.iter().filter(|lesson| lesson.incident == Some(incident)) {
        let alike = LESSONS.iter().filter(|other| other.symptom == lesson.symptom);
        ask(&mut drill.objectives[CAUSE].goal, lesson.cause, alike.map(|other| other.cause));
        ask(
            &mut drill.objectives[REMEDY].goal,
            lesson.remedy,
            lesson.mistakes.iter().map(|one| one.0),
        );
        if let Place::Lab(lab) = &mut drill.place {
            let is_redis = lesson.symptom == Symptom::RedisFails;
            lab.engine = if is_redis { Engine::Redis } else { Engine::Postgres };
            lab.pgbouncer = has_pooler && !is_redis;
        }
    }
    Ok(drill)
}

impl Drill {
    fn lesson(&self) -> Option<&'static Lesson> {
        let Goal::Question { options, answer, .. } = &self.objectives.get(CAUSE)?.goal else {
            return None;
        };
        LESSONS.iter().find(|one| self.id == ID && one.cause == options[*answer])
    }

    /// The incident that the runner stages in place of injects: the answer of the random drill.
    pub fn incident(&self) -> Option<Incident> {
        self.lesson()?.incident
    }

    /// The id of the runbook that it exercises; empty if it has none.
    pub fn exercised(&self) -> String {
        if self.incident().is_some() { String::new() } else { self.runbook.id.clone() }
    }

    /// Why an answer to one of the random drill's questions is wrong, and what is right.
    pub(super) fn explain(&self, picked: &str) -> Option<String> {
        let Lesson { cause, clue, remedy, mistakes, .. } = self.lesson()?;
        Some(match LESSONS.iter().find(|other| other.cause == picked) {
            Some(other) => {
                format!("You chose “{picked}”. In that case {}. Here {clue}. {cause}.", other.clue)
            }
            None => {
                format!("{}. {remedy} instead.", mistakes.iter().find(|one| one.0 == picked)?.1)
            }
        })
    }

    /// The debrief of the random drill. `is_wrong` judges the answer to an objective's question.
    pub(super) fn teachings(&self, is_wrong: impl Fn(usize) -> bool) -> Option<Vec<DebriefStep>> {
        let lesson = self.lesson()?;
        let line = |(step, title, text, deviates): (&str, &str, &str, bool)| DebriefStep {
            step: step.into(),
            title: title.into(),
            expected: true,
            happened: text.into(),
            at_ms: None,
            deviates,
        };
        let lines = [
            ("cause", "The cause", lesson.cause, is_wrong(CAUSE)),
            ("clue", "The clue", lesson.clue, false),
            ("remedy", "The remedy", lesson.remedy, is_wrong(REMEDY)),
        ];
        Some(lines.map(line).into())
    }
}

/// The arguments of the command with which a script follows NEXT.
pub(super) fn remedy(view: &ClusterView) -> Option<Vec<String>> {
    let worst = Some(view.cause()?.finding).filter(|worst| worst.degrades())?;
    let command = match &worst.action {
        Action::Recover if view.primary.is_none() => {
            format!("quorate failover --confirm {}", view.last_primary.as_ref()?)
        }
        Action::FinishPrepared { node } => {
            format!(
                "quorate node finish-prepared {node} {} --rollback",
                quorate_lab::incidents::GID
            )
        }
        action => action.command()?,
    };
    let mut words = shell_words::split(&command).ok()?.split_off(1);
    if words[0] == "node" {
        words.extend(["--confirm".into(), words.get(2)?.clone()]);
    }
    Some([words, vec!["--reason".into(), "scripted drill".into()]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twelve_incidents_are_drawn_and_the_last_ones_avoided() {
        let all = Installed { pgbouncer: true, redis: true };
        assert!(incidents().count() >= 12);
        let mut played = vec![];
        for _ in 0..30 {
            let next = draw(7, &played, all);
            assert!(!played[..played.len().min(AVOIDED)].contains(&next), "{next:?} in {played:?}");
            played.insert(0, next);
        }
        let bare = Installed { pgbouncer: false, redis: false };
        let needs = [Incident::PausedPooler, Incident::IdleTransactions, Incident::EndlessScript];
        assert!((0..50).all(|number| !needs.contains(&draw(number, &played, bare))));
    }

    #[test]
    fn every_wrong_answer_is_explained() {
        let library = Library::load(None).unwrap();
        for incident in incidents() {
            let drill = drill(&library, incident, true).unwrap();
            assert_eq!(drill.incident(), Some(incident));
            for objective in &drill.objectives[..=REMEDY] {
                let Goal::Question { options, answer, .. } = &objective.goal else { panic!() };
                assert!((4..=5).contains(&options.len()), "{options:?}");
                for wrong in options.iter().filter(|option| **option != options[*answer]) {
                    assert!(drill.explain(wrong).unwrap().contains(&options[*answer]), "{wrong}");
                }
            }
        }
    }
}
