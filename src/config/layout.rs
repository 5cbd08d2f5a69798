//! Checks that the nodes' placement can give what the configuration asks for. Each refusal names a
//! layout that would.

use quorate_model::protection::{Domain, Fallback};
use quorate_model::text::counted;
use quorate_model::topology::{Cluster, Node, Role, Strategy};

fn check_synchronous(cluster: &Cluster, key: &str) -> Result<(), String> {
    if cluster.supervisor.is_some() {
        return Err(format!("{key} needs quorate's agents; a supervised cluster has none"));
    }
    if cluster.synchronous_standbys == 0 {
        return Err(format!(
            "{key} needs PostgreSQL with a standby, and synchronous_standbys of at least 1"
        ));
    }
    Ok(())
}

pub(super) fn check_across(cluster: &Cluster) -> Result<(), String> {
    let (across, needed) = (cluster.protection.across, cluster.synchronous_standbys);
    if across == Domain::Node {
        return Ok(());
    }
    let word = across.word();
    let key = format!("synchronous_across: {}", across.word());
    check_synchronous(cluster, &key)?;
    for node in cluster.voting_data_nodes() {
        if across == Domain::Site && node.site.is_empty() {
            return Err(format!(
                "{key} needs a site for every data node; {} has none",
                node.node_id
            ));
        }
        let own = across.of(node);
        let outside = cluster.voting_data_nodes().filter(|other| across.of(other) != own).count();
        if outside < needed {
            return Err(format!(
                "{key} needs {} outside {own}, and there are {outside}: commits of {} would wait \
                 forever. Hint: put {} in each of two {word}s, and a witness in a third",
                counted(needed, "standby"),
                node.node_id,
                counted(needed.max(2), "database"),
            ));
        }
    }
    Ok(())
}

pub(super) fn check_fallback(cluster: &Cluster) -> Result<(), String> {
    if cluster.protection.fallback != Fallback::Alone {
        return Ok(());
    }
    check_synchronous(cluster, "synchronous_fallback: alone")?;
    if cluster.voters().count() < 3 {
        return Err(
            "synchronous_fallback: alone needs three voters: of two, the primary loses its \
                    lease with its standby. Hint: add a witness"
                .into(),
        );
    }
    Ok(())
}

pub(super) fn check_estimated_loss(cluster: &Cluster) -> Result<(), &'static str> {
    if !cluster.has_managed_postgres() {
        Err(
            "accept_estimated_loss needs PostgreSQL nodes with agents. Hint: for Redis, set redis.accept_unknown_loss in policy.yaml",
        )
    } else if cluster.synchronous_standbys > 0 {
        Err(
            "accept_estimated_loss needs synchronous_standbys: 0; it does not apply to a synchronous cluster, even in fallback",
        )
    } else {
        Ok(())
    }
}

pub(super) fn check_survive(
    cluster: &Cluster,
    kind: Domain,
    strategy: Strategy,
) -> Result<(), String> {
    let word = kind.word();
    let refused = |why: String| Err(format!("survive: {word} cannot be met: {why}"));
    if cluster.supervisor.is_some() || cluster.pattern.has_several_writers() {
        return refused("only clusters with agents and one primary are assessed".into());
    }
    if strategy == Strategy::Manual {
        return refused("with strategy: manual, every failover needs an operator".into());
    }
    for node in &cluster.nodes {
        if kind == Domain::Site && node.site.is_empty() {
            return refused(format!("{} has no site", node.node_id));
        }
        let own = kind.of(node);
        let voters = cluster.voters().filter(|other| kind.of(other) != own).count();
        if voters < cluster.quorum_size
            || cluster.voting_data_nodes().all(|other| kind.of(other) == own)
        {
            return refused(format!(
                "without {own}, no quorum with a database remains. Hint: put the same number of \
                 databases in each of two {word}s, and a witness in a third"
            ));
        }
    }
    let shares_domain = |node| {
        cluster.voting_data_nodes().filter(|other| kind.of(other) == kind.of(node)).count() > 1
    };
    let is_confined =
        cluster.protection.across < kind && cluster.voting_data_nodes().any(shares_domain);
    if cluster.engine.capabilities().durable_writes
        && cluster.accept_estimated_loss.is_none()
        && (is_confined || cluster.synchronous_standbys == 0)
    {
        return refused(format!(
            "a commit may exist only in the primary's {word}. Hint: set synchronous_across: {word} in \
             cluster.yaml, and synchronous_standbys to at least 1"
        ));
    }
    Ok(())
}

pub(super) fn check_non_voting(cluster: &Cluster, node: &Node) -> Result<(), String> {
    let (name, is_replica) = (&node.node_id, node.non_voting && node.role == Role::Secondary);
    if node.non_voting && (cluster.supervisor.is_some() || cluster.pattern.has_several_writers()) {
        return Err("voting: false needs a cluster with agents and one primary".into());
    }
    if node.non_voting && node.role == Role::Primary {
        return Err(format!("{name} is the first primary, so it must vote"));
    }
    if is_replica && cluster.engine.has_redis() {
        return Err(format!(
            "{name} cannot be a non-voting replica: Redis counts every replica for WAIT. Hint: let it vote"
        ));
    }
    match &node.replicate_from {
        Some(_) if !is_replica => Err(format!(
            "{name} has replicate_from, which needs role: secondary and voting: false; a standby that \
             may be promoted streams from the primary"
        )),
        Some(from) if cluster.voting_data_nodes().all(|other| other.node_id != *from) => Err(
            format!("{name} replicates from {from}, which is not a voting node with a database"),
        ),
        _ => Ok(()),
    }
}
