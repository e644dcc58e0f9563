//! Containers: the interface to the container engine of this node.
//!
//! [`Runtime`] is the part of an engine that the agent needs, idempotent by task ID. `docker` uses the real engine;
//! `model` is an in-memory fake behind the feature `test-util`, and one contract test holds both to the same rules.

mod cdi;
pub mod command;
mod container;
mod creation;
mod credentials;
mod directories;
pub mod docker;
mod error;
mod fence;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod image;
mod loopback_registry;
#[cfg(any(test, feature = "test-util"))]
pub mod model;
mod pause;
mod platform;
mod pull;
pub mod spec;
mod stream;
pub mod template;
mod temporary_pause;
pub mod throwaway;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use self::command::{CommandEvent, StreamedCommand};
pub use self::container::{
    AuxiliaryContainer, Container, ContainerHealth, ContainerPhase, StandaloneContainer,
};
pub use self::creation::{ContainerCreationInput, HostsFileStage, NodeInfo};
use self::docker::csi_plugins::ManagedCsiPlugin;
pub use self::error::{ENGINE_RULES_REMOVED, Error};
pub use self::fence::{FenceAction, PauseState};
pub use self::image::EngineImageIds;
pub use self::loopback_registry::ClusterImageSource;
pub use self::stream::EngineObjectKind;
pub use self::temporary_pause::{TemporaryPause, TemporaryPauseStatus};
pub use self::volume::EngineVolume;
pub use directories::DataDirectory;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::hook::HookCommand;
use swarm_domain::network::{DualStackSubnets, Subnet};
use swarm_domain::node::Description;
use swarm_domain::node::pulled_images::PulledImages;
use swarm_domain::task::ContainerStatus;
use swarm_domain::task::check_output::CheckFailure;
use swarm_domain::{Labels, Network, Task, TaskId, Timestamp};

/// The desired configuration of the Docker bridge network that implements a cluster network on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredBridgeNetwork {
    pub name: String,
    /// The name of the network's bridge (`ov<VNI>`).
    pub bridge: String,
    pub subnet: Subnet,
    pub gateway: Ipv4Addr,
    /// The network's IPv4 and IPv6 subnets, if it is a dual-stack network.
    pub dual: Option<DualStackSubnets>,
    pub mtu: u32,
    /// Whether the network has no route to the outside.
    pub is_internal: bool,
}

/// A notification that a task's containers have changed and must be inspected again. `None` means all tasks, because
/// engine events may have been lost.
pub type ContainerChangeHint = Option<TaskId>;

/// A line of a container's output, or a part of a long one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Whether the line comes from standard error, not from standard output.
    pub stderr: bool,
    /// The time at which the line was written, if the engine reports it.
    pub at: Option<Timestamp>,
    /// The bytes of the line, with its newline if it has one.
    pub data: Bytes,
}

/// Selects the part of a container's logs that a reader requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ContainerLogOptions {
    /// Whether the stream stays open for new output.
    pub follow: bool,
    /// The number of last lines to send; `None` for all.
    pub tail: Option<u64>,
    /// Only log lines written at or after this time are sent.
    pub since: Option<Timestamp>,
    /// `Some(true)` for standard error only, `Some(false)` for standard output only, `None` for both.
    pub stderr_only: Option<bool>,
}

/// The host's user and group for root in containers; not 0 if the engine runs with `userns-remap`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RootUserMapping {
    /// The host UID that root in containers maps to, which is the start of the remapped UID range.
    pub uid: u32,
    /// The host GID that root in containers maps to, which is the start of the remapped GID range.
    pub gid: u32,
}

/// Adds a cluster network's DNS server to a container, or removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameServerChange {
    /// The container has joined the network, and uses its DNS server.
    Add(Ipv4Addr),
    /// The container has left the network.
    Remove(Ipv4Addr),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwarmMode {
    /// The engine is in no swarm of its own.
    Inactive,
    /// The engine is a node of a Docker Swarm.
    Active,
}

/// The containers that keep a replaced socket, by name, each with the reason why the new one cannot be mounted.
pub type StaleSocketMounts = std::collections::BTreeMap<String, String>;

/// The agent's interface to a container engine. Every call is idempotent by task ID.
pub trait Runtime: Send + Sync + Debug {
    /// Describes the engine and the machine; fails while no engine responds.
    fn describe(&self) -> BoxFuture<'_, Result<Description, Error>>;

    /// The user and group that must own the files of tasks, so that root in their containers can
    /// read them.
    fn container_root(&self) -> BoxFuture<'_, Result<RootUserMapping, Error>> {
        Box::pin(async move { Ok(RootUserMapping::default()) })
    }

    /// Opens a raw connection to the engine's API.
    fn connect(&self) -> BoxFuture<'_, Result<UnixStream, Error>> {
        Box::pin(async move {
            Err(Error::Unreachable("this runtime has no container engine to connect to".to_owned()))
        })
    }

    /// Whether the engine is in swarm mode itself: two orchestrators would conflict over its networks.
    fn swarm_mode(&self) -> BoxFuture<'_, Result<SwarmMode, Error>>;

    /// The tasks of this node that have containers, whatever their state.
    fn list(&self) -> BoxFuture<'_, Result<Vec<TaskId>, Error>>;

    fn inspect(&self, task: TaskId) -> BoxFuture<'_, Result<Container, Error>>;

    /// Finds the container, running or not, that has the given IP address in one of the engine's networks.
    fn container_at<'a>(
        &'a self,
        _network: &'a str,
        _addr: Ipv4Addr,
    ) -> BoxFuture<'a, Result<Option<StandaloneContainer>, Error>> {
        Box::pin(async move { Ok(None) })
    }

    /// The IP addresses of the running containers in one of the engine's networks, by MAC address.
    fn addresses_by_mac<'a>(
        &'a self,
        _network: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<[u8; 6], Ipv4Addr>, Error>> {
        Box::pin(async move { Ok(BTreeMap::new()) })
    }

    /// Adds a cluster DNS server to a container, in place of the engine's, or removes it. Containers that were created with DNS
    /// servers are left unchanged. Returns the network namespace of a running container that now bypasses the engine's server.
    fn set_name_server<'a>(
        &'a self,
        _container: &'a str,
        _server: NameServerChange,
    ) -> BoxFuture<'a, Result<Option<std::path::PathBuf>, Error>> {
        Box::pin(async move { Ok(None) })
    }

    /// Gives the running containers that mount a socket its current file, if that was replaced.
    fn renew_socket_mounts<'a>(
        &'a self,
        _socket: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<StaleSocketMounts, Error>> {
        Box::pin(async move { Ok(StaleSocketMounts::new()) })
    }

    /// Returns the image IDs of the tasks' running containers, and the image IDs that the given image names currently
    /// refer to.
    fn images<'a>(
        &'a self,
        _names: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<EngineImageIds, Error>> {
        Box::pin(async move { Ok(EngineImageIds::default()) })
    }

    /// The paths that an image declares as `VOLUME`s; none if the engine does not have the image.
    fn image_volumes<'a>(
        &'a self,
        _image: &'a str,
    ) -> BoxFuture<'a, Result<BTreeSet<String>, Error>> {
        Box::pin(async move { Ok(BTreeSet::new()) })
    }

    /// The directories in which the engine keeps images, containers and volumes.
    fn data_directories(&self) -> BoxFuture<'_, Result<Vec<DataDirectory>, Error>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    /// Returns the images that [`Self::pull`] has pulled for the cluster's tasks, except those that a user has built,
    /// loaded or tagged since.
    fn pulled_images(&self) -> BoxFuture<'_, Result<PulledImages, Error>> {
        Box::pin(async move { Ok(PulledImages::new()) })
    }

    /// The engine's managed plugins that are CSI drivers, enabled or not.
    fn csi_plugins(&self) -> BoxFuture<'_, Result<Vec<ManagedCsiPlugin>, Error>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    /// Signals whenever the engine's objects of a kind may have changed, until the receiver is dropped.
    fn watch_objects(self: Arc<Self>, _kind: EngineObjectKind) -> mpsc::Receiver<()> {
        mpsc::channel(1).1
    }

    /// Pulls an image if it is absent, with the credentials if given. Fails if the engine reports no progress for
    /// `idle_timeout`; the whole pull has no timeout.
    fn pull<'a>(
        &'a self,
        image: &'a str,
        auth: Option<&'a RegistryAuth>,
        idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// The tags and repository digests of the image that a name or an ID resolves to; `None` if the engine has none.
    fn resolve_image<'a>(
        &'a self,
        image: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, Error>>;

    fn has_image<'a>(&'a self, _image: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(false) })
    }

    /// Pulls a cluster image from `source`, and tags it as `name`. Fails if the engine reports no progress for
    /// `idle_timeout`.
    fn pull_cluster_image<'a>(
        &'a self,
        name: &'a str,
        _source: Arc<dyn ClusterImageSource>,
        idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        self.pull(name, None, idle_timeout)
    }

    /// Removes the temporary names that interrupted pulls of cluster images have left in the engine.
    fn remove_interrupted_pulls(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { Ok(()) })
    }

    /// Removes the cluster images whose digests are not in `keep`. Returns the number of those that containers still use.
    fn remove_cluster_images<'a>(
        &'a self,
        _keep: &'a BTreeSet<ContentDigest>,
    ) -> BoxFuture<'a, Result<usize, Error>> {
        Box::pin(async move { Ok(0) })
    }

    /// Creates the engine's network for a cluster network; succeeds if the network exists as
    /// planned.
    fn ensure_network<'a>(
        &'a self,
        network: &'a Network,
        plan: &'a DesiredBridgeNetwork,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Disconnects the running containers from one of the engine's networks; succeeds if the network does not exist.
    fn disconnect_containers<'a>(&'a self, _network: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes one of the engine's networks by name; succeeds if the network does not exist.
    fn remove_network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>>;

    /// The names of the engine's networks that were created for cluster networks.
    fn networks(&self) -> BoxFuture<'_, Result<Vec<String>, Error>>;

    /// The options that a volume of the `local` driver was created with; `None` if the volume does not exist or has
    /// another driver.
    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Labels>, Error>>;

    fn volumes(&self) -> BoxFuture<'_, Result<Vec<EngineVolume>, Error>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    /// The directory of a volume on this node; `None` if there is no such volume. Refuses volumes whose data is stored
    /// elsewhere.
    fn volume_dir<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(async move { Ok(None) })
    }

    /// Creates a volume of the `local` driver and returns its directory.
    fn create_volume<'a>(
        &'a self,
        _name: &'a str,
        _labels: &'a Labels,
    ) -> BoxFuture<'a, Result<PathBuf, Error>> {
        Box::pin(async move {
            Err(Error::Permanent("this runtime does not support volumes".to_owned()))
        })
    }

    /// Removes a volume, together with the exited task containers that still refer to it. Fails if other containers refer
    /// to the volume; succeeds if it does not exist.
    fn remove_volume<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { Ok(()) })
    }

    /// The names of the volumes to which no container refers.
    fn idle_volumes(&self) -> BoxFuture<'_, Result<BTreeSet<String>, Error>> {
        Box::pin(async move { Ok(BTreeSet::new()) })
    }

    /// The ids of all containers that run, or are paused, with a volume.
    fn volume_users<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    /// Pauses a container, and returns when that pause has ended. If its record still exists then, the caller must unpause it.
    fn pause_temporarily<'a>(
        &'a self,
        _pause: &'a TemporaryPause,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { Err(Error::Missing) })
    }

    fn is_container_paused<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(false) })
    }

    /// Unpauses a container by ID. Succeeds if it is not paused, or has exited.
    fn unpause<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { Ok(()) })
    }

    /// Runs a command in a running container. Dropping the receiver kills it.
    fn exec<'a>(
        &'a self,
        _container: &'a str,
        _command: StreamedCommand,
    ) -> BoxFuture<'a, Result<mpsc::Receiver<CommandEvent>, Error>> {
        Box::pin(async move { Err(Error::Missing) })
    }

    /// The calls for throwaway containers, if this runtime has them.
    fn throwaways(&self) -> Option<&dyn throwaway::ThrowawayRuntime> {
        None
    }

    /// Runs a probe command in a running container, and kills it after the timeout `limit`. The inner `Result` says
    /// whether the command succeeded.
    fn check<'a>(
        &'a self,
        _container: &'a str,
        _words: &'a [String],
        _limit: Duration,
    ) -> BoxFuture<'a, Result<Result<(), CheckFailure>, Error>> {
        Box::pin(async move { Err(Error::Missing) })
    }

    /// Runs the command of a hook in a running container, as [`Self::check`] does.
    fn run_hook<'a>(
        &'a self,
        container: &'a str,
        command: &'a HookCommand,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Result<(), CheckFailure>, Error>> {
        self.check(container, &command.argv, limit)
    }

    /// Whether the container of a task is paused, by the agent or by a user.
    fn is_paused(&self, _task: TaskId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move { Ok(false) })
    }

    /// Creates all containers of a task, and returns the engine's ID of the main container. Succeeds if a container with
    /// the task's label exists. Fails with [`Error::NoImage`] if the image must be pulled first.
    fn create<'a>(
        &'a self,
        plan: &'a ContainerCreationInput,
    ) -> BoxFuture<'a, Result<String, Error>>;

    /// Connects a created container to its task's remaining networks; it joined the first network at creation. Succeeds
    /// if the container is connected already.
    fn join<'a>(
        &'a self,
        task: &'a Task,
        networks: &'a [DesiredBridgeNetwork],
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Writes the `/etc/hosts` of a created task, if the engine's would give its host name several addresses.
    fn write_hosts_file<'a>(
        &'a self,
        _plan: &'a ContainerCreationInput,
        _stage: HostsFileStage,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Starts the container of a task; succeeds if the container runs.
    fn start(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>>;

    /// Starts an auxiliary container of a task, or restarts it if it is running.
    fn start_auxiliary<'a>(
        &'a self,
        task: TaskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Stops the container of a task: the stop signal, then SIGKILL after `grace`, or after the container's own grace
    /// period if `None`. Sidecars stop after it. Succeeds if none is running.
    fn stop(&self, task: TaskId, grace: Option<Duration>) -> BoxFuture<'_, Result<(), Error>>;

    /// Pauses or unpauses the container of a task; succeeds if it is in that state already.
    fn set_paused(&self, task: TaskId, pause_state: PauseState)
    -> BoxFuture<'_, Result<(), Error>>;

    /// Pauses, resumes or kills all containers of a task, at once and without a stop signal.
    fn fence(&self, task: TaskId, action: FenceAction) -> BoxFuture<'_, Result<(), Error>> {
        match action {
            FenceAction::Set(state) => self.set_paused(task, state),
            FenceAction::Kill => self.stop(task, Some(Duration::ZERO)),
        }
    }

    /// Removes the containers of a task and their anonymous volumes; succeeds if there are none.
    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>>;

    /// An endless stream of notifications that a task's containers have changed. After a lost connection the stream
    /// reconnects and sends `None`, which means that any task may have changed.
    fn watch(self: std::sync::Arc<Self>) -> mpsc::Receiver<ContainerChangeHint>;

    /// The output of a task's container. The stream ends when the container has ended, or without
    /// `follow` when all output is sent. A failure is sent as the last item, so that partial output
    /// is not taken for all of it. Fails with [`Error::Missing`] if the container never started.
    fn logs(
        &self,
        task: TaskId,
        options: ContainerLogOptions,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>>;

    /// The logs of an auxiliary container of a task, as [`Self::logs`] returns those of the main container.
    fn auxiliary_logs<'a>(
        &'a self,
        _task: TaskId,
        _name: &'a str,
        _options: ContainerLogOptions,
    ) -> BoxFuture<'a, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>> {
        Box::pin(async move { Err(Error::Missing) })
    }

    /// Whether the engine writes a container's log to a file that it does not rotate.
    fn has_unlimited_log<'a>(&'a self, _container: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(false) })
    }

    /// Whether a container's process has exited, according to the machine's process list, which works while the engine
    /// does not respond; `false` if unknown.
    fn has_ended(&self, container: &ContainerStatus) -> bool;
}
