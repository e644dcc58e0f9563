//! Brings the images that a task mounts to this node before its containers are created, and mounts them before each
//! container starts.

use std::io;
use std::sync::Arc;

use swarm_domain::TaskId;
use swarm_domain::cluster_image::ClusterImageReference;
use swarm_runtime::{ContainerCreationInput, Error, spec};

use super::{TaskRunner, TaskRunnerContext};
use crate::step::DesiredTaskState;

impl TaskRunner {
    /// Fetches and unpacks the images that the task mounts, unless this node has them. Returns whether the task should
    /// still run and all its images are unpacked.
    pub(super) async fn unpack_mounted_images(&mut self, plan: &ContainerCreationInput) -> bool {
        let (context, mut wanted) = (Arc::clone(&self.context), self.wanted.clone());
        let images: Vec<_> = plan.spec.task_template.mounted_images().collect();
        for image in &images {
            let unpacked = tokio::select! {
                biased;
                _ = wanted.wait_for(|wanted| wanted.goal > DesiredTaskState::Run) => return false,
                unpacked = unpack(&context, self.task, image) => unpacked,
            };
            if let Err(error) = unpacked {
                self.handle_error(error).await;
                return false;
            }
        }
        true
    }

    /// Ends the task's leases on unpacked images, after its containers have been removed.
    pub(super) async fn release_mounted_images(&self) {
        let inputs = self.wanted.borrow().inputs.clone();
        if inputs.is_some_and(|it| it.spec.task_template.mounted_images().next().is_none()) {
            return;
        }
        let (store, task) = (self.context.image_mounts.clone(), self.task);
        if let Some(Err(error)) = self.context.scope.blocking(move || store.release(task)).await {
            tracing::warn!(task.id = %task, %error, "cannot remove the unpacked images of a task");
        }
    }
}

async fn unpack(
    context: &TaskRunnerContext,
    task: TaskId,
    image: &ClusterImageReference,
) -> Result<(), Error> {
    let refuse = |reason: &str| Error::Permanent(format!("cannot mount image {image}: {reason}"));
    let digest = image.digest.ok_or_else(|| refuse("the reference has no digest: add one"))?;
    let store = context.image_mounts.clone();
    let leased = context.scope.blocking(move || store.lease(task, digest)).await;
    if task_result(image, leased)? {
        return Ok(());
    }
    let content = context.images.content(image).await?;
    let layer = content.mounted_layer().map_err(refuse)?;
    let file = context.images.blob(image, layer.blob).await?;
    let (store, owner) = (context.image_mounts.clone(), context.runtime.container_root().await?);
    task_result(image, context.scope.blocking(move || store.unpack(digest, file, owner)).await)
}

/// Mounts the unpacked images that one of the task's containers uses. Mounts do not survive a reboot, so this happens
/// before every start.
pub(super) async fn mount_images(
    context: &TaskRunnerContext,
    task: &ContainerCreationInput,
    container: &str,
) -> Result<(), Error> {
    let plan = task.parts().into_iter().find(|it| it.part == container);
    for mount in plan.as_ref().map(spec::image_mounts).unwrap_or_default() {
        let (store, image) = (context.image_mounts.clone(), mount.image.clone());
        let mount_image = move || {
            let subpath = |error| io::Error::other(format!("the path /{}: {error}", mount.subpath));
            store.mount(&mount).map_err(subpath)
        };
        task_result(&image, context.scope.blocking(mount_image).await)?;
    }
    Ok(())
}

/// Converts the result of a blocking operation on an image, which is `None` if the agent is stopping.
fn task_result<T>(
    image: &ClusterImageReference,
    result: Option<io::Result<T>>,
) -> Result<T, Error> {
    let name = &image.repository;
    let result =
        result.ok_or_else(|| Error::Transient(format!("mounting image {name} was interrupted")))?;
    result.map_err(|error| Error::Permanent(format!("cannot mount image {name}: {error}")))
}
