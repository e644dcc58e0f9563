//! Waits until a drained node is empty, and shows the tasks that are left on the node.
//!
//! Progress goes to standard error, so that the command's standard output matches Docker's.

pub(crate) mod budget;

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Availability;
use swarm_domain::node::drain::{self, RemainingManagerCounts};
use swarm_domain::text::duration;
use swarm_domain::{Nanos, TaskState};

use self::budget::{BlockingDisruptionBudget, DisruptionBudgetWaitDeadline};
use crate::command_context::CommandContext;
use crate::os::{self, MonotonicInstant};
use crate::task::tasks::ServiceAndNodeNameCache;
use crate::volume;
use crate::volume::drain::PendingHandover;

/// The interval at which the tasks of a node are polled while waiting for the node to drain.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A drain counts as stuck once all remaining tasks have been unable to start on another node for this long. The timeout
/// is longer than the restart delay of a failed task.
const STUCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of tasks that a progress line lists by name; further tasks are only counted.
const MAX_LISTED_TASKS: usize = 5;

/// The flags that control a drain: whether and how long to wait, and whether to move volumes.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DrainFlags {
    /// Exit immediately instead of waiting for the node to drain
    #[arg(short, long)]
    detach: bool,
    /// Maximum time to wait for the node to drain, such as 10m [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    timeout: Option<Nanos>,
    /// Before draining, move service volumes to other nodes (or to the given node) so that the services keep running
    #[arg(long, value_name = "NODE", num_args = 0..=1, require_equals = true, default_missing_value = "*")]
    move_volumes: Option<String>,
}

/// The tasks that are still on a node that is being drained.
#[derive(Debug, Default, PartialEq, Eq)]
struct TasksLeftOnDrainingNode {
    /// The names of the tasks that are still on the draining node.
    tasks: Vec<String>,
    /// The reasons why tasks cannot start on another node; a task that is not stuck has no entry.
    stuck: Vec<String>,
    /// The disruption budgets that keep tasks on the node.
    budgets: Vec<BlockingDisruptionBudget>,
    /// The number of tasks on the draining node whose service's disruption budget will never allow them to stop.
    pinned_by_budget: usize,
}

impl TasksLeftOnDrainingNode {
    /// Describes the disruption budgets that block the node's drain, as a suffix for a progress message. Each description
    /// is preceded by a semicolon.
    fn budget_notes(&self) -> String {
        self.budgets.iter().map(|it| format!("; {}", it.describe())).collect::<Vec<_>>().concat()
    }

    /// Returns an error message if none of the tasks on the draining node will leave it unless the user intervenes.
    fn stuck_message(&self, node: &str) -> Option<String> {
        if self.stuck.len() + self.pinned_by_budget < self.tasks.len() {
            return None;
        }
        let mut reasons: Vec<String> = self
            .budgets
            .iter()
            .filter_map(BlockingDisruptionBudget::unsatisfiable_reason)
            .collect();
        if !self.stuck.is_empty() {
            reasons.push(drain::blocked_replacement_message(&self.stuck.join("; ")));
        }
        let (tasks, reasons) = (count(&self.tasks), reasons.join("; "));
        Some(format!("{tasks} on {node} cannot be stopped, because {reasons}"))
    }
}

impl DrainFlags {
    /// Moves the volumes off a node that is about to be drained, or asks the user to confirm that the services using them
    /// will stop.
    pub(crate) async fn prepare(&self, ctx: &mut CommandContext, node: &str) -> anyhow::Result<()> {
        let id = super::resolve(&ctx.client, node).await?;
        match &self.move_volumes {
            Some(to) => {
                let deadline = DisruptionBudgetWaitDeadline {
                    begin: MonotonicInstant::now(),
                    timeout: self.timeout,
                };
                volume::drain::move_away(ctx, &id, to, deadline).await
            }
            None => volume::drain::confirm_stop(ctx, &id).await,
        }
    }

    pub(crate) const fn moves_volumes(&self) -> bool {
        self.move_volumes.is_some()
    }

    /// Waits until no task runs on the node that is being drained.
    pub(crate) async fn until_empty(
        &self,
        ctx: &mut CommandContext,
        node: &str,
    ) -> anyhow::Result<()> {
        if self.detach {
            return Ok(());
        }
        let id = super::resolve(&ctx.client, node).await?;
        let mut names = ServiceAndNodeNameCache::resolving(ctx.client.clone());
        let mut interrupted = std::pin::pin!(os::interrupted());
        let (begin, mut stuck_since, mut said) = (MonotonicInstant::now(), None, String::new());
        loop {
            let found = ctx.client.inspect_node(&id).await?;
            let name = &found.description.machine.hostname;
            if found.spec.availability != Availability::Drain {
                bail!("superseded by another change: node {name} is no longer set to drain");
            }
            if found.status.state == "down" {
                return Ok(ctx.out.note(drain::down_message(name))?);
            }
            let left = remaining_tasks(ctx, &mut names, &found.id).await?;
            let (line, stuck) = if !left.tasks.is_empty() {
                let (tasks, budgets) = (count(&left.tasks), left.budget_notes());
                let list = abbreviated_list(&left.tasks);
                (format!("{name}: {tasks} left: {list}{budgets}"), left.stuck_message(name))
            } else if let Some(PendingHandover { volume, obstacle }) =
                volume::drain::pending_handover(ctx, &found.id).await?
            {
                let stuck = |it| {
                    format!(
                        "the volume {volume} is still on {name}, and its services are stopped: {it}; see `swarm status`"
                    )
                };
                (format!("{name}: handing over the volume {volume}"), obstacle.map(stuck))
            } else {
                let nodes = ctx.client.list_nodes(&FilterArgs::default()).await?;
                return Ok(ctx.out.note(drained_message(&found, &nodes))?);
            };
            if line != said {
                ctx.out.note(&line)?;
                said = line;
            }
            let since = *stuck_since.get_or_insert_with(MonotonicInstant::now);
            match stuck {
                None => stuck_since = None,
                Some(message) if since.elapsed() >= STUCK_TIMEOUT => bail!("{message}"),
                Some(_) => {}
            }
            if self.timeout.is_some_and(|limit| begin.elapsed() >= limit.duration()) {
                let (tasks, budgets) = (count(&left.tasks), left.budget_notes());
                let tasks = if left.tasks.is_empty() { "a volume".to_owned() } else { tasks };
                bail!(
                    "timed out: {name} still has {tasks}{budgets}; the drain continues, see \
                     `swarm node ps {name}`"
                );
            }
            tokio::select! {
                () = &mut interrupted => {
                    ctx.out.note("Operation continuing in background.")?;
                    let hint = format!("Use `swarm node ps {name}` to check progress.");
                    return Ok(ctx.out.note(hint)?);
                }
                () = os::sleep(POLL_INTERVAL) => {}
            }
        }
    }
}

async fn remaining_tasks(
    ctx: &CommandContext,
    names: &mut ServiceAndNodeNameCache,
    node: &str,
) -> anyhow::Result<TasksLeftOnDrainingNode> {
    let filters = FilterArgs::default().with("node", node);
    let tasks = ctx.client.list_tasks(&filters).await?;
    let budgets = BlockingDisruptionBudget::all_of(ctx, &tasks).await?;
    let mut left = TasksLeftOnDrainingNode { budgets, ..TasksLeftOnDrainingNode::default() };
    for task in tasks.iter().filter(|task| may_have_container(task)) {
        let service = names.service(&task.service_id).await?;
        let name = match task.slot() {
            0 => service.clone(),
            slot => format!("{service}.{slot}"),
        };
        if let Some(budget) = left.budgets.iter().find(|it| it.protects(task)) {
            left.pinned_by_budget += usize::from(budget.unsatisfiable_reason().is_some());
        } else if is_desired_running(task) {
            let filters = FilterArgs::default().with("service", &task.service_id);
            let all = ctx.client.list_tasks(&filters).await?;
            left.stuck.extend(stuck_reason(task, &all).map(|reason| format!("{name}: {reason}")));
        }
        left.tasks.push(name);
    }
    left.tasks.dyn_sort();
    Ok(left)
}

fn state(word: &str) -> Option<TaskState> {
    TaskState::ALL.into_iter().find(|state| state.as_str() == word)
}

/// Whether the task may still have a container on its node.
fn may_have_container(task: &reply::ApiTask) -> bool {
    state(&task.status.state)
        .is_some_and(|state| (TaskState::Assigned..=TaskState::Running).contains(&state))
}

fn is_desired_running(task: &reply::ApiTask) -> bool {
    state(&task.desired_state).is_some_and(|state| state <= TaskState::Running)
}

/// Returns the reason why the replacement for a task of a draining node is not running: no other node is suitable, or
/// earlier replacements failed.
fn stuck_reason(task: &reply::ApiTask, all: &[reply::ApiTask]) -> Option<String> {
    let mut next: Vec<&reply::ApiTask> = all
        .iter()
        .filter(|it| it.slot() == task.slot() && it.created_at > task.created_at)
        .collect();
    next.dyn_sort_by_key(|it| &it.created_at);
    let attempts =
        next.iter().filter_map(|it| Some((state(&it.status.state)?, it.status.reason())));
    drain::replacement_failure(&attempts.collect::<Vec<_>>()).map(str::to_owned)
}

fn count(tasks: &[String]) -> String {
    if tasks.len() == 1 { "1 task".to_owned() } else { format!("{} tasks", tasks.len()) }
}

fn abbreviated_list(tasks: &[String]) -> String {
    let named =
        tasks.iter().take(MAX_LISTED_TASKS).map(String::as_str).collect::<Vec<_>>().join(", ");
    match tasks.len().saturating_sub(MAX_LISTED_TASKS) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns the message for a drained node, with a warning if the other managers have no quorum without it.
fn drained_message(node: &reply::ApiNode, nodes: &[reply::ApiNode]) -> String {
    let name = &node.description.machine.hostname;
    let total = nodes.iter().filter(|it| it.manager_status.is_some()).count();
    let others = nodes.iter().filter(|it| {
        let reachable = it.manager_status.as_ref().map(|it| it.reachability == "reachable");
        it.id != node.id && reachable == Some(true)
    });
    let managers = RemainingManagerCounts { total, reachable_others: others.count() };
    drain::drained_message(name, node.manager_status.is_some().then_some(managers))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn task(created: u8, desired: &str, state: &str, err: &str) -> reply::ApiTask {
        serde_json::from_value(json!({
            "Slot": 1, "CreatedAt": created.to_string(), "DesiredState": desired,
            "Status": {"State": state, "Err": err},
        }))
        .unwrap()
    }

    #[test]
    fn task_is_stuck_if_its_replacement_is_unschedulable_or_failed() {
        let old = task(1, "running", "running", "");
        assert!(may_have_container(&old) && is_desired_running(&old));
        let before = task(0, "shutdown", "failed", "exit 1");
        let reason = |next| stuck_reason(&old, &[before.clone(), old.clone(), next]);
        assert_eq!(reason(task(2, "running", "running", "")), None);
        assert_eq!(reason(task(2, "running", "pending", "no room")).as_deref(), Some("no room"));
        assert_eq!(reason(task(2, "shutdown", "failed", "exit 2")).as_deref(), Some("exit 2"));
        assert_eq!(stuck_reason(&old, &[before, old.clone()]), None);
        let failed = |created| task(created, "shutdown", "failed", "exit 3");
        let again = [old.clone(), failed(2), failed(3), task(4, "running", "running", "")];
        assert_eq!(stuck_reason(&old, &again).as_deref(), Some("exit 3"), "it will fail, too");
        assert_eq!(
            stuck_reason(&old, &[again[0].clone(), again[1].clone(), again[3].clone()]),
            None
        );
    }

    #[test]
    fn draining_a_manager_warns_if_the_others_have_no_quorum() {
        let node = |id: &str, reachability: Option<&str>| -> reply::ApiNode {
            let manager = reachability.map(|word| json!({"Reachability": word}));
            let description = json!({"Hostname": id});
            let node = json!({"ID": id, "ManagerStatus": manager, "Description": description});
            serde_json::from_value(node).unwrap()
        };
        let up = Some("reachable");
        let three = [node("a", up), node("b", up), node("c", up), node("w", None)];
        assert!(drained_message(&three[0], &three).ends_with("can be switched off"));
        let two = [node("a", up), node("b", up), node("c", Some("unreachable")), node("w", None)];
        assert!(drained_message(&two[0], &two).contains("one of 3 managers"));
        assert!(drained_message(&two[3], &two).ends_with("can be switched off"));
    }
}
