//! Carries the parts of a report's messages from the agent to its readers.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::encryption::Encryption;
use crate::message::Message;
use crate::observation::{NodeReport, ResourceFacts, ResourceState};
use crate::pooler_access::Gap;

fn of_server<'a>(server: &'a mut ResourceFacts, all: &mut Vec<&'a mut Message>) {
    all.extend([&mut server.trouble, &mut server.refuses].into_iter().chain(&mut server.unfit));
    all.extend(server.setback.iter_mut().map(|setback| &mut setback.what));
    all.extend(&mut server.start_problem);
    all.extend(server.found.iter_mut().map(|found| &mut found.what));
    if let ResourceState::Stopped(evidence) = &mut server.state {
        all.push(&mut evidence.how);
    }
    if let Some(redis) = &mut server.companion {
        of_server(&mut redis.facts, all);
    }
}

impl NodeReport {
    fn messages(&mut self) -> Vec<&mut Message> {
        let mut all = Vec::from_iter(&mut self.secret_problems);
        of_server(&mut self.resource, &mut all);
        all.extend(self.holding.iter_mut().flat_map(|holding| &mut holding.durability_warning.why));
        all.extend(self.maintenance.iter_mut().flat_map(|settings| &mut settings.problem));
        if let Some(Encryption::Blocked(why)) = &mut self.encryption {
            all.push(why);
        }
        let repository =
            self.backup.as_mut().and_then(|own| own.repository.as_mut()?.as_mut().ok());
        all.extend(repository.and_then(|read| read.fault.as_mut()));
        for route in self.routes.values_mut() {
            all.extend(route.result.iter_mut().filter_map(|result| result.as_mut().err()));
            all.extend(&mut route.warning);
            all.extend(route.address.iter_mut().flat_map(|address| &mut address.problem));
            if let Some(Gap::Stale(why)) = &mut route.gap {
                all.push(why);
            }
        }
        if let Some(logical) = self.logical.as_deref_mut() {
            all.extend(&mut logical.copy_problem);
            all.extend(logical.links.values_mut().flat_map(|link| &mut link.problem));
        }
        all
    }

    /// The report as the agent sends it.
    pub fn with_message_parts(mut self) -> Self {
        self.message_parts = self.messages().iter().filter_map(|one| one.sent_beside()).collect();
        self
    }
}

impl Serialize for NodeReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for NodeReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut report = Self::deserialize(deserializer)?;
        if !report.message_parts.is_empty() {
            let parts = report.message_parts.clone();
            report.messages().into_iter().for_each(|message| message.restore(&parts));
        }
        Ok(report)
    }
}
