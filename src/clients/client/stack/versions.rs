//! The versions that the services of a stack must keep while a deployment waits for them.
//!
//! They include the services that the deployment leaves unchanged. A service that it has not reached yet, as during a
//! migration, must not change at all, not even in a label.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::supersession::{Supersession, VersionStatus};
use swarm_domain::service::versions::is_one_version;
use swarm_domain::stack::DeployNumber;

use super::canaries;
use super::plan::{ObjectKind, PlanStep, StackPlan};
use crate::Client;
use crate::awaited_version::{AwaitedVersion, SupersededError};
use crate::follow::AwaitedServiceChange;
use crate::reply::{ApiService, CreateResponse, UpdateResponse};

/// The versions of a deployment's services: those that it has stored, and for the others those that it has planned with.
#[derive(Debug)]
pub(super) struct DeployedVersions {
    /// The deployment's number, if the history records it.
    deploy: Option<DeployNumber>,
    planned_with: Vec<ApiService>,
    versions: BTreeMap<String, AwaitedVersion>,
    /// The services that the deployment has created or updated so far.
    changed: BTreeSet<String>,
}

impl DeployedVersions {
    pub(super) fn new(
        plan: &StackPlan,
        planned_with: Vec<ApiService>,
        deploy: Option<DeployNumber>,
    ) -> Self {
        // A rollback has no steps for the services that it leaves as they are.
        let steps = plan.steps.iter().filter(|it| it.kind == ObjectKind::Service);
        let ignored = steps.filter(|it| it.spec().is_none() && !it.is_rollback());
        let mut ignored: BTreeSet<_> = ignored.map(|it| &it.name).collect();
        ignored.extend(canaries::partition(&planned_with).1.into_iter().map(|it| &it.spec.name));
        let planned = planned_with.iter().filter(|it| !ignored.contains(&it.spec.name));
        let versions =
            planned.map(|it| (it.spec.name.clone(), AwaitedVersion::unchanged(it))).collect_map();
        Self { deploy, planned_with, versions, changed: BTreeSet::new() }
    }

    pub(super) fn record_creation(&mut self, step: &PlanStep, response: &CreateResponse) {
        self.versions.insert(step.name.clone(), AwaitedVersion::created(&step.name, response));
        self.changed.insert(step.name.clone());
    }

    pub(super) fn record_update(&mut self, step: &PlanStep, response: &UpdateResponse) {
        let change = if step.is_rollback() {
            AwaitedServiceChange::Rollback
        } else {
            AwaitedServiceChange::Update
        };
        let before = self.planned_with.iter().find(|it| it.spec.name == step.name);
        self.versions.extend(
            before.map(|it| (step.name.clone(), AwaitedVersion::updated(it, response, change))),
        );
        self.changed.insert(step.name.clone());
    }

    /// Compares the versions with the stack's services. Returns the names of those that their update policies have reverted.
    pub(super) async fn check(
        &mut self,
        client: &Client,
        services: &[&ApiService],
    ) -> Result<BTreeSet<String>, SupersededError> {
        let services: BTreeMap<&str, &ApiService> =
            services.iter().map(|it| (it.id.as_str(), *it)).collect_map();
        let mut reverted = BTreeSet::new();
        for (name, version) in &mut self.versions {
            let now = services.get(version.id.as_str()).copied();
            match now
                .map_or(VersionStatus::Superseded(Supersession::Removed), |it| version.status(it))
            {
                VersionStatus::Current => {}
                VersionStatus::Reverted => reverted.extend([name.clone()]),
                VersionStatus::Superseded(change) => {
                    return Err(version.error(client, change, now, self.deploy).await);
                }
            }
        }
        Ok(reverted)
    }

    /// Whether a service that the deployment has changed has got a setting from someone else since, such as a label, which a
    /// rollback would remove.
    pub(super) fn has_later_setting(&self, service: &ApiService) -> bool {
        let name = &service.spec.name;
        let stored = self.versions.get(name).and_then(|it| it.stored.as_deref());
        self.changed.contains(name)
            && service.rollback_origin().is_none()
            && stored.is_some_and(|it| !is_one_version(it, &service.spec))
    }
}
