//! Creates and removes [throwaway containers](crate::throwaway).

use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use bollard::models::{ContainerCreateBody, ContainerSummary};
use bollard::query_parameters as query;
use futures::future::BoxFuture;
use swarm_domain::labels::THROWAWAY;

use super::cgroups::Cgroup;
use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT, cgroups_of};
use crate::throwaway::{
    ContainerProcess, MountContent, ThrowawayRequest, ThrowawayRuntime, create_body,
};
use crate::{ContainerLogOptions, Error};

/// How many files of a mounted directory are examined for sockets.
const MAX_SEARCHED_FILES: usize = 200_000;
/// How many lines of a container's output explain its end.
const LAST_LINES: u64 = 5;

impl ThrowawayRuntime for DockerRuntime {
    fn process<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<ContainerProcess, Error>> {
        Box::pin(async move {
            let found = self.inspect_raw(container).await?;
            let state = found.state.unwrap_or_default();
            Ok(ContainerProcess {
                image: found.image.unwrap_or_default(),
                pid: state.pid.unwrap_or_default(),
                exit_code: (state.running != Some(true))
                    .then(|| state.exit_code.unwrap_or_default()),
                was_oom_killed: state.oom_killed == Some(true),
            })
        })
    }

    fn start_throwaway<'a>(
        &'a self,
        request: &'a ThrowawayRequest,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let (original, wanted) = (self.inspect_raw(&request.original).await?, request.clone());
            let body =
                self.scope.blocking(move || Box::new(create_body(&wanted, original, content_of)));
            let silent =
                || Error::Transient("a mount of the container does not respond".to_owned());
            let body = self.env.clock.timeout(SLOW_REQUEST_TIMEOUT, body).await;
            let mut body = body.ok().flatten().ok_or_else(silent)?;
            let name = format!("swarm-restore-test-{}", request.volume);
            if let Ok(id) = Box::pin(self.create_and_start(&name, &body)).await {
                return Ok(id);
            }
            // With cgroup v2, the engine accepts an I/O weight that the kernel may lack.
            body.host_config.get_or_insert_default().blkio_weight = None;
            Box::pin(self.create_and_start(&name, &body)).await
        })
    }

    fn last_output<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let options =
                ContainerLogOptions { tail: Some(LAST_LINES), ..ContainerLogOptions::default() };
            let (mut lines, mut output) = (self.read_logs(container, options).await?, Vec::new());
            while let Some(line) = lines.recv().await {
                output.extend_from_slice(&line?.data);
            }
            Ok(output)
        })
    }

    fn remove_throwaways(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let found = self.containers([("label", vec![THROWAWAY.to_owned()])]).await?;
            // A service may have the label too.
            let own = found.into_iter().filter(is_throwaway);
            for id in own.filter_map(|it| it.id) {
                let options =
                    query::RemoveContainerOptionsBuilder::default().v(true).force(true).build();
                let removal = |docker: bollard::Docker| async move {
                    docker.remove_container(&id, Some(options)).await
                };
                match self.call(Act::Stop, SLOW_REQUEST_TIMEOUT, removal).await {
                    Ok(()) | Err(Error::Missing) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }
}

impl DockerRuntime {
    async fn create_and_start(
        &self,
        name: &str,
        body: &ContainerCreateBody,
    ) -> Result<String, Error> {
        self.remove_throwaways().await?;
        let options = query::CreateContainerOptionsBuilder::default().name(name).build();
        let create = |docker: bollard::Docker| async move {
            docker.create_container(Some(options), body.clone()).await
        };
        let id = self.call(Act::Create, SLOW_REQUEST_TIMEOUT, create).await?.id;
        let created = &id;
        let start = |docker: bollard::Docker| async move {
            docker.start_container(created, None::<query::StartContainerOptions>).await
        };
        self.call(Act::Start, SLOW_REQUEST_TIMEOUT, start).await?;
        if set_idle_priority(self.process(&id).await?.pid, &id).is_none() {
            tracing::debug!("a throwaway container has only the lowest processor weight");
        }
        Ok(id)
    }
}

/// Makes the scheduler treat a processor that runs the container as idle. With a low weight alone, a database that wakes up for
/// each request waits behind the others on the remaining processors. Returns `None` on failure, as before Linux 5.15.
fn set_idle_priority(pid: i64, container: &str) -> Option<()> {
    let (Cgroup::V1(path) | Cgroup::V2(path)) =
        Cgroup::parse(&cgroups_of(pid).ok()?, "cpu", container)?;
    std::fs::write(path.join("cpu.idle"), "1").ok()
}

pub(super) fn is_throwaway(container: &ContainerSummary) -> bool {
    let has = |key| container.labels.as_ref().is_some_and(|it| it.contains_key(key));
    has(THROWAWAY) && !has(crate::spec::LABEL_TASK)
}

/// Examines the source of a mount. Blocks.
fn content_of(source: &Path) -> MountContent {
    match source.metadata().map(|it| it.file_type()) {
        Ok(kind) if kind.is_socket() => MountContent::Socket,
        Ok(kind) if !kind.is_dir() => MountContent::File,
        _ if is_free_of_sockets(source) == Some(true) => MountContent::Directory,
        _ => MountContent::DirectoryWithSocket,
    }
}

/// Returns `None` if the directory cannot be searched completely.
fn is_free_of_sockets(root: &Path) -> Option<bool> {
    let (mut pending, mut left) = (vec![root.to_owned()], MAX_SEARCHED_FILES);
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(directory).ok()? {
            let entry = entry.ok()?;
            let kind = entry.file_type().ok()?;
            if kind.is_socket() {
                return Some(false);
            }
            pending.extend(kind.is_dir().then(|| entry.path()));
            left = left.checked_sub(1)?;
        }
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_is_found_at_any_depth() {
        let root = tempfile::tempdir().unwrap();
        let (directory, file) = (root.path().join("a/b"), root.path().join("file"));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(&file, "").unwrap();
        assert_eq!(
            [root.path(), &file].map(content_of),
            [MountContent::Directory, MountContent::File]
        );
        let socket = directory.join("socket");
        drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
        assert_eq!(content_of(&socket), MountContent::Socket);
        assert_eq!(
            [root.path(), &file.join("x")].map(content_of),
            [MountContent::DirectoryWithSocket; 2]
        );
    }
}
