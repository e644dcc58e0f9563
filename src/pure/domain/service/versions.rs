//! The versions of a service's spec: how two versions differ, which version comes next, and which
//! one a rollback restores.
//!
//! For rollbacks, the replica count, a forced restart and the registry credentials are not part of a version: a rollback
//! restores the last version that differs in something else.
//!
//! Both the API (a user's change) and the planner (a failed update) use these rules.

use std::sync::Arc;

use super::policy::UpdatePolicy;
use super::update_cause::{MANUAL_ROLLBACK_MESSAGE, RollbackOrigin, UpdateCause};
use super::{JobRun, UpdateState, UpdateStatus, VersionNumber};
use crate::admission::{AllowedMountPaths, VolumeLimits};
use crate::backup::labels::with_backup_labels_of;
use crate::labels::{LabelFamily, TaskReplacementOnLabelChange};
use crate::route::RouteHostOwnership;
use crate::{Format, Service, ServiceId, ServiceSpec, SpecVersion, Task, TaskState, Timestamp};

/// Whether the current version of a service has proved to work, judged by how its tasks ran. A rollback never restores a
/// version that has not proved to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ServiceVersionHealth {
    /// The version of the service has run successfully, or was not monitored.
    #[default]
    Passed,
    /// The version of the service has not yet been seen to work or to fail.
    Open,
    /// Tasks of the version ended with errors, and none has kept running.
    Failed,
}

/// How the tasks of two versions of a service differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskSpecDifference {
    /// The two versions of the service have identical tasks.
    Same,
    /// The tasks differ only in the credentials for fetching the image, which do not matter to a
    /// task that has the image.
    Credentials,
    /// The tasks differ only in the nodes on which they may run.
    Placement,
    /// The tasks differ in what they run.
    Different,
}

impl TaskSpecDifference {
    /// How the tasks will differ after an update from the current spec to the next one.
    pub fn after_update(current: &ServiceSpec, next: &ServiceSpec) -> Self {
        if labels_force_update(current, next) {
            Self::Different
        } else {
            Self::between(current, next)
        }
    }

    /// Compares the tasks of a spec with those of the wanted spec.
    pub fn between(spec: &ServiceSpec, wanted: &ServiceSpec) -> Self {
        if std::ptr::eq(spec, wanted) {
            return Self::Same;
        }
        if !spec.host_ports().eq(wanted.host_ports()) || spec.networks != wanted.networks {
            return Self::Different;
        }
        // A node starts, stops and probes a task according to the labels of the task's own spec version.
        let replaces_tasks = |family: LabelFamily| match family.task_replacement() {
            TaskReplacementOnLabelChange::IfDifferent(differ) => differ(spec, wanted),
            TaskReplacementOnLabelChange::Never
            | TaskReplacementOnLabelChange::ForcedOnUpdate(_) => false,
        };
        if LabelFamily::all().any(replaces_tasks) {
            return Self::Different;
        }
        if spec.task_template == wanted.task_template {
            return Self::Same;
        }
        let relabelled = with_backup_labels_of(spec, wanted);
        let spec = relabelled.as_ref().unwrap_or(spec);
        let (mut like, wanted) = (spec.task_template.settled(), wanted.task_template.settled());
        if like == wanted {
            return Self::Same;
        }
        like.container_spec.pull_options.clone_from(&wanted.container_spec.pull_options);
        if like == wanted {
            return Self::Credentials;
        }
        like.placement.clone_from(&wanted.placement);
        if like == wanted { Self::Placement } else { Self::Different }
    }
}

impl Task {
    /// Whether the task must be replaced to match the wanted version. If only the placement
    /// differs, the task stays as long as its node qualifies (Docker: `IsTaskDirty`).
    pub fn is_outdated(
        &self,
        wanted: VersionNumber,
        difference: TaskSpecDifference,
        qualifies: impl FnOnce() -> bool,
    ) -> bool {
        let state = self.status.state;
        self.spec != wanted
            && match difference {
                TaskSpecDifference::Same => false,
                TaskSpecDifference::Credentials => {
                    !(TaskState::Ready..=TaskState::Failed).contains(&state)
                }
                // A completed task is not repeated because its node no longer qualifies.
                TaskSpecDifference::Placement => state != TaskState::Complete && !qualifies(),
                TaskSpecDifference::Different => true,
            }
    }
}

impl Service {
    /// A new service with its first version.
    pub fn create(id: ServiceId, spec: ServiceSpec) -> (Self, SpecVersion) {
        let job = spec.mode.is_job().then_some(JobRun::FIRST);
        let service =
            Self { trial: ServiceVersionHealth::Open, job, ..Self::new(id, &spec.name, 1) };
        service.with_version(1, Arc::new(spec))
    }

    /// Returns the service updated to a new spec, together with the new spec version. `current` is the spec that the
    /// service has now.
    #[must_use]
    pub fn with_spec(&self, mut spec: ServiceSpec, current: &ServiceSpec) -> (Self, SpecVersion) {
        if labels_force_update(current, &spec) {
            self.force_update(&mut spec, current);
        }
        let is_different = match TaskSpecDifference::after_update(current, &spec) {
            // The running tasks stay as they are, and so does the version's health.
            TaskSpecDifference::Same
            | TaskSpecDifference::Credentials
            | TaskSpecDifference::Placement => false,
            TaskSpecDifference::Different => true,
        };
        // A forced restart is not a new version, so its failure does not count against the version.
        let is_one = is_one_version(&spec, current);
        let trial = if is_different && !is_one { ServiceVersionHealth::Open } else { self.trial };
        let runs_again = current.job_runs_on_update(&spec);
        let job = self.job.map(|run| if runs_again { run.next(self.next_version()) } else { run });
        let previous = match (self.effective_health(), is_one) {
            (ServiceVersionHealth::Passed, false) => Some(self.current),
            // If there is no earlier version, a rollback changes nothing and succeeds. Clients expect this after a
            // service has only been scaled.
            (ServiceVersionHealth::Passed | ServiceVersionHealth::Open, _) => {
                self.previous.or(Some(self.current))
            }
            (ServiceVersionHealth::Failed, _) => self.previous,
        };
        let next = Self { trial, previous, job, update: None, ..self.clone() };
        next.with_version(self.next_version(), Arc::new(spec))
    }

    /// Returns the service rolled back to an earlier spec that worked, keeping its current number of replicas. A second
    /// rollback would return to the spec that is being replaced now, unless that spec has failed. The restored spec gets
    /// a new version number, so that no number is used twice.
    #[must_use]
    pub fn rolled_back(
        &self,
        (to, current): (&Arc<ServiceSpec>, &ServiceSpec),
        now: Timestamp,
        message: String,
    ) -> (Self, SpecVersion) {
        let number = self.next_version();
        let status = UpdateStatus {
            state: UpdateState::RollbackStarted,
            target: number,
            started_at: now,
            completed_at: None,
            message,
            cause: UpdateCause::default(),
        };
        let next = Self {
            trial: ServiceVersionHealth::Passed,
            previous: (self.health_by_update() != ServiceVersionHealth::Failed)
                .then_some(self.current),
            // A job has no running tasks to update, so it runs again instead, unless it is a cron job.
            update: self.job.is_none().then_some(status),
            job: self
                .job
                .map(|run| if current.job_runs_on_rollback(to) { run.next(number) } else { run }),
            ..self.clone()
        };
        let mut spec = with_replicas_of(to, current);
        // An earlier release may have stored both versions with the same `ForceUpdate`.
        if labels_force_update(current, to)
            && TaskSpecDifference::between(current, to) != TaskSpecDifference::Different
        {
            self.force_update(Arc::make_mut(&mut spec), current);
        }
        next.with_version(number, spec)
    }

    /// Like [`Self::rolled_back`], for a rollback that a user has asked for.
    pub fn rolled_back_by_user(
        &self,
        specs: (&Arc<ServiceSpec>, &ServiceSpec),
        now: Timestamp,
        format: Format,
    ) -> (Self, SpecVersion) {
        let (mut next, version) = self.rolled_back(specs, now, MANUAL_ROLLBACK_MESSAGE.to_owned());
        if let Some(update) = &mut next.update {
            update.edit_cause(format, |it| it.origin = Some(RollbackOrigin::User));
        }
        (next, version)
    }

    /// Increments the `ForceUpdate` counter in the service's new spec, so that all tasks are replaced. The spec of a job
    /// is left unchanged: its next run has new tasks anyway, and a forced update would make a cron job run immediately.
    pub fn force_update(&self, next: &mut ServiceSpec, current: &ServiceSpec) {
        if self.job.is_some() {
            return;
        }
        // A rollback decreases `ForceUpdate`. Using at least the version number avoids a value that tasks of the
        // abandoned version still have.
        let minimum = current.task_template.force_update.saturating_add(1).max(self.next_version());
        next.task_template.force_update = next.task_template.force_update.max(minimum);
    }

    fn with_version(self, number: VersionNumber, spec: Arc<ServiceSpec>) -> (Self, SpecVersion) {
        let version = SpecVersion {
            service: self.id,
            number,
            spec,
            mount_scope: AllowedMountPaths::default(),
            volume_limits: VolumeLimits::new(),
            restricted_images: crate::cluster_image::RestrictedImages::new(),
            route_claims: RouteHostOwnership::default(),
            unmounted: Vec::new(),
        };
        (Self { current: number, ..self }, version)
    }

    /// The next version number, higher than any before, since tasks are compared by their version's
    /// number.
    fn next_version(&self) -> VersionNumber {
        self.current.max(self.previous.unwrap_or_default()) + 1
    }

    /// The health of the current version at the time a user changes the service. A version without known failures counts
    /// as working, so that a rollback does not skip a version that was only scaled or just created.
    fn effective_health(&self) -> ServiceVersionHealth {
        match self.trial {
            ServiceVersionHealth::Passed => ServiceVersionHealth::Passed,
            ServiceVersionHealth::Open | ServiceVersionHealth::Failed => self.health_by_update(),
        }
    }

    /// The health of the current version, where a running or paused update to it outweighs an earlier success.
    fn health_by_update(&self) -> ServiceVersionHealth {
        let update = self.update.as_ref().filter(|it| it.target == self.current);
        match (self.trial, update.map(|it| it.state)) {
            (ServiceVersionHealth::Failed, _) | (_, Some(UpdateState::Paused)) => {
                ServiceVersionHealth::Failed
            }
            (_, Some(UpdateState::Updating)) => ServiceVersionHealth::Open,
            (ServiceVersionHealth::Passed | ServiceVersionHealth::Open, _) => {
                ServiceVersionHealth::Passed
            }
        }
    }
}

impl JobRun {
    const FIRST: Self = Self { iteration: 0, since: 1, started_at: Timestamp(0) };

    const fn next(self, since: VersionNumber) -> Self {
        Self { iteration: self.iteration + 1, since, started_at: Timestamp(0) }
    }
}

/// Whether a service update changes one of the labels whose change must replace all tasks by incrementing the
/// `ForceUpdate` counter.
fn labels_force_update(current: &ServiceSpec, next: &ServiceSpec) -> bool {
    LabelFamily::all().any(|family| match family.task_replacement() {
        TaskReplacementOnLabelChange::ForcedOnUpdate(differ) => differ(current, next),
        TaskReplacementOnLabelChange::Never | TaskReplacementOnLabelChange::IfDifferent(_) => false,
    })
}

/// Whether two specs count as the same version for rollbacks.
pub fn is_one_version(spec: &ServiceSpec, other: &ServiceSpec) -> bool {
    let plain = |spec: &ServiceSpec| {
        let mut plain = ServiceSpec {
            task_template: spec.task_template.settled(),
            mode: spec.mode.scaled(0).unwrap_or_else(|| spec.mode.clone()),
            ..spec.clone()
        };
        // Clients write back the defaults that they have read.
        plain.fill_in();
        UpdatePolicy::write_out(&mut plain.update_config, &mut plain.rollback_config);
        plain.task_template.force_update = 0;
        plain.task_template.container_spec.pull_options = None;
        plain
    };
    plain(spec) == plain(other)
}

/// Returns `spec` with the replica count of `other`.
fn with_replicas_of(spec: &Arc<ServiceSpec>, other: &ServiceSpec) -> Arc<ServiceSpec> {
    match other.mode.slots().and_then(|count| spec.mode.scaled(count)) {
        Some(mode) if mode != spec.mode => Arc::new(ServiceSpec { mode, ..(**spec).clone() }),
        Some(_) | None => Arc::clone(spec),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::mode::Mode;

    fn spec(image: &str) -> ServiceSpec {
        let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
        image.clone_into(&mut spec.task_template.container_spec.image);
        spec
    }

    #[test]
    fn a_rollback_returns_to_the_last_version_that_worked() {
        let (mut service, first) = Service::create(ServiceId::from_bytes([1; 16]), spec("a"));
        assert_eq!(service.trial, ServiceVersionHealth::Open);
        service.trial = ServiceVersionHealth::Passed;
        let (mut service, broken) = service.with_spec(spec("broken"), &first.spec);
        service.trial = ServiceVersionHealth::Failed;
        // A new label does not change the tasks, so the version counts as failed like the one before.
        let mut labelled = spec("broken");
        labelled.labels.insert("a".to_owned(), "b".to_owned());
        let (service, labelled) = service.with_spec(labelled, &broken.spec);
        assert_eq!((service.trial, service.previous), (ServiceVersionHealth::Failed, Some(1)));
        let (mut service, _) = service.with_spec(spec("c"), &labelled.spec);
        assert_eq!((service.current, service.previous), (4, Some(1)));
        service.trial = ServiceVersionHealth::Passed;
        let back = (&first.spec, &*first.spec);
        let (back, version) = service.rolled_back(back, Timestamp(9), String::new());
        assert_eq!((version.number, &version.spec), (5, &first.spec));
        // A second rollback returns to version 4, which worked before the first rollback.
        assert_eq!((back.trial, back.previous), (ServiceVersionHealth::Passed, Some(4)));
    }

    #[test]
    fn rollback_skips_failed_versions_and_uses_unproven_ones_last() {
        let (service, first) = Service::create(ServiceId::from_bytes([1; 16]), spec("a"));
        let (next, _) = service.with_spec(spec("b"), &first.spec);
        assert_eq!(next.previous, Some(1));
        let failed = Service { trial: ServiceVersionHealth::Failed, ..service };
        let (next, _) = failed.with_spec(spec("b"), &first.spec);
        assert_eq!(next.previous, None);
        let back = (&first.spec, &*first.spec);
        let (back, _) = failed.rolled_back(back, Timestamp(9), String::new());
        assert_eq!(back.previous, None);
    }

    #[test]
    fn rollback_skips_equivalent_versions_and_keeps_the_replica_count() {
        let (service, first) = Service::create(ServiceId::from_bytes([1; 16]), spec("a"));
        let (service, bad) = service.with_spec(spec("bad"), &first.spec);
        let mut wish = (*bad.spec).clone();
        wish.mode = Mode::Replicated { replicas: Some(3) };
        let (service, scaled) = service.with_spec(wish.clone(), &bad.spec);
        wish.task_template.force_update += 1;
        let (service, forced) = service.with_spec(wish.clone(), &scaled.spec);
        let (service, again) = service.with_spec(wish, &forced.spec);
        assert_eq!((service.current, service.previous), (5, Some(1)));
        let to = (&first.spec, &*again.spec);
        let (back, version) = service.rolled_back(to, Timestamp(9), String::new());
        assert_eq!(version.spec.replicas(), Some(3));
        assert_eq!(version.spec.task_template, first.spec.task_template);
        assert_eq!(back.previous, Some(5), "the way back again");
        // Without another version there is nothing to return to, and that is no error.
        let (only, spec) = Service::create(ServiceId::from_bytes([1; 16]), spec("a"));
        let mut more = (*spec.spec).clone();
        more.mode = Mode::Replicated { replicas: Some(3) };
        assert_eq!(only.with_spec(more, &spec.spec).0.previous, Some(1));
    }

    #[test]
    fn a_job_reruns_when_its_template_changes_or_it_is_forced() {
        let mut job = spec("a");
        job.mode = Mode::ReplicatedJob { max_concurrent: Some(2), total_completions: Some(2) };
        let (service, first) = Service::create(ServiceId::from_bytes([1; 16]), job);
        let run = |service: &Service| service.job.map(|run| (run.iteration, run.since));
        assert_eq!(run(&service), Some((0, 1)));
        let mut wish = (*first.spec).clone();
        wish.labels.insert("a".to_owned(), "b".to_owned());
        let (service, labelled) = service.with_spec(wish.clone(), &first.spec);
        assert_eq!(run(&service), Some((0, 1)));
        wish.task_template.force_update += 1;
        let (service, forced) = service.with_spec(wish.clone(), &labelled.spec);
        assert_eq!(run(&service), Some((1, 3)));
        wish.mode = wish.mode.scaled(5).unwrap();
        let (service, _) = service.with_spec(wish, &forced.spec);
        assert_eq!(run(&service), Some((2, 4)));
        let to = (&forced.spec, &*forced.spec);
        let (back, _) = service.rolled_back(to, Timestamp(9), String::new());
        assert_eq!((run(&back), back.update), (Some((3, 5)), None));
    }
}
