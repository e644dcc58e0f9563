//! Validation of users' specs: names, ranges, combinations. Every error names the field, and uses
//! Docker's text if Docker has one.
//!
//! Checks that need the state (whether a secret exists, whether a name is free) are in `state` and
//! the API.

mod auxiliary;
mod container;
mod image;
pub mod runnable;

use std::collections::BTreeSet;

use super::certificate::AcmeSpec;
use super::cluster::ClusterSpec;
use super::container::device_request::MAX_REQUESTED_DEVICES;
use super::container::resources::ResourceRequirements;
use super::labels::LabelFamily;
use super::node::NodeSpec;
use super::route::ProxySpec;
use super::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretOrConfigSpec, TEMPLATING};
use super::service::mode::JobConcurrencyAndCompletions;
use super::service::placement::{Constraint, Placement};
use super::service::policy::UpdatePolicy;
use super::service::{EndpointMode, EndpointSpec, Mode, PublishMode, TaskTemplate};
use super::{Extra, Nanos, ServiceSpec, SpecPolicy};

/// Highest number of replicas of one service: the size that the cluster is designed for.
pub const MAX_REPLICAS: u64 = 1_000_000;
#[doc(hidden)]
#[deprecated(note = "use `MAX_REPLICAS`")]
pub const REPLICAS_MAX: u64 = MAX_REPLICAS;

/// Smallest CPU reservation or limit, in billionths of a CPU (Docker's limit).
pub const NANO_CPUS_MIN: i64 = 1_000_000;

/// Smallest memory reservation or limit, in bytes (Docker's limit).
pub const MEMORY_MIN: i64 = 4 * 1024 * 1024;

/// The engine's own networks that a service may name.
pub const ENGINE_NETWORKS: [&str; 2] = ["host", "none"];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {field}: {reason}")]
pub struct InvalidField {
    /// The field, as the API spells it (`TaskTemplate.ContainerSpec.Image`).
    pub field: String,
    /// Why the field is invalid, and which value is expected.
    pub reason: String,
}

type ValidationResult = Result<(), InvalidField>;

fn wrong(field: impl Into<String>, reason: impl Into<String>) -> InvalidField {
    InvalidField { field: field.into(), reason: reason.into() }
}

/// Returns an error for a field unless a condition holds.
macro_rules! ensure {
    ($holds:expr, $field:expr, $reason:expr) => {
        if !$holds {
            return Err($crate::validate::wrong($field, $reason));
        }
    };
}
use ensure;

/// Whether a text is an image reference, such as `registry.example.com/app:1`.
pub fn is_image(text: &str) -> bool {
    image::check(text).is_ok()
}

#[doc(hidden)]
impl ServiceSpec {
    /// Validates a service spec.
    pub fn validate(&self) -> ValidationResult {
        service_name(&self.name)?;
        mode(&self.mode)?;
        template(&self.task_template, &self.mode)?;
        for (field, policy) in
            [("UpdateConfig", &self.update_config), ("RollbackConfig", &self.rollback_config)]
        {
            policy.as_ref().map_or(Ok(()), |policy| update(field, policy))?;
        }
        self.endpoint_spec.as_ref().map_or(Ok(()), endpoint)?;
        for family in LabelFamily::all() {
            family.validate_service(self).map_err(|reason| wrong("Labels", reason))?;
        }
        networks(self)
    }

    /// The cluster networks that the spec names, by name or id; the default network is used if
    /// there are none.
    pub fn cluster_networks(&self) -> impl Iterator<Item = &str> {
        let template = &self.task_template.networks;
        let named = if template.is_empty() { &self.networks } else { template };
        named.iter().map(|it| it.target.as_str()).filter(|it| !ENGINE_NETWORKS.contains(it))
    }
}

impl ClusterSpec {
    pub fn validate(&self) -> ValidationResult {
        let named = self.name.is_empty() || self.name == "default";
        ensure!(named, "Name", "modification of cluster name is not allowed: it is \"default\"");
        let hour = self.ca.node_cert_expiry >= Nanos::from_secs(3600);
        ensure!(hour, "CAConfig.NodeCertExpiry", "minimum certificate expiry time is: 1h0m0s");
        for (member, what) in [
            ("ExternalCAs", "external certificate authorities are not supported"),
            ("SigningCACert", "a custom root certificate is not supported"),
            ("SigningCAKey", "a custom root key is not supported"),
        ] {
            ensure!(!is_set(&self.ca.extra, member), format!("CAConfig.{member}"), what);
        }
        for family in LabelFamily::all() {
            family.validate_cluster(self).map_err(|reason| wrong("Labels", reason))?;
        }
        let is_share = self.clean_above.is_none_or(|limit| limit <= 100);
        ensure!(
            is_share,
            "CleanAbove",
            "the disk usage threshold must be from 1 to 100 percent, or 0 for never"
        );
        self.check_ingress_constraints().map_err(|reason| wrong("IngressConstraints", reason))?;
        self.check_alerts().map_err(|reason| wrong("Alerts", reason))?;
        self.check_stack_limits().map_err(|reason| wrong("Stacks", reason))?;
        let checked = self.acme.as_ref().map_or(Ok(()), AcmeSpec::check);
        let checked = checked.and_then(|()| self.front.as_ref().map_or(Ok(()), ProxySpec::check));
        checked.map_err(|(field, reason)| wrong(field, reason))?;
        self.policy.as_ref().map_or(Ok(()), SpecPolicy::validate)
    }
}

impl NodeSpec {
    /// Validates a node spec. Whether the node may be demoted depends on the other nodes and is checked elsewhere.
    pub fn validate(&self) -> ValidationResult {
        ensure!(!self.labels.contains_key(""), "Labels", "each label must have a name");
        let plain = !self.name.chars().any(char::is_control);
        ensure!(plain, "Name", "control characters are not allowed");
        Ok(())
    }
}

impl SecretOrConfigSpec {
    pub fn validate(&self) -> ValidationResult {
        ensure!(!self.name.is_empty(), "Name", "name must be provided");
        ensure!(
            is_secret_or_config_name(&self.name),
            "Name",
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end \
             character must be [a-zA-Z0-9]"
        );
        let driver = "secret drivers are not supported: omit Driver and provide Data";
        ensure!(!is_set(&self.extra, "Driver"), "Driver", driver);
        let known = matches!(self.templating(), "" | TEMPLATING);
        let reason =
            format!("{:?} is not a supported template driver: use {TEMPLATING}", self.templating());
        ensure!(known, "Templating", reason);
        Ok(())
    }

    pub fn validate_secret_size(bytes: usize) -> ValidationResult {
        let reason =
            format!("secret data must be larger than 0 and less than {MAX_SECRET_BYTES} bytes");
        ensure!(bytes > 0 && bytes < MAX_SECRET_BYTES, "Data", reason);
        Ok(())
    }

    pub fn validate_config_size(bytes: usize) -> ValidationResult {
        let reason =
            format!("config data must be larger than 0 and less than {MAX_CONFIG_BYTES} bytes");
        ensure!(bytes > 0 && bytes < MAX_CONFIG_BYTES, "Data", reason);
        Ok(())
    }
}

/// Whether a field that this release does not interpret has a value other than null or empty.
fn is_set(extra: &Extra, member: &str) -> bool {
    use serde_json::Value;
    extra.get(member).is_some_and(|value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(members) => !members.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    })
}

/// Checks a name against Docker's `^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$`, up to 64
/// characters.
fn is_secret_or_config_name(name: &str) -> bool {
    let ends = |it: Option<char>| it.is_some_and(|it| it.is_ascii_alphanumeric());
    name.len() <= 64
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        && ends(name.chars().next())
        && ends(name.chars().last())
}

/// Checks a name against Docker's `^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`, up to 63 characters.
fn service_name(name: &str) -> ValidationResult {
    let ends = |it: Option<char>| it.is_some_and(|it| it.is_ascii_alphanumeric());
    let valid = name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
        && ends(name.chars().next())
        && ends(name.chars().last());
    ensure!(!name.is_empty(), "Name", "meta: name must be provided");
    ensure!(valid, "Name", "name must be valid as a DNS name component");
    ensure!(name.len() <= 63, "Name", "name must be 63 characters or fewer");
    Ok(())
}

fn mode(mode: &Mode) -> ValidationResult {
    let replicas = mode.replicas().unwrap_or_default();
    let reason = format!("{replicas} replicas exceed the maximum of {MAX_REPLICAS}");
    ensure!(replicas <= MAX_REPLICAS, "Mode.Replicated.Replicas", reason);
    let extent = mode.extent().unwrap_or(JobConcurrencyAndCompletions { at_once: 0, total: 0 });
    for (field, count) in [("MaxConcurrent", extent.at_once), ("TotalCompletions", extent.total)] {
        let reason = format!("{count} tasks exceed the maximum of {MAX_REPLICAS}");
        ensure!(count <= MAX_REPLICAS, format!("Mode.ReplicatedJob.{field}"), reason);
    }
    Ok(())
}

fn template(it: &TaskTemplate, mode: &Mode) -> ValidationResult {
    let runtime = matches!(it.runtime.as_str(), "" | "container");
    let reason = format!("{:?} is not supported: use container", it.runtime);
    ensure!(runtime, "TaskTemplate.Runtime", reason);
    for member in ["PluginSpec", "NetworkAttachmentSpec"] {
        let field = format!("TaskTemplate.{member}");
        ensure!(!is_set(&it.extra, member), field, "is not supported: use ContainerSpec");
    }
    container::check(&it.container_spec)?;
    it.resources.as_ref().map_or(Ok(()), resources)?;
    auxiliary::check(&it.companions)?;
    it.placement.as_ref().map_or(Ok(()), |placement| validate_placement(placement, mode))
}

fn resources(it: &ResourceRequirements) -> ValidationResult {
    let limits = it.limits.as_ref().map(|it| ("Limits", it.nano_cpus, it.memory_bytes));
    let needs = it.reservations.as_ref().map(|it| ("Reservations", it.nano_cpus, it.memory_bytes));
    for (field, cpus, memory) in limits.into_iter().chain(needs) {
        let field = |name: &str| format!("TaskTemplate.Resources.{field}.{name}");
        ensure!(
            cpus == 0 || cpus >= NANO_CPUS_MIN,
            field("NanoCPUs"),
            format!("invalid cpu value {}: Must be at least 0.001", billionths(cpus))
        );
        ensure!(
            memory == 0 || memory >= MEMORY_MIN,
            field("MemoryBytes"),
            format!("invalid memory value {memory}: Must be at least 4MiB")
        );
    }
    let (field, requests) =
        ("TaskTemplate.Resources.Reservations.CDIDevices", it.device_requests());
    ensure!(
        u32::try_from(requests.len()).is_ok_and(|count| count <= MAX_REQUESTED_DEVICES),
        field,
        format!("a container may have at most {MAX_REQUESTED_DEVICES} device requests")
    );
    requests.iter().try_for_each(|request| request.check().map_err(|reason| wrong(field, reason)))
}

/// Formats a number of billionths as a decimal.
fn billionths(value: i64) -> String {
    let (sign, value) = (if value < 0 { "-" } else { "" }, value.unsigned_abs());
    let digits = format!("{}.{:09}", value / 1_000_000_000, value % 1_000_000_000);
    format!("{sign}{}", digits.trim_end_matches('0').trim_end_matches('.'))
}

fn validate_placement(it: &Placement, mode: &Mode) -> ValidationResult {
    for text in &it.constraints {
        let field = "TaskTemplate.Placement.Constraints";
        Constraint::parse_satisfiable(text).map_err(|error| wrong(field, error.to_string()))?;
    }
    let bounded = it.max_replicas == 0 || !mode.is_per_node();
    let reason = "can only be used with replicated mode: a global service has one task per node";
    ensure!(bounded, "TaskTemplate.Placement.MaxReplicas", reason);
    Ok(())
}

fn update(field: &str, it: &UpdatePolicy) -> ValidationResult {
    let reason = "update-maxfailureratio cannot be less than 0 or bigger than 1";
    let within = (0.0..=1.0).contains(&it.max_failure_ratio);
    ensure!(within, format!("{field}.MaxFailureRatio"), reason);
    Ok(())
}

fn endpoint(it: &EndpointSpec) -> ValidationResult {
    let mut published = BTreeSet::new();
    for port in &it.ports {
        let target = port.target_port;
        ensure!(target != 0, "EndpointSpec.Ports.TargetPort", "the port must be 1 to 65535");
        let ingress = port.publish_mode == PublishMode::Ingress;
        let dnsrr = it.mode == Some(EndpointMode::Dnsrr);
        ensure!(
            !(ingress && dnsrr),
            "EndpointSpec.Ports.PublishMode",
            "EndpointSpec: port published with ingress mode can't be used with dnsrr mode"
        );
        let is_ipv4 = port.host_ip.is_none_or(|addr| addr.is_ipv4());
        let reason = "the host address must be an IPv4 address: IPv6 is not supported yet";
        ensure!(is_ipv4, "EndpointSpec.Ports.HostIP", reason);
        let key = (port.published_port, port.protocol, port.host_ip);
        let fresh = port.published_port == 0 || published.insert(key);
        ensure!(
            fresh,
            "EndpointSpec.Ports.PublishedPort",
            format!("EndpointSpec: duplicate published ports provided: {}", port.published_port)
        );
    }
    Ok(())
}

fn networks(spec: &ServiceSpec) -> ValidationResult {
    let template = &spec.task_template.networks;
    let named = if template.is_empty() { &spec.networks } else { template };
    let field = "TaskTemplate.Networks.Target";
    let targets: BTreeSet<&str> = named.iter().map(|it| it.target.as_str()).collect();
    ensure!(!targets.contains(""), field, "each network must have a name");
    let twice = targets.len() == named.len();
    ensure!(twice, field, "each network must be listed only once");
    let engines = targets.iter().any(|it| ENGINE_NETWORKS.contains(it));
    let alone = targets.len() < 2 || !engines;
    ensure!(alone, field, "host and none cannot be combined with another network");
    let ports = spec.endpoint_spec.iter().any(|it| !it.ports.is_empty());
    let reason = "ports cannot be published by a service on the network none";
    ensure!(!(ports && targets.contains("none")), "EndpointSpec.Ports", reason);
    Ok(())
}

#[cfg(test)]
mod tests;
