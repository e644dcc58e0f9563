//! Cluster API access for containers, such as a proxy that discovers services or a management UI.
//!
//! Such a container gets a socket at Docker's default path. The socket serves the swarm API with the role in the
//! service's label, and gives no access to the engine.

use std::path::{Path, PathBuf};

use super::AccessRole;
use crate::cluster::ClusterSpec;
use crate::container::{Mount, MountKind};
use crate::{Labels, ServiceSpec};

/// The service label that sets the role with which the service's containers may call the cluster API. On the cluster, the
/// label sets the default for all services that mount the engine's socket.
pub const LABEL_API: &str = crate::labels::API;
/// The value of the `swarm.api` label that keeps a service's mount of the Docker Engine socket, instead of replacing it
/// with the cluster API socket.
pub const ENGINE: &str = "engine";
/// The path of the cluster API socket inside containers.
pub const SOCKET: &str = "/var/run/docker.sock";

/// The roles that containers may have at the cluster API. The admin role is excluded, because it is equivalent to root on
/// all hosts.
pub const ROLES: [AccessRole; 3] = [AccessRole::Viewer, AccessRole::Deployer, AccessRole::Operator];

/// The path of the cluster API socket for a role, below the run directory of a node.
#[must_use]
pub fn socket(run_dir: &Path, role: AccessRole) -> PathBuf {
    run_dir.join("api").join(format!("{}.sock", role.as_str()))
}

/// Whether a path is Docker's default socket path.
#[must_use]
pub fn is_socket(path: &str) -> bool {
    matches!(path, SOCKET | "/run/docker.sock")
}

/// Whether a mount binds the engine's socket to its default path in the container.
fn is_engine(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind && is_socket(&mount.source) && is_socket(&mount.target)
}

fn role_of(labels: &Labels) -> Option<AccessRole> {
    labels.get(LABEL_API)?.parse().ok().filter(|role| ROLES.contains(role))
}

/// Validates the `swarm.api` label of a service or the cluster.
///
/// # Errors
/// Returns the allowed values.
pub(crate) fn check_label(labels: &Labels) -> Result<(), String> {
    match labels.get(LABEL_API) {
        Some(text) if text != ENGINE && role_of(labels).is_none() => Err(format!(
            "the label {LABEL_API} must be viewer, deployer, operator or {ENGINE}, not {text:?}"
        )),
        _ => Ok(()),
    }
}

impl ServiceSpec {
    /// Replaces a mount of the engine's socket with the swarm API socket, if the service's label, or else the cluster's,
    /// names a role.
    pub fn exchange_socket(&mut self, cluster: &ClusterSpec) {
        let mounts = &mut self.task_template.container_spec.mounts;
        let labels =
            if self.labels.contains_key(LABEL_API) { &self.labels } else { &cluster.labels };
        if let Some(role) = role_of(labels).filter(|_| mounts.iter().any(is_engine)) {
            mounts.retain(|mount| !is_engine(mount));
            self.labels.insert(LABEL_API.to_owned(), role.as_str().to_owned());
        }
    }

    /// The role that the service's containers have at the swarm's API; `None` if they have no socket.
    #[must_use]
    pub fn api_role(&self) -> Option<AccessRole> {
        role_of(&self.labels)
    }

    /// Validates the service's `swarm.api` label.
    ///
    /// # Errors
    /// Fails if the value is invalid or another mount occupies the socket's path.
    pub(crate) fn check_api(&self) -> Result<(), String> {
        check_label(&self.labels)?;
        let mounts = &self.task_template.container_spec.mounts;
        let is_in_the_way = |mount: &Mount| is_socket(&mount.target) && !is_engine(mount);
        if self.api_role().is_some() && mounts.iter().any(is_in_the_way) {
            return Err(format!(
                "the label {LABEL_API} gives the container {SOCKET}: remove the mount at that path"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_names_a_role() {
        let with = |role: &str| {
            let labels = [(LABEL_API.to_owned(), role.to_owned())].into();
            ServiceSpec { labels, ..ServiceSpec::default() }
        };
        let mut spec = with("viewer");
        assert_eq!((spec.api_role(), spec.check_api()), (Some(AccessRole::Viewer), Ok(())));
        assert!(with("admin").check_api().unwrap_err().contains("not \"admin\""));
        assert!(with("admin").api_role().is_none());
        let mount = serde_json::json!([{"Type": "bind", "Source": "/x", "Target": SOCKET}]);
        spec.task_template.container_spec.mounts = serde_json::from_value(mount).unwrap();
        assert!(spec.check_api().unwrap_err().contains("remove the mount"));
    }

    #[test]
    fn the_swarm_socket_replaces_the_engine_socket() {
        let labels = |role: &str| -> Labels {
            let label = (LABEL_API.to_owned(), role.to_owned());
            Some(label).filter(|_| !role.is_empty()).into_iter().collect()
        };
        let exchanged = |own: &str, all: &str, target: &str| {
            let mut spec = ServiceSpec { labels: labels(own), ..ServiceSpec::default() };
            let mount = serde_json::json!([{"Type": "bind", "Source": SOCKET, "Target": target}]);
            spec.task_template.container_spec.mounts = serde_json::from_value(mount).unwrap();
            assert_eq!(spec.check_api(), Ok(()));
            spec.exchange_socket(&ClusterSpec { labels: labels(all), ..ClusterSpec::default() });
            (spec.api_role(), spec.task_template.container_spec.mounts.len())
        };
        assert_eq!(exchanged("", "", SOCKET), (None, 1));
        assert_eq!(exchanged("", ENGINE, SOCKET), (None, 1));
        assert_eq!(exchanged("", "viewer", SOCKET), (Some(AccessRole::Viewer), 0));
        assert_eq!(exchanged("deployer", "viewer", SOCKET), (Some(AccessRole::Deployer), 0));
        assert_eq!(exchanged("viewer", "", "/run/docker.sock"), (Some(AccessRole::Viewer), 0));
        assert_eq!(exchanged(ENGINE, "viewer", SOCKET), (None, 1));
        assert_eq!(exchanged("", "viewer", "/engine.sock"), (None, 1));
    }
}
