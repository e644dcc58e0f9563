//! What a container gets at Docker's socket, such as a proxy that discovers services or a management UI.
//!
//! | the service's label, else the cluster's setting | the socket serves |
//! |---|---|
//! | `node` (only the cluster) | the node's own API, as in Docker Swarm: its engine, and on a manager the cluster too |
//! | a role | the cluster's API with that role, and no engine |
//! | `engine` | the engine itself |
//!
//! A role gives the main container a socket at the default path, so such a mount is removed from the spec. All other mounts of
//! the socket stay, and the node exchanges their source when it creates the container.
//!
//! That holds at any path, and in sidecars, init containers and one-off tasks. A change of the cluster's setting leaves running
//! tasks as they are: a role applies from a service's next update, `node` and `engine` to each task that starts later.

use std::path::{Path, PathBuf};

use super::AccessRole;
use crate::admission::{HostPathSensitivity, mounted_path, normalise};
use crate::cluster::ClusterSpec;
use crate::container::{Mount, MountKind};
use crate::{Labels, ServiceSpec};

/// The service label that sets the role with which the service's containers may call the cluster API. On the cluster, the
/// label sets the default for all services that mount the engine's socket.
pub const LABEL_API: &str = crate::labels::API;
/// The value of the `swarm.api` label that keeps a service's mount of the Docker Engine socket, instead of replacing it
/// with the cluster API socket.
pub const ENGINE: &str = "engine";
/// The cluster setting that gives a mount of the engine's socket the API of its node.
pub const NODE: &str = "node";
/// The path of the node's API socket for containers, below the state directory.
const NODE_SOCKET: &str = "api/node.sock";
/// The path of the cluster API socket inside containers.
pub const SOCKET: &str = "/var/run/docker.sock";

/// The roles that containers may have at the cluster API. The admin role is excluded, because it is equivalent to root on
/// all hosts.
pub const ROLES: [AccessRole; 3] = [AccessRole::Viewer, AccessRole::Deployer, AccessRole::Operator];

/// The path of the cluster API socket for a role, below the run directory of a node.
pub fn socket(run_dir: &Path, role: AccessRole) -> PathBuf {
    run_dir.join("api").join(format!("{}.sock", role.as_str()))
}

/// The path of the socket that replaces the engine's in containers. It is not in the run directory, because it must exist when
/// the engine restarts standalone containers at boot: the engine would create a directory in its place.
pub fn node_socket(state_dir: &Path) -> PathBuf {
    state_dir.join(NODE_SOCKET)
}

/// Whether a path is that of [`node_socket`] on any node.
pub fn is_node_socket(path: &str) -> bool {
    Path::new(path).ends_with(NODE_SOCKET)
}

/// Whether a path is Docker's default socket path, in any spelling that the engine reduces to it.
pub fn is_socket(path: &str) -> bool {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            name => parts.push(name),
        }
    }
    path.starts_with('/')
        && matches!(parts[..], ["run", "docker.sock"] | ["var", "run", "docker.sock"])
}

/// Whether a mount binds the engine's socket, at any path in the container.
pub fn binds_socket(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind && is_socket(&mount.source)
}

/// Whether a host path is the socket of an engine or of the daemon, or a directory that contains one.
pub fn exposes_socket(path: &str) -> bool {
    let sensitivity = normalise(path).map(|it| HostPathSensitivity::of(&it));
    matches!(sensitivity, Some(HostPathSensitivity::Socket | HostPathSensitivity::AboveSocket))
}

/// Whether a mount binds the engine's socket to its default path in the container.
fn is_engine(mount: &Mount) -> bool {
    binds_socket(mount) && is_socket(&mount.target)
}

/// What a container gets at the socket, from the least access to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SocketAccess {
    /// The cluster's API with a role.
    Role(AccessRole),
    /// The engine itself.
    Engine,
    /// The node's own API.
    Node,
}

impl SocketAccess {
    /// The access that the label `swarm.api` chooses, if there is such a label.
    pub fn of(labels: &Labels) -> Option<Self> {
        labels.contains_key(LABEL_API).then(|| role_of(labels).map_or(Self::Engine, Self::Role))
    }
}

fn role_of(labels: &Labels) -> Option<AccessRole> {
    labels.get(LABEL_API)?.parse().ok().filter(|role| ROLES.contains(role))
}

/// Validates the `swarm.api` label of a service or the cluster.
pub(crate) fn check_label(labels: &Labels) -> Result<(), String> {
    match labels.get(LABEL_API) {
        Some(text) if text != ENGINE && role_of(labels).is_none() => Err(format!(
            "the label {LABEL_API} must be viewer, deployer, operator or {ENGINE}, not {text:?}"
        )),
        _ => Ok(()),
    }
}

impl ClusterSpec {
    pub fn mounts_node_socket(&self) -> bool {
        self.node_socket == Some(true) && !self.labels.contains_key(LABEL_API)
    }

    /// What a mount of the engine's socket gets in a service without the label `swarm.api`.
    pub fn socket_access(&self) -> SocketAccess {
        let unlabelled =
            if self.mounts_node_socket() { SocketAccess::Node } else { SocketAccess::Engine };
        SocketAccess::of(&self.labels).unwrap_or(unlabelled)
    }

    /// Sets what a mount of the engine's socket gets: [`NODE`], [`ENGINE`] or a role.
    pub fn set_socket_mounts(&mut self, setting: &str) {
        if setting == NODE {
            self.labels.remove(LABEL_API);
            self.node_socket = Some(true);
        } else {
            self.labels.insert(LABEL_API.to_owned(), setting.to_owned());
        }
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether a container mounts the engine's socket, at any path, and no label says what it gets there.
    pub fn accepts_node_socket(&self) -> bool {
        !self.labels.contains_key(LABEL_API) && self.mounts_socket()
    }

    /// Whether a container mounts the engine's socket, and gets the socket of the service's role there.
    pub fn mounts_role_socket(&self) -> bool {
        self.api_role().is_some() && self.mounts_socket()
    }

    /// Whether a container mounts the engine's socket, at any path.
    pub fn mounts_socket(&self) -> bool {
        self.task_template.containers().flat_map(|it| &it.mounts).any(binds_socket)
    }

    /// Whether one of the service's mounts gets the socket of its role, and so nothing of the host.
    pub fn is_role_mount(&self, mount: &Mount) -> bool {
        binds_socket(mount) && self.api_role().is_some()
    }

    /// The first mounted host path with the socket of an engine or daemon that a role cannot replace, such as `/var/run`.
    pub fn path_with_socket(&self) -> Option<&str> {
        let mounts = self.task_template.containers().flat_map(|it| &it.mounts);
        let mut paths = mounts.filter(|it| !binds_socket(it)).filter_map(|it| match it.kind {
            MountKind::Bind => Some(it.source.as_str()),
            MountKind::Volume => mounted_path(it),
            MountKind::Tmpfs | MountKind::Npipe | MountKind::Cluster => None,
        });
        paths.find(|it| exposes_socket(it))
    }

    /// Gives a service that mounts the engine's socket the role that its label, or else the cluster's, names.
    pub fn exchange_socket(&mut self, cluster: &ClusterSpec) {
        let access = SocketAccess::of(&self.labels).unwrap_or_else(|| cluster.socket_access());
        if let SocketAccess::Role(role) = access
            && self.mounts_socket()
        {
            self.task_template.container_spec.mounts.retain(|mount| !is_engine(mount));
            self.labels.insert(LABEL_API.to_owned(), role.as_str().to_owned());
        }
    }

    /// The role that the service's containers have at the swarm's API; `None` if they have no socket.
    pub fn api_role(&self) -> Option<AccessRole> {
        role_of(&self.labels)
    }

    /// Validates the service's `swarm.api` label.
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
    fn any_label_takes_precedence_over_the_node_socket() {
        let mut cluster = ClusterSpec::default();
        assert!(!cluster.mounts_node_socket(), "an existing cluster keeps its setting");
        for (setting, is_node) in [(NODE, true), ("viewer", false), (NODE, true), (ENGINE, false)] {
            cluster.set_socket_mounts(setting);
            assert_eq!(cluster.mounts_node_socket(), is_node, "{setting}");
        }
        let mut spec = ServiceSpec::default();
        assert!(!spec.accepts_node_socket());
        let mount = serde_json::json!([{"Type": "bind", "Source": SOCKET, "Target": "/tmp/d"}]);
        spec.task_template.container_spec.mounts = serde_json::from_value(mount).unwrap();
        assert!(spec.accepts_node_socket());
        spec.labels.insert(LABEL_API.to_owned(), ENGINE.to_owned());
        assert!(!spec.accepts_node_socket());
    }

    #[test]
    fn the_swarm_socket_replaces_the_engine_socket() {
        let labels = |role: &str| -> Labels {
            let label = (LABEL_API.to_owned(), role.to_owned());
            (!role.is_empty()).then_some(label).into_iter().collect()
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
        assert_eq!(exchanged("", "viewer", "/engine.sock"), (Some(AccessRole::Viewer), 1));
    }
}
