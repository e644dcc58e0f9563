//! Implements [`Runtime`] with requests to the Docker Engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::models::ExecConfig;
use futures::future::BoxFuture;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::hook::HookCommand;
use swarm_domain::node::Description;
use swarm_domain::node::device::named_generic_resources;
use swarm_domain::node::pulled_images::PulledImages;
use swarm_domain::task::ContainerStatus;
use swarm_domain::task::check_output::CheckFailure;
use swarm_domain::{Labels, Network, Task, TaskId};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use super::csi_plugins::ManagedCsiPlugin;
use super::exec::command;
use super::{
    Act, DockerRuntime, FAST_REQUEST_TIMEOUT, SLOW_REQUEST_TIMEOUT, START_TIMEOUT, cgroups_of,
};
use crate::command::{CommandEvent, StreamedCommand};
use crate::directories::{self, DataDirectory};
use crate::docker::models;
use crate::platform::ImageContentAvailability;
use crate::spec::{self, group};
use crate::{
    ClusterImageSource, Container, ContainerChangeHint, ContainerCreationInput,
    ContainerLogOptions, ContainerPhase, DesiredBridgeNetwork, EngineImageIds, EngineObjectKind,
    EngineVolume, Error, FenceAction, HostsFileStage, LogLine, NameServerChange, PauseState,
    RootUserMapping, Runtime, StandaloneContainer, SwarmMode, TemporaryPause, stream,
};

impl Runtime for DockerRuntime {
    fn describe(&self) -> BoxFuture<'_, Result<Description, Error>> {
        Box::pin(async move {
            let info = self
                .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move { docker.info().await })
                .await?;
            let mut devices = self.cdi_devices(&info).await?;
            let description = models::description(info);
            devices.extend(named_generic_resources(&description.resources, &devices));
            super::devices::truncate(&mut devices);
            Ok(Description { devices, ..description })
        })
    }

    fn container_root(&self) -> BoxFuture<'_, Result<RootUserMapping, Error>> {
        Box::pin(async move {
            let known = *self.root.lock();
            if let Some(root) = known {
                return Ok(root);
            }
            let info = self
                .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move { docker.info().await })
                .await?;
            let root = models::container_root(&info);
            *self.root.lock() = Some(root);
            Ok(root)
        })
    }

    fn connect(&self) -> BoxFuture<'_, Result<UnixStream, Error>> {
        Box::pin(async move {
            let path = &self.settings.socket;
            let unreachable = |reason: &dyn std::fmt::Display| {
                Error::Unreachable(format!("no container engine at {}: {reason}", path.display()))
            };
            let connected =
                self.env.clock.timeout(FAST_REQUEST_TIMEOUT, UnixStream::connect(path)).await;
            let connected = connected.map_err(|late| unreachable(&late))?;
            connected.map_err(|error| unreachable(&error))
        })
    }

    fn swarm_mode(&self) -> BoxFuture<'_, Result<SwarmMode, Error>> {
        Box::pin(async move {
            let info = self
                .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move { docker.info().await })
                .await?;
            Ok(models::swarm_mode(&info))
        })
    }

    fn container_at<'a>(
        &'a self,
        network: &'a str,
        addr: Ipv4Addr,
    ) -> BoxFuture<'a, Result<Option<StandaloneContainer>, Error>> {
        Box::pin(self.find_container_at(network, addr))
    }

    fn addresses_by_mac<'a>(
        &'a self,
        network: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<[u8; 6], Ipv4Addr>, Error>> {
        Box::pin(async move { Ok(models::addresses_by_mac(self.inspect_network(network).await?)) })
    }

    fn set_name_server<'a>(
        &'a self,
        container: &'a str,
        server: NameServerChange,
    ) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(self.update_resolv_conf(container, server))
    }

    fn renew_socket_mounts<'a>(
        &'a self,
        socket: &'a Path,
    ) -> BoxFuture<'a, Result<crate::StaleSocketMounts, Error>> {
        Box::pin(self.remount_socket(socket))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<TaskId>, Error>> {
        Box::pin(async move {
            // The labels suffice: inspecting a container that the engine is busy with would block.
            let all = self.node_containers(spec::LABEL_TASK.to_owned()).await?;
            let mut tasks: Vec<_> = all
                .iter()
                .flat_map(|it| &it.labels)
                .filter_map(|it| spec::task_of(it.iter()))
                .collect();
            tasks.dyn_sort();
            tasks.dedup();
            Ok(tasks)
        })
    }

    fn inspect(&self, task: TaskId) -> BoxFuture<'_, Result<Container, Error>> {
        Box::pin(self.inspect_all(task))
    }

    fn images<'a>(
        &'a self,
        names: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<EngineImageIds, Error>> {
        Box::pin(self.images_of_tasks(names))
    }

    fn image_volumes<'a>(
        &'a self,
        image: &'a str,
    ) -> BoxFuture<'a, Result<BTreeSet<String>, Error>> {
        Box::pin(self.declared_volumes(image))
    }

    fn data_directories(&self) -> BoxFuture<'_, Result<Vec<DataDirectory>, Error>> {
        Box::pin(async move {
            let info = self
                .call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move { docker.info().await })
                .await?;
            let settings =
                std::fs::read_to_string(directories::CONTAINERD_SETTINGS).unwrap_or_default();
            Ok(directories::of_engine(info, &settings))
        })
    }

    fn pulled_images(&self) -> BoxFuture<'_, Result<PulledImages, Error>> {
        Box::pin(self.verified_pull_record())
    }

    fn csi_plugins(&self) -> BoxFuture<'_, Result<Vec<ManagedCsiPlugin>, Error>> {
        Box::pin(self.list_csi_plugins())
    }

    fn watch_objects(self: Arc<Self>, kind: EngineObjectKind) -> mpsc::Receiver<()> {
        stream::watch_objects(self, kind)
    }

    fn pull<'a>(
        &'a self,
        image: &'a str,
        auth: Option<&'a RegistryAuth>,
        idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.pull_from_registry(image, auth, idle_timeout))
    }

    fn resolve_image<'a>(
        &'a self,
        image: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, Error>> {
        Box::pin(self.names_of_image(image))
    }

    fn has_image<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            Ok(self.image_status(image).await? != ImageContentAvailability::NoContent)
        })
    }

    fn pull_cluster_image<'a>(
        &'a self,
        name: &'a str,
        source: Arc<dyn ClusterImageSource>,
        idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.pull_from_loopback(name, source, idle_timeout))
    }

    fn remove_interrupted_pulls(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.remove_loopback_names())
    }

    fn remove_cluster_images<'a>(
        &'a self,
        keep: &'a BTreeSet<ContentDigest>,
    ) -> BoxFuture<'a, Result<usize, Error>> {
        Box::pin(self.remove_unneeded_cluster_images(keep))
    }

    fn ensure_network<'a>(
        &'a self,
        network: &'a Network,
        plan: &'a DesiredBridgeNetwork,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let found = self.clean_and_inspect_network(&plan.name).await;
            let body = models::network_body(network, plan, self.client().await?.client_version());
            match found {
                Ok(found) => match models::check_network(&found, network, plan, &body)? {
                    models::ExistingNetworkAction::Keep => return Ok(()),
                    models::ExistingNetworkAction::Replace => {
                        self.remove_network(&plan.name).await?
                    }
                },
                Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
            let created = self
                .call(Act::Network, SLOW_REQUEST_TIMEOUT, |docker| async move {
                    docker.create_network(body).await
                })
                .await;
            created.map(|_| ())
        })
    }

    fn disconnect_containers<'a>(&'a self, network: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.disconnect_all(network))
    }

    fn remove_network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.swept.lock().remove(name);
            let name = name.to_owned();
            let removed = self
                .call(Act::Network, SLOW_REQUEST_TIMEOUT, |docker| async move {
                    docker.remove_network(&name).await
                })
                .await;
            match removed {
                Ok(()) | Err(Error::Missing) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    fn networks(&self) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        Box::pin(async move { self.own_networks().await })
    }

    fn volumes(&self) -> BoxFuture<'_, Result<Vec<EngineVolume>, Error>> {
        Box::pin(async move { self.list_volumes().await })
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Labels>, Error>> {
        Box::pin(async move { self.inspect_volume(name).await })
    }

    fn volume_dir<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(self.find_volume_dir(name))
    }

    fn create_volume<'a>(
        &'a self,
        name: &'a str,
        labels: &'a Labels,
    ) -> BoxFuture<'a, Result<PathBuf, Error>> {
        Box::pin(self.make_volume(name, labels))
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.discard_volume(name))
    }

    fn idle_volumes(&self) -> BoxFuture<'_, Result<BTreeSet<String>, Error>> {
        Box::pin(self.find_idle_volumes())
    }

    fn volume_users<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(self.find_volume_users(name))
    }

    fn pause_temporarily<'a>(
        &'a self,
        pause: &'a TemporaryPause,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.pause_with_watchdog(pause))
    }

    fn is_container_paused<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(self.is_frozen(id))
    }

    fn unpause<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.end_temporary_pause(id))
    }

    fn throwaways(&self) -> Option<&dyn crate::throwaway::ThrowawayRuntime> {
        Some(self)
    }

    fn exec<'a>(
        &'a self,
        container: &'a str,
        command: StreamedCommand,
    ) -> BoxFuture<'a, Result<mpsc::Receiver<CommandEvent>, Error>> {
        Box::pin(self.run_command(container, command))
    }

    fn check<'a>(
        &'a self,
        container: &'a str,
        words: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Result<(), CheckFailure>, Error>> {
        Box::pin(self.run_check(container, command(words), limit))
    }

    fn run_hook<'a>(
        &'a self,
        container: &'a str,
        hook: &'a HookCommand,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Result<(), CheckFailure>, Error>> {
        let said = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let config = ExecConfig {
            user: said(&hook.user),
            working_dir: said(&hook.dir),
            env: Some(hook.env.clone()).filter(|env| !env.is_empty()),
            ..command(&hook.argv)
        };
        Box::pin(self.run_check(container, config, limit))
    }

    fn is_paused(&self, task: TaskId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.with_container(task, move |id| async move { self.inspect_paused(&id).await }))
    }

    fn create<'a>(
        &'a self,
        plan: &'a ContainerCreationInput,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(self.create_all(plan))
    }

    fn join<'a>(
        &'a self,
        task: &'a Task,
        networks: &'a [DesiredBridgeNetwork],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for network in networks.iter().skip(1) {
                match self.part(task.id, group::PAUSE_CONTAINER) {
                    Some(id) => self.join_one(id, task, network).await?,
                    None => {
                        self.with_container(task.id, |id| self.join_one(id, task, network)).await?
                    }
                }
            }
            Ok(())
        })
    }

    fn write_hosts_file<'a>(
        &'a self,
        plan: &'a ContainerCreationInput,
        stage: HostsFileStage,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.update_hosts_file(plan, stage))
    }

    fn start(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.started.lock().insert(task);
            let started = self.with_container(task, |id| {
                self.call(Act::Start, START_TIMEOUT, |docker| async move {
                    docker.start_container(&id, None).await.map(drop)
                })
            });
            started.await.inspect_err(|_| {
                self.has_started(task);
            })
        })
    }

    fn start_auxiliary<'a>(
        &'a self,
        task: TaskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.restart_auxiliary(task, name))
    }

    fn stop(&self, task: TaskId, grace: Option<Duration>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match self.with_container(task, |id| self.stop_one(id, grace)).await {
                Ok(()) | Err(Error::Missing) => self.stop_auxiliaries(task).await,
                Err(error) => Err(error),
            }
        })
    }

    fn set_paused(
        &self,
        task: TaskId,
        pause_state: PauseState,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.with_container(task, move |id| self.set_pause_state(id, pause_state)))
    }

    fn fence(&self, task: TaskId, action: FenceAction) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.fence_all(task, action))
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.remove_all(task))
    }

    fn watch(self: Arc<Self>) -> mpsc::Receiver<ContainerChangeHint> {
        stream::watch(self)
    }

    fn logs(
        &self,
        task: TaskId,
        options: ContainerLogOptions,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>> {
        Box::pin(async move {
            let container = self.inspect(task).await?;
            if container.phase == ContainerPhase::Created {
                return Err(Error::Missing);
            }
            self.read_logs(&container.id, options).await
        })
    }

    fn auxiliary_logs<'a>(
        &'a self,
        task: TaskId,
        name: &'a str,
        options: ContainerLogOptions,
    ) -> BoxFuture<'a, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>> {
        Box::pin(self.read_auxiliary_logs(task, name, options))
    }

    fn has_unlimited_log<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(!self.missing_log_options(container).await?.is_empty()) })
    }

    fn has_ended(&self, container: &ContainerStatus) -> bool {
        self.shares_pids.load(Ordering::Relaxed)
            && container.pid > 0
            && match cgroups_of(container.pid) {
                Ok(groups) => !groups.contains(&container.id),
                // Other errors, such as too many open files, do not prove that the process has exited.
                Err(error) => {
                    error.kind() == io::ErrorKind::NotFound
                        || error.raw_os_error() == Some(nix::libc::ESRCH)
                }
            }
    }
}
