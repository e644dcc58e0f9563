//! Applies the node's policy to a container before it is created.

use swarm_runtime::{ContainerCreationInput, Error};

use super::TaskRunnerContext;
use super::api_socket::await_socket;
use crate::node_policy::host_path_volumes;
use crate::worker::TaskRunnerInputs;

/// Checks whether this node's admission policy permits the task's container, and creates the missing host paths of bind
/// mounts that request it.
pub(super) async fn check_node_policy(
    context: &TaskRunnerContext,
    plan: &ContainerCreationInput,
    inputs: &TaskRunnerInputs,
) -> Result<(), Error> {
    await_socket(&context.env, plan).await;
    let kept = host_path_volumes(&*context.runtime, plan, &inputs.volume_limits).await?;
    let (node_policy, plan, leads) = (context.node_policy.clone(), plan.clone(), inputs.leads);
    let checked = context
        .scope
        .blocking(move || {
            node_policy.check(&plan, &kept, leads)?;
            node_policy.create_host_paths(&plan, leads)
        })
        .await;
    let stopped = || {
        Error::Transient(
            "the check of the task's mounts against the node's policy was interrupted".to_owned(),
        )
    };
    checked.ok_or_else(stopped)?.map_err(Error::Permanent)
}
