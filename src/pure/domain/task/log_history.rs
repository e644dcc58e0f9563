//! Decides which tasks of a replica have the logs that a user means, since a replica that keeps crashing mostly consists
//! of a task that waits for its restart and has no output.

use super::{Task, TaskState};

/// Whether a task's main container or one of its init containers was started.
fn has_run(task: &Task) -> bool {
    match task.status.state {
        TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed => true,
        TaskState::Shutdown | TaskState::Orphaned => {
            task.status.container.as_ref().is_some_and(|it| it.exit_code.is_some() || it.pid > 0)
        }
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Rejected
        | TaskState::Remove => false,
    }
}

/// Returns the tasks whose logs hold a replica's latest output: the newest task that has run, and any newer tasks that
/// are assigned to a node. `history` lists the replica's tasks, oldest first.
pub fn latest<'a>(history: &[&'a Task]) -> Vec<&'a Task> {
    let first = history.iter().rposition(|task| has_run(task)).unwrap_or_default();
    history[first..].iter().copied().filter(|task| task.node.is_some()).collect()
}

/// Returns the last task that ran before a replica's newest task, as `kubectl logs --previous` does for a container.
/// `history` lists the replica's tasks, oldest first.
pub fn previous<'a>(history: &[&'a Task]) -> Option<&'a Task> {
    let (_, earlier) = history.split_last()?;
    earlier.iter().copied().rfind(|task| has_run(task))
}
