//! A task's containers, as the engine reports them.

use swarm_domain::TaskId;
use swarm_domain::service::PortConfig;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub id: String,
    /// The task that the container belongs to, by its label.
    pub task: TaskId,
    pub phase: ContainerPhase,
    /// The exit code and output of the container's last health check, if that has failed.
    pub health_failure: Option<String>,
    /// The id of the container's main process; 0 while the container does not run.
    pub pid: i64,
    pub ports: Vec<PortConfig>,
    /// The TCP port that the image exposes, if it exposes exactly one.
    pub listens: Option<u16>,
    pub auxiliaries: Vec<AuxiliaryContainer>,
}

/// A sidecar, init or pause container of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuxiliaryContainer {
    pub id: String,
    /// The name of the sidecar or init container, or [`super::spec::group::PAUSE_CONTAINER`].
    pub name: String,
    pub phase: ContainerPhase,
    /// The exit code and output of the container's last health check, if that has failed.
    pub health_failure: Option<String>,
}

/// A container in a cluster network that belongs to no service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandaloneContainer {
    pub id: String,
    /// Whether the container has exited. One that was only created has not.
    pub has_exited: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerPhase {
    /// The container was created and never started.
    Created,
    /// The container runs; its health is known if it has a health check.
    Running(ContainerHealth),
    Exited {
        code: i64,
        /// Whether the kernel killed the container because it ran out of memory.
        oom_killed: bool,
        /// Whether the container had become unhealthy before it exited, by reaching its health check's limit of
        /// consecutive failures.
        unhealthy: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerHealth {
    /// The container has no health check.
    Unchecked,
    /// The health check has no result yet.
    Starting,
    /// The health check passes.
    Healthy,
    /// The health check has failed as often in a row as the check allows.
    Unhealthy,
}
