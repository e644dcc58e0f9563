//! Limits on the host paths that a service reaches through volumes that it mounts by name.
//!
//! The engine mounts an existing volume with the options that it was created with, so a plain name can stand for any path
//! of the host. Managers cannot know every volume. They record with each spec version what its author was allowed to
//! mount, and the node compares that with the real volume before it creates a container.
//!
//! So a wider policy counts for a service only after an admin has updated it. A mount that a deployer added may not stand for
//! any host path.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AllowedMountPaths, MountAccess, SpecPolicy, mounted_path};
use crate::access::ChangeAuthorRole;
use crate::collections::DynSort as _;
use crate::container::{Mount, MountKind};
use crate::text::shell;
use crate::{ServiceSpec, SpecVersion};

/// The host paths that each named volume of a service may expose, keyed by the volume's name in the spec. Volumes that
/// are not listed have no limit.
pub type VolumeLimits = BTreeMap<String, VolumeHostPathLimit>;

/// The host paths that an existing volume may expose to a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum VolumeHostPathLimit {
    /// A deployer or operator added the mount, so the volume may expose no host path.
    NoHostPaths,
    /// An admin added the mount under a restricted policy, so the volume may expose what that policy permitted.
    Policy {
        /// The host paths that the service policy permitted; see [`SpecPolicy::bind_mounts`].
        bind_mounts: Vec<String>,
        /// Whether the service policy permitted mounting the Docker socket; see [`SpecPolicy::docker_socket`].
        docker_socket: bool,
    },
}

impl VolumeHostPathLimit {
    /// Checks that a volume may expose a host path.
    pub fn check(&self, path: &str, access: MountAccess) -> Result<(), String> {
        let Self::Policy { bind_mounts, docker_socket } = self else {
            return Err(format!(
                "it exposes the host path {path}, which only an admin may give to a service: use \
                 another volume name, or ask an admin to remove the mount and add it again"
            ));
        };
        let (bind_mounts, docker_socket) = (bind_mounts.clone(), *docker_socket);
        let policy = SpecPolicy { bind_mounts, docker_socket, ..SpecPolicy::nothing() };
        policy.bind(path, access).map_err(|violation| {
            let next_step = violation.grant.map(|grant| {
                let grant = shell::quote(&grant.to_string());
                format!("; an admin can run `swarm policy allow {grant}` and update the service")
            });
            format!(
                "{} is not permitted by the policy of the swarm{}",
                violation.what,
                next_step.unwrap_or_default()
            )
        })
    }

    /// Computes the host paths that a volume may expose: the paths that the cluster's service policy permits now, plus
    /// the paths that the volume was already allowed to expose. `None` if every path is permitted.
    fn of_policy(policy: &SpecPolicy, earlier: Option<&Self>) -> Option<Self> {
        if policy.leads() == AllowedMountPaths::Anywhere {
            return None;
        }
        let (mut paths, mut has_socket) = (policy.bind_mounts.clone(), policy.docker_socket);
        if let Some(Self::Policy { bind_mounts, docker_socket }) = earlier {
            paths.extend(bind_mounts.iter().cloned());
            has_socket |= docker_socket;
        }
        paths.dyn_sort();
        paths.dedup();
        Some(Self::Policy { bind_mounts: paths, docker_socket: has_socket })
    }
}

/// Computes which host paths each named volume may expose in a new version of a service's spec.
///
/// A volume that the previous version (`before`) already mounts keeps its limit. The service thus keeps working, and an
/// admin's unrelated update does not widen a mount that a deployer added. During a rollback, `new` already carries the
/// limits of the version that is restored.
pub fn volume_limits(
    new: &SpecVersion,
    before: Option<&SpecVersion>,
    author: ChangeAuthorRole,
    policy: &SpecPolicy,
) -> VolumeLimits {
    let mut limits = VolumeLimits::new();
    for mount in named_volumes(&new.spec) {
        let is_covered = |old: &Mount| {
            old.source == mount.source
                && (mount.read_only || !old.read_only)
                && (author == ChangeAuthorRole::Admin || respects_subpath(mount, old))
        };
        let known = before.filter(|it| named_volumes(&it.spec).any(is_covered));
        let earlier = known.unwrap_or(new).volume_limits.get(&mount.source);
        let declares_host_path = mounted_path(mount).is_some();
        let limit = match (author, known, earlier) {
            (ChangeAuthorRole::Deployer, None, _) => Some(VolumeHostPathLimit::NoHostPaths),
            (ChangeAuthorRole::Deployer, Some(_), _) | (ChangeAuthorRole::Admin, Some(_), None) => {
                earlier.cloned()
            }
            (ChangeAuthorRole::Admin, _, Some(VolumeHostPathLimit::NoHostPaths))
                if !declares_host_path =>
            {
                earlier.cloned()
            }
            (ChangeAuthorRole::Admin, _, _) => VolumeHostPathLimit::of_policy(policy, earlier),
        };
        // Of several mounts of one volume, the one that a deployer added decides.
        if limits.get(&mount.source) != Some(&VolumeHostPathLimit::NoHostPaths) {
            limits.extend(limit.map(|limit| (mount.source.clone(), limit)));
        }
    }
    limits
}

/// Whether a mount stays within the subpath of an earlier mount, and makes the node create no new directory in a volume
/// that was read-only.
fn respects_subpath(mount: &Mount, old: &Mount) -> bool {
    let created = mount.created_subpath();
    mount.is_contained_in(old)
        && (!old.read_only || created.is_none() || created == old.created_subpath())
}

fn named_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
    mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty())
}

#[cfg(test)]
mod tests {
    use crate::fixtures::version;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deployer_who_widens_a_subpath_or_creates_one_in_a_read_only_volume_loses_the_host_path() {
        let mounting = |subpath: &str, created: &str| {
            let options = json!({"Subpath": subpath});
            let mut mount =
                json!({"Type": "volume", "Source": "host", "Target": "/h", "ReadOnly": true});
            mount["VolumeOptions"] = options;
            mount["CreateSubpath"] = (created == "created").into();
            let spec = json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}});
            version(1, 1, serde_json::from_value(spec).unwrap())
        };
        let is_limited = |author: ChangeAuthorRole, old: &SpecVersion, new: &SpecVersion| {
            let limits = volume_limits(new, Some(old), author, &SpecPolicy::everything());
            limits.get("host") == Some(&VolumeHostPathLimit::NoHostPaths)
        };
        let (whole, public) = (mounting("", ""), mounting("public", ""));
        assert!(!is_limited(ChangeAuthorRole::Deployer, &public, &public));
        assert!(!is_limited(ChangeAuthorRole::Deployer, &whole, &public));
        assert!(!is_limited(ChangeAuthorRole::Admin, &public, &whole));
        assert!(is_limited(ChangeAuthorRole::Deployer, &public, &whole));
        assert!(is_limited(ChangeAuthorRole::Deployer, &public, &mounting("public/link", "")));
        assert!(is_limited(ChangeAuthorRole::Deployer, &whole, &mounting("new", "created")));
    }
}
