//! Hints about locally built images that no registry has: each node runs its own image of that name.

pub(crate) mod cluster_images;
pub mod registries;

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::node::{LocalImage, LocalImages, Reachability};
use swarm_domain::{Node, Service, TaskState};
use swarm_state::State;

use super::facts::name_of;

/// The number of hex digits in a short image ID.
const ID_DIGITS: usize = 12;

/// A node with the local image that it reports for a service.
type NodeImage<'a> = (&'a Node, &'a LocalImage);

/// The local images that the reachable nodes report, by service name. It saves a scan of the nodes for each service.
#[derive(Debug)]
pub struct LocalImageIndex<'a> {
    state: &'a State,
    by_service: BTreeMap<&'a str, Vec<NodeImage<'a>>>,
}

impl<'a> LocalImageIndex<'a> {
    /// Collects the nodes' reports.
    pub fn new(state: &'a State) -> Self {
        let mut by_service: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (node, images) in reports(state) {
            for (service, image) in images {
                by_service.entry(service).or_default().push((node, image));
            }
        }
        Self { state, by_service }
    }

    /// Collects the nodes' reports on one service.
    pub fn for_service(state: &'a State, service: &'a Service) -> Self {
        let name = service.name.as_str();
        let images = reports(state).filter_map(|(node, images)| Some((node, images.get(name)?)));
        Self { state, by_service: BTreeMap::from([(name, images.collect())]) }
    }

    fn of(&self, service: &Service) -> impl Iterator<Item = NodeImage<'a>> {
        let images = self.by_service.get(service.name.as_str());
        images.filter(|_| may_differ(self.state, service)).into_iter().flatten().copied()
    }

    /// Returns the nodes that have a newer image for a service than the one that their tasks run.
    ///
    /// A node's report lags behind its tasks. It counts only while the node has a task that is as old as those that it is about,
    /// or an update would replace the tasks that the previous update has just started.
    fn nodes_with_newer_image(&self, service: &Service) -> Vec<&'a Node> {
        let mut outdated: Vec<_> = self.of(service).filter(|(_, it)| it.is_outdated).collect();
        if outdated.is_empty() {
            return Vec::new();
        }
        let mut oldest_tasks = BTreeMap::new();
        for task in self.state.tasks_of(service.id).filter(|it| it.desired <= TaskState::Running) {
            let oldest = oldest_tasks.entry(task.node).or_insert(task.meta.created_at);
            *oldest = task.meta.created_at.min(*oldest);
        }
        outdated.retain(|(node, image)| {
            let until = image.outdated_until.unwrap_or(node.meta.updated_at);
            oldest_tasks.get(&Some(node.id)).is_some_and(|oldest| *oldest <= until)
        });
        outdated.into_iter().map(|(node, _)| node).collect()
    }

    /// Whether some node has a newer image for a service than the one that its tasks run.
    pub fn has_newer_image(&self, service: &Service) -> bool {
        !self.nodes_with_newer_image(service).is_empty()
    }

    /// Returns advice for the health report if a service's tasks do not all run the latest build of their image.
    pub(super) fn newer_image_hint(&self, service: &Service) -> Option<String> {
        let newer: Vec<String> =
            self.nodes_with_newer_image(service).into_iter().map(name_of).collect();
        if newer.is_empty() {
            return None;
        }
        let image = &self.state.current_spec(service)?.task_template.container_spec.image;
        let (nodes, name) = (newer.join(", "), &service.name);
        Some(format!(
            "{nodes} got a newer image {image}: `swarm service update --image {image} {name}` starts it"
        ))
    }

    /// Returns a warning if nodes have different images under the name that a service uses.
    pub fn different_images(&self, service: &Service) -> Option<String> {
        let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (node, image) in self.of(service) {
            nodes.entry(&image.id).or_default().push(name_of(node));
        }
        if nodes.len() < 2 {
            return None;
        }
        let short = |id: &str| -> String {
            id.rsplit(':').next().unwrap_or_default().chars().take(ID_DIGITS).collect()
        };
        let all: Vec<_> =
            nodes.iter().map(|(id, on)| format!("{} on {}", short(id), on.join(", "))).collect();
        let image = &self.state.current_spec(service)?.task_template.container_spec.image;
        Some(format!(
            "nodes have different images named {image}, and each runs its own ({}): push the image to a registry, or store it in the \
             cluster with `swarm image push {image}` and give the name that it prints to `swarm service update --image NAME {}`",
            all.join("; "),
            service.name
        ))
    }
}

/// Returns each reachable node with its local images, by service name.
fn reports(state: &State) -> impl Iterator<Item = (&Node, &LocalImages)> {
    let nodes = state.nodes.values().map(Arc::as_ref);
    let reachable = nodes.filter(|node| node.status.reachability == Reachability::Reachable);
    reachable.filter_map(|node| Some((node, &node.description.as_ref()?.local_images)))
}

/// Whether a service's image may differ between nodes. A digest identifies the same image on all of them.
fn may_differ(state: &State, service: &Service) -> bool {
    let spec = state.current_spec(service);
    spec.is_some_and(|spec| !spec.task_template.container_spec.image.contains('@'))
}

#[cfg(test)]
mod tests {
    use swarm_domain::{ServiceSpec, Task};
    use swarm_state::fixtures::{commit, node, placed, put, small, version};
    use swarm_state::{Precondition, State};

    use super::*;

    /// A service with the image `app:1`, and nodes that have one of its tasks and these images of that name.
    fn state(images: &[(u8, &str, bool)]) -> State {
        let mut state = small();
        let mut spec = ServiceSpec::default();
        "app:1".clone_into(&mut spec.task_template.container_spec.image);
        let service = swarm_state::fixtures::service(1, 2);
        let mut changes =
            vec![put(service, Precondition::Any), put(version(1, 2, spec), Precondition::Absent)];
        for (number, id, is_outdated) in images {
            let mut node = node(*number);
            let image = LocalImage {
                id: format!("sha256:{id}"),
                is_outdated: *is_outdated,
                outdated_until: None,
            };
            let description = node.description.get_or_insert_default();
            description.local_images.insert("web1".to_owned(), image);
            changes.push(put(node, Precondition::Any));
            changes.push(put(placed(*number, 1, *number, TaskState::Running), Precondition::Any));
        }
        commit(&mut state, changes).0.unwrap();
        state
    }

    #[test]
    fn newer_or_differing_builds_produce_hints() {
        let said = |images: &[(u8, &str, bool)]| {
            let state = state(images);
            let service = state.service_named("web1").unwrap();
            let index = LocalImageIndex::new(&state);
            let own = LocalImageIndex::for_service(&state, service);
            assert_eq!(index.different_images(service), own.different_images(service));
            index.newer_image_hint(service).or_else(|| index.different_images(service))
        };
        assert_eq!(said(&[(1, "a", false), (2, "a", false)]), None);
        let newer = said(&[(1, "b", true), (2, "a", false)]).unwrap();
        assert!(newer.starts_with("n1 got a newer image app:1"), "{newer}");
        let different = said(&[(1, "b", false), (2, "a", false)]).unwrap();
        assert!(different.contains("(a on n2; b on n1)"), "{different}");
    }

    #[test]
    fn a_report_does_not_apply_to_tasks_that_were_created_after_it() {
        let mut state = state(&[(1, "b", true), (2, "b", true)]);
        let mut replace_task = |node: u8| {
            let old = placed(node, 1, node, TaskState::Running);
            let old = Task { desired: TaskState::Shutdown, ..old };
            let new = placed(10 + node, 1, node, TaskState::Running);
            commit(&mut state, [old, new].map(|it| put(it, Precondition::Any)).into()).0.unwrap();
            let (index, service) =
                (LocalImageIndex::new(&state), state.service_named("web1").unwrap());
            let hint = index.newer_image_hint(service);
            assert_eq!(index.has_newer_image(service), hint.is_some());
            hint
        };
        let hint = replace_task(1).unwrap();
        assert!(hint.starts_with("n2 got a newer image"), "{hint}");
        assert_eq!(replace_task(2), None);
    }

    #[test]
    fn a_later_write_of_the_node_does_not_make_its_report_apply_to_new_tasks() {
        let mut state = state(&[(1, "b", true)]);
        let old = placed(1, 1, 1, TaskState::Running);
        let mut reporter = Node::clone(state.node(node(1).id).unwrap());
        let image = reporter.description.as_mut().unwrap().local_images.get_mut("web1").unwrap();
        image.outdated_until = Some(state.task(old.id).unwrap().meta.created_at);
        let mut has_newer_image_after = |changes| {
            commit(&mut state, changes).0.unwrap();
            LocalImageIndex::new(&state).has_newer_image(state.service_named("web1").unwrap())
        };
        assert!(has_newer_image_after(vec![put(reporter.clone(), Precondition::Any)]));
        let tasks =
            [Task { desired: TaskState::Shutdown, ..old }, placed(11, 1, 1, TaskState::Running)];
        assert!(!has_newer_image_after(tasks.map(|it| put(it, Precondition::Any)).into()));
        reporter.spec.labels.insert("zone".to_owned(), "a".to_owned());
        assert!(!has_newer_image_after(vec![put(reporter, Precondition::Any)]));
    }
}
