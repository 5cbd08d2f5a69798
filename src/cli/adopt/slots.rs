//! Drops the replication slots that Patroni kept for its members, on every node.

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::AgentConfig;
use quorate_model::NotDone;
use quorate_model::supervised::patroni_slot;
use quorate_model::wording::joined;
use quorate_pgclient::session::Session;
use quorate_postgres::conninfo::query_peer;

use super::hello;
use crate::Outcome;
use crate::identity::refused;
use crate::output::{self, say};

const DROP: &str = "SELECT 'dropped ' || slot_name || pg_drop_replication_slot(slot_name)::text \
    FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active \
    AND slot_name::text = ANY(string_to_array($1, ','))";
const LEFT: &str = "SELECT slot_name || ' is in use' FROM pg_replication_slots \
    WHERE slot_type = 'physical' AND slot_name::text = ANY(string_to_array($1, ','))";

pub(super) async fn drop_leftovers(config: &AgentConfig) -> Result<Outcome> {
    let postgres = config.postgres.as_ref().ok_or_else(|| eyre!("this node has no PostgreSQL"))?;
    let own = hello(config, &config.node.node_id, &config.node.agent_address)
        .await
        .map_err(|why| eyre!(why))?;
    if own.vote.voters == 0 || !own.beside.is_empty() {
        return Ok(refused(&NotDone::new(
            "adoption",
            "the cluster is not adopted yet, so its standbys need their slots",
        )));
    }
    // The names consist of letters, digits and underscores.
    let names = joined(config.cluster.data_nodes().map(|node| patroni_slot(&node.node_id)), ",");
    let mut outcome = Outcome::Done;
    for node in config.cluster.data_nodes().map(|node| &node.node_id) {
        let query = async |sql: &'static str| {
            if *node != config.node.node_id {
                let sql = sql.replace("$1", &format!("'{names}'"));
                return query_peer(config, postgres, node, &sql).await;
            }
            let session = Session::connect(postgres).await.map_err(|error| error.to_string())?;
            let rows = session.query(sql, &[&names]).await.map_err(|error| error.to_string())?;
            Ok(rows.iter().map(|row| row.get(0)).collect())
        };
        let (mut lines, left) = match query(DROP).await {
            Ok(dropped) => (dropped, query(LEFT).await),
            Err(why) => (vec![], Err(why)),
        };
        let left: Vec<String> = left.unwrap_or_else(|why| vec![why]);
        if !left.is_empty() {
            outcome = Outcome::NotDone;
        }
        lines.extend(left);
        say!(
            "{node}: {}",
            output::text(&if lines.is_empty() {
                "no slot is left".into()
            } else {
                lines.join(", ")
            })
        );
    }
    Ok(outcome)
}
