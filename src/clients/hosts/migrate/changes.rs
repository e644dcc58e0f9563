//! Finds what has changed in the new cluster since the migration, which a return to Docker Swarm discards.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_client::Client;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::container::MountKind;
use swarm_domain::service::changes::spec_fields;

use super::either_cluster::object_ids;

/// The start of the names of the cluster's settings.
const SETTING: &str = "cluster setting ";
/// The start of the name for the nodes of a service with a writable bind mount.
const WRITER_NODES: &str = "the set of nodes on whose host paths ";

fn digest(value: &Value) -> String {
    ContentDigest::of(value.to_string().as_bytes()).hex()
}

/// Names the objects of kinds that Docker Swarm lacks.
pub(super) async fn extensions(cluster: &Client) -> anyhow::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    let mut add = |kind: &str, names: Vec<String>| {
        found.extend(names.iter().map(|name| format!("{kind} {name}")))
    };
    add("account", cluster.list_accounts().await?.into_iter().map(|it| it.name).collect());
    add(
        "identity provider",
        cluster.list_providers().await?.into_iter().map(|it| it.name).collect(),
    );
    add(
        "network rule",
        cluster.network_rules().await?.rules.iter().map(|it| format!("`{}`", it.rule)).collect(),
    );
    add(
        "admission webhook",
        cluster.list_admission_webhooks().await?.into_iter().map(|it| it.name).collect(),
    );
    add(
        "git source of the stack",
        cluster.list_git_sources().await?.into_iter().map(|it| it.stack).collect(),
    );
    add(
        "cluster image",
        cluster.list_cluster_images().await?.iter().map(|it| it.repository.to_string()).collect(),
    );
    for volume in cluster.list_cluster_volumes().await? {
        let snapshots = volume.cluster_volume.snapshots.iter();
        add("snapshot", snapshots.map(|it| format!("{}@{}", volume.name, it.name)).collect());
    }
    add(
        "storage class",
        cluster.list_storage_classes().await?.into_iter().map(|it| it.name).collect(),
    );
    Ok(found)
}

/// Returns a digest of each object of the new cluster, by kind and name.
pub(super) async fn fingerprints(cluster: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let (all, mut found) = (FilterArgs::default(), BTreeMap::new());
    // These include the host access policy, the alerts and the limits of stacks.
    let settings = json!(cluster.inspect_swarm().await?.spec);
    let settings = settings.as_object().into_iter().flatten();
    found.extend(settings.map(|(name, value)| (format!("{SETTING}{name}"), digest(value))));
    for kind in [ObjectKind::Network, ObjectKind::Secret, ObjectKind::Config] {
        found.extend(
            object_ids(cluster, kind)
                .await?
                .into_iter()
                .map(|(name, id)| (format!("{} {name}", kind.as_str()), id)),
        );
    }
    for volume in cluster.list_cluster_volumes().await? {
        let (name, details) = (volume.name, volume.cluster_volume);
        let id = details.info.map(|it| format!(" ({} in its storage system)", it.volume_id));
        found.insert(
            format!("cluster volume {name}{}", id.unwrap_or_default()),
            digest(&json!(details.spec)),
        );
    }
    for node in cluster.list_nodes(&all).await? {
        found.insert(
            format!("node {}", node.description.machine.hostname),
            digest(&json!(node.spec)),
        );
    }
    let tasks = cluster.list_tasks(&all.clone().with("desired-state", "running")).await?;
    for service in cluster.list_services(&all).await? {
        let spec = &service.spec;
        found.insert(
            format!("service {}", spec.name),
            digest(&json!(spec_fields(spec, &BTreeMap::new()))),
        );
        let mounts = &spec.task_template.container_spec.mounts;
        if !spec.mode.is_per_node()
            && mounts.iter().any(|it| it.kind == MountKind::Bind && !it.read_only)
        {
            let nodes: BTreeSet<_> = tasks
                .iter()
                .filter(|it| it.service_id == service.id)
                .map(|it| &it.node_id)
                .collect();
            found.insert(format!("{WRITER_NODES}{} writes", spec.name), digest(&json!(nodes)));
        }
    }
    Ok(found)
}

pub(super) fn changes_between(
    before: &BTreeMap<String, String>,
    now: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut all: BTreeSet<_> = before.keys().chain(now.keys()).collect();
    // An earlier release has recorded no settings.
    if !before.keys().any(|it| it.starts_with(SETTING)) {
        all.retain(|it| !it.starts_with(SETTING));
    }
    let change = |name: &String| match (before.get(name), now.get(name)) {
        // The service itself was added, changed or removed then.
        (None, _) | (_, None) if name.starts_with(WRITER_NODES) => None,
        (None, _) => Some(format!("{name} was added")),
        (_, None) => Some(format!("{name} was removed")),
        (old, new) => (old != new).then(|| format!("{name} was changed")),
    };
    all.into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_a_service_are_listed_only_when_they_change() {
        let nodes = format!("{WRITER_NODES}db writes");
        let on = |node: &str| {
            BTreeMap::from([
                ("service db".to_owned(), String::new()),
                (nodes.clone(), node.to_owned()),
            ])
        };
        assert_eq!(changes_between(&BTreeMap::new(), &on("a")), ["service db was added"]);
        assert_eq!(changes_between(&on("a"), &BTreeMap::new()), ["service db was removed"]);
        assert_eq!(changes_between(&on("a"), &on("b")), [format!("{nodes} was changed")]);
    }
}
