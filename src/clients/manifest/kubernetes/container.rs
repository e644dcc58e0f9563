//! A container of a pod.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_domain::Labels;
use swarm_domain::container::ContainerSpec;
use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_domain::container::resources::ResourceRequirements;
use swarm_domain::labels::NON_ROOT;
use swarm_domain::service::{PortConfig, Protocol, PublishMode};
use swarm_values::env::capabilities;
use swarm_values::files::SecretOrConfigRef;

use super::env::{self, EnvVariablesByName};
use super::pod::PodContext;
use super::{lifecycle, load, probe, resource, sysctl, unused_fields, volume_mount};
use crate::NAMESPACE;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// The parts of a service spec that are derived from one Kubernetes container.
pub(super) struct ConvertedContainer {
    pub(super) name: String,
    pub(super) spec: ContainerSpec,
    pub(super) secrets: Vec<SecretOrConfigRef>,
    pub(super) configs: Vec<SecretOrConfigRef>,
    pub(super) resources: Option<ResourceRequirements>,
    /// The service labels that configure the container's probes and hooks.
    pub(super) labels: Labels,
    pub(super) ports: BTreeMap<String, u16>,
    pub(super) host_ports: Vec<PortConfig>,
    /// Whether the container can be dropped, because it only sets kernel parameters of the host.
    pub(super) is_redundant: bool,
}

/// Reads a container. `role` is `None` for the task's main container.
pub(super) fn read(
    fields: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
    role: Option<AuxiliaryRole>,
) -> ConvertedContainer {
    let name = fields.text("name").unwrap_or_default();
    let image = fields.text("image").unwrap_or_default();
    check_image(fields, &image);
    let (ports, host_ports) = read_ports(fields);
    let variables = EnvVariablesByName::read(fields, pod);
    let (mut command, mut args) = env::command(fields, &variables);
    let is_redundant =
        is_privileged(fields) && !handle_privileged(fields, pod, role, &mut command, &mut args);
    let mut mounted = volume_mount::mount_all(fields, pod, &variables);
    if variables.is_too_large() {
        fields.error(
            "env",
            "the values of `$(NAME)` exceed 8 MiB in total: refer to fewer variables",
        );
    }
    let environment = variables.finish(pod, fields.position);
    let mut spec = ContainerSpec {
        image,
        labels: pod.labels.clone(),
        command,
        args,
        env: environment.lines,
        dir: fields.text("workingDir").unwrap_or_default(),
        tty: fields.flag("tty").unwrap_or_default(),
        open_stdin: fields.flag("stdin").unwrap_or_default(),
        sysctls: if role.is_none() { pod.security.sysctls.clone() } else { Labels::new() },
        ..ContainerSpec::default()
    };
    spec.labels.insert(NAMESPACE.to_owned(), pod.store.stack.to_owned());
    read_security_context(fields, pod, &mut spec);
    spec.mounts = mounted.mounts;
    mounted.secrets.extend(environment.secrets);
    if role.is_some() {
        let all = mounted.secrets.iter_mut().chain(&mut mounted.configs);
        all.for_each(|request| request.auxiliary.clone_from(&name));
    }
    let labels = read_probes_and_hooks(fields, &ports, &mut spec);
    if role.is_some() && !labels.is_empty() {
        let message = format!(
            "{}: probes and hooks of {name} are ignored: only those of the first container apply",
            pod.workload
        );
        fields.log.warn(fields.position, message);
    }
    fields.report_unconverted(unconverted::CONTAINER);
    let parts = ConvertedContainer {
        name,
        resources: resource::read(fields),
        labels: if role.is_none() { labels } else { Labels::new() },
        secrets: mounted.secrets,
        configs: mounted.configs,
        ports,
        host_ports,
        spec,
        is_redundant,
    };
    unused_fields::reject_unknown(fields);
    parts
}

/// Reads the probes and lifecycle hooks of a container, and returns the labels that store them.
fn read_probes_and_hooks(
    fields: &YamlMappingReader<'_>,
    ports: &BTreeMap<String, u16>,
    spec: &mut ContainerSpec,
) -> Labels {
    let mut labels = probe::read_all(fields, ports);
    if let Some(cycle) = fields.nested("lifecycle") {
        spec.stop_signal = cycle.text("stopSignal").unwrap_or_default();
        labels.extend(lifecycle::read(&cycle, ports));
        unused_fields::reject_unknown(&cycle);
    }
    labels
}

/// Handles a privileged container, and returns whether the container still has to run. If an init container sets host
/// sysctls, a warning lists them so that an operator can set them on the nodes. Any other privileged container is an
/// error.
fn handle_privileged(
    fields: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
    role: Option<AuxiliaryRole>,
    command: &mut [String],
    args: &mut [String],
) -> bool {
    let is_init = role == Some(AuxiliaryRole::Init);
    let (settings, remains) =
        if is_init { sysctl::extract(command, args) } else { (Vec::new(), true) };
    let (workload, settings) = (pod.workload, settings.join(" "));
    if settings.is_empty() {
        let message = format!(
            "{workload}: privileged containers are not supported: add capabilities instead"
        );
        fields.log.error(fields.position_of("securityContext"), message);
    } else {
        let message = format!(
            "{workload}: an init container would set {settings} on the host, which containers \
             may not do: run `sysctl -w {settings}` on each node"
        );
        fields.log.warn(fields.position, message);
    }
    remains
}

fn is_privileged(container: &YamlMappingReader<'_>) -> bool {
    container.nested("securityContext").and_then(|it| it.flag("privileged")) == Some(true)
}

/// Reports a missing image, or an image reference with unexpanded templates or variables.
fn check_image(fields: &YamlMappingReader<'_>, image: &str) {
    if image.is_empty() {
        fields.error("image", "is missing");
    } else if image.contains("{{") {
        fields.error("image", format_args!("{image}: {}", load::template_error_message(image)));
    } else if image.contains('$') {
        let hint = "envsubst < FILE | swarm stack deploy -c - NAME";
        let message =
            format!("{image} contains a variable, which manifests do not support: {hint}");
        fields.error("image", message);
    }
}

/// Reads `ports`, and returns the named ports and the ports published on the host.
fn read_ports(fields: &YamlMappingReader<'_>) -> (BTreeMap<String, u16>, Vec<PortConfig>) {
    let (mut named, mut open) = (BTreeMap::new(), Vec::new());
    for item in fields.list("ports") {
        let port = YamlMappingReader::new(item, fields.path_of("ports"), fields.log);
        let number = port.number("containerPort").unwrap_or_default();
        if number == 0 {
            port.error("containerPort", "must be between 1 and 65535");
        }
        let protocol = protocol(&port);
        if let Some(published_port) = port.number("hostPort").filter(|port| *port > 0) {
            let host_ip = port.parsed("hostIP", str::parse);
            let publish_mode = PublishMode::Host;
            let name = String::new();
            open.push(PortConfig {
                name,
                protocol,
                target_port: number,
                published_port,
                publish_mode,
                host_ip,
            });
        }
        named.extend(port.text("name").map(|name| (name, number)));
        port.report_unconverted(unconverted::CONTAINER_PORT);
        unused_fields::reject_unknown(&port);
    }
    (named, open)
}

pub(super) fn protocol(port: &YamlMappingReader<'_>) -> Protocol {
    let protocol = port.parsed("protocol", |text| match text.to_ascii_uppercase().as_str() {
        "TCP" => Ok(Protocol::Tcp),
        "UDP" => Ok(Protocol::Udp),
        "SCTP" => Ok(Protocol::Sctp),
        _ => Err(format!("{text:?} is not one of TCP, UDP or SCTP")),
    });
    protocol.unwrap_or_default()
}

/// Reads the container's `securityContext`. Unset fields are inherited from the pod.
fn read_security_context(
    container: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
    spec: &mut ContainerSpec,
) {
    let (mut user, mut group) = (pod.security.user, pod.security.group);
    let mut is_non_root = pod.security.is_non_root;
    spec.groups.clone_from(&pod.security.groups);
    spec.groups.extend(pod.security.fs_group.map(|group| group.to_string()));
    if let Some(fields) = container.nested("securityContext") {
        user = fields.number("runAsUser").or(user);
        group = fields.number("runAsGroup").or(group);
        is_non_root = fields.flag("runAsNonRoot").unwrap_or(is_non_root);
        spec.read_only = fields.flag("readOnlyRootFilesystem").unwrap_or_default();
        if let Some(inner) = fields.nested("capabilities") {
            let names = |member| capabilities(&inner.texts(member)).into_iter().collect();
            (spec.capability_add, spec.capability_drop) = (names("add"), names("drop"));
            unused_fields::reject_unknown(&inner);
        }
        if fields.flag("allowPrivilegeEscalation") == Some(false) {
            spec.extra.insert("Privileges".to_owned(), json!({"NoNewPrivileges": true}));
        }
        // `handle_privileged` acts on this field.
        fields.get("privileged");
        fields.report_unconverted(unconverted::SECURITY_CONTEXT);
        fields.report_unconverted(unconverted::CONTAINER_SECURITY_CONTEXT);
        unused_fields::reject_unknown(&fields);
    }
    let refuse = |problem: &str| {
        let position = container.position_of("securityContext");
        container.log.error(position, format!("{}: {problem}", pod.workload));
    };
    match (user, group) {
        (Some(0), _) if is_non_root => {
            refuse("runAsUser is 0, which runAsNonRoot forbids: change one of them");
        }
        (Some(user), Some(group)) => spec.user = format!("{user}:{group}"),
        (Some(user), None) => spec.user = user.to_string(),
        // The engine would run a container that has only a group as root, whatever the image's user is.
        (None, Some(_)) => {
            refuse("runAsGroup needs runAsUser: set it to the ID of the image's user")
        }
        // Only the node knows the image's user.
        (None, None) if is_non_root => {
            drop(spec.labels.insert(NON_ROOT.to_owned(), "true".to_owned()))
        }
        (None, None) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{convert, deployment};
    use super::NON_ROOT;

    /// Returns the container's user and whether the node must check that it is not root.
    fn user(container: &str, pod: &str) -> Result<(String, bool), String> {
        let [container, pod] = [container, pod].map(|it| format!("securityContext: {{{it}}}"));
        let (stack, _) = convert(&deployment(&container, &pod)).map_err(|it| it.to_string())?;
        let spec = &stack.services["web"].spec.task_template.container_spec;
        Ok((spec.user.clone(), spec.labels.contains_key(NON_ROOT)))
    }

    #[test]
    fn a_security_context_never_makes_a_container_root() {
        let non_root = "runAsNonRoot: true";
        assert_eq!(user("runAsGroup: 7", "runAsUser: 5"), Ok(("5:7".to_owned(), false)));
        assert_eq!(user("runAsUser: 5", non_root), Ok(("5".to_owned(), false)));
        assert_eq!(user("", non_root), Ok((String::new(), true)));
        assert_eq!(user("runAsNonRoot: false", non_root), Ok((String::new(), false)));
        assert!(user("runAsGroup: 7", "").unwrap_err().contains("runAsGroup needs runAsUser"));
        assert!(user("runAsUser: 0", non_root).unwrap_err().contains("runAsNonRoot forbids"));
    }
}
