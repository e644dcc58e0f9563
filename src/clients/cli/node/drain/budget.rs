//! Finds the disruption budgets that a drain waits for.

use std::collections::BTreeSet;

use anyhow::bail;
use swarm_api_types::services::ApiDisruptionBudget;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::ApiTask;
use swarm_domain::Nanos;
use swarm_domain::service::disruption::unsatisfiable_budget_message;

use super::{POLL_INTERVAL, is_desired_running};
use crate::command_context::CommandContext;
use crate::os::{self, MonotonicInstant};

/// A service whose disruption budget keeps a drain from stopping its tasks on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockingDisruptionBudget {
    service: String,
    budget: ApiDisruptionBudget,
}

impl BlockingDisruptionBudget {
    /// Returns the disruption budgets that keep a node drain from stopping any of the given tasks.
    pub(super) async fn all_of(
        ctx: &CommandContext,
        tasks: &[ApiTask],
    ) -> anyhow::Result<Vec<Self>> {
        let running = tasks.iter().filter(|task| is_desired_running(task));
        let services: BTreeSet<&str> = running.map(|task| task.service_id.as_str()).collect();
        let mut all = Vec::new();
        for service in services {
            let response = match ctx.client.explain_service(service).await {
                Ok(response) => response,
                // The service was removed since its tasks were listed, or the daemon is too old to have budgets.
                Err(error) if swarm_client::is_not_found(&error) => continue,
                Err(error) => return Err(error),
            };
            let found = response.disruption_budget;
            all.extend(found.map(|budget| Self { service: response.service, budget }));
        }
        all.retain(|it| tasks.iter().any(|task| it.protects(task)));
        Ok(all)
    }

    /// Whether this disruption budget keeps a node drain from stopping the given task.
    pub(super) fn protects(&self, task: &ApiTask) -> bool {
        self.budget.protected_tasks.contains(&task.id)
    }

    /// Describes the disruption budget that a node drain is waiting for, for a progress message.
    pub(super) fn describe(&self) -> String {
        format!(
            "waiting for the disruption budget of {} ({})",
            self.service,
            self.budget.describe()
        )
    }

    /// Returns an error message if the service's disruption budget would allow no task to stop even with all replicas
    /// available.
    pub(super) fn unsatisfiable_reason(&self) -> Option<String> {
        let Self { service, budget } = self;
        unsatisfiable_budget_message(service, budget.available, budget.replicas, budget.required)
    }
}

/// The longest time for which a drain waits for disruption budgets before it moves volumes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DisruptionBudgetWaitDeadline {
    pub(super) begin: MonotonicInstant,
    pub(super) timeout: Option<Nanos>,
}

/// Waits until disruption budgets allow stopping the tasks that use a volume on a draining node. `users` identifies those
/// tasks by replica name, such as `db.1`, or by service name.
pub(crate) async fn until_stop_is_allowed(
    ctx: &mut CommandContext,
    node: &str,
    users: &[String],
    deadline: DisruptionBudgetWaitDeadline,
) -> anyhow::Result<()> {
    let is_user = |it: &BlockingDisruptionBudget| {
        users.iter().any(|user| user.split('.').next() == Some(it.service.as_str()))
    };
    let mut said = String::new();
    loop {
        let tasks = ctx.client.list_tasks(&FilterArgs::default().with("node", node)).await?;
        let all = BlockingDisruptionBudget::all_of(ctx, &tasks).await?;
        let Some(blocking) = all.into_iter().find(is_user) else { return Ok(()) };
        if let Some(reason) = blocking.unsatisfiable_reason() {
            bail!("{reason}");
        }
        let line = blocking.describe();
        if deadline.timeout.is_some_and(|limit| deadline.begin.elapsed() >= limit.duration()) {
            bail!("timed out {line}; run the command again when more replicas are ready");
        }
        if line != said {
            ctx.out.note(&line)?;
            said = line;
        }
        os::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_budget_that_requires_all_replicas_is_unsatisfiable() {
        let requiring = |required| BlockingDisruptionBudget {
            service: "db".to_owned(),
            budget: ApiDisruptionBudget {
                replicas: 3,
                available: 2,
                required,
                protected_tasks: Vec::new(),
            },
        };
        assert_eq!(
            requiring(2).describe(),
            "waiting for the disruption budget of db (2 of 3 replicas available, 2 required)"
        );
        assert_eq!(requiring(2).unsatisfiable_reason(), None);
        assert!(requiring(3).unsatisfiable_reason().unwrap().contains("add replicas or lower"));
    }
}
