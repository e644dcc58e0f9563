//! Checks a container against the policy of this node before the container is created.
//!
//! The managers have checked the spec against the cluster's policy. The owner of a host may set a stricter one, and
//! symbolic links can be resolved only on the host. Running containers are not checked again.
//!
//! A link that is replaced between this check and the engine's mount goes unnoticed: the host must
//! trust every user who can write to a permitted directory.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_domain::SpecPolicy;
use swarm_domain::access::swarm_api::{ENGINE, LABEL_API, SOCKET, exposes_socket};
use swarm_domain::admission::{
    AllowedMountPaths, HostPathSensitivity, MountAccess, VolumeHostPathLimit, VolumeLimits,
    normalise, volume_path,
};
use swarm_runtime::spec::{self, BindSource, HostPathMount};
use swarm_runtime::{ContainerCreationInput, Error, Runtime};

use super::mounts::host_paths;

/// Enforces this node's admission policy for containers, such as the permitted host mounts.
#[derive(Clone, Debug)]
pub struct NodeAdmissionPolicyEnforcer {
    policy: SpecPolicy,
    /// The daemon's own directories, which hold its keys and which containers must not mount.
    private: Vec<String>,
    /// Path of the daemon's API socket. It is in a private directory, but the policy can permit containers to mount it.
    socket: String,
    engine: PathBuf,
    /// The directories in which managed CSI plugins mount volumes. Clones share them, because plugins are found later.
    plugin_directories: Arc<Mutex<BTreeSet<PathBuf>>>,
}

/// An existing engine volume that is backed by a host path.
#[derive(Clone, Debug)]
pub(super) struct HostPathVolume {
    name: String,
    path: String,
    /// The access (read-only or read-write) with which the task mounts this host-backed volume.
    access: MountAccess,
    /// The host paths that the user who added this mount to the service was authorized to mount.
    limit: Option<VolumeHostPathLimit>,
}

/// Returns the volumes of a container plan that already exist and are backed by host paths. They need a check of their
/// own, because the engine mounts an existing volume with the options it was created with, not with those of the new
/// mount.
pub(super) async fn host_path_volumes(
    runtime: &dyn Runtime,
    plan: &ContainerCreationInput,
    limits: &VolumeLimits,
) -> Result<Vec<HostPathVolume>, Error> {
    let mut kept = Vec::new();
    for (name, mount) in spec::named_volumes(plan)? {
        let Some(options) = runtime.volume(&name).await? else { continue };
        let path = volume_path("local", |option| options.get(option).map(String::as_str));
        let (access, limit) = (MountAccess::of(mount), limits.get(&mount.source).cloned());
        kept.extend(path.map(|path| HostPathVolume { name, path: path.to_owned(), access, limit }));
    }
    Ok(kept)
}

impl NodeAdmissionPolicyEnforcer {
    /// Creates the node policy from the configured rules and the paths that no container may mount, whatever the rules
    /// permit.
    pub fn new(policy: SpecPolicy, private: &[PathBuf], socket: &Path) -> Self {
        let spelled = |path: &Path| path.to_str().and_then(normalise);
        let private = private.iter().filter_map(|path| spelled(path)).collect();
        Self {
            policy,
            private,
            socket: spelled(socket).unwrap_or_default(),
            plugin_directories: Arc::default(),
            engine: SOCKET.into(),
        }
    }

    /// Sets the path of the engine's socket, which a task with an API role must not reach.
    #[must_use]
    pub fn with_engine(self, engine: PathBuf) -> Self {
        Self { engine, ..self }
    }

    /// Refuses further mounts of a directory in which a managed CSI plugin mounts volumes.
    pub(super) fn protect_plugin_directory(&self, directory: &Path) {
        let mut all = self.plugin_directories.lock();
        all.insert(directory.to_owned());
    }

    /// A node policy that permits everything that the cluster's policy permits.
    pub fn permissive() -> Self {
        Self::new(SpecPolicy::everything(), &[], Path::new(""))
    }

    /// Checks whether managers may access the engine's API directly, apart from assigning tasks.
    pub(super) fn permits_engine(&self) -> Result<(), String> {
        if self.policy.docker_socket {
            return Ok(());
        }
        Err("the policy of this node ([policy] in its settings) does not permit access to its \
             container engine"
            .to_owned())
    }

    /// Checks whether backups of volumes may be read or written at a path of this node. Blocks, since
    /// it follows links on the disk.
    pub(super) fn permits_backups(&self, path: &str, access: MountAccess) -> Result<(), String> {
        let checked = self.check_bind_source(path, access, AllowedMountPaths::AsJudged);
        checked.map_err(|reason| {
            format!("backup locations must satisfy the policy for bind mounts: {reason}")
        })
    }

    /// Checks whether a container may be created. Blocks, since it follows links on the disk.
    pub(super) fn check(
        &self,
        plan: &ContainerCreationInput,
        kept: &[HostPathVolume],
        leads: AllowedMountPaths,
    ) -> Result<(), String> {
        if let Some(violation) = self.policy.violations(&plan.spec).into_iter().next() {
            return Err(format!(
                "{violation} by the policy of this node ([policy] in its settings)"
            ));
        }
        let sources = spec::bind_sources(plan).map_err(|error| error.to_string())?;
        for source in &sources {
            if leads == AllowedMountPaths::AsJudged {
                check_expanded_path(source)?;
            }
            self.check_bind_source(&source.path, source.access, leads)?;
        }
        // The managers refuse a path that visibly has a socket, except in the specs of earlier releases, which keep running.
        if plan.spec.api_role().is_some() && plan.spec.path_with_socket().is_none() {
            let mut paths = sources.iter().map(|it| &it.path).chain(kept.iter().map(|it| &it.path));
            paths.try_for_each(|path| self.check_has_no_socket(path))?;
        }
        kept.iter().try_for_each(|HostPathVolume { name, path, access, limit }| {
            let told = |reason| format!("existing volume {name} on this node: {reason}");
            limit.iter().try_for_each(|limit| limit.check(path, *access)).map_err(told)?;
            self.check_bind_source(path, MountAccess::Write, leads).map_err(told)
        })
    }

    /// Creates the missing host paths of those bind mounts of a task whose options request it. [`Self::check`] must have
    /// passed. Blocks the calling thread.
    pub(super) fn create_host_paths(
        &self,
        plan: &ContainerCreationInput,
        leads: AllowedMountPaths,
    ) -> Result<(), String> {
        for part in plan.parts() {
            let mounts = spec::host_path_mounts(&part).map_err(|error| error.to_string())?;
            for HostPathMount { source, access, .. } in
                mounts.iter().filter(|it| !Path::new(&it.source).exists())
            {
                if !self.permits_creation(source, *access, leads) {
                    return Err(format!(
                        "the host path {source} does not exist, and a read-only mount may not create it: \
                         create it on this node"
                    ));
                }
            }
            mounts.iter().try_for_each(host_paths::create)?;
        }
        Ok(())
    }

    /// Whether the agent may create the missing host path of a bind mount that is itself permitted. Creating the path
    /// writes to the host. So for a read-only mount, it is allowed only where both the cluster's and the node's policy
    /// would permit a writable mount. It is never allowed in the host's system directories, where users with the deployer
    /// role may read some files.
    fn permits_creation(
        &self,
        source: &str,
        access: MountAccess,
        leads: AllowedMountPaths,
    ) -> bool {
        access == MountAccess::Write
            || leads == AllowedMountPaths::Anywhere
                && HostPathSensitivity::as_written(source) == HostPathSensitivity::Other
                && self
                    .check_bind_source(source, MountAccess::Write, AllowedMountPaths::AsJudged)
                    .is_ok()
    }

    /// Checks that a host path leads to no socket of an engine or daemon, whether by a link or by this node's settings.
    fn check_has_no_socket(&self, path: &str) -> Result<(), String> {
        let real = resolve(Path::new(path))
            .map_err(|error| format!("cannot resolve the path {path}: {error}"))?;
        let contains = |socket: &Path| resolve(socket).is_ok_and(|it| it.starts_with(&real));
        if real.to_str().is_some_and(exposes_socket)
            || contains(&self.engine)
            || contains(Path::new(&self.socket))
        {
            return Err(format!(
                "a mount of {path} would give more than the service's API role, because it has the socket of an engine or \
                 daemon on this node: mount {SOCKET} instead, or set the label {LABEL_API}={ENGINE}"
            ));
        }
        Ok(())
    }

    fn check_bind_source(
        &self,
        source: &str,
        access: MountAccess,
        leads: AllowedMountPaths,
    ) -> Result<(), String> {
        let Some(path) = normalise(source) else {
            return Err(format!(
                "{source:?} cannot be mounted: expected an absolute path without .."
            ));
        };
        self.check_path(&path, source, access)?;
        let real = resolve(Path::new(&path))
            .map_err(|error| format!("cannot resolve the path {source}: {error}"))?;
        let Some(real) = real.to_str().and_then(normalise) else {
            return Err(format!("{source} resolves to a path that is not valid UTF-8"));
        };
        if real == path {
            return Ok(());
        }
        self.check_path(&real, &format!("{source}, a link to {real},"), access)?;
        // The managers have checked only the path in the spec, not the target of the link.
        if leads == AllowedMountPaths::AsJudged
            && HostPathSensitivity::of(&path).is_exceeded_by(HostPathSensitivity::of(&real))
        {
            return Err(format!(
                "a mount of {source} is not permitted: it is a link to {real}, which was not \
                 checked against the policy of the swarm"
            ));
        }
        Ok(())
    }

    fn check_path(&self, path: &str, shown: &str, access: MountAccess) -> Result<(), String> {
        let own = |place: &Path| {
            let path = Path::new(path);
            let is_above = place.starts_with(path) && !self.policy.docker_socket;
            path.starts_with(place) && path != Path::new(&self.socket) || is_above
        };
        if self.private.iter().map(Path::new).any(own)
            || HostPathSensitivity::of(path) == HostPathSensitivity::Private
        {
            return Err(format!(
                "a mount of {shown} is not permitted: the daemon keeps keys there"
            ));
        }
        let of_plugins = self.plugin_directories.lock().clone();
        if of_plugins.iter().any(|it| own(it)) {
            return Err(format!(
                "a mount of {shown} is not permitted: a CSI plugin mounts cluster volumes there"
            ));
        }
        self.policy.bind(path, access).map_err(|violation| {
            format!(
                "{}: a mount of {shown} is not permitted by the policy of this node ([policy] in its settings)",
                violation.field
            )
        })
    }
}

/// Refuses a bind mount whose source is a template, if the expanded path is a more sensitive host path than the
/// unexpanded text. The managers have authorized only the unexpanded text. Invalid paths are left to
/// `NodeAdmissionPolicyEnforcer::check_bind_source`.
fn check_expanded_path(source: &BindSource) -> Result<(), String> {
    let BindSource { path, written, .. } = source;
    match normalise(path) {
        Some(real)
            if HostPathSensitivity::as_written(written)
                .is_exceeded_by(HostPathSensitivity::of(&real)) =>
        {
            Err(format!(
                "a mount of {written} is not permitted: on this node it expands to {path}, which \
             was not checked against the policy of the swarm"
            ))
        }
        _ => Ok(()),
    }
}

/// Resolves the links in a path; for a path that does not exist, the links in its parents.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match path.parent() {
            // A dangling link resolves to some path as soon as its target is created.
            Some(_) if path.is_symlink() => Err(error),
            Some(parent) => Ok(resolve(parent)?.join(path.file_name().unwrap_or_default())),
            None => Err(error),
        },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn refused(node_policy: &NodeAdmissionPolicyEnforcer, path: &Path) -> String {
        let path = path.to_str().unwrap();
        node_policy
            .check_bind_source(path, MountAccess::Write, AllowedMountPaths::AsJudged)
            .err()
            .unwrap_or_default()
    }

    #[test]
    fn symlinks_give_no_more_access_than_their_own_path() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        std::fs::create_dir(at("data")).unwrap();
        symlink(at("data"), at("same")).unwrap();
        symlink("/etc", at("etc")).unwrap();
        symlink("/", at("root")).unwrap();
        symlink(at("nowhere"), at("dangling")).unwrap();
        let node_policy = NodeAdmissionPolicyEnforcer::permissive();
        assert_eq!(refused(&node_policy, &at("data")), "");
        assert_eq!(refused(&node_policy, &at("same")), "");
        assert_eq!(refused(&node_policy, &at("data/new/deeper")), "");
        assert!(refused(&node_policy, &at("etc")).contains("a link to /etc"));
        assert!(refused(&node_policy, &at("etc/ssh")).contains("a link to /etc/ssh"));
        assert!(refused(&node_policy, &at("root")).contains("a link to /"));
        assert!(refused(&node_policy, &at("root/var/lib/swarm")).contains("keeps keys"));
        assert!(refused(&node_policy, &at("dangling")).contains("cannot resolve the path"));
        assert!(refused(&node_policy, &at("data/../data")).contains(".."));
        // If every path is permitted, only the daemon's own directories are refused.
        let anywhere = |name| {
            node_policy.check_bind_source(
                at(name).to_str().unwrap(),
                MountAccess::Write,
                AllowedMountPaths::Anywhere,
            )
        };
        assert_eq!(anywhere("etc"), Ok(()));
        assert!(anywhere("root/var/lib/swarm").unwrap_err().contains("keeps keys"));
    }

    #[test]
    fn daemon_directories_cannot_be_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().canonicalize().unwrap().join("state");
        let node_policy = NodeAdmissionPolicyEnforcer::new(
            SpecPolicy::everything(),
            std::slice::from_ref(&state),
            &state.join("sock"),
        );
        assert_eq!(refused(&node_policy, &state.join("sock")), "");
        assert!(refused(&node_policy, &state.join("raft")).contains("keeps keys"));
        assert!(refused(&node_policy, Path::new("/var/lib/swarm/agent")).contains("keeps keys"));
        assert_eq!(refused(&node_policy, Path::new("/var/lib/docker")), "");
        // A directory above the daemon's own ones is permitted only together with Docker's socket.
        let above = SpecPolicy { docker_socket: false, ..SpecPolicy::everything() };
        let node_policy =
            NodeAdmissionPolicyEnforcer::new(above, std::slice::from_ref(&state), Path::new(""));
        assert!(refused(&node_policy, dir.path()).contains("keeps keys"));
    }

    #[test]
    fn a_read_only_mount_creates_its_source_only_where_a_writable_one_is_permitted() {
        let (any, judged) = (AllowedMountPaths::Anywhere, AllowedMountPaths::AsJudged);
        let permissive = NodeAdmissionPolicyEnforcer::permissive();
        assert!(permissive.permits_creation("/srv/new", MountAccess::Write, judged));
        assert!(permissive.permits_creation("/srv/new", MountAccess::Read, any));
        assert!(!permissive.permits_creation("/srv/new", MountAccess::Read, judged));
        assert!(!permissive.permits_creation("/etc/timezone", MountAccess::Read, any));
        let policy =
            SpecPolicy { bind_mounts: vec!["/srv:ro".to_owned()], ..SpecPolicy::everything() };
        assert!(!NodeAdmissionPolicyEnforcer::new(policy, &[], Path::new("")).permits_creation(
            "/srv/new",
            MountAccess::Read,
            any
        ));
    }

    #[test]
    fn refusal_names_the_node_policy() {
        let mut policy = SpecPolicy::everything();
        policy.bind_mounts = vec!["/srv".to_owned()];
        let node_policy = NodeAdmissionPolicyEnforcer::new(policy, &[], Path::new(""));
        let text = refused(&node_policy, Path::new("/opt/data"));
        assert!(text.contains("the policy of this node"), "{text}");
        assert_eq!(refused(&node_policy, Path::new("/srv")), "");
    }
}
