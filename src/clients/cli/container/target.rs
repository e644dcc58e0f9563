//! Resolves the name that a user gives for a container: a service's name stands for one of its running tasks.

use std::io::{self, IsTerminal as _};

use anyhow::Context as _;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::ApiTask;
use swarm_client::{ApiError, Client};
use swarm_domain::task::PauseReason;

use crate::command_context::CommandContext;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TargetContainer {
    /// The name or ID that identifies the target container in API requests. If the user has named a service, it contains
    /// the ID of the chosen task, so that all requests reach the same container.
    pub(super) reference: String,
    /// The name of the task that the CLI has picked, if the user has named a service rather than one of its tasks.
    chosen_task: Option<String>,
}

impl TargetContainer {
    /// Resolves `SERVICE` or `SERVICE/SIDECAR` to a running task. The daemon resolves all other names: `SERVICE.SLOT`, and
    /// the IDs of tasks and containers.
    pub(super) async fn resolve(client: &Client, text: &str) -> anyhow::Result<Self> {
        let (name, sidecar) = text.split_at(text.find('/').unwrap_or(text.len()));
        let as_given = Self { reference: text.to_owned(), chosen_task: None };
        if name.is_empty() || name.contains('.') {
            return Ok(as_given);
        }
        let service = match client.inspect_service(name).await {
            // The daemon also accepts a prefix of a service's ID, which could be the name of a container.
            Ok(service) if service.spec.name == name || service.id == name => service,
            Err(error) if error.downcast_ref::<ApiError>().is_none_or(|it| it.status == 403) => {
                return Err(error);
            }
            // A worker knows no services, but serves its own containers.
            Ok(_) | Err(_) => return Ok(as_given),
        };
        let tasks = client.list_tasks(&FilterArgs::default().with("service", &service.id)).await?;
        let name = &service.spec.name;
        let task = choose(&tasks).with_context(|| {
            format!(
                "no task of service {name} is running: `swarm service ps {name}` shows why, and `swarm run --like \
                 {name} COMMAND` starts a one-off task"
            )
        })?;
        Ok(Self {
            reference: format!("{}{sidecar}", task.id),
            chosen_task: Some(task.short_name(name)),
        })
    }

    /// Prints which of a service's tasks the CLI has picked as the command's target, if the user is at a terminal.
    pub(super) fn announce(&self, ctx: &mut CommandContext) -> io::Result<()> {
        match &self.chosen_task {
            Some(task) if io::stderr().is_terminal() => {
                ctx.out.note(format_args!("Using task {task}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Picks one of a service's tasks with a running container as the target of a command such as `swarm exec`. Prefers a
/// task that is not stopping and is ready, and then the lowest slot (replica number).
fn choose(tasks: &[ApiTask]) -> Option<&ApiTask> {
    let running = tasks.iter().filter(|task| matches!(&*task.status.state, "running" | "starting"));
    running.min_by_key(|&task| {
        let status = &task.status;
        let is_ready = status.state == "running" && status.err.is_empty();
        let is_paused = PauseReason::from_message(&status.message) == Some(PauseReason::User);
        (task.desired_state != "running", is_paused, !is_ready, task.slot(), &task.node_id)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_ready_task_is_preferred_but_an_unready_one_will_do() {
        let task = |slot: u64, state: &str, desired: &str, error: &str| -> ApiTask {
            let status = json!({"State": state, "Err": error});
            serde_json::from_value(json!({"Slot": slot, "DesiredState": desired, "Status": status}))
                .unwrap()
        };
        let tasks = [
            task(5, "running", "running", ""),
            task(4, "running", "running", ""),
            task(3, "running", "running", "not ready: refused"),
            task(2, "running", "shutdown", ""),
            task(1, "failed", "shutdown", "exit"),
        ];
        let chosen = [0, 2, 3, 4].map(|first| choose(&tasks[first..]).map(ApiTask::slot));
        assert_eq!(chosen, [Some(4), Some(3), Some(2), None]);
    }
}
