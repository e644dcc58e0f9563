//! Finds the times at which a service was deployed or updated, which charts mark on their time axes.

use std::time::Duration;

use swarm_domain::node::usage::series::UsagePoint;
use swarm_domain::service::{UpdateState, VersionNumber};
use swarm_domain::stack::{DeployNumber, DeployRecord};
use swarm_domain::{Service, Timestamp};

use crate::State;

/// How long after a recorded change the first task of its version may start, for example because an image is pulled.
const MAX_START_DELAY: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum ServiceChange {
    /// The deployment of the service's stack with this number has created or updated the service.
    #[display("Deploy {_0}")]
    Deploy(DeployNumber),
    /// The service was created without a deployment.
    #[display("Created")]
    Creation,
    /// The service was updated to this spec version without a deployment.
    #[display("Update to version {_0}")]
    Update(VersionNumber),
    /// The service began to return to its previous spec.
    #[display("Rollback")]
    Rollback,
}

impl State {
    /// Returns the known changes of a service with their times, oldest first. The state records the deployments of stacks
    /// and a service's last update. Earlier updates are found in `points`, a series whose steps have the length `step`.
    pub fn service_changes(
        &self,
        service: &Service,
        points: &[UsagePoint],
        step: Duration,
    ) -> Vec<(Timestamp, ServiceChange)> {
        let stack = self.stack_named(self.stack_of_service(service.id));
        let is_changed_by = |it: &&DeployRecord| {
            let mut names = it.changes.created.iter().chain(&it.changes.updated);
            it.source.is_from_client() && names.any(|name| *name == service.name)
        };
        let deploys: Vec<_> =
            stack.iter().flat_map(|it| &it.deploys).filter(is_changed_by).collect();
        let is_in_deploy = |at: Timestamp| {
            deploys
                .iter()
                .any(|it| it.started_at <= at && it.finished_at.is_none_or(|end| at <= end))
        };
        let update = service.update.as_ref().map(|update| match update.state {
            UpdateState::Updating | UpdateState::Paused | UpdateState::Completed => {
                (update.started_at, ServiceChange::Update(update.target))
            }
            UpdateState::RollbackStarted
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => (update.started_at, ServiceChange::Rollback),
        });
        let own = update.into_iter().chain([(service.meta.created_at, ServiceChange::Creation)]);
        let own = own.filter(|(at, it)| *it == ServiceChange::Rollback || !is_in_deploy(*at));
        let mut changes: Vec<_> = own.collect();
        changes.extend(deploys.iter().map(|it| (it.started_at, ServiceChange::Deploy(it.number))));
        let is_recorded = |(start, _): &(Timestamp, VersionNumber)| {
            let is_near =
                |at: Timestamp| at <= start.after(step * 2) && *start <= at.after(MAX_START_DELAY);
            is_in_deploy(*start) || changes.iter().any(|(at, _)| is_near(*at))
        };
        let found: Vec<_> = new_versions(points).filter(|it| !is_recorded(it)).collect();
        changes.extend(found.into_iter().map(|(at, version)| (at, ServiceChange::Update(version))));
        changes.sort();
        changes
    }
}

/// Returns the steps of a series in which a task of a newer spec version than before ran, each with that version.
fn new_versions(points: &[UsagePoint]) -> impl Iterator<Item = (Timestamp, VersionNumber)> {
    let mut newest = None;
    points.iter().filter(|it| it.newest_spec > 0).filter_map(move |point| {
        let before = newest;
        newest = newest.max(Some(point.newest_spec));
        (point.newest_spec > before?).then_some((point.at, point.newest_spec))
    })
}
