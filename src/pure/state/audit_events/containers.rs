//! Names the container behind a request in the audit log. Its labels do not count, since its creator chooses them.

use swarm_domain::Task;
use swarm_domain::access::audit::CallingContainer;
use swarm_domain::container::auxiliary::engine_name;

use crate::View;

impl View {
    /// The `who` and the `from` of a container's audit events.
    pub fn audit_names(&self, container: &CallingContainer) -> (String, String) {
        let named = |name: &str| format!("container {name}").trim_end().to_owned();
        let by_id = named(container.short_id());
        let mut tasks = container.node.into_iter().flat_map(|node| self.tasks_on(node));
        let task = tasks.find(|task| self.has_container(task, container));
        let who = match task.and_then(|task| self.service(task.service)) {
            Some(service) => format!("service {}", service.name),
            None if container.name.is_empty() => by_id.clone(),
            None => named(&container.name),
        };
        match container.node.and_then(|node| self.node(node)) {
            Some(node) => (who, format!("{by_id} on {}", node.title())),
            None => (who, by_id),
        }
    }

    /// Whether a container belongs to a task. A task reports only the ID of its main container, and not at once. Otherwise the
    /// name decides, which the engine gives to no second container.
    fn has_container(&self, task: &Task, container: &CallingContainer) -> bool {
        let reported = task.status.container.as_ref().map(|it| &it.id).filter(|it| !it.is_empty());
        if reported == Some(&container.id) {
            return true;
        }
        let spec = self.spec(task.service, task.spec).map(|it| &it.spec);
        spec.filter(|it| task.may_run() && container.name.starts_with(&it.name)).is_some_and(
            |spec| {
                let (main, mut others) =
                    (task.name(&spec.name), spec.task_template.companions.iter());
                reported.is_none() && container.name == main
                    || others.any(|it| container.name == engine_name(&main, &it.name))
            },
        )
    }
}
