//! Replaces the bind mounts of relative paths in a stack's specs, without I/O.

use serde_json::json;
use swarm_domain::Labels;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::{ContainerSpec, FileTarget, Mount, MountKind};
use swarm_manifest::{NAMESPACE, Stack, StackSecretOrConfig, StackService};
use swarm_values::files::SecretOrConfigRef;

use super::decisions::PathDecision;
use super::mounts::RelativeMountUse;
use super::names::{self, LABEL_PATH};

/// The content that takes the place of a relative path.
#[derive(Clone, Debug)]
pub(super) enum PathReplacement {
    /// A config with this content, and its permission bits in containers.
    Config {
        data: Vec<u8>,
        mode: u32,
    },
    /// A secret with this content, and its permission bits in containers.
    Secret {
        data: Vec<u8>,
        mode: u32,
    },
    /// An image mount of the image with this reference, or of one file of that image.
    Image {
        reference: String,
        subpath: &'static str,
    },
    Volume,
}

/// Replaces all mounts of one relative path, and adds the secret or config that the replacement needs to the stack.
pub(super) fn replace(stack: &mut Stack, decision: &PathDecision, replacement: &PathReplacement) {
    let name = names::object(&stack.name, &decision.owner);
    let labels = [(NAMESPACE, &stack.name), (LABEL_PATH, &decision.owner.name)];
    let labels: Labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let secret_or_config = |data: &[u8]| {
        let (labels, data) = (labels.clone(), data.to_vec());
        (name.clone(), Some(StackSecretOrConfig { labels, data, template_driver: None }))
    };
    match replacement {
        PathReplacement::Config { data, .. } => stack.configs.extend([secret_or_config(data)]),
        PathReplacement::Secret { data, .. } => stack.secrets.extend([secret_or_config(data)]),
        PathReplacement::Image { .. } | PathReplacement::Volume => {}
    }
    for used in &decision.uses {
        let Some(service) = stack.services.values_mut().find(|it| it.spec.name == used.service)
        else {
            continue;
        };
        let Some(container) = container_mut(service, &used.mount.auxiliary) else { continue };
        let mut mounts = container.mounts.iter();
        let Some(index) = mounts.position(|it| it.target == used.mount.target) else { continue };
        let Mount { target, read_only, .. } = container.mounts.remove(index);
        match replacement {
            PathReplacement::Config { mode, .. } => {
                let reference = file_reference(&name, used, *mode, &container.user);
                service.configs.push(reference);
            }
            PathReplacement::Secret { mode, .. } => {
                let reference = file_reference(&name, used, *mode, &container.user);
                service.secrets.push(reference);
            }
            PathReplacement::Image { reference, subpath } => {
                container.mounts.insert(index, Mount::of_image(reference.clone(), subpath, target));
            }
            PathReplacement::Volume => {
                let extra = [("VolumeOptions".to_owned(), json!({"Labels": labels}))]
                    .into_iter()
                    .collect_map();
                let (kind, source) = (MountKind::Volume, name.clone());
                let mut mount = Mount { kind, source, target, read_only, extra };
                if decision.owner != decision.path {
                    mount.set_created_subpath(&decision.subpath());
                }
                container.mounts.insert(index, mount);
            }
        }
    }
}

/// Returns a sidecar or init container of a service by its name, or the main container for the empty name.
pub(super) fn container_mut<'a>(
    service: &'a mut StackService,
    auxiliary: &str,
) -> Option<&'a mut ContainerSpec> {
    let template = &mut service.spec.task_template;
    if auxiliary.is_empty() {
        return Some(&mut template.container_spec);
    }
    template.companions.iter_mut().find(|it| it.name == auxiliary).map(|it| &mut it.container_spec)
}

/// Returns the reference that puts a secret or config at the target of a mount. The file belongs to the container's user
/// if the service names that user by number, and otherwise to root.
fn file_reference(
    source: &str,
    used: &RelativeMountUse,
    mode: u32,
    user: &str,
) -> SecretOrConfigRef {
    let (uid, gid) = user.split_once(':').unwrap_or((user, ""));
    let [uid, gid] = [uid, gid].map(|id| id.parse::<u32>().unwrap_or_default().to_string());
    let name = used.mount.target.trim_end_matches('/').to_owned();
    SecretOrConfigRef {
        source: source.to_owned(),
        file: FileTarget { name, uid, gid, mode: mode & 0o555 },
        env: None,
        auxiliary: used.mount.auxiliary.clone(),
    }
}
