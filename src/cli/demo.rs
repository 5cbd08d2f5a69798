//! The demo behind `quorate` without a command: a lab that requires one approval, the scripted
//! identity that gives it, a light write load, and the incidents that the console asks for.

use std::path::Path;
use std::time::Duration;

use color_eyre::Result;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use quorate_config::Identity;
use quorate_console::Step;
use quorate_lab::approver::ScriptedApprover;
use quorate_lab::background_load::BackgroundLoad;
use quorate_lab::{Lab, Options, measure};
use quorate_model::staged_incident::Incident;
use tokio::sync::mpsc;

use crate::approvals::Listing;

/// The console opens after this long even if the cluster is not healthy, and shows why.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);
/// The scripted approver waits this long, so that the user sees the request waiting.
const READING_TIME: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(250);
const WRITE_PAUSE: Duration = Duration::from_millis(20);

type Steps = mpsc::Sender<Result<Step, String>>;

/// Builds the lab, hands it to the console once it is healthy, and approves requests until the
/// console has closed. Returns the lab, if there is one to take down.
pub(super) fn run(
    directory: &Path,
    options: Options,
    program: &Path,
    steps: &Steps,
    incidents: mpsc::Receiver<Incident>,
) -> Option<Lab> {
    // The console may have closed already; the lab is still shut down.
    let progress = |text: &str| _ = steps.blocking_send(Ok(Step::Sentence(text.to_owned())));
    let fail = |why: String| _ = steps.blocking_send(Err(why));
    let options = Options { approvals: 1, scripted_approver: true, is_private: true, ..options };
    let lab = match Lab::create(directory, options, program, progress) {
        Ok(lab) => lab,
        Err(error) => {
            fail(error.to_string());
            return Lab::open(directory).ok();
        }
    };
    progress("initialising the primary and cloning the standbys");
    let serve = || {
        crate::runtime()?.block_on(async {
            tokio::select! {
                () = steps.closed() => Ok(()),
                failed = serve(&lab, steps, incidents) => failed,
            }
        })
    };
    if let Err(error) = serve() {
        fail(error.to_string());
    }
    Some(lab)
}

async fn serve(lab: &Lab, steps: &Steps, mut incidents: mpsc::Receiver<Incident>) -> Result<()> {
    let mut approver = ScriptedApprover::new(lab, READING_TIME)?;
    let client = approver.client().clone();
    let _ = measure::until(&client, HEALTHY_WITHIN, "a healthy cluster", measure::is_steady).await;
    let operator = Identity::read(&lab.identity("operator"))?;
    let _ = steps.send(Ok(Step::Ready(Box::new(operator)))).await;
    // The console shows why a cluster takes no writes.
    let _load = BackgroundLoad::paced(lab.target(), WRITE_PAUSE).await;
    let stage = async |incident| {
        let view = measure::picture(&client).await.map_err(|error| error.0)?;
        lab.stage_anywhere(incident, view.primary.ok_or("there is no primary")?.as_str()).await
    };
    let mut staging = FuturesUnordered::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL) => {}
            Some(incident) = incidents.recv() => staging.push(stage(incident)),
            Some(Err(why)) = staging.next() => drop(steps.send(Err(format!("not staged: {why}"))).await),
        }
        let listing = Listing::fetch(&client).await.ok();
        approver.consider(listing.and_then(|listing| listing.approvals.request).as_ref()).await;
    }
}
