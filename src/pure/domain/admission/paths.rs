//! Normalises host paths and classifies them by how sensitive they are to mount.

use crate::container::Mount;

/// Sockets that give control over the host to every process that may write to them.
const SOCKETS: [&str; 6] = [
    "/run/docker.sock",
    "/run/swarm/swarm.sock",
    "/run/containerd/containerd.sock",
    "/run/podman/podman.sock",
    "/run/crio/crio.sock",
    "/run/systemd/private",
];

/// The daemon's default directories for keys, state and the secrets of tasks.
const PRIVATE: [&str; 2] = ["/var/lib/swarm", "/run/swarm"];

/// Directories of the host's own system: write access makes a container root, read access reveals
/// the host's secrets.
const SYSTEM: [&str; 15] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var/lib",
    "/var/spool",
];

/// The access that a mount gives a container to a host path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountAccess {
    Read,
    /// The container can read and write the path.
    Write,
}

impl MountAccess {
    /// The access that a mount requests. `ReadOnlyNonRecursive` counts as write access, since file systems mounted below
    /// the path stay writable.
    pub fn of(mount: &Mount) -> Self {
        let options = mount.extra.get("BindOptions");
        let partly = options.and_then(|it| it.get("ReadOnlyNonRecursive")?.as_bool());
        if mount.read_only && partly != Some(true) { Self::Read } else { Self::Write }
    }
}

/// The host paths that a service's mounts may resolve to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum AllowedMountPaths {
    /// Mounts may resolve only to the host paths that the service policy checked: symbolic links and templates must not
    /// lead to anything more sensitive.
    #[default]
    AsJudged,
    /// Any path, since the policy that admitted the service permitted every path.
    Anywhere,
}

/// The most sensitive part of the host that a mount of a path reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostPathSensitivity {
    /// A socket of a container engine or of this daemon.
    Socket,
    /// A parent directory of a container engine's or this daemon's socket, or of the daemon's own directories.
    AboveSocket,
    /// The daemon's own directories for keys and state.
    Private,
    /// The host's system directories, or a directory above them.
    System,
    /// A host path that reaches no engine or daemon socket, none of the daemon's directories and no system directory.
    Other,
}

impl HostPathSensitivity {
    /// Classifies a path in normal form (see [`normalise`]).
    pub fn of(path: &str) -> Self {
        let at_or_below = |directory: &str| is_at_or_below(path, directory);
        let above = |directory: &str| is_at_or_below(directory, path);
        if SOCKETS.contains(&path) {
            Self::Socket
        } else if PRIVATE.iter().any(|directory| at_or_below(directory)) {
            Self::Private
        } else if SOCKETS.iter().chain(&PRIVATE).any(|directory| above(directory)) {
            Self::AboveSocket
        } else if SYSTEM.iter().any(|directory| at_or_below(directory) || above(directory)) {
            Self::System
        } else {
            Self::Other
        }
    }

    /// Classifies how sensitive a mount's source path is as written in the service spec, before template expansion.
    pub fn as_written(source: &str) -> Self {
        let path = mask_templates(source).and_then(|text| normalise(&text));
        // A source that cannot be checked counts as the whole disk.
        Self::of(path.as_deref().unwrap_or("/"))
    }

    /// Whether the path that a mount actually resolves to (`real`) is more sensitive than the path that the policy
    /// checked (`self`). That is so if an ordinary path resolves to any sensitive one, or if a system directory resolves to a
    /// protected socket or to a parent directory of such a socket.
    pub const fn is_exceeded_by(self, real: Self) -> bool {
        match (self, real) {
            (Self::Other, Self::Other) => false,
            (Self::Other, _) | (Self::System, Self::Socket | Self::AboveSocket) => true,
            _ => false,
        }
    }
}

/// The normal form of a path: absolute, without empty parts and `.`, and with `/run` for
/// `/var/run`. `None` if the path is relative or has `..` or control characters.
pub fn normalise(path: &str) -> Option<String> {
    let rest = path.strip_prefix('/')?;
    let parts: Vec<&str> = rest.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.contains(&"..") || path.chars().any(char::is_control) {
        return None;
    }
    let parts = match parts.as_slice() {
        ["var", "run", ..] => &parts[1..],
        _ => &parts[..],
    };
    Some(format!("/{}", parts.join("/")))
}

/// Whether `path` equals `directory` or is below it. Both must be in normal form.
pub(super) fn is_at_or_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || directory == "/")
}

/// Whether an entry of a policy (`/srv`, `/etc/localtime:ro`) permits a mount.
pub(super) fn covers(entry: &str, path: &str, access: MountAccess) -> bool {
    match entry.strip_suffix(":ro") {
        Some(directory) => access == MountAccess::Read && is_at_or_below(path, directory),
        None => is_at_or_below(path, entry),
    }
}

/// The leading directories of a mount path up to its first template (`{{…}}`), or the whole path if it has none. Only
/// this fixed part can be listed in the service policy.
pub(super) fn fixed_part(path: &str) -> &str {
    let templated = path.find(TEMPLATE_PLACEHOLDER).map_or(path, |at| &path[..at]);
    if templated.len() == path.len() {
        return path;
    }
    match templated.rsplit_once('/') {
        Some(("", _)) | None => "/",
        Some((parent, _)) => parent,
    }
}

/// The text that replaces a template (`{{…}}`) in a mount path while the path is checked. No host path has this name, so
/// it never matches a socket or a system directory.
const TEMPLATE_PLACEHOLDER: &str = "{}";

/// Template fields whose value is always a single path component.
const SINGLE_COMPONENT_FIELDS: [&str; 7] = [
    ".Service.ID",
    ".Service.Name",
    ".Node.ID",
    ".Node.Hostname",
    ".Task.ID",
    ".Task.Name",
    ".Task.Slot",
];

/// Replaces each template with a placeholder. Returns `None` if a template could expand to more than one path component.
pub(super) fn mask_templates(text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, tail) = after.split_once("}}")?;
        if !SINGLE_COMPONENT_FIELDS.contains(&action.trim()) {
            return None;
        }
        out.push_str(before);
        out.push_str(TEMPLATE_PLACEHOLDER);
        rest = tail;
    }
    out.push_str(rest);
    Some(out)
}
