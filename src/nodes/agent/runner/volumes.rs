//! Prepares the volumes of a task before its containers are created and started.

use std::io;
use std::sync::Arc;

use swarm_domain::volume::subpath::MissingSubpathPolicy;
use swarm_runtime::spec::{self, SubpathMount};
use swarm_runtime::{ContainerCreationInput, EngineVolume, Error};

use super::slow_operations::SLOW_THRESHOLD;
use super::{TaskRunner, TaskRunnerContext};
use crate::mounts::{host_paths, subpaths};
use crate::step::DesiredTaskState;
use swarm_volumes::marker::unusable_volume;

impl TaskRunner {
    /// Waits while a volume of the task is missing on this node or is an outdated copy. Returns whether the task should
    /// still run and its volumes are usable.
    pub(super) async fn wait_for_volumes(&mut self, plan: &ContainerCreationInput) -> bool {
        let context = Arc::clone(&self.context);
        let mut copies = context.channels.volumes.changes.subscribe();
        let mut wanted = self.wanted.clone();
        loop {
            copies.borrow_and_update();
            let reason = match unusable_volume(&*context.runtime, plan).await {
                Ok(None) => return true,
                Ok(Some(reason)) => reason,
                Err(error) => {
                    self.handle_error(error).await;
                    return false;
                }
            };
            // The next volume list reports the missing volume to the managers.
            context.channels.volumes.checks.send_modify(|count| *count += 1);
            self.report_error(reason).await;
            tokio::select! {
                biased;
                _ = wanted.wait_for(|wanted| wanted.goal > DesiredTaskState::Run) => return false,
                _ = copies.changed() => {}
                // A user may have removed the volume.
                () = context.env.clock.sleep(SLOW_THRESHOLD) => {}
            }
        }
    }
}

/// Mounts the volume subpaths that one of the task's containers uses, and validates that container's bind mount sources.
/// This must happen right before the container starts, because containers of the task that start earlier may create or
/// replace these paths.
pub(super) async fn mount_subpaths(
    context: &TaskRunnerContext,
    task: &ContainerCreationInput,
    container: &str,
) -> Result<(), Error> {
    let Some(plan) = task.parts().into_iter().find(|it| it.part == container) else {
        return Ok(());
    };
    let (mounts, host_mounts) = (spec::subpath_mounts(&plan)?, spec::host_path_mounts(&plan)?);
    if mounts.is_empty() && host_mounts.is_empty() {
        return Ok(());
    }
    let volumes = if mounts.is_empty() { Vec::new() } else { context.runtime.volumes().await? };
    let mount_all = move || {
        host_mounts.iter().try_for_each(|it| host_paths::check(it, MissingSubpathPolicy::Fail))?;
        mounts.iter().try_for_each(|it| mount_subpath(it, &volumes))
    };
    let interrupted =
        || Error::Transient("mounting the subpaths of the task was interrupted".to_owned());
    context.scope.blocking(mount_all).await.ok_or_else(interrupted)?.map_err(Error::Permanent)
}

fn mount_subpath(mount: &SubpathMount, volumes: &[EngineVolume]) -> Result<(), String> {
    let volume = volumes.iter().find(|it| it.name == mount.volume && it.mountpoint.is_absolute());
    let volume =
        volume.ok_or_else(|| io::Error::other("the engine reports no directory for the volume"));
    volume.and_then(|volume| subpaths::mount(mount, volume)).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::NotFound => ": create the path in the volume, or mount the whole volume",
            _ => "",
        };
        format!(
            "cannot mount the subpath {} of the volume {}: {error}{advice}",
            mount.subpath, mount.volume
        )
    })
}
