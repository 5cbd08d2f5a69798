//! Operators' requests: declare, annotate, take and close an incident.

use quorate_model::incident::{Incident, IncidentRequest, IncidentReview, IncidentStatus};
use quorate_model::state::ClusterState;
use quorate_model::text::visible;
use quorate_model::{NotDone, rules};

use crate::tracker::{Event, Incidents, Observation, respond};

fn refused<T>(why: String) -> Result<T, NotDone> {
    Err(NotDone::new(crate::KIND, why))
}

impl Incidents {
    /// Carries out a request of `who`. The last event has the incident as it is afterwards.
    ///
    /// # Errors
    /// If there is no such incident, or it is in the wrong stage. Nothing has changed then.
    pub fn request(
        &mut self,
        who: &str,
        request: &IncidentRequest,
        now: Observation<'_>,
    ) -> Result<Vec<Event>, NotDone> {
        let mut events = vec![];
        let (rule, text, incident) = match request {
            IncidentRequest::Declare { title } => {
                if let Some(open) = self.open() {
                    return refused(format!("{} is still open; add a note to it", open.id));
                }
                let incident = self.begin(now, visible(title).into_owned());
                incident.declared_by = Some(who.to_owned());
                (rules::INCIDENT_OPENED, format!("declared by {who}: {title}"), incident)
            }
            IncidentRequest::Note { id, text } => {
                (rules::INCIDENT_NOTE, format!("note by {who}: {text}"), self.find(id)?)
            }
            IncidentRequest::Take { id } => {
                let incident = self.unclosed(id)?;
                incident.commander = Some(who.to_owned());
                (rules::INCIDENT_TAKEN, format!("is now commanded by {who}"), incident)
            }
            IncidentRequest::Close { id, findings } => {
                let incident = self.unclosed(id)?;
                if incident.status == IncidentStatus::Open {
                    if incident.declared_by.is_none()
                        || crate::tracker::state(now.view) != ClusterState::Healthy
                    {
                        return refused(format!(
                            "{} is still open; it is resolved once the cluster has been healthy \
                             for {}",
                            incident.id, now.stabilise
                        ));
                    }
                    events.extend(self.resolve(now.wall));
                }
                let incident = self.find(id)?;
                let by = who.to_owned();
                let at = now.wall;
                incident.review = Some(IncidentReview { by, at, findings: findings.clone() });
                incident.status = IncidentStatus::Closed;
                (rules::INCIDENT_CLOSED, format!("closed by {who}: {}", findings.cause), incident)
            }
        };
        if incident.status == IncidentStatus::Open {
            respond(incident, who, now.wall);
        }
        events.push(Event::of(rule, who, format!("{} {}", incident.id, visible(&text)), incident));
        Ok(events)
    }

    fn find(&mut self, id: &str) -> Result<&mut Incident, NotDone> {
        let number = Incident::number_of(id);
        let mut all = self.watch.open.iter_mut().chain(&mut self.past);
        all.find(|incident| Incident::number_of(&incident.id) == number).map_or_else(
            || refused(format!("there is no incident {id:.32}, or it is too old to change")),
            Ok,
        )
    }

    fn unclosed(&mut self, id: &str) -> Result<&mut Incident, NotDone> {
        let incident = self.find(id)?;
        match &incident.review {
            Some(review) => refused(format!(
                "{} was closed by {}; add a correction as a note",
                incident.id, review.by
            )),
            None => Ok(incident),
        }
    }
}
