//! Alarms for cluster images that have lost copies. They cover the images that have a tag or that a service runs.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::cluster_image::reference::CLUSTER_REGISTRY;
use swarm_domain::cluster_image::{ClusterImage, ClusterImageReference};
use swarm_domain::labels::IMAGE_STORE;
use swarm_state::State;
use swarm_state::images::replication::ImageHolderPolicy;
use swarm_state::images::retention::ClusterImageUser;

use crate::alarm::{Alarm, AlarmName};

/// The maximum number of repositories that an alarm lists by name.
const MAX_LISTED_REPOSITORIES: usize = 5;

/// Returns an alarm for each service and each repository that lacks an image, and one for all images with a single copy.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    if state.cluster_images.is_empty() {
        return Vec::new();
    }
    let policy = ImageHolderPolicy::new(state);
    let copies = |image| policy.reachable_holders(image).count();
    let images = state.cluster_images.values().map(AsRef::as_ref);
    let at_risk: Vec<&ClusterImage> =
        images.filter(|it| copies(*it) < policy.wanted_copies().min(2)).collect();
    let users = if at_risk.is_empty() { BTreeMap::new() } else { state.cluster_image_users() };
    let (mut found, mut single) = (Vec::new(), BTreeSet::new());
    for image in at_risk {
        let services = users.get(&image.id()).into_iter().flatten().filter_map(|user| match user {
            ClusterImageUser::Service(name) => Some(name.clone()),
            ClusterImageUser::EarlierVersion(_) | ClusterImageUser::StackHistory(_) => None,
        });
        let services: Vec<_> = services.collect();
        let names =
            image.tags.iter().map(|tag| format!("{CLUSTER_REGISTRY}/{}:{tag}", image.repository));
        let names: Vec<_> = names.collect();
        if copies(image) > 0 {
            single.extend(
                (!names.is_empty() || !services.is_empty()).then_some(image.repository.as_str()),
            );
        } else if let Some(name) = names.first().filter(|_| services.is_empty()) {
            let mut text = format!(
                "no reachable node has the image {name}: {}push the image again with `{}`",
                start_holders_advice(state, image),
                push_command(image)
            );
            // An image that a rollback needs cannot be removed.
            if !users.contains_key(&image.id()) {
                text.push_str(&format!(", or remove it with `swarm image rm {}`", names.join(" ")));
            }
            found.push(Alarm { name: AlarmName::ImageMissing, subject: name.clone(), text });
        } else {
            found.extend(
                services.into_iter().map(|service| missing_for_service(state, image, service)),
            );
        }
    }
    found.extend(single_copy_alarm(&single));
    found
}

fn missing_for_service(state: &State, image: &ClusterImage, service: String) -> Alarm {
    let text = format!(
        "no reachable node has the image {} of service {service}, so new tasks may fail to start: {}deploy the stack again, or push the same image again with `{}`",
        image.reference(),
        start_holders_advice(state, image),
        push_command(image)
    );
    Alarm { name: AlarmName::ImageMissing, subject: service, text }
}

fn push_command(image: &ClusterImage) -> String {
    ClusterImageReference { tag: image.tags.first().cloned(), ..image.reference() }.push_command()
}

/// Returns the advice to start the holders that are down, as the first of several remedies; empty if there are none.
fn start_holders_advice(state: &State, image: &ClusterImage) -> String {
    let names: Vec<_> =
        image.holders.iter().filter_map(|id| Some(state.node(*id)?.title())).collect();
    if names.is_empty() { String::new() } else { format!("start {}, ", names.join(" or ")) }
}

fn single_copy_alarm(repositories: &BTreeSet<&str>) -> Option<Alarm> {
    repositories.first()?;
    let mut names: Vec<_> = repositories.iter().copied().take(MAX_LISTED_REPOSITORIES).collect();
    if repositories.len() > names.len() {
        names.push("others");
    }
    let text = format!(
        "only one reachable node has the images of {}: start the nodes that are down, free disk space, or label another node {IMAGE_STORE}=true; `swarm image ls --cluster` shows the copies",
        names.join(", ")
    );
    Some(Alarm { name: AlarmName::ImageSingleCopy, subject: String::new(), text })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_state::fixtures::{cluster_image, image_nodes};

    use super::*;

    fn raised(nodes: u8, holders: &[u8], tags: &[&str]) -> Vec<(AlarmName, String)> {
        let mut state = image_nodes(nodes);
        let tags = tags.iter().map(ToString::to_string).collect();
        let image = ClusterImage { tags, ..cluster_image("shop/web", "1", holders) };
        state.cluster_images.insert(image.id(), Arc::new(image));
        alarms(&state).into_iter().map(|it| (it.name, it.subject)).collect()
    }

    #[test]
    fn a_needed_image_with_one_copy_or_none_raises_an_alarm() {
        assert_eq!(raised(3, &[1, 2], &["1"]), []);
        assert_eq!(raised(1, &[1], &["1"]), []);
        assert_eq!(raised(3, &[1], &["1"]), [(AlarmName::ImageSingleCopy, String::new())]);
        assert_eq!(
            raised(3, &[9], &["1"]),
            [(AlarmName::ImageMissing, "swarm.invalid/shop/web:1".to_owned())]
        );
        assert_eq!(raised(3, &[], &[]), []);
    }
}
