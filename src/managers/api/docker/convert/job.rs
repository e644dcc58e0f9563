//! The parts of a service's JSON that describe the runs of a job.

use serde_json::{Map, Value, json};
use swarm_domain::service::UpdateState;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Service, ServiceSpec, Timestamp};
use swarm_state::State;

use super::put;

/// Adds the current run of a job to a service's JSON, and the schedule status of a cron job.
pub(super) fn put_job_status(
    members: &mut Map<String, Value>,
    state: &State,
    service: &Service,
    zones: &TimeZoneDatabase,
) {
    let Some((run, spec)) = service.job.zip(state.current_spec(service)) else { return };
    let iteration = service.job_iteration(spec);
    let mut status = json!({ "JobIteration": {"Index": iteration} });
    if run.started_at > Timestamp(0) {
        status["LastExecution"] = run.started_at.to_string().into();
    }
    put(members, "JobStatus", status);
    if service.is_cron_job(spec) {
        put(members, "Schedule", schedule_status(service, spec, zones));
    }
}

/// Returns the next run and the recent runs of a cron job.
fn schedule_status(service: &Service, spec: &ServiceSpec, zones: &TimeZoneDatabase) -> Value {
    let time = |at: Timestamp| (at.0 > 0).then(|| at.to_string());
    let runs = service.cron_history.runs.iter().map(|run| {
        json!({
            "Number": run.number, "Due": time(run.due), "Began": time(run.began),
            "Ended": time(run.ended), "Error": run.error, "LeftOut": run.skipped,
        })
    });
    let next = service.next_cron_run(spec, zones);
    json!({ "Next": next.and_then(time), "Runs": runs.collect::<Vec<_>>() })
}

/// Adds an `UpdateStatus` to a cron job's JSON so that the Docker CLI does not block. Unless that status is `completed`
/// or `paused`, the CLI waits for all tasks of a job to complete, which may be hours away. The status is omitted during a
/// job run that the latest service update has triggered, so that `docker service update --force` does wait for that run.
pub(crate) fn show_cron_job_update(shown: &mut Value, state: &State, service: &Service) {
    let spec = state.current_spec(service).filter(|it| service.is_cron_job(it));
    let Some(job) = spec.and(service.job) else { return };
    let status =
        |state: UpdateState, message: &str| json!({"State": state.as_str(), "Message": message});
    let is_forced = job.iteration > 0 && job.since == service.current;
    let manual_run = service.cron_history.runs.iter().rfind(|run| run.due == Timestamp(0));
    shown["UpdateStatus"] = match manual_run.filter(|_| is_forced) {
        _ if is_forced && job.is_requested() => return,
        Some(run) if run.is_active() => return,
        Some(run) if !run.error.is_empty() => {
            status(UpdateState::Paused, &format!("run {} failed: {}", run.number, run.error))
        }
        Some(_) | None => status(UpdateState::Completed, "update completed"),
    };
}
