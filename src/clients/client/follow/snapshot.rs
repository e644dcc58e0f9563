//! A service with its tasks at one moment, as progress displays and plans need it.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api_types::status::ServiceObstacle;
use swarm_domain::service::policy::RestartCondition;
use swarm_values::units;

use super::WaitClock;
use crate::filters::FilterArgs;
use crate::follow::progress::{self, ServiceProgress};
use crate::{Client, reply};

/// The state of a service and its tasks at one moment.
#[derive(Debug)]
pub struct ObservedServiceState {
    pub service: reply::ApiService,
    pub progress: ServiceProgress,
    /// The most recent error of a task; empty if no task has one.
    pub(super) last_error: String,
    /// Whether a task has any other error than a health check that may still pass.
    pub(super) has_failure: bool,
    /// The tasks that have failed or were rejected. Evicted tasks are not among them.
    pub(super) failed_tasks: Vec<reply::ApiTask>,
    /// The task that has last failed, or completed although it should keep running.
    pub(crate) last_ended_task: Option<reply::ApiTask>,
    /// Whether a node is preparing or running a task of the service.
    pub(super) has_active_task: bool,
    /// The IDs of the tasks that have exited with status 0.
    pub(super) completed_tasks: BTreeSet<String>,
    /// Whether all of the service's tasks have completed or have the desired state `shutdown`, and at least one of the
    /// latter had been assigned to a node.
    has_only_ended_tasks: bool,
}

impl ObservedServiceState {
    /// Builds a snapshot of a service's state from the service, its tasks and the cluster's nodes.
    pub fn new(
        service: reply::ApiService,
        tasks: &[reply::ApiTask],
        nodes: &[reply::ApiNode],
    ) -> Self {
        let picture = progress::service_progress(&service, tasks, nodes);
        let failed = tasks.iter().filter(|task| !task.status.err.is_empty());
        let failed = failed.filter(|task| task.status.eviction.is_empty());
        let has_failure = failed.clone().any(|task| task.status.err != task.status.check_output);
        let last = failed.max_by(|a, b| a.status.timestamp.cmp(&b.status.timestamp));
        let last_error = last.map(|task| task.status.err.replace('\n', " ")).unwrap_or_default();
        let is_complete = |task: &&reply::ApiTask| task.status.state == "complete";
        let completed_tasks = tasks.iter().filter(is_complete).map(|it| it.id.clone()).collect();
        let is_stopped = |task: &reply::ApiTask| task.desired_state == "shutdown";
        let has_only_ended_tasks = tasks.iter().any(|it| is_stopped(it) && !it.node_id.is_empty())
            && tasks.iter().all(|it| is_stopped(it) || is_complete(&it));
        let has_failed = |task: &&reply::ApiTask| {
            matches!(task.status.state.as_str(), "failed" | "rejected")
                && task.status.eviction.is_empty()
        };
        let failed_tasks = tasks.iter().filter(has_failed).cloned().collect();
        let must_run = !service.spec.mode.is_job()
            && service.spec.restart_policy().condition.unwrap_or_default() == RestartCondition::Any;
        let ended = tasks.iter().filter(|it| has_failed(it) || must_run && is_complete(it));
        let last_ended_task = ended.max_by_key(|task| units::parse_time(&task.updated_at)).cloned();
        let has_active_task = tasks.iter().any(|task| {
            !is_stopped(task)
                && matches!(task.status.state.as_str(), "preparing" | "starting" | "running")
        });
        Self {
            service,
            progress: picture,
            last_error,
            has_failure,
            failed_tasks,
            last_ended_task,
            has_active_task,
            completed_tasks,
            has_only_ended_tasks,
        }
    }

    /// Returns what the managers say that the service is waiting for, unless it has converged.
    pub(super) fn obstacle(&self) -> Option<&ServiceObstacle> {
        self.service.obstacle.as_ref().filter(|_| !self.progress.converged() || self.is_updating())
    }

    /// Returns why the service has not converged, as far as that is known.
    pub(crate) fn unready_reason(&self) -> String {
        let (service, progress) = (&self.service, &self.progress);
        let errors = progress.slots.iter().map(|slot| slot.error.as_str());
        let error = errors.chain([self.last_error.as_str()]).find(|it| !it.is_empty());
        let states =
            progress.slots.iter().map(|slot| slot.state.as_str()).filter(|it| !it.is_empty());
        let states = Vec::from_iter(states.collect::<BTreeSet<_>>()).join(", ");
        let verdict = service.verdict.as_ref().map_or("", |it| &it.current.message);
        match (self.obstacle(), error, &service.route_failure) {
            (Some(obstacle), ..) => obstacle.message.clone(),
            (_, Some(error), _) if !progress.converged() => error.to_owned(),
            (.., Some(failure)) => failure.message.clone(),
            _ if progress.converged() && !verdict.is_empty() => verdict.to_owned(),
            _ if progress.converged() => {
                "its tasks are still running or being monitored".to_owned()
            }
            _ if states.is_empty() && self.is_updating() => {
                "its rolling update is still in progress".to_owned()
            }
            _ if states.is_empty() => "its tasks have not all started".to_owned(),
            _ => format!("its tasks are {states}"),
        }
    }

    /// Whether a task that is never restarted has ended without completing, for example because its node was lost.
    pub(crate) fn is_aborted(&self) -> bool {
        let condition = self.service.spec.restart_policy().condition;
        condition == Some(RestartCondition::None)
            && self.has_only_ended_tasks
            && !self.progress.converged()
            && !self.is_updating()
    }

    /// Whether all tasks of a job or one-shot service have run to completion. A cron job never completes.
    pub(crate) fn has_completed(&self) -> bool {
        let condition = self.service.spec.restart_policy().condition.unwrap_or_default();
        let slots = &self.progress.slots;
        condition != RestartCondition::Any
            && self.service.schedule.is_none()
            && !slots.is_empty()
            && slots.iter().all(|slot| slot.state == "complete")
    }

    /// Whether the latest run of a job or one-shot service has failed, and will not be retried.
    pub(crate) fn has_failed(&self) -> bool {
        let status = self.service.update_status.as_ref();
        let is_paused = status.is_some_and(|it| it.state.ends_with("paused"));
        is_paused || self.is_aborted() || self.progress.given_up.is_some() && !self.is_updating()
    }

    /// Returns the error message for a wait that timed out before the service converged.
    pub fn timeout_message(&self, waited: Duration) -> String {
        let ServiceProgress { running, wanted, .. } = &self.progress;
        let name = &self.service.spec.name;
        let last_error = if self.last_error.is_empty() { "" } else { ": " };
        format!(
            "{running} out of {wanted} tasks of service {name} are running after {}{last_error}{}; \
             the swarm keeps retrying: see `swarm service ps {name}`",
            units::go_duration(u64::try_from(waited.as_nanos()).unwrap_or(u64::MAX)),
            self.last_error
        )
    }

    /// Whether the daemon reports an update or rollback as in progress.
    pub fn is_updating(&self) -> bool {
        let status = self.service.update_status.as_ref();
        status.is_some_and(|it| matches!(it.state.as_str(), "updating" | "rollback_started"))
    }
}

pub(crate) async fn fetch_snapshot(
    client: &Client,
    id: &str,
    clock: &mut WaitClock,
) -> anyhow::Result<ObservedServiceState> {
    let service = client.inspect_service_with_verdict(id, clock).await?;
    let filters = FilterArgs::default().with("service", id).with("_up-to-date", "true");
    let tasks = client.list_tasks(&filters).await?;
    let nodes = client.list_nodes(&FilterArgs::default()).await?;
    Ok(ObservedServiceState::new(service, &tasks, &nodes))
}
