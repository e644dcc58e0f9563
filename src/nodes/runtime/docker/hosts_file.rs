//! Writes the `/etc/hosts` of a task that has several addresses (`spec/hosts_file`).
//!
//! The default host name is known only once the container exists, and the engine creates no container whose mount has no source.
//! So the source starts as an empty file. It then becomes a link into the engine's directory of the container, because the
//! container may write to the file, and must not be able to fill `/run`.

use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::{fs, io};

use super::DockerRuntime;
use crate::spec::group;
use crate::spec::hosts_file::{self, HostsFileInput};
use crate::{ContainerCreationInput, Error, HostsFileStage, RootUserMapping, Runtime as _};

impl DockerRuntime {
    pub(super) async fn create_hosts_placeholder(
        &self,
        plan: &ContainerCreationInput,
    ) -> Result<(), Error> {
        let Some(source) = hosts_file::mount_source(plan) else { return Ok(()) };
        let create = move || {
            swarm_env::files::remove(&source)?;
            fs::write(&source, "")
        };
        written(self.scope.blocking(create).await)
    }

    pub(super) async fn update_hosts_file(
        &self,
        plan: &ContainerCreationInput,
        stage: HostsFileStage,
    ) -> Result<(), Error> {
        let Some(source) = hosts_file::mount_source(plan) else { return Ok(()) };
        let mut host_gateways = match (hosts_file::host_gateway_name(plan), stage) {
            (Some(_), _) => self.default_bridge_gateways().await?,
            (None, HostsFileStage::BeforeStart) => Vec::new(),
            (None, HostsFileStage::AfterStart) => return Ok(()),
        };
        let main = self.id(plan.task.id).await?;
        let id = self.part(plan.task.id, group::PAUSE_CONTAINER).unwrap_or(main);
        let hostname =
            self.inspect_raw(&id).await?.config.and_then(|it| it.hostname).unwrap_or_default();
        let directory = self.containers_directory().await?.join(id);
        let (root, plan) = (self.container_root().await?, plan.clone());
        let update = move || {
            if stage == HostsFileStage::AfterStart {
                let of_engine = fs::read_to_string(directory.join("hosts")).unwrap_or_default();
                let actual = hosts_file::host_gateways_in(&plan, &of_engine);
                if actual.is_empty() || actual == host_gateways {
                    return Ok(());
                }
                host_gateways = actual;
            }
            let kernel_has_ipv6 = Path::new("/proc/net/if_inet6").exists();
            let input = HostsFileInput { hostname, host_gateways, kernel_has_ipv6 };
            write(&source, &directory, &hosts_file::content(&plan, &input), root)
        };
        written(self.scope.blocking(update).await)
    }

    /// The addresses that `host-gateway` stands for, unless the engine has the setting `host-gateway-ip`.
    async fn default_bridge_gateways(&self) -> Result<Vec<IpAddr>, Error> {
        let ranges = match self.inspect_network("bridge").await {
            Err(Error::Missing) => None,
            found => found?.ipam.and_then(|it| it.config),
        };
        let gateways = ranges.into_iter().flatten().filter_map(|range| {
            // Until its second start, an engine may report only the subnet.
            let first = || {
                let base: Ipv4Addr = range.subnet?.split_once('/')?.0.parse().ok()?;
                Some(Ipv4Addr::from(u32::from(base) | 1).into())
            };
            range.gateway.and_then(|it| it.parse().ok()).or_else(first)
        });
        Ok(gateways.collect())
    }
}

fn write(source: &Path, directory: &Path, content: &str, root: RootUserMapping) -> io::Result<()> {
    // A daemon in another mount namespace may not see the engine's directory.
    if directory.is_dir() {
        swarm_env::files::remove(source)?;
        symlink(directory.join("swarm-hosts"), source)?;
    }
    // Write in place: a container may have this inode mounted.
    fs::write(source, content)?;
    if root != RootUserMapping::default() {
        chown(source, Some(root.uid), Some(root.gid))?;
    }
    fs::set_permissions(source, fs::Permissions::from_mode(0o644))
}

fn written(result: Option<io::Result<()>>) -> Result<(), Error> {
    let result = result.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into()));
    result.map_err(|error| Error::Transient(format!("cannot write the task's /etc/hosts: {error}")))
}
