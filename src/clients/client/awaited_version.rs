//! The version of a service that a command waits for, and the error that names what has superseded it.
//!
//! The rule is in `domain/service/supersession`.

use swarm_api_types::stacks::stack_history::DeploySummary;
use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::service::supersession::{SpecChange, Supersession, VersionStatus};
use swarm_domain::service::update_cause::RollbackOrigin;
use swarm_domain::stack::{DeployNumber, DeployOutcome, DeploySource};

use crate::follow::{self, AwaitedServiceChange, ObservedServiceState, WaitClock};
use crate::reply::{ApiService, CreateResponse, UpdateResponse};
use crate::stack::rollback::deploy_number;
use crate::{Client, is_not_found};

/// The version of a service that must run for a command to succeed.
#[derive(Clone, Debug)]
pub struct AwaitedVersion {
    /// The service's ID. A service that is created again under the same name has another one.
    pub id: String,
    pub change: AwaitedServiceChange,
    name: String,
    /// The service before the command has changed it; `None` if the command has created it.
    before: Option<Box<ApiService>>,
    /// The spec that the daemon has stored. If the daemon has not reported it, the first poll supplies it.
    pub(crate) stored: Option<Box<ServiceSpec>>,
    clock: WaitClock,
}

/// The error of a command whose version another change has replaced.
#[derive(Debug, thiserror::Error)]
#[error("superseded by {by}: service {service} {change}")]
pub(crate) struct SupersededError {
    by: String,
    service: String,
    change: Supersession,
}

impl AwaitedVersion {
    /// The first version of a new service.
    pub fn created(name: &str, response: &CreateResponse) -> Self {
        Self {
            id: response.id.clone(),
            change: AwaitedServiceChange::Update,
            name: name.to_owned(),
            before: None,
            stored: response.spec.clone(),
            clock: WaitClock::default(),
        }
    }

    /// The version that an update of the service `before` has stored.
    pub fn updated(
        before: &ApiService,
        response: &UpdateResponse,
        change: AwaitedServiceChange,
    ) -> Self {
        Self { change, stored: response.spec.clone(), ..Self::unchanged(before) }
    }

    pub fn unchanged(service: &ApiService) -> Self {
        Self {
            id: service.id.clone(),
            change: AwaitedServiceChange::Update,
            name: service.spec.name.clone(),
            before: Some(Box::new(service.clone())),
            stored: Some(Box::new(service.spec.clone())),
            clock: WaitClock::default(),
        }
    }

    /// Fetches the current state of the service and its tasks.
    pub async fn poll(&mut self, client: &Client) -> anyhow::Result<ObservedServiceState> {
        let snapshot = match follow::fetch_snapshot(client, &self.id, &mut self.clock).await {
            Err(error) if is_not_found(&error) => {
                return Err(self.error(client, Supersession::Removed, None, None).await.into());
            }
            snapshot => snapshot?,
        };
        match self.status(&snapshot.service) {
            VersionStatus::Current | VersionStatus::Reverted => Ok(snapshot),
            VersionStatus::Superseded(change) => {
                Err(self.error(client, change, Some(&snapshot.service), None).await.into())
            }
        }
    }

    /// Returns what has become of the version in the service as it is now.
    pub fn status(&mut self, now: &ApiService) -> VersionStatus {
        // An update leaves the running tasks of a cron job alone, but tasks that start later get the new version.
        let starts_at_once = now.spec.mode.extent().is_none_or(|it| it.total <= it.at_once);
        if matches!(self.change, AwaitedServiceChange::JobRun { .. })
            && now.schedule.is_some()
            && starts_at_once
        {
            return VersionStatus::Current;
        }
        let before = self.before.as_deref();
        // The count of a canary follows that of its primary service, unless a user pauses it.
        let is_active_canary =
            now.spec.managed_canary_of().is_some() && now.spec.replicas() != Some(0);
        let change = SpecChange {
            before: before.map(|it| &it.spec),
            after: self.stored.get_or_insert_with(|| Box::new(now.spec.clone())),
            is_autoscaled: is_active_canary
                || before.into_iter().chain([now]).any(|it| it.autoscale.is_some()),
        };
        match change.status(&now.spec, now.rollback_origin()) {
            // No policy undoes a rollback, so this one follows a later update.
            VersionStatus::Reverted if self.change == AwaitedServiceChange::Rollback => {
                VersionStatus::Superseded(Supersession::RolledBack)
            }
            VersionStatus::Current
                if are_all_slots_stopped(now)
                    && before.is_none_or(|it| it.stopped.len() < now.stopped.len()) =>
            {
                VersionStatus::Superseded(Supersession::Stopped)
            }
            status @ (VersionStatus::Current
            | VersionStatus::Reverted
            | VersionStatus::Superseded(_)) => status,
        }
    }

    /// Returns the error for a superseded version. It names the deployment that has made the change, if the caller may read
    /// the history of the service's stack. `own` is the caller's own deployment.
    pub(crate) async fn error(
        &self,
        client: &Client,
        change: Supersession,
        now: Option<&ApiService>,
        own: Option<DeployNumber>,
    ) -> SupersededError {
        let stored = self.stored.as_deref();
        let service = stored.map_or(&self.name, |it| &it.name).clone();
        let history = match stored.map(|it| stack_of(&it.labels)).filter(|it| !it.is_empty()) {
            Some(stack) => client.stack_history(stack).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let has_made_change = |it: &&DeploySummary| match change {
            Supersession::Removed => it.changes.removed.contains(&service),
            Supersession::RolledBack => {
                it.source == (DeploySource::Rollback { to: None })
                    && it.outcome == DeployOutcome::Running
            }
            Supersession::Updated(_)
            | Supersession::Scaled(_)
            | Supersession::RunAgain
            | Supersession::Stopped => {
                now.map(|it| deploy_number(&it.spec)) > stored.map(deploy_number)
            }
        };
        let deploy = history.iter().rfind(|it| it.source.is_from_client());
        let deploy = deploy.filter(|it| Some(it.number) != own).filter(has_made_change);
        let by = deploy.map_or_else(|| "another change".to_owned(), describe_deploy);
        SupersededError { by, service, change }
    }
}

impl ApiService {
    /// Returns who has started the rollback that has given the service its spec; `None` if no rollback has.
    pub(crate) fn rollback_origin(&self) -> Option<RollbackOrigin> {
        match (&self.verdict, &self.update_status) {
            (Some(verdict), _) => verdict.rollback_origin,
            (None, Some(status)) => RollbackOrigin::of_format_8(&status.state, &status.message),
            (None, None) => None,
        }
    }
}

/// Names a deployment, as in `deployment 3 of anna (dashboard)`.
pub(crate) fn describe_deploy(deploy: &DeploySummary) -> String {
    format!("deployment {} of {} ({})", deploy.number, deploy.author, deploy.source)
}

/// Whether a user has stopped each replica of a service. Such a service counts as converged, although nothing runs.
fn are_all_slots_stopped(service: &ApiService) -> bool {
    !service.stopped.is_empty()
        && service.spec.replicas() == u64::try_from(service.stopped.len()).ok()
}

#[cfg(test)]
mod tests {
    use swarm_domain::stack::labels::LABEL_LAST_DEPLOY;

    use super::*;

    fn service(image: &str, force_update: u64, deploy: u64) -> ApiService {
        let mut spec = ServiceSpec::default();
        image.clone_into(&mut spec.task_template.container_spec.image);
        spec.task_template.force_update = force_update;
        spec.labels.insert(LABEL_LAST_DEPLOY.to_owned(), deploy.to_string());
        ApiService { spec, ..ApiService::default() }
    }

    fn updated(field: &str) -> VersionStatus {
        VersionStatus::Superseded(Supersession::Updated(vec![field.to_owned()]))
    }

    #[test]
    fn a_rebuilt_image_and_a_restored_spec_supersede_a_version_but_a_restart_does_not() {
        let mut version = AwaitedVersion::unchanged(&service("app:2", 1, 2));
        assert_eq!(version.status(&service("app:2", 2, 2)), VersionStatus::Current);
        assert_eq!(version.status(&service("app:2", 2, 3)), updated("ForceUpdate"));
        assert_eq!(version.status(&service("app:1", 1, 1)), updated("Image"));
    }

    #[test]
    fn the_first_poll_supplies_the_version_that_an_older_daemon_does_not_report() {
        let (before, response) = (service("app:1", 0, 1), UpdateResponse::default());
        let mut version = AwaitedVersion::updated(&before, &response, AwaitedServiceChange::Update);
        assert_eq!(version.status(&service("app:2", 0, 1)), VersionStatus::Current);
        assert_eq!(version.status(&service("app:3", 0, 1)), updated("Image"));
    }
}
