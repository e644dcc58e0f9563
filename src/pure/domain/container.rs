//! The spec of a container: image, command, environment, mounts, health check, secrets (Docker:
//! `ContainerSpec`).

pub mod auxiliary;
pub mod device_request;
pub mod hook;
pub mod probe;
pub mod registry;
pub mod resources;
pub mod security;

use std::fmt;
use std::net::Ipv4Addr;

use serde::{Deserialize, Deserializer, Serialize};

use super::{ConfigId, Extra, Labels, Nanos, SecretId};

/// Deserializes `null` as the default value. Go clients send `null` for empty lists and maps.
pub(crate) fn null_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(from)?.unwrap_or_default())
}

/// The container of every task of a service.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSpec {
    /// Image reference, possibly with a digest.
    pub image: String,
    /// Labels of the container.
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub labels: Labels,
    /// The command that replaces the image's entrypoint.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub command: Vec<String>,
    /// The arguments that replace the image's command.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub args: Vec<String>,
    /// Host name of the container; may hold templates.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Environment variables: `NAME=value`, or `NAME` to unset a variable.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub env: Vec<String>,
    /// Working directory.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dir: String,
    /// The user that the container runs as: `user[:group]`, names or numbers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Supplementary groups.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub groups: Vec<String>,
    /// Whether the container gets a terminal.
    #[serde(rename = "TTY", skip_serializing_if = "is_false")]
    pub tty: bool,
    /// Whether standard input stays open.
    #[serde(skip_serializing_if = "is_false")]
    pub open_stdin: bool,
    /// Whether the root file system is read-only.
    #[serde(skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// Bind mounts, volumes and tmpfs.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub mounts: Vec<Mount>,
    /// Signal that asks the container to stop; the image's own if absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// Time from the stop signal to SIGKILL; 10 s if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_grace_period: Option<Nanos>,
    /// Health check; the image's own if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// Additional lines of `/etc/hosts`: `IP host [alias…]`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub hosts: Vec<String>,
    /// The user's resolver settings; they replace the cluster's name server if they name servers.
    #[serde(rename = "DNSConfig", skip_serializing_if = "Option::is_none")]
    pub dns_config: Option<DnsConfig>,
    /// Secrets to mount.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub secrets: Vec<SecretReference>,
    /// Configs to mount.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub configs: Vec<ConfigReference>,
    /// Whether an init process runs as pid 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// Kernel parameters of the container's namespaces.
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub sysctls: Labels,
    /// Capabilities added to the default set.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub capability_add: Vec<String>,
    /// Capabilities dropped from the default set.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub capability_drop: Vec<String>,
    /// Resource limits of the container's processes.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub ulimits: Vec<Ulimit>,
    /// Host devices. Docker Swarm has no such field.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub devices: Vec<HostDevice>,
    /// Credentials for fetching the image; never returned by the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_options: Option<PullOptions>,
    /// Fields that this release does not interpret (`Isolation`, `Privileges`, …).
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl ContainerSpec {
    /// The credentials of the image's registry, if the user gave any.
    pub fn registry_auth(&self) -> Option<&RegistryAuth> {
        self.pull_options.as_ref().map(|options| &options.registry_auth)
    }

    /// The absolute paths of the container's secret and config files.
    #[doc(hidden)]
    pub fn file_paths(&self) -> impl Iterator<Item = String> {
        let secrets =
            self.secrets.iter().filter(|it| it.env.is_none()).map(|it| ("/run/secrets", &it.file));
        secrets.chain(self.configs.iter().map(|it| ("", &it.file))).filter_map(
            |(directory, file)| {
                let name = &file.as_ref()?.name;
                Some(if name.starts_with('/') {
                    name.clone()
                } else {
                    format!("{directory}/{name}")
                })
            },
        )
    }
}

/// The settings for fetching an image.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PullOptions {
    /// Credentials of the image's registry.
    pub registry_auth: RegistryAuth,
}

/// Registry credentials as the client sent them (`X-Registry-Auth`: Base64-encoded JSON). They are passed to the engine
/// unchanged and redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RegistryAuth(String);

impl RegistryAuth {
    /// Wraps the value of the `X-Registry-Auth` header.
    #[must_use]
    pub const fn new(header: String) -> Self {
        Self(header)
    }

    /// Returns the unredacted `X-Registry-Auth` header value, for the few callers that need the registry credentials.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryAuth({} bytes)", self.0.len())
    }
}

/// A file system in the container.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mount {
    /// `bind`, `volume`, `tmpfs`, or `cluster` for a cluster volume or an image mount.
    #[serde(rename = "Type")]
    pub kind: MountKind,
    /// Host path, volume name, `group:NAME` or cluster image; empty for tmpfs and anonymous volumes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Absolute path in the container.
    pub target: String,
    /// Whether the mount is read-only.
    #[serde(skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// `BindOptions`, `VolumeOptions`, `TmpfsOptions`, which the engine gets unchanged.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Kind of a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    /// A path of the host.
    Bind,
    /// A named or anonymous volume.
    #[default]
    Volume,
    /// A file system in memory.
    Tmpfs,
    /// A named pipe (Windows): refused by validation.
    Npipe,
    /// A cluster volume, or the files of a cluster image: Docker's type `image` is read as this kind.
    #[serde(alias = "image")]
    Cluster,
}

/// The health check of a container. Absent and zero values are inherited from the image.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    /// The command: `["NONE"]`, `["CMD", args…]`, `["CMD-SHELL", command]` or empty to inherit the
    /// image's.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub test: Vec<String>,
    /// Time between two checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<Nanos>,
    /// Time after which an unfinished check has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Nanos>,
    /// Time after the start in which failed checks do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_period: Option<Nanos>,
    /// Time between two checks during `start_period`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<Nanos>,
    /// Consecutive failures that make a container unhealthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<i64>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl Healthcheck {
    /// Whether the spec defines its own health check, instead of disabling it or inheriting the image's.
    pub fn is_on(&self) -> bool {
        self.test.first().is_some_and(|word| !word.is_empty() && word != "NONE")
    }

    /// Replaces zero values in the health check with `None`. Docker treats both as "inherit from the image", and clients
    /// omit zeros when they write back a spec that they have read.
    pub(super) fn inherit_zeros(&mut self) {
        let Self { interval, timeout, start_period, start_interval, retries, .. } = self;
        for time in [interval, timeout, start_period, start_interval] {
            *time = time.filter(|time| time.0 != 0);
        }
        *retries = retries.filter(|retries| *retries != 0);
    }
}

/// The user's resolver settings.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DnsConfig {
    /// Name servers.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub nameservers: Vec<String>,
    /// Search domains.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub search: Vec<String>,
    /// Resolver options.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub options: Vec<String>,
}

pub const EMBEDDED_DNS_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

#[doc(hidden)]
impl ContainerSpec {
    /// The user's name servers for names outside the cluster. The embedded DNS server forwards to them, so it is not one of them.
    pub fn upstream_name_servers(&self) -> impl Iterator<Item = &String> {
        let all = self.dns_config.iter().flat_map(|it| &it.nameservers);
        all.filter(|it| it.parse() != Ok(EMBEDDED_DNS_SERVER))
    }
}

/// The path and permissions of a secret or config in the container.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FileTarget {
    /// File name below `/run/secrets` or an absolute path.
    #[serde(rename = "Name")]
    pub name: String,
    /// Numeric id of the file's owner.
    #[serde(rename = "UID")]
    pub uid: String,
    /// Numeric id of the file's group.
    #[serde(rename = "GID")]
    pub gid: String,
    /// Permission bits of the file.
    #[serde(rename = "Mode")]
    pub mode: u32,
}

/// A secret that a container uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SecretReference {
    /// The path and permissions of the secret in the container.
    #[serde(rename = "File", default, skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// The id of the secret.
    #[serde(rename = "SecretID")]
    pub secret_id: SecretId,
    /// The secret's name when the reference was made; the API checks it against the id.
    #[serde(rename = "SecretName", default)]
    pub secret_name: String,
    /// The environment variable that receives the secret's content. If it is set, the secret is not mounted as a file.
    #[serde(rename = "Env", default, skip_serializing_if = "Option::is_none")]
    pub env: Option<String>,
}

/// A config that a container uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConfigReference {
    /// The path and permissions of the config in the container.
    #[serde(rename = "File", default, skip_serializing_if = "Option::is_none")]
    pub file: Option<FileTarget>,
    /// The id of the config.
    #[serde(rename = "ConfigID")]
    pub config_id: ConfigId,
    /// The config's name when the reference was made; the API checks it against the id.
    #[serde(rename = "ConfigName", default)]
    pub config_name: String,
}

/// A resource limit of the container's processes.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ulimit {
    /// Name of the limit, such as `nofile`.
    pub name: String,
    /// The soft value of the container's ulimit.
    pub soft: i64,
    /// The hard value of the container's ulimit.
    pub hard: i64,
}

/// A host device that is mapped into the container. Field names follow the engine's `HostConfig`.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostDevice {
    /// The device on the host, or a directory with devices.
    pub path_on_host: String,
    /// The device's path in the container.
    pub path_in_container: String,
    /// The cgroup permissions: any of the letters `rwm`.
    pub cgroup_permissions: String,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_false(value: &bool) -> bool {
    !*value
}
