//! Applies the node's policy to a container before it is created.

use super::RunnerContext;
use super::api_socket::await_socket;
use crate::agent::node_policy::host_path_volumes;
use crate::domain::admission::MountScope;
use crate::runtime::{ContainerPlan, Error};

/// Checks whether the policy of this node permits the container.
pub(super) async fn check_node_policy(
    context: &RunnerContext,
    plan: &ContainerPlan,
    leads: MountScope,
) -> Result<(), Error> {
    await_socket(&context.env, plan).await;
    let kept = host_path_volumes(&*context.runtime, plan).await?;
    let (node_policy, plan) = (context.node_policy.clone(), plan.clone());
    let checked = context.scope.blocking(move || node_policy.check(&plan, &kept, leads)).await;
    let stopped = || {
        Error::Transient(
            "the check of the task's mounts against the node's policy was interrupted".to_owned(),
        )
    };
    checked.ok_or_else(stopped)?.map_err(Error::Permanent)
}
