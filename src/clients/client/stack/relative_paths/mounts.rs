//! The mounts of relative paths in a stack's files, and what the running services have in their places.

use std::collections::BTreeSet;

use swarm_domain::ServiceSpec;
use swarm_domain::admission::MountAccess;
use swarm_domain::container::{ContainerSpec, FileTarget, Mount, MountKind};
use swarm_domain::service::TaskTemplate;
use swarm_manifest::{RelativeMount, Stack};

use super::names;

/// One container's mount of a relative path.
#[derive(Clone, Debug)]
pub(super) struct RelativeMountUse {
    /// The full name of the service, such as `shop_web`.
    pub(super) service: String,
    pub(super) mount: RelativeMount,
    pub(super) access: MountAccess,
}

pub(super) fn uses(stack: &Stack) -> Vec<RelativeMountUse> {
    let of_services = stack.services.values().flat_map(|service| {
        service.relative_mounts.iter().filter_map(|mount| {
            let mounts = &container(&service.spec.task_template, &mount.auxiliary)?.mounts;
            let access = MountAccess::of(mounts.iter().find(|it| it.target == mount.target)?);
            Some(RelativeMountUse {
                service: service.spec.name.clone(),
                mount: mount.clone(),
                access,
            })
        })
    });
    of_services.collect()
}

/// Returns a sidecar or init container by its name, or the main container for the empty name.
fn container<'a>(template: &'a TaskTemplate, auxiliary: &str) -> Option<&'a ContainerSpec> {
    if auxiliary.is_empty() {
        return Some(&template.container_spec);
    }
    template.companions.iter().find(|it| it.name == auxiliary).map(|it| &it.container_spec)
}

/// What the cluster has of a stack before a deployment.
#[derive(Clone, Debug, Default)]
pub(super) struct RunningStack {
    pub(super) name: String,
    pub(super) services: Vec<ServiceSpec>,
    /// The names of the volumes that the nodes have, whether or not a service mounts them.
    pub(super) volumes: BTreeSet<String>,
    /// The volumes and host paths that another client, such as `docker stack deploy`, has taken from their services.
    pub(super) unmounted_by_others: BTreeSet<String>,
}

impl RunningStack {
    fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.services.iter().flat_map(|it| it.task_template.containers()).flat_map(|it| &it.mounts)
    }

    pub(super) fn binds(&self) -> impl Iterator<Item = &Mount> {
        self.mounts().filter(|it| it.kind == MountKind::Bind)
    }

    pub(super) fn has_path_volume(&self) -> bool {
        self.mounts().any(names::is_path_volume)
    }

    pub(super) fn mounts_volume(&self, name: &str) -> bool {
        self.mounts().any(|it| it.kind == MountKind::Volume && it.source == name)
    }

    fn container_of(&self, used: &RelativeMountUse) -> Option<&ContainerSpec> {
        let service = self.services.iter().find(|it| it.name == used.service)?;
        container(&service.task_template, &used.mount.auxiliary)
    }

    pub(super) fn mount_at(&self, used: &RelativeMountUse) -> Option<&Mount> {
        self.container_of(used)?.mounts.iter().find(|it| is_target(&it.target, used))
    }

    pub(super) fn has_uploaded_content(&self, used: &RelativeMountUse) -> bool {
        let Some(container) = self.container_of(used) else { return false };
        let path = &used.mount.path;
        let object = names::object(&self.name, path);
        // Later versions of a secret or config have a suffix.
        let is_version = |file: &Option<FileTarget>, name: &str| {
            name.starts_with(&object) && file.as_ref().is_some_and(|it| is_target(&it.name, used))
        };
        let image = self.mount_at(used).and_then(Mount::mounted_image);
        container.configs.iter().any(|it| is_version(&it.file, &it.config_name))
            || container.secrets.iter().any(|it| is_version(&it.file, &it.secret_name))
            || image.is_some_and(|it| names::repository(&self.name, path) == Ok(it.repository))
    }
}

fn is_target(target: &str, used: &RelativeMountUse) -> bool {
    target.trim_end_matches('/') == used.mount.target.trim_end_matches('/')
}
