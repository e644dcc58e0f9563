//! Converts a pod template: its containers and the settings that they share.

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::auxiliary::{AuxiliaryRole, AuxiliarySpec};
use swarm_domain::container::registry::{DockerConfig, registry_of};
use swarm_domain::container::{DnsConfig, RegistryAuth};
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::service::TaskTemplate;
use swarm_domain::{Labels, Nanos};
use swarm_values::env;
use swarm_values::files::SecretOrConfigRef;

use super::container::{self, ConvertedContainer};
use super::object::{Metadata, ObjectStore, metadata};
use super::statefulset::StatefulSetPodSettings;
use super::topology::TopologyRule;
use super::volume::{self, PodVolume};
use super::{placement, unused_fields};
use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::kubernetes as unconverted;

/// The workload that is being converted, and the objects that it may refer to.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkloadContext<'a> {
    pub(super) store: &'a ObjectStore<'a>,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

/// The pod-level context that is needed to read a pod's containers and volumes.
#[derive(Debug)]
pub(super) struct PodContext<'a> {
    pub(super) store: &'a ObjectStore<'a>,
    pub(super) namespace: &'a str,
    /// The name of the pod's ServiceAccount, which the downward API can show.
    pub(super) service_account: &'a str,
    /// The name of the workload, used in messages and in the names of generated secrets.
    pub(super) workload: &'a str,
    pub(super) labels: &'a Labels,
    pub(super) annotations: &'a Labels,
    /// Whether the pod belongs to a StatefulSet, and so has a stable name.
    pub(super) is_stateful: bool,
    pub(super) volumes: BTreeMap<String, PodVolume>,
    pub(super) containers: Vec<&'a YamlNode>,
    /// Whether the pod has several containers, which share its volumes.
    pub(super) is_shared: bool,
    /// The pod's `securityContext`, which applies where a container sets none.
    pub(super) security: PodSecurityContext,
}

/// The user, groups and sysctls in a pod's `securityContext`.
#[derive(Clone, Debug, Default)]
pub(super) struct PodSecurityContext {
    pub(super) user: Option<u32>,
    pub(super) group: Option<u32>,
    /// The value of `runAsNonRoot`.
    pub(super) is_non_root: bool,
    pub(super) groups: Vec<String>,
    pub(super) fs_group: Option<u32>,
    pub(super) sysctls: Labels,
}

/// The parts of a service that are derived from a pod template.
#[derive(Debug, Default)]
pub(super) struct Pod {
    pub(super) labels: Labels,
    pub(super) task: TaskTemplate,
    /// The pod's affinity rules and topology spread constraints that refer to other pods.
    pub(super) topology_rules: Vec<TopologyRule>,
    pub(super) secrets: Vec<SecretOrConfigRef>,
    pub(super) configs: Vec<SecretOrConfigRef>,
    /// Service labels that are derived from the pod, such as those for probes.
    pub(super) service_labels: Labels,
    pub(super) ports: BTreeMap<String, u16>,
    /// The ports that the pod publishes on its host (`hostPort`).
    pub(super) host_ports: Vec<swarm_domain::service::PortConfig>,
    /// Whether the pod uses a persistent volume that other pods may not use at the same time.
    pub(super) has_claim: bool,
    /// The credentials in `imagePullSecrets` for the registry of the main container's image.
    pub(super) registry_auth: Option<RegistryAuth>,
    pub(super) service_account: String,
    pub(super) restart: Option<String>,
    pub(super) deadline: Option<u64>,
}

impl PodContext<'_> {
    pub(super) fn missing_config_map(&self, name: &str) -> String {
        format!(
            "{} needs the ConfigMap {name}, which is not in these files, so its values come from \
             secrets: add its file with `-c`, or create any missing value with \
             `swarm secret set {name}.KEY -`",
            self.workload
        )
    }

    pub(super) fn claim(&self, name: &str) -> PodVolume {
        let known = self.store.claims.get(&(self.namespace.to_owned(), name.to_owned()));
        let own = || PodVolume::claim(self.store.claim_volume_name(self.namespace, name));
        known.cloned().unwrap_or_else(own)
    }
}

pub(super) fn read(
    template: &YamlMappingReader<'_>,
    head: Option<(&Labels, &Labels)>,
    WorkloadContext { store, namespace, name: workload }: WorkloadContext<'_>,
    stateful: Option<&StatefulSetPodSettings>,
) -> Pod {
    let own = match head {
        Some((labels, annotations)) => Metadata {
            name: None,
            namespace: None,
            labels: labels.clone(),
            annotations: annotations.clone(),
        },
        None => metadata(template),
    };
    let Some(spec) = template.nested("spec") else {
        template.error("spec", "is missing");
        return Pod::default();
    };
    let security = spec.nested("securityContext").map(|it| read_security(&it)).unwrap_or_default();
    let accounts = [spec.text("serviceAccountName"), spec.text("serviceAccount")];
    let service_account =
        accounts.into_iter().flatten().next().unwrap_or_else(|| "default".to_owned());
    let mut scope = PodContext {
        store,
        namespace,
        service_account: &service_account,
        workload,
        labels: &own.labels,
        annotations: &own.annotations,
        containers: spec.list("containers").iter().chain(spec.list("initContainers")).collect(),
        is_stateful: stateful.is_some(),
        volumes: stateful.map(|it| it.claims.clone()).unwrap_or_default(),
        is_shared: spec.list("containers").len() + spec.list("initContainers").len() > 1,
        security,
    };
    let volumes = volume::read_all(&spec, &scope);
    scope.volumes.extend(volumes);
    let mut pod = Pod {
        restart: spec.text("restartPolicy"),
        deadline: spec.number("activeDeadlineSeconds"),
        service_account: service_account.clone(),
        ..Pod::default()
    };
    read_containers(&spec, &scope, &mut pod);
    pod.task.placement = placement::read(&spec, &mut pod.topology_rules);
    volume::add_node_constraints(&scope, &mut pod.task);
    let is_on_host = spec.flag("hostNetwork").unwrap_or_default();
    let target = if is_on_host { "host".to_owned() } else { format!("{}_default", store.stack) };
    pod.task.networks = vec![NetworkAttachmentSpec { target, ..NetworkAttachmentSpec::default() }];
    if is_on_host {
        pod.host_ports.clear();
    }
    read_pod_level_settings(&spec, &mut pod);
    pod.registry_auth = registry_auth(&spec, &scope, &pod.task.container_spec.image);
    // A pod that mounts the host's `/proc` can see the host's processes there.
    let sees_host = scope.volumes.values().any(PodVolume::has_proc);
    for (member, what) in [("hostPID", "processes"), ("hostIPC", "shared memory")] {
        if spec.flag(member) == Some(true) && !(member == "hostPID" && sees_host) {
            let message = format!("{workload}: access to the host's {what} is not supported");
            spec.log.error(spec.position_of(member), message);
        }
    }
    spec.report_unconverted(unconverted::POD);
    unused_fields::reject_unknown(&spec);
    pod.labels = own.labels;
    pod
}

/// Reads the pod-level fields that apply to the main container.
fn read_pod_level_settings(spec: &YamlMappingReader<'_>, pod: &mut Pod) {
    let container = &mut pod.task.container_spec;
    container.hostname = spec.text("hostname").unwrap_or_default();
    // The default grace period of Kubernetes is longer than Docker's.
    let grace = spec.number("terminationGracePeriodSeconds").unwrap_or(30);
    container.stop_grace_period = Some(Nanos::from_secs(grace));
    for item in spec.list("hostAliases") {
        let item = YamlMappingReader::new(item, spec.path_of("hostAliases"), spec.log);
        let address = item.text("ip").unwrap_or_default();
        for name in item.texts("hostnames") {
            match env::host_entry(&format!("{name}={address}")) {
                Ok(entry) => container.hosts.push(entry),
                Err(message) => item.error("ip", message),
            }
        }
        unused_fields::reject_unknown(&item);
    }
    if let Some(dns) = spec.nested("dnsConfig") {
        let options = dns.items("options").into_iter().map(|option| {
            let name = option.text("name").unwrap_or_default();
            let value = option.text("value").map(|value| format!(":{value}")).unwrap_or_default();
            unused_fields::reject_unknown(&option);
            format!("{name}{value}")
        });
        container.dns_config = Some(DnsConfig {
            nameservers: dns.texts("nameservers"),
            search: dns.texts("searches"),
            options: options.collect(),
        });
        unused_fields::reject_unknown(&dns);
    }
}

/// Reads `imagePullSecrets`: the credentials for the registry of an image.
fn registry_auth(
    spec: &YamlMappingReader<'_>,
    scope: &PodContext<'_>,
    image: &str,
) -> Option<RegistryAuth> {
    let registry = registry_of(image);
    for item in spec.items("imagePullSecrets") {
        let name = item.text("name").unwrap_or_default();
        item.ignore_unknown();
        let Some(entries) = scope.store.secret(scope.namespace, &name) else {
            let message = format!(
                "the Secret {name} in imagePullSecrets is not in these files: log in with \
                 `docker login`, and deploy with `--with-registry-auth`"
            );
            spec.log.warn(spec.position_of("imagePullSecrets"), message);
            continue;
        };
        // The legacy `.dockercfg` format lists the registries without the enclosing `auths` key.
        let new =
            entries.get(".dockerconfigjson").map(|data| String::from_utf8_lossy(data).into_owned());
        let old = entries.get(".dockercfg");
        let old = old.map(|data| format!("{{\"auths\": {}}}", String::from_utf8_lossy(data)));
        let found =
            new.or(old).map(|text| DockerConfig::parse(&text).and_then(|it| it.stored(registry)));
        match found {
            Some(Ok(Some(found))) => return Some(RegistryAuth::of(&found)),
            Some(Ok(None)) => {}
            Some(Err(_)) | None => {
                let message =
                    format!("the Secret {name} does not contain valid Docker registry credentials");
                spec.log.error(item.position, message);
            }
        }
    }
    None
}

/// Reads the containers. The first is the task's main container; the others become sidecars and init containers.
fn read_containers(spec: &YamlMappingReader<'_>, scope: &PodContext<'_>, pod: &mut Pod) {
    let mut auxiliaries = Vec::new();
    for (member, all) in
        [("initContainers", spec.list("initContainers")), ("containers", spec.list("containers"))]
    {
        for (number, item) in all.iter().enumerate() {
            let path = format!("{}.{number}", spec.path_of(member));
            let fields = YamlMappingReader::new(item, path, spec.log);
            // An init container that always restarts is a sidecar.
            let is_sidecar = item.get("restartPolicy").and_then(YamlNode::text) == Some("Always");
            let role = match member {
                "containers" if number == 0 => None,
                "initContainers" if !is_sidecar => Some(AuxiliaryRole::Init),
                _ => Some(AuxiliaryRole::Beside),
            };
            let parts = container::read(&fields, scope, role);
            if parts.is_redundant {
                continue;
            }
            let ConvertedContainer { name, spec: container, resources, .. } = parts;
            pod.secrets.extend(parts.secrets);
            pod.configs.extend(parts.configs);
            pod.ports.extend(parts.ports);
            pod.host_ports.extend(parts.host_ports);
            let Some(role) = role else {
                pod.service_labels = parts.labels;
                pod.task.container_spec = container;
                pod.task.resources = resources;
                continue;
            };
            auxiliaries.push(AuxiliarySpec { name, role, container_spec: container, resources });
        }
    }
    if spec.list("containers").is_empty() {
        spec.error("containers", "a pod needs at least one container");
    }
    pod.has_claim = scope.volumes.values().any(PodVolume::is_claim);
    pod.task.companions = auxiliaries;
}

fn read_security(fields: &YamlMappingReader<'_>) -> PodSecurityContext {
    let sysctls = fields.items("sysctls").into_iter().filter_map(|item| {
        let sysctl = item.text("name").zip(item.text("value"));
        if sysctl.is_none() {
            item.log.error(item.position, format!("{}: set both `name` and `value`", item.path));
        }
        unused_fields::reject_unknown(&item);
        sysctl
    });
    let security = PodSecurityContext {
        user: fields.number("runAsUser"),
        group: fields.number("runAsGroup"),
        is_non_root: fields.flag("runAsNonRoot").unwrap_or_default(),
        groups: fields.texts("supplementalGroups"),
        fs_group: fields.number("fsGroup"),
        sysctls: sysctls.collect_map(),
    };
    fields.report_unconverted(unconverted::SECURITY_CONTEXT);
    fields.report_unconverted(unconverted::POD_SECURITY_CONTEXT);
    unused_fields::reject_unknown(fields);
    security
}
