//! Hints about locally built images that no registry has: each node runs its own image of that name.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::node::{LocalImage, Reachability};
use swarm_domain::{Node, Service, ServiceSpec};
use swarm_state::State;

use super::facts::name_of;

/// The number of hex digits in a short image ID.
const ID_DIGITS: usize = 12;

/// Returns each reachable node with the local image that it reports for a service.
fn images<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (&'a Node, &'a LocalImage)> {
    let has_digest =
        |spec: &Arc<ServiceSpec>| spec.task_template.container_spec.image.contains('@');
    // A digest identifies the same image on all nodes, so most services need no per-node check.
    let is_alike = state.current_spec(service).is_none_or(has_digest);
    let nodes = state.nodes.values().take(if is_alike { 0 } else { usize::MAX });
    let nodes = nodes.map(AsRef::as_ref);
    nodes.filter(|node| node.status.reachability == Reachability::Reachable).filter_map(|node| {
        let images = &node.description.as_ref()?.local_images;
        Some((node, images.get(&service.name)?))
    })
}

/// The names of the nodes that have a newer image for a service than the one that its tasks run.
pub fn newer_images<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = String> + 'a {
    images(state, service).filter(|(_, image)| image.is_outdated).map(|(node, _)| name_of(node))
}

/// Returns a warning if nodes have different images under the name that a service uses.
#[must_use]
pub fn different_images(state: &State, service: &Service) -> Option<String> {
    let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, image) in images(state, service) {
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
    let image = &state.current_spec(service)?.task_template.container_spec.image;
    Some(format!(
        "nodes have different images named {image}, and each runs its own ({}): push the image to a registry, or store it in the \
         cluster with `swarm image push`",
        all.join("; ")
    ))
}

/// Returns advice for the health report if a service's tasks do not all run the latest build of their image.
pub(super) fn newer_image_hint(state: &State, service: &Service) -> Option<String> {
    let newer: Vec<String> = newer_images(state, service).collect();
    if newer.is_empty() {
        return None;
    }
    let image = &state.current_spec(service)?.task_template.container_spec.image;
    let (nodes, name) = (newer.join(", "), &service.name);
    Some(format!(
        "{nodes} got a newer image {image}: `swarm service update --image {image} {name}` starts it"
    ))
}

#[cfg(test)]
mod tests {
    use swarm_state::fixtures::{commit, node, put, small, version};
    use swarm_state::{Precondition, State};

    use super::*;

    /// A service with the image `app:1`, and nodes with these images of that name.
    fn state(images: &[(u8, &str, bool)]) -> State {
        let mut state = small();
        let mut spec = ServiceSpec::default();
        "app:1".clone_into(&mut spec.task_template.container_spec.image);
        let service = swarm_state::fixtures::service(1, 2);
        let mut changes =
            vec![put(service, Precondition::Any), put(version(1, 2, spec), Precondition::Absent)];
        for (number, id, is_outdated) in images {
            let mut node = node(*number);
            let image = LocalImage { id: format!("sha256:{id}"), is_outdated: *is_outdated };
            let description = node.description.get_or_insert_default();
            description.local_images.insert("web1".to_owned(), image);
            changes.push(put(node, Precondition::Any));
        }
        commit(&mut state, changes).0.unwrap();
        state
    }

    #[test]
    fn newer_or_differing_builds_produce_hints() {
        let said = |images: &[(u8, &str, bool)]| {
            let state = state(images);
            let service = state.service_named("web1").unwrap();
            newer_image_hint(&state, service).or_else(|| different_images(&state, service))
        };
        assert_eq!(said(&[(1, "a", false), (2, "a", false)]), None);
        let newer = said(&[(1, "b", true), (2, "a", false)]).unwrap();
        assert!(newer.starts_with("n1 got a newer image app:1"), "{newer}");
        let different = said(&[(1, "b", false), (2, "a", false)]).unwrap();
        assert!(different.contains("(a on n2; b on n1)"), "{different}");
    }
}
