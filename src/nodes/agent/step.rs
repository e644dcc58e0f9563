//! Computes the next operation for one task from the manager's goal, the reported state and the
//! observed container. Pure functions.
//!
//! The order of states is Docker's: accepted, preparing (files, network, image, create), ready,
//! starting (start, health), running, and an end. A step never waits and keeps no state; the runner
//! performs the operation and asks again.

pub(crate) mod auxiliary;

use swarm_domain::TaskState;
use swarm_runtime::{ContainerHealth, ContainerPhase, PauseState};

use self::auxiliary::AuxiliaryContainerAction;
use super::runner::probe::StartupAndLivenessState;

/// The desired state that the managers have set for a task, as the agent acts on it. The variants are in lifecycle order,
/// and a task never goes back to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DesiredTaskState {
    /// Create the container, but start it only when the managers permit it: the task that it replaces is still stopping.
    Prepare,
    Run,
    /// Stop the task, but keep its container so that users can inspect it.
    Stop,
    /// Stop the task and remove its container.
    Remove,
    /// The task is no longer assigned: remove everything that belongs to it.
    Gone,
}

impl DesiredTaskState {
    /// Maps the desired state that a manager has assigned to a task to the few cases that an agent distinguishes.
    pub(super) fn of(desired: TaskState) -> Self {
        match desired {
            TaskState::Remove => Self::Remove,
            state if state > TaskState::Running => Self::Stop,
            TaskState::Running => Self::Run,
            _ => Self::Prepare,
        }
    }
}

/// The last known state of the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObservedContainer {
    /// The task's container has not been inspected yet, or has changed since it was last inspected.
    Unknown,
    /// The container does not exist.
    Absent,
    Present(ContainerPhase),
}

/// The reason why the container cannot be created or started yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingContainerPrerequisite {
    /// The service spec, a secret or a config has not arrived from the managers yet.
    Inputs,
    /// A network of the task is not ready on this node.
    Network,
    /// The task's secret, config and `resolv.conf` files are not written yet.
    Files,
    Image,
}

/// The desired and the observed state of a task: the input of [`step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TaskReconcileInput {
    /// The state that the manager wants the task to reach.
    pub(super) goal: DesiredTaskState,
    /// The task's state as the agent last reported it to the managers.
    pub(super) state: TaskState,
    /// The last known state of the task's container.
    pub(super) seen: ObservedContainer,
    /// The first missing prerequisite for creating or starting the container, if any.
    pub(super) blocker: Option<MissingContainerPrerequisite>,
    /// Whether the task may start now, or must wait for its restart delay or for the managers' permission.
    pub(super) start_gate: TaskStartCondition,
    /// Whether the task may still receive requests.
    pub(super) traffic: TaskTrafficState,
    /// Whether the container must be paused or unpaused.
    pub(super) pause_change: Option<PauseState>,
    /// Whether the task is still starting, has started or has failed, according to its startup and liveness probes.
    pub(super) probe_stage: StartupAndLivenessState,
    /// Whether post-start hooks still have to run.
    pub(super) has_hooks: bool,
    /// Whether the probes have a result that was not reported yet.
    pub(super) has_probe_update: bool,
    /// The next action for the task's pause, init and sidecar containers.
    pub(super) auxiliary: AuxiliaryContainerAction,
    pub(super) has_running_auxiliary: bool,
}

/// Whether the task must wait before it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskStartCondition {
    /// The task may start now.
    Open,
    /// The task must not start yet, because the delay of its restart policy has not passed.
    RestartDelay,
    /// The task starts when the managers permit it.
    AwaitingManager,
}

/// Whether the task may still receive requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskTrafficState {
    /// The task receives no requests: it never served any, or has been removed from load balancing.
    None,
    /// The task may still receive requests from other nodes, because it was serving when it was told to stop.
    Possible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskRunnerOperation {
    Inspect,
    Report(TaskState),
    /// Wait until a missing prerequisite of the task's container, such as its spec or a network, is available.
    Await(MissingContainerPrerequisite),
    /// Write the task's files: secrets, configs and `resolv.conf`.
    WriteFiles,
    Pull,
    /// Create the container.
    Create,
    /// Wait until the restart delay has passed.
    AwaitRestartDelay,
    Start,
    /// Start the task's pause, init or sidecar container with this index.
    StartAuxiliary(usize),
    /// Restart a sidecar after a backoff.
    RestartSidecar(usize),
    /// Stop the auxiliary containers, because the main container has exited.
    StopAuxiliaries,
    /// Fail the task because one of its pause, init or sidecar containers has failed: stop all its containers, and report
    /// the failure.
    Fail(usize),
    /// Wait for an event, because the task is running normally or may not start yet.
    AwaitEvent,
    SetPaused(PauseState),
    /// The container ended by itself: report its exit code.
    Ended {
        code: i64,
        /// Whether the kernel killed a process of the container for lack of memory.
        oom_killed: bool,
        /// Whether the container's health check had failed.
        unhealthy: bool,
    },
    /// Another program or user removed the container: report the failure.
    Destroyed,
    RunHooks,
    ReportProbeStatus,
    /// The health check or a probe failed: stop the container and report the failure.
    StopUnhealthy,
    /// Wait until no node sends requests to the task any more.
    Drain,
    Stop,
    /// Remove the container and its files.
    Remove,
    /// Nothing to do until the task's desired state changes.
    Idle,
    /// The task's containers and files are all removed: end the async task that manages it.
    Forget,
}

/// Returns the next operation for a task.
pub(super) fn step(facts: &TaskReconcileInput) -> TaskRunnerOperation {
    if facts.seen == ObservedContainer::Unknown {
        return TaskRunnerOperation::Inspect;
    }
    match facts.goal {
        DesiredTaskState::Prepare | DesiredTaskState::Run => run(facts),
        DesiredTaskState::Stop | DesiredTaskState::Remove | DesiredTaskState::Gone => {
            shut_down(facts)
        }
    }
}

fn run(facts: &TaskReconcileInput) -> TaskRunnerOperation {
    if facts.state.is_terminal() {
        return match facts.seen {
            ObservedContainer::Present(_) if facts.has_running_auxiliary => {
                TaskRunnerOperation::Stop
            }
            ObservedContainer::Present(ContainerPhase::Running(_)) => TaskRunnerOperation::Stop,
            ObservedContainer::Present(ContainerPhase::Created | ContainerPhase::Exited { .. })
            | ObservedContainer::Absent
            | ObservedContainer::Unknown => TaskRunnerOperation::Idle,
        };
    }
    match facts.seen {
        ObservedContainer::Unknown => TaskRunnerOperation::Inspect,
        ObservedContainer::Absent if facts.state >= TaskState::Starting => {
            TaskRunnerOperation::Destroyed
        }
        ObservedContainer::Absent => prepare(facts),
        ObservedContainer::Present(ContainerPhase::Created) => launch(facts),
        ObservedContainer::Present(ContainerPhase::Running(health)) => supervise(facts, health),
        ObservedContainer::Present(ContainerPhase::Exited { .. })
            if facts.has_running_auxiliary =>
        {
            TaskRunnerOperation::StopAuxiliaries
        }
        ObservedContainer::Present(ContainerPhase::Exited { code, oom_killed, unhealthy }) => {
            TaskRunnerOperation::Ended { code, oom_killed, unhealthy }
        }
    }
}

fn prepare(facts: &TaskReconcileInput) -> TaskRunnerOperation {
    if facts.state < TaskState::Accepted {
        return TaskRunnerOperation::Report(TaskState::Accepted);
    }
    if facts.state < TaskState::Preparing {
        return TaskRunnerOperation::Report(TaskState::Preparing);
    }
    unblock(facts.blocker).unwrap_or(TaskRunnerOperation::Create)
}

fn unblock(blocker: Option<MissingContainerPrerequisite>) -> Option<TaskRunnerOperation> {
    blocker.map(|blocker| match blocker {
        MissingContainerPrerequisite::Inputs | MissingContainerPrerequisite::Network => {
            TaskRunnerOperation::Await(blocker)
        }
        MissingContainerPrerequisite::Files => TaskRunnerOperation::WriteFiles,
        MissingContainerPrerequisite::Image => TaskRunnerOperation::Pull,
    })
}

fn launch(facts: &TaskReconcileInput) -> TaskRunnerOperation {
    if facts.state < TaskState::Ready {
        return TaskRunnerOperation::Report(TaskState::Ready);
    }
    // The files are in memory, so they must be written again after a reboot. An existing container
    // has its image.
    if let Some(blocker) = facts.blocker
        && blocker != MissingContainerPrerequisite::Image
    {
        return unblock(Some(blocker)).unwrap_or(TaskRunnerOperation::Start);
    }
    match facts.start_gate {
        TaskStartCondition::Open => {}
        TaskStartCondition::RestartDelay => return TaskRunnerOperation::AwaitRestartDelay,
        TaskStartCondition::AwaitingManager => return TaskRunnerOperation::AwaitEvent,
    }
    if facts.state < TaskState::Starting {
        return TaskRunnerOperation::Report(TaskState::Starting);
    }
    match facts.auxiliary {
        AuxiliaryContainerAction::Nothing => TaskRunnerOperation::Start,
        AuxiliaryContainerAction::Wait => TaskRunnerOperation::AwaitEvent,
        AuxiliaryContainerAction::Start(index) => TaskRunnerOperation::StartAuxiliary(index),
        AuxiliaryContainerAction::Restart(index) => TaskRunnerOperation::RestartSidecar(index),
        AuxiliaryContainerAction::FailTask(index) => TaskRunnerOperation::Fail(index),
    }
}

fn supervise(facts: &TaskReconcileInput, health: ContainerHealth) -> TaskRunnerOperation {
    if let AuxiliaryContainerAction::FailTask(index) = facts.auxiliary {
        return TaskRunnerOperation::Fail(index);
    }
    if facts.has_hooks {
        return TaskRunnerOperation::RunHooks;
    }
    let reached = match (health, facts.probe_stage) {
        (ContainerHealth::Unhealthy, _) | (_, StartupAndLivenessState::Failed) => {
            return TaskRunnerOperation::StopUnhealthy;
        }
        (ContainerHealth::Starting, _) | (_, StartupAndLivenessState::Starting) => {
            TaskState::Starting
        }
        (
            ContainerHealth::Unchecked | ContainerHealth::Healthy,
            StartupAndLivenessState::Started,
        ) => TaskState::Running,
    };
    if facts.state < reached {
        return TaskRunnerOperation::Report(reached);
    }
    if facts.has_probe_update {
        return TaskRunnerOperation::ReportProbeStatus;
    }
    match facts.pause_change.filter(|_| facts.state == TaskState::Running) {
        Some(motion) => TaskRunnerOperation::SetPaused(motion),
        None => match facts.auxiliary {
            AuxiliaryContainerAction::Start(index) | AuxiliaryContainerAction::Restart(index) => {
                TaskRunnerOperation::RestartSidecar(index)
            }
            AuxiliaryContainerAction::Nothing
            | AuxiliaryContainerAction::Wait
            | AuxiliaryContainerAction::FailTask(_) => TaskRunnerOperation::AwaitEvent,
        },
    }
}

fn shut_down(facts: &TaskReconcileInput) -> TaskRunnerOperation {
    if let ObservedContainer::Present(ContainerPhase::Running(_)) = facts.seen {
        return match facts.traffic {
            TaskTrafficState::Possible => TaskRunnerOperation::Drain,
            TaskTrafficState::None => TaskRunnerOperation::Stop,
        };
    }
    if facts.has_running_auxiliary {
        return TaskRunnerOperation::Stop;
    }
    if !facts.state.is_terminal() && facts.goal != DesiredTaskState::Gone {
        return TaskRunnerOperation::Report(TaskState::Shutdown);
    }
    match (facts.goal, facts.seen) {
        (DesiredTaskState::Remove | DesiredTaskState::Gone, ObservedContainer::Present(_)) => {
            TaskRunnerOperation::Remove
        }
        (DesiredTaskState::Gone, ObservedContainer::Absent | ObservedContainer::Unknown) => {
            TaskRunnerOperation::Forget
        }
        (
            DesiredTaskState::Prepare
            | DesiredTaskState::Run
            | DesiredTaskState::Stop
            | DesiredTaskState::Remove,
            _,
        ) => TaskRunnerOperation::Idle,
    }
}

#[cfg(test)]
mod tests;
