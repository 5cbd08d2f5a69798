//! The server's configuration, compared with what the agent needs.

use quorate_pgclient::sql;

use super::warnings::SettingsMonitor;
use crate::connection::Connection;
use crate::report::Report;
use crate::settings;
use crate::setup::Setup;

/// The server's configuration, compared with what the agent needs.
#[derive(Default)]
pub(crate) struct SettingsState {
    pub(crate) managed: settings::managed::Managed,
    /// Compares the server's settings with the requested ones.
    pub(crate) monitor: SettingsMonitor,
    /// Settings in the user's files that the command line overrides, as already reported.
    pub(crate) overruled: Vec<String>,
    /// The configuration error that makes every reload fail; empty if there is none.
    pub(crate) unreadable: String,
    /// An invalid line of `pg_hba.conf`; empty if there is none.
    pub(crate) unreadable_rule: String,
    /// The configured database, if it does not exist; otherwise empty.
    pub(crate) missing_database: String,
    /// Setting changes that are pending a reload or a restart.
    pub(crate) pending: settings::pending::PendingChanges,
    /// The settings of this server that others depend on; `None` until they have been read.
    pub(crate) offers: Option<Vec<String>>,
}

impl SettingsState {
    /// Reports, once each, the settings in the configuration files that the command line overrides.
    /// They have no effect, which their author may not know.
    pub(crate) async fn report_overridden(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
    ) {
        let fixed = |s: &&quorate_pgdata::settings::Setting| {
            s.kind == quorate_pgdata::settings::Kind::Fixed && s.is_of_words()
        };
        let rows: Vec<_> =
            quorate_pgdata::settings::known(setup.programs.major).filter(fixed).collect();
        let names: Vec<&str> = rows.iter().map(|s| s.name).collect();
        let Ok(client) = connection.session().await else { return };
        let Ok(found) = sql::of_files(client, &names).await else { return };
        let mut overruled = vec![];
        for (name, value, place) in found {
            let Some(row) = rows.iter().find(|s| s.name == name) else { continue };
            if row.is_right(&setup.config, &value) {
                continue;
            }
            let what = format!("{name} = {value} is set in {place}");
            if !self.overruled.contains(&what) {
                let wanted = row.wanted(&setup.config);
                report.note_found(
                    what.clone(),
                    format!("overridden: the server runs with {wanted} ({})", row.why),
                );
            }
            overruled.push(what);
        }
        self.overruled = overruled;
    }
}
