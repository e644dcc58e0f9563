//! Finds all that keeps a commit from being deployed, so that a user does not learn of it in one attempt after another.
//!
//! Before it builds, the job compares the stack with its limits, and finds the other problems in dry runs. The git source stores
//! the missing permissions for an admin, beside the missing variables and secrets (`missing_inputs`).
//! `state/access/backup_labels` and `api/extensions/git_builds` enforce the permissions.

use std::collections::BTreeSet;

use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster::stack_limits::StackPermission;
use swarm_domain::git_source::MissingInput;
use swarm_manifest::Stack;

use crate::observer::ClientWithOutputObserver;
use crate::stack::build::{self, BuildPolicy, BuilderKind};
use crate::stack::job::PlanNotes;
use crate::stack::list_with_canaries;
use crate::stack::request::{BuildMode, DeployRequest};
use crate::{ApiError, Client};

const MAX_PERMISSIONS: usize = 16;

/// What a commit needs, as far as that is known without a plan.
#[derive(Debug)]
pub(super) struct CommitRequirements {
    /// The permissions that the stack lacks.
    pub(super) missing: BTreeSet<StackPermission>,
    pub(super) missing_build_node: Option<MissingInput>,
    /// The reasons why builds would fail. A missing build node does not matter if the running images can be kept.
    build_problems: Vec<String>,
    /// The request without the backup labels that need the missing permissions, whose dry run shows the other problems.
    trial: DeployRequest,
    policy: BuildPolicy,
}

impl CommitRequirements {
    /// Compares a commit's backup labels and Dockerfiles with what the stack may use. The daemon enforces the same rules.
    pub(super) async fn of(
        client: &Client,
        request: &DeployRequest,
        policy: BuildPolicy,
        cluster: &ClusterSpec,
    ) -> anyhow::Result<Self> {
        let (mut trial, mut missing, mut build_problems) =
            (request.clone(), BTreeSet::new(), Vec::new());
        let limits = &cluster.limits_or_default(&request.stack.name);
        let running = list_with_canaries(client, &limits.name).await?;
        for service in trial.stack.services.values_mut() {
            let current = running.iter().map(|it| &it.spec).find(|it| it.name == service.spec.name);
            if let Some(current) = current {
                service.spec.keep_admin_labels(current, limits);
            }
            let needed = service.spec.missing_backup_permissions(current, limits);
            if !needed.is_empty() && needed.iter().all(|it| it.check().is_ok()) {
                // The host access policy may have to allow the location too, which the plan checks first.
                if cluster.spec_policy().violations(&service.spec).is_empty() {
                    service.spec = service.spec.without_admin_labels_of(None);
                }
                missing.extend(needed);
            }
        }
        let mut session = ClientWithOutputObserver { client, out: &mut PlanNotes::default() };
        let mut missing_build_node = None;
        for spec in build::selected_builds(&mut session, &request.stack, policy).await? {
            match BuilderKind::needed_for(&spec) {
                Ok(BuilderKind::BuildKit) if !limits.buildkit => {
                    missing.extend([StackPermission::BuildKit])
                }
                Ok(BuilderKind::BuildKit | BuilderKind::Classic) => {}
                Err(error) => build_problems.push(format!("{error:#}")),
            }
            for platform in &spec.platforms {
                if let Err(error) =
                    client.check_build_node(&limits.name, &platform.architecture).await
                {
                    build_problems.push(error.downcast::<ApiError>()?.message);
                    missing_build_node =
                        Some(MissingInput::BuildNode(platform.architecture.clone()));
                }
            }
        }
        let missing = missing.into_iter().take(MAX_PERMISSIONS).collect();
        Ok(Self { missing, missing_build_node, build_problems, trial, policy })
    }

    /// Returns the reason why the commit is refused, followed by the commit's other problems.
    pub(super) async fn with_other_problems(
        self,
        client: &Client,
        mut reason: String,
    ) -> anyhow::Error {
        let Self { trial, policy, build_problems: mut problems, .. } = self;
        // A plan stops at missing secrets and configs, before the daemon has checked the services.
        let mut reduced = trial.clone();
        remove_external_objects(&mut reduced.stack);
        let mut session = ClientWithOutputObserver { client, out: &mut PlanNotes::default() };
        for request in [trial, reduced] {
            let Err(error) = Box::pin(request.plan(&mut session, BuildMode::DryRun(policy))).await
            else {
                break;
            };
            problems.push(format!("{error:#}"));
        }
        for line in problems.iter().flat_map(|it| it.lines()) {
            if !reason.contains(line) {
                reason.extend(["\n", line]);
            }
        }
        anyhow::Error::msg(reason)
    }
}

fn remove_external_objects(stack: &mut Stack) {
    stack.secrets.retain(|_, own| own.is_some());
    stack.configs.retain(|_, own| own.is_some());
    for service in stack.services.values_mut() {
        service.secrets.retain(|it| stack.secrets.contains_key(&it.source));
        service.configs.retain(|it| stack.configs.contains_key(&it.source));
    }
}
