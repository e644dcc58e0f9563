//! The calls that the model engine records for tests.

use swarm_domain::TaskId;

use crate::PauseState;

/// A call that the fake engine has recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordedEngineCall {
    /// An image was pulled.
    Pull(String),
    /// A container was created.
    Create(TaskId),
    /// A container was connected to another network.
    Join(TaskId, String),
    /// A container was started.
    Start(TaskId),
    /// An auxiliary container of a task was started.
    StartAuxiliary(TaskId, String),
    /// A container was stopped.
    Stop(TaskId),
    /// A container was paused or unpaused.
    SetPaused(TaskId, PauseState),
    /// A container was removed.
    Remove(TaskId),
}
