//! The ways to keep a running task from writing.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseState {
    Paused,
    /// The container is not paused.
    Resumed,
}

/// What [`Runtime::fence`](crate::Runtime::fence) does to the containers of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceAction {
    /// Pauses or resumes them.
    Set(PauseState),
    /// Kills them, also while they are paused.
    Kill,
}
