//! The input from which a runtime creates a task's containers.

use std::sync::Arc;

use swarm_domain::{Config, Secret, ServiceSpec, Task};

use crate::DesiredBridgeNetwork;

/// Everything that is needed to create a task's container. The files of its secrets and configs must already be written
/// to the task's directory.
#[derive(Clone, Debug)]
pub struct ContainerCreationInput {
    /// The task whose container is to be created. The task's ID makes creating the container idempotent.
    pub task: Arc<Task>,
    pub spec: Arc<ServiceSpec>,
    /// The node's attributes for templates and labels.
    pub node: NodeInfo,
    /// The cluster networks that the container joins, with this node's gateways. Empty if the spec
    /// names one of the engine's own networks (`host`, `none`) or no network.
    pub networks: Vec<DesiredBridgeNetwork>,
    /// The task's directory on tmpfs (`resolv.conf`, `secrets/<id>`, `configs/<id>`).
    pub files_dir: std::path::PathBuf,
    /// Which of the task's containers is to be created: the name of a sidecar or init container,
    /// [`crate::spec::group::PAUSE_CONTAINER`], or empty for the main container.
    pub part: String,
    /// The task's secrets, for environment variables.
    pub secrets: Vec<Arc<Secret>>,
    /// The task's configs, to which secrets with templates may refer.
    pub configs: Vec<Arc<Config>>,
    /// The node's API socket, if the task gets it in place of the engine's.
    pub node_socket: Option<std::path::PathBuf>,
}

/// The attributes of this node that templates, environment variables and labels use.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct NodeInfo {
    pub id: swarm_domain::NodeId,
    /// The node's host name.
    pub hostname: String,
    pub platform: swarm_domain::node::Platform,
    /// The node's CPUs and memory.
    pub resources: swarm_domain::container::resources::Resources,
}

/// When a task's `/etc/hosts` is written, relative to the start of its first container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostsFileStage {
    /// The container exists, so its host name is known.
    BeforeStart,
    /// Only now does the engine show what `host-gateway` stands for. The file is corrected if that is not the default.
    AfterStart,
}
