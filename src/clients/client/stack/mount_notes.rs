//! The notes of a plan about data that the manager's dry run does not warn of. Mounts that show other data than before are
//! its matter (`state/volumes/unmounted`).

use swarm_domain::ServiceSpec;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::volume::subpath::MissingSubpathPolicy;

/// Returns the warnings of a deployment plan about data that a service's tasks may not find although its mounts stay.
pub(super) fn notes(present: &ServiceSpec, wanted: &ServiceSpec) -> Vec<String> {
    let mut notes = Vec::new();
    for after in mounts(wanted) {
        let note = mounts(present).find_map(|before| subpath_note(before, after));
        notes.extend(note.filter(|note| !notes.contains(note)));
    }
    notes.extend(placement_note(present, wanted));
    notes
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task_template.containers().flat_map(|it| &it.mounts)
}

/// Returns a warning for a subpath that an earlier release has stored, and that its nodes may have ignored.
fn subpath_note(before: &Mount, after: &Mount) -> Option<String> {
    let (target, volume, subpath) = (&after.target, &after.source, after.created_subpath()?);
    let is_same =
        (&before.target, &before.source, before.subpath()) == (target, volume, Some(subpath));
    (is_same && before.missing_subpath_policy() == MissingSubpathPolicy::Fail).then(|| {
        format!(
            "{target} will show the path {subpath} of the volume {volume}. With Docker Engine before 26, \
             earlier releases mounted the whole volume there: move such data from the volume's top \
             directory into that path"
        )
    })
}

/// Returns a warning if a new placement constraint may move a service's tasks to another node, since the data in their
/// writable bind mounts does not move with them.
fn placement_note(present: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let constraints = |spec: &ServiceSpec| {
        spec.task_template.placement.as_ref().map(|it| it.constraints.clone()).unwrap_or_default()
    };
    let known = constraints(present);
    let added = constraints(wanted).into_iter().find(|it| !known.contains(it))?;
    let bind = mounts(present).find(|it| it.kind == MountKind::Bind && !it.read_only)?;
    Some(format!(
        "the new constraint {added} may move tasks to another node, and the data in the host path {} \
         does not move with them: copy it if `swarm service ps` shows tasks on other nodes",
        bind.source
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut mount: Value) -> ServiceSpec {
        mount["Target"] = "/data".into();
        serde_json::from_value(json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}}))
            .unwrap()
    }

    fn with_subpath(spec: &ServiceSpec) -> ServiceSpec {
        let mut spec = spec.clone();
        spec.task_template.container_spec.mounts[0].set_created_subpath("db");
        spec
    }

    #[test]
    fn a_subpath_that_an_earlier_release_may_have_ignored_gets_a_note() {
        let released = spec(json!({"Source": "data", "VolumeOptions": {"Subpath": "db"}}));
        let created = with_subpath(&released);
        assert!(notes(&released, &created).concat().contains("Docker Engine before 26"));
        assert!(notes(&created, &created).is_empty());
    }

    #[test]
    fn a_new_constraint_beside_a_writable_host_path_gets_a_note() {
        let free = spec(json!({"Type": "bind", "Source": "/mnt/disk"}));
        let mut pinned = free.clone();
        pinned.task_template.placement.get_or_insert_default().constraints =
            vec!["node.hostname==a".to_owned()];
        assert!(notes(&free, &pinned).concat().contains("host path /mnt/disk does not move"));
        assert!(notes(&pinned, &pinned).is_empty());
    }
}
