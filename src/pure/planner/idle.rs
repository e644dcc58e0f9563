//! Recognises services that need no change, which are most of them most of the time, so that a full planning pass skips
//! them without building a plan. Only clear cases count as idle; the planning steps decide the others.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::Arc;

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::responses::ResponseCheckState;
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::service::{EndpointMode, UpdateState, VersionNumber};
use swarm_domain::{Service, ServiceId, ServiceSpec, SpecVersion, Task, TaskId, TaskState};

use super::networks::publish;
use super::pass::sorted_cursor::SortedCursor;
use super::pass::{NodeSummary, PlanningPass};
use super::volumes::data::has_volumes;

type SpecVersionRows<'a> =
    dyn Iterator<Item = (&'a (ServiceId, VersionNumber), &'a Arc<SpecVersion>)> + 'a;
type TaskRows<'a> = dyn Iterator<Item = (&'a (ServiceId, TaskId), &'a Arc<Task>)> + 'a;

/// Detects the services for which the planner has nothing to do. It iterates over spec versions and tasks in step with
/// the services, all in the order of their IDs, which saves a lookup per service.
pub(super) struct IdleServiceDetector<'a> {
    specs: Peekable<Box<SpecVersionRows<'a>>>,
    tasks: Peekable<Box<TaskRows<'a>>>,
    /// The services with a task on a node that is gone, not reachable or drained.
    on_unsuitable_nodes: BTreeSet<ServiceId>,
}

impl<'a> IdleServiceDetector<'a> {
    pub(super) fn new(pass: &PlanningPass<'a>) -> Self {
        let specs: Box<SpecVersionRows<'a>> = Box::new(pass.view.specs.iter());
        let tasks: Box<TaskRows<'a>> = Box::new(pass.view.tasks_by_service.iter());
        let on_unsuitable_nodes = services_on_unsuitable_nodes(pass);
        Self { specs: specs.peekable(), tasks: tasks.peekable(), on_unsuitable_nodes }
    }

    /// Whether no planning step has anything to do for a service. That is the case if it has the desired number of tasks,
    /// all of the current version and running on suitable nodes, and has no task history, no update in progress and no
    /// spec version to delete. This must be called for services in the order of their IDs.
    pub(super) fn is_idle(&mut self, pass: &PlanningPass<'_>, service: &Service) -> bool {
        let (mut versions, mut current) = (0, None);
        while let Some(((_, number), version)) = self.specs.next_if(|it| it.0.0 <= service.id) {
            if version.service == service.id {
                versions += 1;
                if *number == service.current {
                    current = Some(&version.spec);
                }
            }
        }
        let (mut count, mut steady) = (0, !self.on_unsuitable_nodes.contains(&service.id));
        while let Some(((of, _), task)) = self.tasks.next_if(|it| it.0.0 <= service.id) {
            if *of == service.id && steady {
                count += 1;
                steady = task.spec == service.current && is_steady(task);
            }
        }
        let Some(spec) = current else { return false };
        steady
            && !service.removing
            && service.autoscale.is_none()
            && service.scaled.is_none()
            && spec.canary().is_none()
            && service.instances.is_empty()
            && service.slot_commands.is_empty()
            && service.trial == ServiceVersionHealth::Passed
            && service.response_check_state() != Some(ResponseCheckState::Failed)
            && spec.replicas() == Some(count)
            && versions == 1 + usize::from(service.previous.is_some())
            && !is_constrained(spec)
            && !super::nodes::fencing_exemptions::concerns(spec)
            && !has_volumes(pass, service, spec)
            && is_update_over(service)
            && has_addresses(pass, service, spec)
    }
}

/// Whether a service already has all its virtual IPs and published ports allocated.
fn has_addresses(pass: &PlanningPass<'_>, service: &Service, spec: &ServiceSpec) -> bool {
    let has_own = spec.endpoint_mode() == EndpointMode::Vip;
    let has_virtual_ips = if has_own && spec.cluster_networks().next().is_some() {
        service.virtual_ips.iter().map(|it| it.network).eq(pass.view.networks_of(spec))
    } else {
        service.virtual_ips.len() == usize::from(has_own)
    };
    has_virtual_ips && publish::is_allocated(service, spec)
}

fn is_constrained(spec: &ServiceSpec) -> bool {
    spec.task_template.placement.as_ref().is_some_and(|it| !it.constraints.is_empty())
}

fn is_update_over(service: &Service) -> bool {
    service.update.as_ref().is_none_or(|it| {
        it.target == service.current
            && match it.state {
                UpdateState::Completed | UpdateState::RollbackCompleted => true,
                UpdateState::Updating
                | UpdateState::Paused
                | UpdateState::RollbackStarted
                | UpdateState::RollbackPaused => false,
            }
    })
}

fn is_steady(task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.desired == TaskState::Running
        && task.cluster_volumes.is_empty()
        && task.node.is_some()
}

/// Iterates over the tasks in step with the nodes, which saves a lookup per task.
fn services_on_unsuitable_nodes(pass: &PlanningPass<'_>) -> BTreeSet<ServiceId> {
    let mut nodes = SortedCursor::new(pass.nodes.summaries_by_id());
    let tasks = pass.view.tasks_by_node.iter();
    let tasks = tasks.filter(|((node, _), _)| !nodes.get(node).is_some_and(keeps_tasks));
    tasks.map(|(_, task)| task.service).collect()
}

fn keeps_tasks(node: &NodeSummary) -> bool {
    node.reachability == Reachability::Reachable && node.availability != Availability::Drain
}
