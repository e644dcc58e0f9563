//! Makes a new cluster volume look like a new local one: empty, and owned as the directory in the image that it covers.
//!
//! The engine does that for its own volumes, but a cluster volume is a bind mount. The engine shows an image's files only
//! through a container, so the owner is read from one that has no mounts and never starts.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use bollard::errors::Error as EngineError;
use bollard::models::ContainerCreateBody;
use bollard::query_parameters as query;
use futures::StreamExt as _;

use super::volume::make_writable;
use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::spec::{self, group};
use crate::{ContainerCreationInput, Error};

/// The name within its task of the container that shows the image's files. No container of a spec can have it.
const IMAGE_CONTAINER: &str = ".image";
/// How much of an archive is searched for its first entry, which may follow a header with extended attributes.
const MAX_HEADER_BYTES: usize = 256 << 10;

/// The owner and the mode of a directory, with the IDs of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ownership {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Ownership {
    /// The ownership of the root of a new file system.
    const NEW: Self = Self { uid: 0, gid: 0, mode: 0o755 };

    /// Reads the beginning of a tar archive; `None` if it has no complete first entry, or that is not a directory.
    fn of_first_entry(archive: &[u8]) -> Option<Self> {
        let mut archive = tar::Archive::new(archive);
        let entry = archive.entries().ok()?.next()?.ok()?;
        let header = Some(entry.header()).filter(|it| it.entry_type().is_dir())?;
        Some(Self {
            uid: header.uid().ok()?.try_into().ok()?,
            gid: header.gid().ok()?.try_into().ok()?,
            mode: header.mode().ok()? & 0o7777,
        })
    }

    /// Returns the ownership of a volume's root if no task has used the volume: it is empty and belongs to root.
    fn of_unused(dir: &Path) -> Option<Self> {
        let found = fs::metadata(dir).ok().filter(|it| it.uid() == 0)?;
        let ownership = Self { uid: 0, gid: found.gid(), mode: found.mode() & 0o7777 };
        fs::read_dir(dir).ok()?.next().is_none().then_some(ownership)
    }

    /// Returns what an unused volume gets from an image. A group and mode from the plugin or from `fsGroup` stay.
    fn with_image(self, image: Self) -> Self {
        if self == Self::NEW { image } else { Self { uid: image.uid, ..self } }
    }

    fn apply(self, dir: &Path) -> io::Result<()> {
        chown(dir, Some(self.uid), Some(self.gid))?;
        fs::set_permissions(dir, Permissions::from_mode(self.mode))
    }
}

/// Prepares the root of a cluster volume that was just mounted: removes an empty `lost+found`, beside which databases
/// refuse to initialize, and makes a new volume writable for a group. `fsck` creates that directory when it needs it.
pub fn prepare_cluster_volume(dir: &Path, writable_group: Option<u32>) -> io::Result<()> {
    fs::remove_dir(dir.join("lost+found")).ok();
    writable_group.map_or(Ok(()), |group| make_writable(dir, group))
}

impl DockerRuntime {
    /// Gives each unused cluster volume of a container the owner of the image's directory at which it will be mounted.
    pub(super) async fn copy_owners_from_image(
        &self,
        plan: &ContainerCreationInput,
        body: &ContainerCreateBody,
    ) -> Result<(), Error> {
        for (dir, target) in spec::writable_cluster_volumes(plan)? {
            let path = dir.clone();
            let Some(current) = self.on_storage(move || Ownership::of_unused(&path)).await? else {
                continue;
            };
            let Some(image) = self.ownership_in_image(plan, body, &target).await? else { continue };
            let wanted = current.with_image(image);
            // Storage such as NFS may refuse root. The program in the container then reports if it cannot write.
            if wanted != current
                && let Err(error) = self.on_storage(move || wanted.apply(&dir)).await?
            {
                tracing::warn!(task.id = %plan.task.id, target, %error, "cannot set the owner of a cluster volume");
            }
        }
        Ok(())
    }

    /// Runs an operation on a volume's files, which hangs while the storage is unreachable.
    async fn on_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let done = self.env.clock.timeout(SLOW_REQUEST_TIMEOUT, self.scope.blocking(work)).await;
        let silent = || Error::Transient("a cluster volume does not respond".to_owned());
        done.ok().flatten().ok_or_else(silent)
    }

    /// Returns the ownership of a directory in the image of a container; `None` if the image has no such directory.
    async fn ownership_in_image(
        &self,
        plan: &ContainerCreationInput,
        body: &ContainerCreateBody,
        path: &str,
    ) -> Result<Option<Ownership>, Error> {
        // With these labels, a container that an interrupted agent leaves behind is removed like the task's others.
        let labels = BTreeMap::from([
            (spec::LABEL_TASK.to_owned(), plan.task.id.to_string()),
            (spec::LABEL_NODE.to_owned(), self.settings.node.to_string()),
            (group::LABEL.to_owned(), IMAGE_CONTAINER.to_owned()),
        ]);
        let body = ContainerCreateBody {
            image: body.image.clone(),
            entrypoint: Some(vec!["/never-started".to_owned()]),
            labels: Some(labels.into_iter().collect()),
            network_disabled: Some(true),
            ..ContainerCreateBody::default()
        };
        let name = format!("swarm-{}{IMAGE_CONTAINER}", plan.task.id);
        let options = query::CreateContainerOptionsBuilder::default().name(&name).build();
        self.remove_image_container(&name).await?;
        let create = |docker: bollard::Docker| async move {
            docker.create_container(Some(options), body).await
        };
        self.call(Act::Create, SLOW_REQUEST_TIMEOUT, create).await?;
        let read = |docker| read_ownership(docker, &name, path);
        let found = self.call(Act::Query, SLOW_REQUEST_TIMEOUT, read).await;
        self.remove_image_container(&name).await?;
        found
    }

    async fn remove_image_container(&self, name: &str) -> Result<(), Error> {
        match self.remove_one(name.to_owned()).await {
            Err(Error::Missing) => Ok(()),
            result => result,
        }
    }
}

/// Reads the first entry of the archive of a container's directory, and drops the rest.
async fn read_ownership(
    docker: bollard::Docker,
    container: &str,
    path: &str,
) -> Result<Option<Ownership>, EngineError> {
    // The final dot makes the engine follow a symbolic link, as it does for a mount.
    let options = query::DownloadFromContainerOptionsBuilder::default();
    let options = options.path(&format!("{path}/.")).build();
    let mut chunks = std::pin::pin!(docker.download_from_container(container, Some(options)));
    let (mut archive, mut found) = (Vec::new(), None);
    while found.is_none() && archive.len() < MAX_HEADER_BYTES {
        match chunks.next().await {
            None | Some(Err(EngineError::DockerResponseServerError { .. })) => break,
            Some(chunk) => archive.extend_from_slice(&chunk?),
        }
        found = Ownership::of_first_entry(&archive);
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
