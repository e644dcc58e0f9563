//! Waits for the verdict on the services of a restored volume.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::service::verdict::{Verdict, VerdictState};
use swarm_domain::{NodeId, Service, Timestamp};
use swarm_health::verdict::service_verdict;
use swarm_health::volumes::data::waiting_reasons;
use swarm_state::State;
use swarm_state::volumes::group::VolumeGroup;

use crate::services::task_output::last_lines;
use crate::{App, Error};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the services may take to start. A database may replay a long log first.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Returns the services that should now work with a node's volume, and why the others cannot start: they wait for another volume,
/// which may be the next to be restored.
pub(super) fn of_volume(state: &State, node: NodeId, volume: &str) -> (Vec<String>, Vec<String>) {
    let copy = state.data().claimed_copy(node, volume);
    let mut services = VolumeGroup::of(state.data(), Vec::from_iter(copy)).users_of(volume);
    let mut waiting = Vec::new();
    services.retain(|service| {
        // The node may not have reported the restored volume yet, so only the slot's other volumes count.
        let lacks_another = |slot: &_| {
            state.claim_table.of_slot(service, *slot).any(|it| {
                let is_missing = |copy| state.data().is_missing(&copy);
                it.node != node
                    || it.volume != volume
                        && state.data().claimed_copy(node, &it.volume).is_some_and(is_missing)
            })
        };
        let claims = state.claims_on(node, volume).filter(|it| it.service == *service);
        let slots: BTreeSet<_> = claims.map(|it| it.slot).filter(lacks_another).collect();
        let reasons =
            waiting_reasons(state, slots.into_iter().map(|it| (service.clone(), it)).collect());
        let can_start = reasons.is_empty();
        waiting.extend(reasons);
        can_start
    });
    (services, waiting)
}

/// Returns the worst verdict on some services, with its subject. Jobs do not run because of a restore.
fn worst_verdict(
    state: &State,
    services: &[String],
    since: Timestamp,
    now: Timestamp,
) -> Option<(Verdict, String)> {
    let services = services.iter().filter_map(|it| state.service_named(it));
    let verdicts = services.filter(|it| !it.removing).filter_map(|service| {
        let spec =
            state.current_spec(service).filter(|it| !it.mode.is_job() && !it.is_one_off())?;
        // An update may have paused because of the data that is now replaced.
        let update = service.update.clone().filter(|it| it.is_active());
        let service = Service { update, ..Service::clone(service) };
        Some((service_verdict(state, &service, since, now).current, spec.verdict_subject()))
    });
    verdicts.max_by_key(|(verdict, _)| verdict.state)
}

/// Waits until the services work. The error says in the words of a task why one does not.
pub(super) async fn await_working(app: &App, services: &[String]) -> Result<(), Error> {
    let (clock, since) = (&app.env.clock, app.env.clock.now());
    loop {
        let (view, now) = (app.store()?.view(), clock.now());
        let worst = worst_verdict(&view, services, since, now);
        let Some((verdict, subject)) = worst.filter(|it| it.0.state != VerdictState::Succeeded)
        else {
            return Ok(());
        };
        if verdict.is_failure() {
            let output = match &verdict.task {
                Some(task) => last_lines(&app.env, &view, &app.dispatcher()?.logs(), task.id).await,
                None => Vec::new(),
            };
            return Err(Error::conflict(verdict.describe(&subject, &output)));
        }
        if now.since(since) >= START_TIMEOUT {
            let minutes = START_TIMEOUT.as_secs() / 60;
            let cause = if verdict.message.is_empty() { "" } else { ": " };
            return Err(Error::conflict(format!(
                "{subject} has not started within {minutes} minutes{cause}{}",
                verdict.message
            )));
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}
