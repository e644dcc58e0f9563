//! The engine's volumes, and the containers that use them.

use bollard::models::{ContainerSummary, Volume, VolumeCreateRequest, VolumeScopeEnum};
use bollard::query_parameters as query;
use swarm_domain::Labels;
use swarm_domain::collections::CollectMap as _;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use super::throwaway::is_throwaway;
use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT, SLOW_REQUEST_TIMEOUT};
use crate::spec::{self, group};
use crate::{EngineVolume, Error};

impl DockerRuntime {
    /// The options of a volume, if it belongs to the `local` driver.
    pub(super) async fn inspect_volume(&self, name: &str) -> Result<Option<Labels>, Error> {
        let found = self.find_volume(name).await?.filter(|volume| volume.driver == "local");
        Ok(found.map(|volume| volume.options.into_iter().collect_map()))
    }

    async fn find_volume(&self, name: &str) -> Result<Option<Volume>, Error> {
        // The `local` driver allows no other names, and such a name cannot change the path of the URL.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        if !name.bytes().all(is_plain) || !name.starts_with(|it: char| it.is_ascii_alphanumeric()) {
            return Ok(None);
        }
        let name = name.to_owned();
        // The timeout is long because the engine may query all its plugins for the volume.
        let found = self
            .call(Act::Query, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.inspect_volume(&name).await
            })
            .await;
        match found {
            Ok(volume) => Ok(Some(volume)),
            Err(Error::Missing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// All volumes. An engine that cannot reach one of its plugins lists the volumes of the others.
    pub(super) async fn list_volumes(&self) -> Result<Vec<EngineVolume>, Error> {
        let all = |docker: bollard::Docker| async move {
            docker.list_volumes(None::<query::ListVolumesOptions>).await
        };
        let listed =
            self.call(Act::Query, SLOW_REQUEST_TIMEOUT, all).await?.volumes.unwrap_or_default();
        let volumes = listed.into_iter().map(|volume| EngineVolume {
            name: volume.name,
            driver: volume.driver,
            options: volume.options.into_iter().collect_map(),
            is_global: volume.scope == Some(VolumeScopeEnum::GLOBAL),
            mountpoint: volume.mountpoint.into(),
        });
        Ok(volumes.collect())
    }

    pub(super) async fn find_volume_dir(&self, name: &str) -> Result<Option<PathBuf>, Error> {
        let Some(volume) = self.find_volume(name).await? else { return Ok(None) };
        let has_device = volume.options.get("device").is_some_and(|device| !device.is_empty());
        let is_elsewhere = volume.driver != "local" || has_device;
        if is_elsewhere {
            let text =
                format!("the data of the volume {name} is not stored in the engine's directory");
            return Err(Error::Permanent(text));
        }
        Ok(Some(volume.mountpoint.into()))
    }

    pub(super) async fn make_volume(&self, name: &str, labels: &Labels) -> Result<PathBuf, Error> {
        let wanted = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some("local".to_owned()),
            labels: Some(labels.clone().into_iter().collect()),
            ..VolumeCreateRequest::default()
        };
        let made = self
            .call(Act::Create, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.create_volume(wanted).await
            })
            .await?;
        Ok(made.mountpoint.into())
    }

    pub(super) async fn discard_volume(&self, name: &str) -> Result<(), Error> {
        let ended = ["created", "exited", "dead"].map(str::to_owned).to_vec();
        let tasks = vec![spec::LABEL_TASK.to_owned()];
        let filters = [("volume", vec![name.to_owned()]), ("status", ended), ("label", tasks)];
        let found = self.containers(filters).await?;
        for id in found.into_iter().filter(|it| has_volume(it, name)).filter_map(|it| it.id) {
            let removal = |docker: bollard::Docker| async move {
                docker.remove_container(&id, None::<query::RemoveContainerOptions>).await
            };
            match self.call(Act::Stop, SLOW_REQUEST_TIMEOUT, removal).await {
                Ok(()) | Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        let removal = |docker: bollard::Docker| async move {
            docker.remove_volume(name, None::<query::RemoveVolumeOptions>).await
        };
        match self.call(Act::Stop, SLOW_REQUEST_TIMEOUT, removal).await {
            Err(Error::Missing) => Ok(()),
            other => other,
        }
    }

    /// Makes a container's newly created volumes world-writable. `wanted` lists their mount targets, each with the ID of
    /// the group that should own the volume's directory.
    pub(super) async fn make_volumes_writable(
        &self,
        id: &str,
        wanted: &BTreeMap<String, u32>,
    ) -> Result<(), Error> {
        if wanted.is_empty() {
            return Ok(());
        }
        let look = |docker: bollard::Docker| async move {
            docker.inspect_container(id, None::<query::InspectContainerOptions>).await
        };
        let found = self.call(Act::Query, FAST_REQUEST_TIMEOUT, look).await?;
        for mount in found.mounts.into_iter().flatten() {
            let group = mount.destination.and_then(|target| wanted.get(&target));
            let dir = mount.source.filter(|_| mount.driver.as_deref() == Some("local"));
            if let (Some(group), Some(dir)) = (group, dir) {
                // If this fails, the program in the container reports that it cannot write.
                make_writable(Path::new(&dir), *group).ok();
            }
        }
        Ok(())
    }

    pub(super) async fn find_idle_volumes(&self) -> Result<BTreeSet<String>, Error> {
        let filters = [("dangling", vec!["true".to_owned()])].into_iter().collect();
        let options = query::ListVolumesOptionsBuilder::default().filters(&filters).build();
        let idle =
            |docker: bollard::Docker| async move { docker.list_volumes(Some(options)).await };
        let listed =
            self.call(Act::Query, SLOW_REQUEST_TIMEOUT, idle).await?.volumes.unwrap_or_default();
        Ok(listed.into_iter().map(|volume| volume.name).collect())
    }

    /// Returns the running containers that use a volume. A container that mounts only a subpath of the volume has a bind
    /// mount, which the engine does not list as a use of the volume. Therefore all containers of a task count if its
    /// pause container mounts the volume.
    pub(super) async fn find_volume_users(&self, name: &str) -> Result<Vec<String>, Error> {
        let states = || ("status", ["running", "paused", "restarting"].map(str::to_owned).to_vec());
        let found = self.containers([("volume", vec![name.to_owned()]), states()]).await?;
        let mut users = BTreeSet::new();
        // A throwaway container only reads, and must not delay a move or a restore.
        let is_user = |it: &ContainerSummary| has_volume(it, name) && !is_throwaway(it);
        for container in found.into_iter().filter(is_user) {
            let labels = container.labels.unwrap_or_default();
            let is_pause = labels.get(group::LABEL).is_some_and(|it| it == group::PAUSE_CONTAINER);
            if let Some(task) = labels.get(spec::LABEL_TASK).filter(|_| is_pause) {
                let of_task = ("label", vec![format!("{}={task}", spec::LABEL_TASK)]);
                users.extend(
                    self.containers([of_task, states()]).await?.into_iter().filter_map(|it| it.id),
                );
            }
            users.extend(container.id);
        }
        // A container that has exited while the engine's disk was full stays in its list as running.
        let mut running = Vec::new();
        for id in users {
            match self.inspect_raw(&id).await {
                Ok(found) if found.state.as_ref().and_then(|it| it.running) == Some(false) => {}
                Err(Error::Missing) => {}
                Ok(_) => running.push(id),
                Err(error) => return Err(error),
            }
        }
        Ok(running)
    }
}

/// Whether a container mounts the volume `name`. This check is needed because the engine's `volume` filter also matches
/// containers that mount something else at a path of this name.
fn has_volume(it: &ContainerSummary, name: &str) -> bool {
    it.mounts.iter().flatten().any(|mount| mount.name.as_deref() == Some(name))
}

/// Makes a directory world-writable, unless the image or an earlier task has set its owner or mode.
pub(super) fn make_writable(dir: &Path, group: u32) -> io::Result<()> {
    let known = std::fs::symlink_metadata(dir)?;
    let is_new =
        known.is_dir() && (known.uid(), known.gid(), known.mode() & 0o7777) == (0, 0, 0o755);
    if !is_new {
        return Ok(());
    }
    // New files belong to the group of their directory.
    let mode = if group == 0 { 0o777 } else { 0o2777 };
    chown(dir, None, Some(group))?;
    std::fs::set_permissions(dir, Permissions::from_mode(mode))
}
