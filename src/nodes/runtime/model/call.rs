//! The calls that the model engine records for tests.

use swarm_domain::TaskId;

use crate::PauseState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordedEngineCall {
    Pull(String),
    /// A container was created.
    Create(TaskId),
    /// A container was connected to another network.
    Join(TaskId, String),
    Start(TaskId),
    StartAuxiliary(TaskId, String),
    /// A container was stopped.
    Stop(TaskId),
    /// A container was paused or unpaused.
    SetPaused(TaskId, PauseState),
    Remove(TaskId),
}
