//! Restrictions on services that deployers create. A new cluster's policy permits everything, so an unrestricted deployer
//! would be root on every host. Only admins may therefore request privileged access to hosts.

use serde_json::Value;

use crate::container::{ContainerSpec, Mount, MountKind};
use crate::labels::{LabelTarget, deployer_may_set, suggestion};
use crate::route::ROUTE_PAGE;
use crate::route::canary::CANARY;
use crate::service::PortConfig;
use crate::service::image::RESOLVED_DIGEST_FIELD;
use crate::task::Slot;
use crate::volume::volume_name;
use crate::{Extra, Labels, ServiceSpec, SpecPolicy};

/// The label that names the stack of an object.
pub const STACK: &str = "com.docker.stack.namespace";
/// The label that makes a network, secret or config available to the services of all stacks.
pub const SHARED: &str = crate::labels::SHARED;
/// An empty label set, used for objects that no longer exist.
pub const NO_LABELS: &Labels = &Labels::new();

/// The ports that deployers may publish: Kubernetes' `NodePort` range, which hosts leave free.
const PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;
/// Log drivers that keep logs on the node. Other drivers can send them from the host to any address.
const LOG_DRIVERS: [&str; 5] = ["", "json-file", "local", "journald", "none"];

/// Whether a change to a service or another object is made with admin or deployer permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeAuthorRole {
    /// An admin, root on a manager's socket, or the daemon itself.
    Admin,
    /// A deployer or an operator.
    Deployer,
}

/// The stack of an object with these labels; "" if it belongs to none.
pub fn stack_of(labels: &Labels) -> &str {
    labels.get(STACK).map(String::as_str).unwrap_or_default()
}

/// Whether an object name belongs to a stack. `shop_web` belongs to `shop`, unless a stack with a longer name also
/// matches as a prefix. Names that match no stack belong to the empty stack name.
pub fn stack_owns_name<'a>(
    stack: &str,
    name: &str,
    stacks: impl IntoIterator<Item = &'a str>,
) -> bool {
    let fits = |stack: &str| name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
    let longer = |other: &&str| !other.is_empty() && other.len() > stack.len() && fits(other);
    (stack.is_empty() || fits(stack)) && !stacks.into_iter().any(|other| longer(&other))
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether the error page may be a config outside the stack. That needs an admin, since the page is served publicly.
    pub(super) fn has_foreign_error_page(&self) -> bool {
        let stack = stack_of(&self.labels);
        let page = self.labels.get(ROUTE_PAGE).map(|it| it.trim()).filter(|it| !it.is_empty());
        page.is_some_and(|it| !stack.is_empty() && !stack_owns_name(stack, it, []))
    }

    /// Lists the settings that give the service's containers access to their host or to the cluster's API, each with its
    /// field. Whoever can run a command in such a container has that access too.
    pub fn host_access(&self) -> Vec<String> {
        let template = &self.task_template;
        // The paths in backup labels are opened by the node, and no container sees them.
        let mut found = self.without_admin_labels_of(None).privileged_options();
        let mounts = template.containers().flat_map(|it| &it.mounts);
        let with_driver = mounts.filter(|mount| {
            let driver = mount.extra.get("VolumeOptions").and_then(|it| it.get("DriverConfig"));
            driver.is_some_and(|driver| !is_plain_driver(driver)) && !mount.is_task_memory_volume()
        });
        found.extend(with_driver.map(|it| format!("the volume {} with driver options", it.source)));
        found.extend(template.containers().flat_map(unknown_fields));
        if !matches!(template.runtime.as_str(), "" | "container") {
            found.push(format!("TaskTemplate.Runtime: {}", template.runtime));
        }
        found.extend(self.api_role().map(|role| format!("the API role {}", role.as_str())));
        found
    }

    /// Lists the host mounts, devices, capabilities and other options that the restricted policy forbids.
    fn privileged_options(&self) -> Vec<String> {
        let policy = SpecPolicy {
            bind_mounts: ["/etc/localtime:ro", "/etc/timezone:ro"].map(str::to_owned).to_vec(),
            ..SpecPolicy::default()
        };
        let violations = policy.violations(self);
        violations
            .iter()
            .map(|it| format!("{}: {}", it.field, it.what.trim_end_matches(',')))
            .collect()
    }

    /// Lists the settings of a service spec that require the admin role, each with the name of its API field. Ports that
    /// the service already published before this change are not listed.
    pub fn beyond_deployers(&self, before: Option<&Self>) -> Vec<String> {
        let template = &self.task_template;
        let mut found = self.privileged_options();
        let mounts = template.containers().flat_map(|it| &it.mounts);
        found.extend(mounts.filter_map(|it| admin_only_volume_setting(it, &self.name)));
        found.extend(template.containers().flat_map(unknown_fields));
        let driver = template.log_driver.as_ref().map(|it| it.name.as_str()).unwrap_or_default();
        if !LOG_DRIVERS.contains(&driver) {
            found.push(format!("TaskTemplate.LogDriver: the log driver {driver}"));
        }
        if !matches!(template.runtime.as_str(), "" | "container") {
            found.push(format!("TaskTemplate.Runtime: {}", template.runtime));
        }
        let own = self.extra.iter().filter(|(name, _)| name.as_str() != RESOLVED_DIGEST_FIELD);
        let members = template.extra.iter().chain(own);
        let members = members.filter(|(_, value)| is_set(value));
        found.extend(members.map(|(name, _)| format!("{name}: an unknown field")));
        let labels = self.labels.keys().filter(|key| needs_admin(key, LabelTarget::Service));
        let of_containers = template.containers().flat_map(|it| it.labels.keys());
        let labels =
            labels.chain(of_containers.filter(|key| needs_admin(key, LabelTarget::Container)));
        found.extend(labels.map(|label| match suggestion(label) {
            Some(known) => format!("Labels: the unknown label {label} (did you mean {known}?)"),
            None => format!("Labels: the label {label}"),
        }));
        // A canary receives traffic of another service, which must be in the same stack.
        let stack = stack_of(&self.labels);
        if self.canary().is_some_and(|it| !stack_owns_name(stack, &it.of, [])) {
            found.push(format!("Labels: {CANARY} for a service of another stack"));
        }
        if self.has_foreign_error_page() {
            found.push(format!(
                "Labels: {ROUTE_PAGE} with a config outside the stack (the name must begin with \
                 {stack}_)"
            ));
        }
        let ports = |spec: &Self| -> Vec<PortConfig> {
            spec.endpoint_spec.iter().flat_map(|endpoint| endpoint.ports.clone()).collect()
        };
        let had = before.map(ports).unwrap_or_default();
        let is_free = |port: &PortConfig| {
            let number = port.published_port;
            number == 0 || PORTS.contains(&number) || had.contains(port)
        };
        let ports = ports(self).into_iter().filter(|port| !is_free(port));
        found.extend(ports.map(|port| {
            let (first, last) = (PORTS.start(), PORTS.end());
            format!(
                "EndpointSpec.Ports: port {} (deployers may publish {first} to {last})",
                port.published_port
            )
        }));
        found
    }
}

/// Whether only admins may set a label on a service or a container.
fn needs_admin(key: &str, target: LabelTarget) -> bool {
    key.starts_with("com.docker.swarm") || !deployer_may_set(key, target)
}

/// Describes a volume setting that requires the admin role. The engine stores a volume's options, so they would also
/// apply when other services mount the volume later.
fn admin_only_volume_setting(mount: &Mount, service: &str) -> Option<String> {
    let field = "TaskTemplate.ContainerSpec.Mounts";
    if mount.kind != MountKind::Volume {
        return None;
    }
    if mount.is_persistent_volume()
        && volume_name(&mount.source, service, Slot::Number(1)).is_none()
    {
        return Some(format!(
            "{field}: a volume whose name {:?} is generated per task",
            mount.source
        ));
    }
    let options = mount.extra.get("VolumeOptions").and_then(Value::as_object);
    for (name, value) in options.into_iter().flatten().filter(|(_, value)| is_set(value)) {
        let is_plain = match name.as_str() {
            "NoCopy" | "Subpath" => true,
            "Labels" => {
                let labels = value.as_object().into_iter().flatten();
                labels.into_iter().all(|(key, _)| deployer_may_set(key, LabelTarget::Volume))
            }
            "DriverConfig" => is_plain_driver(value) || mount.is_task_memory_volume(),
            _ => false,
        };
        if !is_plain {
            return Some(format!("{field}: the volume {} with {name}", mount.source));
        }
    }
    None
}

/// Whether a volume's `DriverConfig` selects the local driver without options.
fn is_plain_driver(config: &Value) -> bool {
    let driver = config.get("Name").and_then(Value::as_str).unwrap_or_default();
    matches!(driver, "" | "local") && !config.get("Options").is_some_and(is_set)
}

/// Lists the container fields that this release passes to the engine without interpreting them.
fn unknown_fields(container: &ContainerSpec) -> impl Iterator<Item = String> {
    // The service policy checks `Privileges`; `Isolation` only has an effect on Windows.
    let known = |name: &str| matches!(name, "Privileges" | "Isolation" | "OomScoreAdj");
    let of = |extra: &Extra| -> Vec<String> {
        let members = extra.iter().filter(|(name, value)| !known(name) && is_set(value));
        members.map(|(name, _)| name.clone()).collect()
    };
    let names = of(&container.extra);
    names.into_iter().map(|name| format!("TaskTemplate.ContainerSpec.{name}: an unknown field"))
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => members.values().any(is_set),
        Value::Bool(true) | Value::Number(_) => true,
    }
}
