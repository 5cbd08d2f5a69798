//! Whether a plane leads, which every failover needs.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_config::AgentConfig;
use quorate_messages::CallRequest;
use quorate_wire::leader::NotLeading;
use quorate_wire::proto::console_client::ConsoleClient;
use quorate_wire::renewed::Renewable as _;
use quorate_wire::{Client, Document as _};
use tonic::Code;

use super::{Finding, Verdict};

const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Whether this plane leads, or why it can neither lead nor follow. A plane says that it does not lead
/// before it looks for the cluster, so asking for one that cannot exist needs no permission.
async fn leads(plane: &Client) -> Result<bool, String> {
    let mut stub = ConsoleClient::new(plane.channel());
    let call = stub.call(plane.request(CallRequest::View.seal()));
    let Ok(answer) = tokio::time::timeout(ANSWER_MAX, call).await else {
        return Err(format!("{} does not answer", plane.address()));
    };
    let Err(status) = answer else { return Ok(true) };
    match NotLeading::of(&status) {
        Some(NotLeading::Follows(_)) => Ok(false),
        None if status.code() == Code::NotFound => Ok(true),
        _ => Err(plane.refused(&status).to_string()),
    }
}

pub(super) async fn check(config: &AgentConfig) -> Finding {
    let Some(addresses) = &config.plane else { return judge(&[], 0) };
    let members = config.cluster.plane_nodes().count();
    match Client::new(addresses, "plane", &config.tls.in_use(&config.state_dir)) {
        Ok(client) => judge(
            &join_all(client.about(Some(&"?".into())).each().iter().map(leads)).await,
            members,
        ),
        Err(why) => judge(&[Err(why.to_string())], members),
    }
}

/// One plane is a supported setup, so it is explained and is not a warning.
/// `members` counts those of their own etcd.
fn judge(answers: &[Result<bool, String>], members: usize) -> Finding {
    let finding = |found: &str| Finding::new("control plane", "planes", found);
    let problems = Vec::from_iter(answers.iter().filter_map(|answer| answer.clone().err()));
    match answers.len() {
        0 => finding("none: the primary keeps serving, but nothing ever fails over"),
        _ if !answers.contains(&Ok(true)) => {
            finding("none leads, so nothing fails over").but(Verdict::Wrong, problems.join("; "))
        }
        1 => finding(
            "one: while it is down the primary keeps serving, but nothing fails over and no plan can \
             be approved; see docs/operate/planes.md",
        ),
        2 if members == 2 && problems.is_empty() => {
            finding("2: the loss of either host stops both").but(
                Verdict::Mind,
                "etcd needs three members; hint: quorate node enrol --with-plane".to_owned(),
            )
        }
        count if problems.is_empty() => {
            finding(&format!("{count}: another takes over if the leader fails"))
        }
        count => finding(&format!("{} of {count} work", count - problems.len()))
            .but(Verdict::Mind, problems.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_planes_pass_only_if_all_answer_and_one_leads() {
        let down = || Err("etcd has no quorum".to_owned());
        let verdicts = [[Ok(true), Ok(false)], [Ok(true), down()], [down(), Ok(false)]]
            .map(|answers| judge(&answers, 0).verdict);
        assert_eq!(verdicts, [Verdict::Right, Verdict::Mind, Verdict::Wrong]);
        assert_eq!(judge(&[Ok(true), Ok(false)], 2).verdict, Verdict::Mind);
    }
}
