//! Creates, inspects, stops and removes the containers of a multi-container task as a group.

use std::time::Duration;

use bollard::query_parameters as query;
use futures::StreamExt as _;
use futures::future::join_all;
use swarm_domain::TaskId;
use swarm_domain::volume::LABEL_DATA;
use swarm_domain::volume::mount::VolumeAffinity;
use tokio::sync::mpsc;

use super::errors::Refusal;
use super::{Act, DockerRuntime, MAX_GRACE_PERIOD, SLOW_REQUEST_TIMEOUT, START_TIMEOUT, classify};
use crate::spec::{self, group};
use crate::{
    AuxiliaryContainer, Container, ContainerCreationInput, ContainerLogOptions, ContainerPhase,
    Error, LogLine, pause, platform,
};

#[derive(Clone, Debug, Default)]
pub(super) struct ContainerIds {
    pub(super) main: Option<String>,
    /// The engine's IDs of a task's pause, init and sidecar containers, each with the container's name within the task.
    pub(super) auxiliaries: Vec<(String, String)>,
}

impl DockerRuntime {
    /// Creates all containers of a task, and returns the ID of its main container.
    pub(super) async fn create_all(&self, plan: &ContainerCreationInput) -> Result<String, Error> {
        self.check_devices_are_unused(&plan.task).await?;
        self.create_hosts_placeholder(plan).await?;
        let mut id = String::new();
        for part in plan.parts() {
            id = match self.create_one(&part).await {
                Err(Error::NoImage(_)) if part.part == group::PAUSE_CONTAINER => {
                    self.import_pause().await?;
                    self.create_one(&part).await?
                }
                made => made?,
            };
        }
        Ok(id)
    }

    async fn create_one(&self, plan: &ContainerCreationInput) -> Result<String, Error> {
        let task = plan.task.id;
        let body = spec::create_body(plan)?;
        self.check_non_root(&plan.spec.task_template.container_spec).await?;
        Box::pin(self.copy_owners_from_image(plan, &body)).await?;
        let writable = spec::writable_mounts(&body);
        match Box::pin(self.create_with_log_rotation(&spec::container_name(plan), body)).await {
            Ok(created) => {
                self.remember(task, &plan.part, &created.id);
                if let Some(of) = platform::platform_from_warning(&created.warnings)
                    && let Some(problem) = self.wrong_platform(plan, &of).await
                {
                    self.remove_all(task).await?;
                    // A registry may have the image for this platform, too.
                    return Err(Error::NoImage(problem));
                }
                self.make_volumes_writable(&created.id, &writable).await?;
                Ok(created.id)
            }
            // An earlier attempt to create this task's container may hold the name, as its label shows. A container that
            // the engine is still creating is not listed yet, so the caller must wait for it.
            Err(error) if error.is(Refusal::NameInUse) => {
                match self.find(task).await {
                    Ok(_) | Err(Error::Missing) => {}
                    Err(error) => return Err(error),
                }
                self.part(task, &plan.part).ok_or_else(|| Error::Unreachable(error.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    /// Imports the image of the pause container into the engine.
    async fn import_pause(&self) -> Result<(), Error> {
        let (repo, tag) = pause::NAME;
        let options = query::CreateImageOptionsBuilder::default();
        let options = options.from_src("-").repo(repo).tag(tag).build();
        let files = bollard::body_full(pause::archive()?.into());
        let docker = self.client().await?;
        let mut progress = std::pin::pin!(docker.create_image(Some(options), Some(files), None));
        let imported = async {
            while let Some(step) = progress.next().await {
                step.map_err(|error| classify(&error, Act::Create))?;
            }
            Ok(())
        };
        let late = |_| {
            Error::Unreachable(
                "timed out importing the pause image into the container engine".to_owned(),
            )
        };
        self.env.clock.timeout(SLOW_REQUEST_TIMEOUT, imported).await.map_err(late)?
    }

    /// The id of one of a task's containers, if it is known.
    pub(super) fn part(&self, task: TaskId, part: &str) -> Option<String> {
        let known = self.known(task);
        if part.is_empty() {
            return known.main;
        }
        known.auxiliaries.into_iter().find(|(name, _)| name == part).map(|(_, id)| id)
    }

    /// Inspects a task's main container, and the phases of its auxiliary containers.
    pub(super) async fn inspect_all(&self, task: TaskId) -> Result<Container, Error> {
        let mut own =
            self.with_container(task, |id| self.inspect_by_id(id)).await?.ok_or(Error::Missing)?;
        for (name, id) in self.known(task).auxiliaries {
            match self.inspect_by_id(id.clone()).await {
                Ok(Some(other)) => {
                    if name == group::PAUSE_CONTAINER {
                        own.ports = other.ports;
                    }
                    let (phase, health_failure) = (other.phase, other.health_failure);
                    own.auxiliaries.push(AuxiliaryContainer { id, name, phase, health_failure });
                }
                Ok(None) | Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(own)
    }

    pub(super) async fn restart_auxiliary(&self, task: TaskId, name: &str) -> Result<(), Error> {
        let id = self.part(task, name).ok_or(Error::Missing)?;
        self.call(Act::Start, START_TIMEOUT, |docker| async move {
            docker.restart_container(&id, None::<query::RestartContainerOptions>).await
        })
        .await
    }

    pub(super) async fn read_auxiliary_logs(
        &self,
        task: TaskId,
        name: &str,
        options: ContainerLogOptions,
    ) -> Result<mpsc::Receiver<Result<LogLine, Error>>, Error> {
        self.id(task).await?;
        let id = self.part(task, name).ok_or(Error::Missing)?;
        let found = self.inspect_by_id(id.clone()).await?.ok_or(Error::Missing)?;
        if found.phase == ContainerPhase::Created {
            return Err(Error::Missing);
        }
        self.read_logs(&id, options).await
    }

    /// Stops the sidecars of a task concurrently, then its pause container.
    pub(super) async fn stop_auxiliaries(&self, task: TaskId) -> Result<(), Error> {
        let (pause_container, sidecars): (Vec<_>, Vec<_>) = self
            .known(task)
            .auxiliaries
            .into_iter()
            .partition(|(name, _)| name == group::PAUSE_CONTAINER);
        for some in [sidecars, pause_container] {
            let stops = some.into_iter().map(|(_, id)| self.stop_one(id, None));
            for stopped in join_all(stops).await {
                match stopped {
                    Ok(()) | Err(Error::Missing) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Stops a container; succeeds if it does not run.
    pub(super) async fn stop_one(&self, id: String, grace: Option<Duration>) -> Result<(), Error> {
        // The engine takes whole seconds; the deadline leaves time for SIGKILL to take effect.
        let options = query::StopContainerOptionsBuilder::default();
        let options = match grace.map(|grace| i32::try_from(grace.as_millis().div_ceil(1000))) {
            Some(seconds) => options.t(seconds.unwrap_or(i32::MAX)),
            None => options,
        };
        let (options, limit) = (
            options.build(),
            grace.unwrap_or(MAX_GRACE_PERIOD).saturating_add(SLOW_REQUEST_TIMEOUT),
        );
        self.call(Act::Stop, limit, |docker| async move {
            docker.stop_container(&id, Some(options)).await.map(drop)
        })
        .await
    }

    pub(super) async fn remove_all(&self, task: TaskId) -> Result<(), Error> {
        match self.with_container(task, |id| self.remove_one(id)).await {
            Ok(()) | Err(Error::Missing) => {}
            Err(error) => return Err(error),
        }
        // The pause container is removed last: its existence shows that something of the task is left.
        let (pause_container, sidecars): (Vec<_>, Vec<_>) = self
            .known(task)
            .auxiliaries
            .into_iter()
            .partition(|(name, _)| name == group::PAUSE_CONTAINER);
        for (name, id) in sidecars.into_iter().chain(pause_container) {
            if name == group::PAUSE_CONTAINER {
                // The engine removes no volume that a running container mounts.
                match self.stop_one(id.clone(), None).await {
                    Ok(()) | Err(Error::Missing) => self.remove_ephemeral_volumes(task).await?,
                    Err(error) => return Err(error),
                }
            }
            match self.remove_one(id).await {
                Ok(()) | Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        self.forget(task);
        Ok(())
    }

    /// Removes the ephemeral volumes of a task, whose names begin with the task's ID.
    async fn remove_ephemeral_volumes(&self, task: TaskId) -> Result<(), Error> {
        let task = task.to_string();
        let filters = [("name", vec![task.clone()])].into_iter().collect();
        let options = query::ListVolumesOptionsBuilder::default().filters(&filters).build();
        let list =
            |docker: bollard::Docker| async move { docker.list_volumes(Some(options)).await };
        let listed =
            self.call(Act::Query, SLOW_REQUEST_TIMEOUT, list).await?.volumes.unwrap_or_default();
        let is_free = |it: &bollard::models::Volume| {
            let affinity = it.labels.get(LABEL_DATA).and_then(|it| VolumeAffinity::named(it));
            it.name.starts_with(&task) && affinity == Some(VolumeAffinity::Free)
        };
        for volume in listed.into_iter().filter(is_free) {
            self.discard_volume(&volume.name).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_one(&self, id: String) -> Result<(), Error> {
        let options = query::RemoveContainerOptionsBuilder::default().v(true).force(true).build();
        let removed = self
            .call(Act::Stop, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.remove_container(&id, Some(options)).await
            })
            .await;
        match removed {
            Err(error) if error.is(Refusal::RemovalInProgress) => Ok(()),
            other => other,
        }
    }
}
