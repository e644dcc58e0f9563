//! Applies the node's policy, and the limits that managers have recorded, to a container before it is created.

use swarm_domain::access::stack_of;
use swarm_domain::cluster_image::isolation::{self, RestrictedImageDecision};
use swarm_runtime::{ContainerCreationInput, Error};

use super::TaskRunnerContext;
use super::api_socket::await_socket;
use crate::node_policy::host_path_volumes;
use crate::task_assignment::TaskRunnerInputs;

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

/// Checks what the task's restricted images resolve to. Creating a container is too late for that, since it copies the image's
/// files into new volumes.
pub(super) async fn check_restricted_images(
    context: &TaskRunnerContext,
    inputs: &TaskRunnerInputs,
) -> Result<(), Error> {
    for image in &inputs.restricted_images {
        let resolved = context.runtime.resolve_image(image).await?;
        match isolation::decide(stack_of(&inputs.spec.labels), image, resolved.as_deref()) {
            RestrictedImageDecision::Run => {}
            RestrictedImageDecision::Pull => {
                return Err(Error::NoImage(format!("No such image: {image}")));
            }
            RestrictedImageDecision::Reject(text) => return Err(Error::Permanent(text)),
        }
    }
    Ok(())
}
