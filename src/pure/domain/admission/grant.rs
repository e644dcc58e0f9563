//! A permission of a service policy in its command-line syntax: `docker-socket`, `bind-mount=/srv`.

use std::str::FromStr;

use super::{CAPABILITIES_DEFAULT, SpecPolicy, normalise};
use crate::container::device_request::DeviceKind;

/// Capabilities of Linux that are not in [`CAPABILITIES_DEFAULT`] (capabilities(7); Linux 5.9 added
/// the last one).
const CAPABILITIES_NON_DEFAULT: [&str; 27] = [
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "DAC_READ_SEARCH",
    "IPC_LOCK",
    "IPC_OWNER",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "NET_ADMIN",
    "NET_BROADCAST",
    "PERFMON",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];

/// Longest name of a capability or kernel parameter; real ones are shorter.
const MAX_NAME: usize = 128;

/// A host privilege that the service policy can permit, such as a bind mount, a capability or host networking.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Grant {
    /// Every host privilege that a service can request.
    #[display("everything")]
    Everything,
    /// Mounts of sockets of container engines and of this daemon.
    #[display("docker-socket")]
    DockerSocket,
    #[display("host-network")]
    HostNetwork,
    /// Seccomp, AppArmor or SELinux switched off or replaced.
    #[display("unconfined")]
    Unconfined,
    /// Mounts of a path of the host and of everything below it; `:ro` at the end permits only
    /// read-only mounts.
    #[display("bind-mount={_0}")]
    BindMount(String),
    /// A Linux capability that services may add.
    #[display("capability={_0}")]
    Capability(String),
    /// A kernel parameter, or with `*` at the end all parameters that begin with the text before
    /// it.
    #[display("sysctl={_0}")]
    Sysctl(String),
    /// A device of the host, a directory with everything below it, or a kind of CDI device.
    #[display("device={_0}")]
    Device(String),
}

/// The error for a string that is not a valid policy permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidGrant(pub(super) String);

/// The name of a capability in upper case and without `CAP_`.
pub(super) fn capability(name: &str) -> String {
    let upper = name.trim().to_ascii_uppercase();
    upper.strip_prefix("CAP_").map(str::to_owned).unwrap_or(upper)
}

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Self, InvalidGrant> {
        let fail = |reason: String| Err(InvalidGrant(reason));
        let is_name = |name: &str, more: &str| {
            let plain = name.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it));
            plain && !name.is_empty() && name.len() <= MAX_NAME
        };
        match text.split_once('=') {
            None if text == "everything" => Ok(Self::Everything),
            None if text == "docker-socket" => Ok(Self::DockerSocket),
            None if text == "host-network" => Ok(Self::HostNetwork),
            None if text == "unconfined" => Ok(Self::Unconfined),
            Some(("bind-mount", path)) => {
                let (host_path, suffix) = match path.strip_suffix(":ro") {
                    Some(host_path) => (host_path, ":ro"),
                    None => (path, ""),
                };
                match normalise(host_path) {
                    Some(host_path) => Ok(Self::BindMount(format!("{host_path}{suffix}"))),
                    None => fail(format!("{path:?}: an absolute path without .. is expected")),
                }
            }
            Some(("capability", name)) => {
                let name = capability(name);
                if is_name(&name, "_") {
                    return Ok(Self::Capability(name));
                }
                fail(format!("{name:?}: a capability like NET_ADMIN, or ALL, is expected"))
            }
            Some(("sysctl", name)) => {
                let (stem, star) = match name.strip_suffix('*') {
                    Some(stem) => (stem, "*"),
                    None => (name, ""),
                };
                let stem = stem.replace('/', ".");
                if is_name(&stem, "._-") || (stem.is_empty() && star == "*") {
                    return Ok(Self::Sysctl(format!("{stem}{star}")));
                }
                fail(format!(
                    "{name:?}: a kernel parameter like kernel.shmmax or net.* is expected"
                ))
            }
            Some(("device", kind)) if kind.parse::<DeviceKind>().is_ok() => {
                Ok(Self::Device(kind.to_owned()))
            }
            Some(("device", path)) => match normalise(path) {
                Some(path) => Ok(Self::Device(path)),
                None => fail(format!(
                    "{path:?}: a path like /dev/ttyUSB0 is expected, or a kind like gpu"
                )),
            },
            None | Some(_) => fail(format!(
                "{text:?}: docker-socket, host-network, unconfined, bind-mount=PATH[:ro], \
                 capability=NAME, sysctl=NAME, device=PATH or everything is expected"
            )),
        }
    }
}

impl Grant {
    /// Parses a permission that is to be added to the service policy, and rejects capabilities that Linux does not have.
    /// Permissions that are to be removed skip this check, so that invalid entries can be removed.
    pub fn to_permit(text: &str) -> Result<Self, InvalidGrant> {
        let grant: Self = text.parse()?;
        let known = match &grant {
            Self::Capability(name) => {
                let mut all =
                    CAPABILITIES_DEFAULT.iter().chain(&CAPABILITIES_NON_DEFAULT).chain(&["ALL"]);
                all.any(|it| it == name)
            }
            _ => true,
        };
        if known {
            Ok(grant)
        } else {
            Err(InvalidGrant("Linux has no such capability: see capabilities(7)".to_owned()))
        }
    }

    /// The text under which the service policy lists this permission, such as a path or a capability; `None` for boolean
    /// permissions.
    pub fn entry(&self) -> Option<&str> {
        match self {
            Self::BindMount(entry)
            | Self::Capability(entry)
            | Self::Sysctl(entry)
            | Self::Device(entry) => Some(entry),
            Self::Everything | Self::DockerSocket | Self::HostNetwork | Self::Unconfined => None,
        }
    }
}

impl SpecPolicy {
    /// Adds a permission to the policy.
    pub fn allow(&mut self, grant: &Grant) {
        match grant {
            Grant::Everything => *self = Self::everything(),
            Grant::DockerSocket => self.docker_socket = true,
            Grant::HostNetwork => self.host_network = true,
            Grant::Unconfined => self.unconfined = true,
            Grant::BindMount(entry) => insert(&mut self.bind_mounts, entry),
            Grant::Capability(entry) => insert(&mut self.capabilities, entry),
            Grant::Sysctl(entry) => insert(&mut self.sysctls, entry),
            Grant::Device(entry) => {
                let mut devices = self.permitted_devices();
                if devices != ["/"] {
                    insert(&mut devices, entry);
                    self.devices = Some(devices);
                }
            }
        }
    }

    /// Removes a permission from the policy.
    pub fn deny(&mut self, grant: &Grant) -> Result<(), InvalidGrant> {
        match grant {
            Grant::Everything => *self = Self::nothing(),
            Grant::DockerSocket => self.docker_socket = false,
            Grant::HostNetwork => self.host_network = false,
            Grant::Unconfined => self.unconfined = false,
            Grant::BindMount(entry) => return remove(&mut self.bind_mounts, entry, grant),
            Grant::Capability(entry) => return remove(&mut self.capabilities, entry, grant),
            Grant::Sysctl(entry) => return remove(&mut self.sysctls, entry, grant),
            Grant::Device(entry) => {
                let mut devices = self.permitted_devices();
                remove(&mut devices, entry, grant)?;
                self.devices = Some(devices);
            }
        }
        Ok(())
    }
}

fn insert(list: &mut Vec<String>, entry: &str) {
    if !list.iter().any(|it| it == entry) {
        list.push(entry.to_owned());
    }
}

fn remove(list: &mut Vec<String>, entry: &str, grant: &Grant) -> Result<(), InvalidGrant> {
    let before = list.len();
    list.retain(|it| it != entry);
    if list.len() < before {
        return Ok(());
    }
    let there = if list.is_empty() { "none".to_owned() } else { list.join(", ") };
    Err(InvalidGrant(format!(
        "{grant} is not an entry of the policy (entries of this kind: {there})"
    )))
}
