//! The unconverted fields of Compose files, in one section for each kind of mapping.

use super::{UnconvertedField, harmless, ignored, ignored_unless};

/// The reason why certain Compose keys need no warning although they are not converted: `compose::project` has already
/// applied them while loading the files.
const APPLIED_WHILE_LOADING: &str = "it is applied while the files are loaded";

pub(crate) const FILE: &[UnconvertedField] = &[
    harmless("include", APPLIED_WHILE_LOADING),
    ignored("models"),
    harmless("name", APPLIED_WHILE_LOADING),
    harmless("version", "the Compose specification declares it obsolete"),
];

pub(crate) const SERVICE: &[UnconvertedField] = &[
    ignored("annotations"),
    harmless("attach", "it only selects the logs that `docker compose up` shows"),
    ignored("blkio_config"),
    ignored_unless("cgroup", &["private"]),
    ignored("cgroup_parent"),
    ignored_unless("cgroupns_mode", &["private"]),
    ignored("container_name"),
    ignored_unless("cpu_count", &["0"]),
    ignored_unless("cpu_percent", &["0"]),
    ignored_unless("cpu_period", &["0"]),
    ignored_unless("cpu_quota", &["0"]),
    ignored_unless("cpu_rt_period", &["0"]),
    ignored_unless("cpu_rt_runtime", &["0"]),
    ignored_unless("cpu_shares", &["0", "1024"]),
    ignored("cpuset"),
    ignored("credential_spec"),
    ignored("develop"),
    ignored("device_cgroup_rules"),
    ignored("domainname"),
    harmless("expose", "the services of a network reach all of each other's ports"),
    harmless("extends", APPLIED_WHILE_LOADING),
    ignored("external_links"),
    ignored_unless("ipc", &["private"]),
    ignored_unless("isolation", &["default"]),
    ignored("label_file"),
    ignored("links"),
    ignored("mac_address"),
    ignored_unless("mem_swappiness", &["-1"]),
    ignored_unless("memswap_limit", &["0"]),
    ignored("models"),
    ignored("network_mode"),
    ignored_unless("oom_kill_disable", &["false"]),
    ignored("pid"),
    ignored("platform"),
    ignored_unless("privileged", &["false"]),
    harmless("profiles", APPLIED_WHILE_LOADING),
    ignored("provider"),
    ignored_unless("pull_policy", &["missing", "if_not_present"]),
    ignored_unless("runtime", &["runc"]),
    ignored("security_opt"),
    ignored("storage_opt"),
    ignored_unless("use_api_socket", &["false"]),
    ignored("userns_mode"),
    ignored("uts"),
    ignored("volumes_from"),
];

pub(crate) const BUILD: &[UnconvertedField] = &[
    ignored("build.cache_to"),
    ignored("build.entitlements"),
    ignored_unless("build.isolation", &["default"]),
    ignored_unless("build.privileged", &["false"]),
    ignored_unless("build.provenance", &["false"]),
    ignored_unless("build.sbom", &["false"]),
    ignored("build.tags"),
    ignored("build.ulimits"),
];

/// The service-level Compose keys for resources that are ignored if the service has `deploy.resources`, which replaces
/// all of them.
pub(crate) const REPLACED_RESOURCES: &[UnconvertedField] = &[
    ignored_unless("cpus", &["0"]),
    ignored_unless("mem_limit", &["0"]),
    ignored_unless("mem_reservation", &["0"]),
    ignored_unless("pids_limit", &["0"]),
];

pub(crate) const DEVICE_REQUEST: &[UnconvertedField] = &[ignored("devices.options")];

pub(crate) const DEPENDENCY: &[UnconvertedField] =
    &[ignored_unless("depends_on.restart", &["false"])];

pub(crate) const ENV_FILE: &[UnconvertedField] = &[ignored_unless("env_file.format", &["raw"])];

pub(crate) const PORT: &[UnconvertedField] =
    &[harmless("app_protocol", "it is only a hint, and ports forward any protocol")];

pub(crate) const NETWORK_ATTACHMENT: &[UnconvertedField] = &[
    ignored_unless("gw_priority", &["0"]),
    ignored("interface_name"),
    ignored("ipv4_address"),
    ignored("ipv6_address"),
    ignored("link_local_ips"),
    ignored("mac_address"),
    ignored_unless("networks.priority", &["0"]),
];

pub(crate) const NETWORK: &[UnconvertedField] = &[ignored_unless("enable_ipv4", &["true"])];

/// The unconverted fields of a Compose network's `ipam` section. The IPAM `driver` is converted only if the section also
/// has `config`.
pub(crate) const IPAM: &[UnconvertedField] =
    &[ignored_unless("ipam.driver", &["default"]), ignored("ipam.options")];

pub(crate) const MOUNT: &[UnconvertedField] =
    &[harmless("consistency", "it only affects Docker Desktop")];

pub(crate) const BIND_OPTIONS: &[UnconvertedField] = &[ignored("selinux")];

/// The entry for unconverted options in the short mount syntax, `SOURCE:TARGET:OPTIONS`. It determines which of them are
/// ignored without a warning.
pub(crate) const SHORT_MOUNT_OPTION: UnconvertedField =
    ignored_unless("the mount option", &["rw", "cached", "consistent", "delegated"]);

/// The entry for unconverted options of a Compose `tmpfs` item. Options that equal the Docker Engine's defaults are
/// ignored without a warning.
pub(crate) const TMPFS_OPTION: UnconvertedField =
    ignored_unless("the tmpfs option", &["rw", "nodev", "noexec", "nosuid"]);
