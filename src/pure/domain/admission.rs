//! Admission control: the host privileges that a service may request under the cluster's policy and each node's policy.
//!
//! One pure check with two callers: the API checks a spec against the cluster's policy before the
//! spec is proposed, and the agent checks a container against the node's policy before the
//! container is made. A new cluster permits all that Docker Swarm does. A restricted cluster
//! permits these only by name: capabilities beyond the engine's default set, the host's network,
//! sockets that give control over the host, paths and devices of the host, and switched-off
//! confinement (docs/contributing/decisions.md#service-policy).
//!
//! The check does not follow symbolic links (the agent does), and does not apply to containers that are already running.

mod device;
mod grant;
mod missing_grants;
mod paths;
mod volume;
mod volume_limit;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::backup::plan::is_bucket;
use super::container::{ContainerSpec, Mount, MountKind, null_default};
use super::labels::{BACKUP_PASSPHRASE_FILE, BACKUP_TO};
use super::validate::InvalidField;
use super::{Extra, ServiceSpec};
pub use grant::{Grant, InvalidGrant};
pub use paths::{AllowedMountPaths, HostPathSensitivity, MountAccess, normalise};
use paths::{covers, fixed_part, mask_templates};
pub use volume::{mounted_path, volume_path};
pub use volume_limit::{VolumeHostPathLimit, VolumeLimits, volume_limits};

/// Capabilities that the engine gives to every container.
const CAPABILITIES_DEFAULT: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Paths that the restricted policy lets services mount: the standard directories for data of
/// services and for mounted file systems, and two files that many containers mount.
const BIND_MOUNTS_DEFAULT: [&str; 6] =
    ["/srv", "/data", "/mnt", "/media", "/etc/localtime:ro", "/etc/timezone:ro"];

/// The kernel parameters that the restricted policy lets services set. They affect only the container's own namespaces:
/// all network parameters (which the engine rejects with host networking) and `kernel.shm_rmid_forced`.
const SYSCTLS_DEFAULT: [&str; 2] = ["net.*", "kernel.shm_rmid_forced"];

/// A policy that limits the host privileges of services. The default is the restricted policy, which suits untrusted
/// containers and applies wherever no other policy is set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SpecPolicy {
    /// Whether services may mount sockets of container engines and of this daemon, and directories
    /// above them.
    pub docker_socket: bool,
    /// Whether services may use the host's network.
    pub host_network: bool,
    /// Whether services may switch off or replace seccomp, AppArmor or SELinux.
    pub unconfined: bool,
    /// Paths of the host that services may mount, each with everything below it; `:ro` at the end
    /// permits only read-only mounts.
    #[serde(deserialize_with = "null_default")]
    pub bind_mounts: Vec<String>,
    /// Capabilities that services may add, without `CAP_`; `ALL` means any.
    #[serde(deserialize_with = "null_default")]
    pub capabilities: Vec<String>,
    /// Kernel parameters that services may set; a trailing `*` matches any suffix.
    #[serde(deserialize_with = "null_default")]
    pub sysctls: Vec<String>,
    /// The devices that services may use: paths of the host, each with everything below it, and kinds of CDI devices. See
    /// [`Self::permitted_devices`] for policies without this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<Vec<String>>,
    /// Unknown fields, which [`Self::validate`] rejects.
    #[serde(flatten)]
    pub extra: Extra,
}

impl Default for SpecPolicy {
    fn default() -> Self {
        Self {
            docker_socket: false,
            host_network: false,
            unconfined: false,
            bind_mounts: BIND_MOUNTS_DEFAULT.map(str::to_owned).to_vec(),
            capabilities: Vec::new(),
            sysctls: SYSCTLS_DEFAULT.map(str::to_owned).to_vec(),
            devices: None,
            extra: Extra::new(),
        }
    }
}

/// A setting in a service spec that the policy does not permit.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{field}: {what} is not permitted")]
pub struct Violation {
    /// The field of the spec, as the API spells it.
    pub field: &'static str,
    /// A description of the setting, for error messages.
    pub what: String,
    /// The permission that the service policy would need to allow the rejected setting, or `None` if no permission allows
    /// it.
    pub grant: Option<Grant>,
}

const MOUNTS: &str = "TaskTemplate.ContainerSpec.Mounts";

impl SpecPolicy {
    /// The policy that permits everything. A node with this policy leaves the decision to the
    /// cluster's policy.
    pub fn everything() -> Self {
        Self {
            docker_socket: true,
            host_network: true,
            unconfined: true,
            bind_mounts: vec!["/".to_owned()],
            capabilities: vec!["ALL".to_owned()],
            sysctls: vec!["*".to_owned()],
            devices: None,
            extra: Extra::new(),
        }
    }

    /// The policy that permits nothing beyond a plain container.
    pub const fn nothing() -> Self {
        Self {
            docker_socket: false,
            host_network: false,
            unconfined: false,
            bind_mounts: Vec::new(),
            capabilities: Vec::new(),
            sysctls: Vec::new(),
            devices: None,
            extra: Extra::new(),
        }
    }

    /// Checks that this policy can be set for a cluster or node.
    pub fn validate(&self) -> Result<(), InvalidField> {
        let wrong =
            |field: &str, reason: String| InvalidField { field: format!("Policy.{field}"), reason };
        if let Some(member) = self.extra.keys().next() {
            let known =
                "DockerSocket, HostNetwork, Unconfined, BindMounts, Capabilities, Sysctls, Devices";
            return Err(wrong(member, format!("unknown field: expected one of {known}")));
        }
        let grants = |field, entries: &[String], kind: &str| {
            let checked = entries.iter().try_for_each(|entry| {
                let grant: Grant = format!("{kind}={entry}").parse()?;
                // Require the canonical spelling. Otherwise an entry could permit something that is not obvious to
                // readers of the policy.
                let same = grant.entry() == Some(entry.as_str());
                let reason = || format!("{entry:?}: write {:?}", grant.entry().unwrap_or_default());
                if same { Ok(()) } else { Err(InvalidGrant(reason())) }
            });
            checked.map_err(|InvalidGrant(reason)| wrong(field, reason))
        };
        grants("BindMounts", &self.bind_mounts, "bind-mount")?;
        grants("Capabilities", &self.capabilities, "capability")?;
        grants("Sysctls", &self.sysctls, "sysctl")?;
        grants("Devices", self.devices.as_deref().unwrap_or_default(), "device")
    }

    /// Lists the settings of a service spec that the policy does not permit, in the order of the spec's fields.
    pub fn violations(&self, spec: &ServiceSpec) -> Vec<Violation> {
        let template = &spec.task_template;
        let mut found = self.container_violations(spec, &template.container_spec);
        for auxiliary in &template.companions {
            let named = |it: Violation| Violation {
                what: format!("{}: {}", auxiliary.name, it.what),
                ..it
            };
            found.extend(
                self.container_violations(spec, &auxiliary.container_spec).into_iter().map(named),
            );
        }
        found.extend(self.device_requests(template));
        let networks = template.networks.iter().chain(&spec.networks);
        if !self.host_network && networks.into_iter().any(|network| network.target == "host") {
            found.push(Violation {
                field: "TaskTemplate.Networks",
                what: "the network of the host".to_owned(),
                grant: Some(Grant::HostNetwork),
            });
        }
        found
    }

    fn container_violations(
        &self,
        spec: &ServiceSpec,
        container: &ContainerSpec,
    ) -> Vec<Violation> {
        let mounts = container.mounts.iter().filter(|mount| !spec.is_role_mount(mount));
        let mut found: Vec<_> = mounts.filter_map(|mount| self.mount(mount)).collect();
        found.extend(self.capabilities(container));
        found.extend(self.sysctls(container));
        found.extend(self.devices(container));
        if !self.unconfined {
            found.extend(unconfined(container));
        }
        found
    }

    /// The host paths that a service's mounts may resolve to, through symbolic links or templates, if this policy
    /// admitted the service.
    pub fn leads(&self) -> AllowedMountPaths {
        let all = self.docker_socket && self.bind_mounts.iter().any(|entry| entry == "/");
        if all { AllowedMountPaths::Anywhere } else { AllowedMountPaths::AsJudged }
    }

    /// Checks that a host path may be bind-mounted.
    pub fn bind(&self, source: &str, access: MountAccess) -> Result<(), Violation> {
        let (shown, suffix) = match access {
            MountAccess::Read => ("read-only", ":ro"),
            MountAccess::Write => ("writable", ""),
        };
        let refuse = |what: String, grant| Violation { field: MOUNTS, what, grant };
        let Some(path) = mask_templates(source).and_then(|text| normalise(&text)) else {
            // A source that cannot be checked may reach the whole disk, so it needs the same permissions as `/`.
            let whole = self.bind_mounts.iter().any(|entry| entry == "/");
            let grant = match (whole, self.docker_socket) {
                (true, true) => return Ok(()),
                (true, false) => Grant::DockerSocket,
                (false, _) => Grant::BindMount("/".to_owned()),
            };
            let what = format!("a mount of {source:?}, whose path cannot be checked in advance,");
            return Err(refuse(what, Some(grant)));
        };
        let reach = HostPathSensitivity::of(&path);
        match reach {
            HostPathSensitivity::Private => {
                let what = format!("a mount of {source}, where the daemon keeps keys and state,");
                return Err(refuse(what, None));
            }
            HostPathSensitivity::Socket if self.docker_socket => return Ok(()),
            HostPathSensitivity::Socket | HostPathSensitivity::AboveSocket
                if !self.docker_socket =>
            {
                let held = if reach == HostPathSensitivity::Socket {
                    "the socket"
                } else {
                    "sockets or keys"
                };
                let what = format!("a mount of {source}, with {held} of an engine or daemon,");
                return Err(refuse(what, Some(Grant::DockerSocket)));
            }
            HostPathSensitivity::Socket
            | HostPathSensitivity::AboveSocket
            | HostPathSensitivity::System
            | HostPathSensitivity::Other => {}
        }
        if self.bind_mounts.iter().any(|entry| covers(entry, &path, access)) {
            return Ok(());
        }
        let grant = Grant::BindMount(format!("{}{suffix}", fixed_part(&path)));
        Err(refuse(format!("a {shown} mount of {source}"), Some(grant)))
    }

    fn mount(&self, mount: &Mount) -> Option<Violation> {
        match mount.kind {
            MountKind::Bind => self.bind(&mount.source, MountAccess::of(mount)).err(),
            MountKind::Volume => self.volume(mount).or_else(|| self.backup_paths(mount)),
            MountKind::Tmpfs | MountKind::Npipe | MountKind::Cluster => None,
        }
    }

    /// Checks the host path that a volume of the engine's `local` driver may bind. The engine keeps the volume, and a
    /// later mount of it may write, so the path is always checked as writable.
    fn volume(&self, mount: &Mount) -> Option<Violation> {
        let path = mounted_path(mount)?;
        let violation = self.bind(path, MountAccess::Write).err()?;
        let what = match path {
            "/" => "a volume that may bind-mount any host path".to_owned(),
            _ => format!("a volume that is {}", violation.what),
        };
        Some(Violation { what, ..violation })
    }

    /// Checks the backup paths in a volume's labels as if they were bind mounts, because the node reads and writes there
    /// as root.
    fn backup_paths(&self, mount: &Mount) -> Option<Violation> {
        let labels = mount.extra.get("VolumeOptions")?.get("Labels")?;
        let check_label = |label, access| {
            let path = labels.get(label)?.as_str().filter(|path| !is_bucket(path))?;
            self.bind(path, access).err()
        };
        let violation = check_label(BACKUP_TO, MountAccess::Write)
            .or_else(|| check_label(BACKUP_PASSPHRASE_FILE, MountAccess::Read))?;
        let what = format!("{}, which a volume's backups require,", violation.what);
        Some(Violation { what, ..violation })
    }

    fn capabilities(&self, container: &ContainerSpec) -> impl Iterator<Item = Violation> {
        let any = self.capabilities.iter().any(|it| it == "ALL");
        let added = container.capability_add.iter().map(|name| grant::capability(name));
        added.filter(move |name| !any && !self.permits_capability(name)).map(|name| Violation {
            field: "TaskTemplate.ContainerSpec.CapabilityAdd",
            what: format!("the capability {name}"),
            grant: Some(Grant::Capability(name)),
        })
    }

    fn permits_capability(&self, name: &str) -> bool {
        CAPABILITIES_DEFAULT.contains(&name) || self.capabilities.iter().any(|it| it == name)
    }

    fn sysctls(&self, container: &ContainerSpec) -> impl Iterator<Item = Violation> {
        let permitted = |name: &str| {
            self.sysctls.iter().any(|entry| match entry.strip_suffix('*') {
                Some(prefix) => name.starts_with(prefix),
                None => name == entry,
            })
        };
        // The kernel accepts slashes in place of the dots.
        let wanted = container.sysctls.keys().map(|name| name.replace('/', "."));
        wanted.filter(move |name| !permitted(name)).map(|name| Violation {
            field: "TaskTemplate.ContainerSpec.Sysctls",
            what: format!("the kernel parameter {name}"),
            grant: Some(Grant::Sysctl(name)),
        })
    }
}

/// Lists the fields of `Privileges` that weaken the container's confinement, including unknown modes.
fn unconfined(container: &ContainerSpec) -> Vec<Violation> {
    let Some(privileges) = container.extra.get("Privileges") else { return Vec::new() };
    let violation = |field, what: &str| Violation {
        field,
        what: what.to_owned(),
        grant: Some(Grant::Unconfined),
    };
    let is_default = |name: &str| {
        let mode = privileges.get(name).and_then(|it| it.get("Mode"));
        mode.is_none_or(|mode| mode.is_null() || matches!(mode.as_str(), Some("" | "default")))
    };
    let mut found = Vec::new();
    if !is_default("Seccomp") {
        let field = "TaskTemplate.ContainerSpec.Privileges.Seccomp";
        found.push(violation(field, "a seccomp profile other than the engine's default"));
    }
    if !is_default("AppArmor") {
        let field = "TaskTemplate.ContainerSpec.Privileges.AppArmor";
        found.push(violation(field, "an AppArmor profile other than the engine's default"));
    }
    let selinux = privileges.get("SELinuxContext").and_then(Value::as_object);
    let says = |value: &Value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Bool(true) | Value::Number(_) | Value::Array(_) | Value::Object(_) => true,
    };
    if selinux.is_some_and(|context| context.values().any(says)) {
        let field = "TaskTemplate.ContainerSpec.Privileges.SELinuxContext";
        found.push(violation(field, "an SELinux context other than the engine's default"));
    }
    found
}

#[cfg(test)]
mod tests;
