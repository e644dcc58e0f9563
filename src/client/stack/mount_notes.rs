//! The notes of a plan about mounts that will show other data than before.

use swarm_domain::ServiceSpec;
use swarm_domain::admission::mounted_path;
use swarm_domain::container::{ContainerSpec, Mount, MountKind};
use swarm_domain::volume::subpath::MissingSubpathPolicy;

use super::relative_paths::is_path_volume;

/// Returns a warning for the deployment plan for each persistent mount whose existing data the containers will no longer
/// see after a service update.
pub(super) fn notes(present: &ServiceSpec, wanted: &ServiceSpec) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, container) in named_containers(wanted) {
        let Some((_, before)) = named_containers(present).find(|it| it.0 == name) else { continue };
        for mount in &container.mounts {
            let before = before.mounts.iter().find(|it| it.target == mount.target);
            let note = before.and_then(|before| subpath_note(before, mount));
            notes.extend(note.filter(|note| !notes.contains(note)));
        }
    }
    notes.extend(placement_note(present, wanted));
    notes
}

/// The containers of a service's tasks by name; the main container's name is empty.
fn named_containers(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &ContainerSpec)> {
    let template = &spec.task_template;
    let auxiliaries = template.companions.iter().map(|it| (it.name.as_str(), &it.container_spec));
    std::iter::once(("", &template.container_spec)).chain(auxiliaries)
}

/// Returns a warning if a service update changes which data a mount shows, and the mount has a subpath before or after
/// the update, or was the volume of a relative path.
fn subpath_note(before: &Mount, after: &Mount) -> Option<String> {
    let target = &after.target;
    let subpaths = [subpath(before), subpath(after)];
    if !(before.is_persistent_volume() || before.kind == MountKind::Bind)
        || subpaths == [None, None] && !is_path_volume(before)
    {
        return None;
    }
    let (old, new) = (location(before), location(after));
    if old != new {
        return Some(format!(
            "{target} will show {new} instead of {old}. The data stays where it is: move it to \
             the new place, or restore the previous mount with `swarm stack rollback`"
        ));
    }
    let policies = (before.missing_subpath_policy(), after.missing_subpath_policy());
    (policies == (MissingSubpathPolicy::Fail, MissingSubpathPolicy::Create)).then(|| {
        format!(
            "{target} will show {new}. With Docker Engine before 26, earlier releases mounted the whole \
             volume there: move such data from the volume's top directory into that path"
        )
    })
}

/// The subpath of a volume mount or bind mount.
fn subpath(mount: &Mount) -> Option<String> {
    let of_host = || Some(mount.host_path_options().ok()?.subpath).filter(|it| !it.is_empty());
    mount.subpath().map(str::to_owned).or_else(of_host)
}

/// Describes where the data of a mount is stored: in a host path, a volume or an NFS share. A share is described by its
/// server and path, since volumes with different names can refer to the same share.
fn location(mount: &Mount) -> String {
    let options = mount.extra.get("VolumeOptions").map(|it| &it["DriverConfig"]["Options"]);
    let share = options.filter(|_| mounted_path(mount).is_none()).and_then(|options| {
        let server = options["o"].as_str()?.split(',').find_map(|it| it.strip_prefix("addr="))?;
        Some(format!("the share {server}{}", options["device"].as_str()?))
    });
    let whole = match mount.kind {
        MountKind::Bind => format!("the host path {}", mount.source),
        MountKind::Cluster if mount.is_cluster_volume() => {
            format!("the cluster volume {}", mount.source)
        }
        MountKind::Cluster => format!("the image {}", mount.source),
        _ => share.unwrap_or_else(|| format!("the volume {}", mount.source)),
    };
    mount
        .subpath()
        .map_or_else(|| whole.clone(), |subpath| format!("the path {subpath} of {whole}"))
}

/// Returns a warning if a new placement constraint may move a service's tasks to another node, since the data in their
/// writable bind mounts does not move with them.
fn placement_note(present: &ServiceSpec, wanted: &ServiceSpec) -> Option<String> {
    let constraints = |spec: &ServiceSpec| {
        spec.task_template.placement.as_ref().map(|it| it.constraints.clone()).unwrap_or_default()
    };
    let known = constraints(present);
    let added = constraints(wanted).into_iter().find(|it| !known.contains(it))?;
    let mut mounts = present.task_template.containers().flat_map(|it| &it.mounts);
    let bind = mounts.find(|it| it.kind == MountKind::Bind && !it.read_only)?;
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
    fn a_subpath_that_changes_what_a_mount_shows_gets_a_note() {
        let driver =
            json!({"Options": {"type": "nfs", "o": "addr=192.0.2.1,rw", "device": ":/srv"}});
        let share = spec(json!({"Source": "nfs", "VolumeOptions": {"DriverConfig": driver}}));
        let note = notes(&share, &with_subpath(&share)).concat();
        let expected =
            "/data will show the path db of the share 192.0.2.1:/srv instead of the share";
        assert!(note.starts_with(expected), "{note}");
        let (separate, whole) =
            (spec(json!({"Source": "data-db"})), spec(json!({"Source": "data"})));
        assert!(
            notes(&separate, &with_subpath(&whole))
                .concat()
                .contains("instead of the volume data-db")
        );
        assert!(
            notes(&with_subpath(&whole), &separate)
                .concat()
                .contains("will show the volume data-db")
        );
        let released = spec(json!({"Source": "data", "VolumeOptions": {"Subpath": "db"}}));
        assert!(
            notes(&released, &with_subpath(&whole)).concat().contains("Docker Engine before 26")
        );
        assert!(notes(&with_subpath(&share), &with_subpath(&share)).is_empty());
        assert!(notes(&spec(json!({})), &with_subpath(&whole)).is_empty());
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
