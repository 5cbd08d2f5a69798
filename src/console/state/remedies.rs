//! Follows a remedy from its form to the end of its problem, so that the card can say whether it worked.

use quorate_model::finding::{Answer, Finding};
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, WallTime};

use crate::event::Command;
use crate::model::{Model, Overlay, Told};

/// How long a problem is shown after it has ended.
const SHOWN_FOR: Span = Span::secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    cluster: ClusterId,
    pub(crate) problem: Finding,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Opened,
    Sent,
    Answered(Told),
    /// Fresh evidence has shown the problem's part to be good.
    Solved(WallTime),
}

impl Model {
    pub(crate) fn open_remedy(&mut self, problem: Option<Finding>) {
        let both = self.cluster.clone().zip(problem);
        self.screens.cluster.attempt =
            both.map(|(cluster, problem)| Attempt { cluster, problem, stage: Stage::Opened });
    }

    pub(crate) fn attempt(&self, view: &ClusterView) -> Option<&Attempt> {
        self.screens
            .cluster
            .attempt
            .as_ref()
            .filter(|one| one.cluster == view.cluster && self.frozen.is_none())
    }

    /// Called after every event, with the commands that it led to.
    pub(crate) fn follow_remedy(&mut self, commands: &[Command]) {
        let Some(mut attempt) = self.screens.cluster.attempt.take() else { return };
        let Some(view) = self.clusters.get(&attempt.cluster).map(|seen| &seen.view) else { return };
        let problem = &attempt.problem;
        let answer = view.assessment.as_ref().and_then(|found| found.parts.get(&problem.part));
        let is_solved = matches!(answer, Some(Answer::Good | Answer::Advice))
            && view.source == Maker::Plane
            && view.problems().all(|one| one.subject != problem.subject);
        let is_open =
            matches!(self.overlay, Some(Overlay::Form(_) | Overlay::Confirm(_) | Overlay::Menu(_)))
                || self.screens.node.offer.is_some();
        attempt.stage = match attempt.stage {
            Stage::Opened if commands.iter().any(|one| matches!(one, Command::Change(_))) => {
                Stage::Sent
            }
            Stage::Opened if !is_open => return,
            Stage::Sent if let Some(reply) = self.log.back().filter(|_| self.calling.is_none()) => {
                Stage::Answered(reply.clone())
            }
            Stage::Answered(_) if is_solved => Stage::Solved(view.made),
            Stage::Solved(at) if !is_solved || at.until(view.made) > SHOWN_FOR => return,
            stage => stage,
        };
        self.screens.cluster.attempt = Some(attempt);
    }
}
