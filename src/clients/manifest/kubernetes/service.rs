//! Converts Kubernetes Services to the DNS aliases and ports of workloads.

mod external_endpoints;

use std::collections::BTreeMap;

use swarm_domain::Labels;
use swarm_domain::network::endpoint::{
    BalanceAlgorithm, LABEL_PORTS, VipPortMapping, add_vip_port_mappings,
};
use swarm_domain::network::not_ready_names;
use swarm_domain::service::{EndpointMode, PortConfig, Protocol, PublishMode};

use super::container::protocol;
use super::object::{KubeObject, ObjectStore};
use super::unused_fields;
use super::workload::Workload;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// A Kubernetes Service, as routes and middlewares refer to it.
#[derive(Debug)]
pub(super) struct KubeService {
    pub(super) name: String,
    pub(super) namespace: String,
    selector: Labels,
    ports: Vec<ServicePort>,
    /// Whether the Service is headless: its name resolves to the pods, and it has no virtual IP or port mapping.
    is_headless: bool,
    /// Whether the Service's names also resolve to pods that are not ready.
    publishes_not_ready: bool,
}

#[derive(Clone, Debug)]
struct ServicePort {
    name: String,
    port: u16,
    /// The `targetPort` of the Service port: the number or name of a container port.
    target: String,
    protocol: Protocol,
    /// The port that is published on all nodes, if any.
    published: Option<u16>,
    application_protocol: ApplicationProtocol,
}

/// What a port of a Service carries, as Istio reads it from `appProtocol` or else from the prefix of the port's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApplicationProtocol {
    /// HTTP/1.1, HTTP/2 or gRPC, without TLS.
    Http,
    /// A protocol that the reverse proxy cannot read.
    Opaque,
    /// The port names no protocol that Istio knows.
    Undeclared,
}

impl ApplicationProtocol {
    fn named(name: &str) -> Self {
        match name.to_ascii_lowercase().split('-').next().unwrap_or_default() {
            "http" | "http2" | "grpc" | "kubernetes.io/h2c" | "kubernetes.io/ws" => Self::Http,
            "https" | "tls" | "tcp" | "udp" | "mongo" | "mysql" | "redis" | "kubernetes.io/wss" => {
                Self::Opaque
            }
            _ => Self::Undeclared,
        }
    }
}

impl ServicePort {
    /// The number of the container's port.
    fn target(&self, workload: &Workload<'_>) -> Option<u16> {
        self.target.parse().ok().or_else(|| workload.ports.get(&self.target).copied())
    }
}

impl KubeService {
    pub(super) fn selects(&self, workload: &Workload<'_>) -> bool {
        workload.matches_service_selector(&self.namespace, &self.selector)
    }

    pub(super) fn has_tcp_port(&self, port: u16) -> bool {
        self.ports.iter().any(|it| it.port == port && it.protocol == Protocol::Tcp)
    }

    pub(super) fn tcp_ports_with(&self, protocol: ApplicationProtocol) -> Vec<u16> {
        let tcp = self.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        tcp.filter(|it| it.application_protocol == protocol).map(|it| it.port).collect()
    }

    pub(super) fn publishes(&self, port: u16) -> bool {
        let is_it = |it: &ServicePort| it.published == Some(port) && it.protocol == Protocol::Tcp;
        self.ports.iter().any(is_it)
    }

    /// Returns the index and container port of each workload that the Service selects. `port` is a Service port, by
    /// number or name.
    pub(super) fn backends(&self, workloads: &[Workload<'_>], port: &str) -> Vec<(usize, u16)> {
        let is_match = |it: &&ServicePort| it.name == port || it.port.to_string() == port;
        let port = self.ports.iter().find(is_match).or_else(|| self.ports.first());
        let met = workloads.iter().enumerate();
        let met = met.filter(|(_, workload)| {
            workload.matches_service_selector(&self.namespace, &self.selector)
        });
        met.filter_map(|(at, workload)| Some((at, port?.target(workload)?))).collect()
    }
}

/// Adds the DNS names and ports of all Services to the workloads that they select.
pub(super) fn apply_all(
    objects: &[KubeObject<'_>],
    workloads: &mut [Workload<'_>],
    store: &ObjectStore<'_>,
) -> Vec<KubeService> {
    let mut services = Vec::new();
    // The published ports that are in use, with the name of the Service that uses each.
    let mut used_ports: BTreeMap<(u16, Protocol), String> = BTreeMap::new();
    for object in objects.iter().filter(|object| object.kind == "Service") {
        let Some(fields) = object.fields.nested("spec") else {
            object.fields.error("spec", "is missing");
            continue;
        };
        let service = read(object, &fields, &mut used_ports);
        let is_sticky = fields.text("sessionAffinity").as_deref() == Some("ClientIP");
        let external_name = fields.text("externalName");
        finish(object, &fields);
        let mut any = false;
        for workload in workloads.iter_mut() {
            if !workload.matches_service_selector(&service.namespace, &service.selector) {
                continue;
            }
            workload.add_aliases(&service, store);
            workload.publish_ports(&service, store);
            if any {
                workload.unpublish_ports(&service);
            }
            any = true;
            if is_sticky {
                workload.label(BalanceAlgorithm::LABEL, BalanceAlgorithm::SourceAddress.as_str());
            }
        }
        let met = workloads
            .iter()
            .filter(|it| it.matches_service_selector(&service.namespace, &service.selector));
        let met: Vec<&str> = met.map(|it| it.name.as_str()).collect();
        if met.len() > 1 && service.ports.iter().any(|port| port.published.is_some()) {
            let (first, others) = (met[0], met[1..].join(", "));
            let message = format!(
                "Service {}: its published ports forward only to {first}, not to {others}",
                object.name
            );
            fields.log.warn(object.fields.position, message);
        }
        if !any && !external_endpoints::add_host_entries(object, &fields, objects, workloads) {
            let message = match external_name {
                Some(name) => format!(
                    "Service {}: externalName is not supported: clients must connect to {name} \
                     directly",
                    object.name
                ),
                None => format!("Service {} selects no workload in these files", object.name),
            };
            fields.log.warn(object.fields.position, message);
        }
        services.push(service);
    }
    services
}

/// Returns the qualified DNS names of a Service in Kubernetes.
pub(super) fn qualified_names(name: &str, namespace: &str) -> [String; 3] {
    let whole = format!("{name}.{namespace}");
    [whole.clone(), format!("{whole}.svc"), format!("{whole}.svc.cluster.local")]
}

/// Checks the remaining fields of a Service, which the conversion does not use.
fn finish(object: &KubeObject<'_>, fields: &YamlMappingReader<'_>) {
    if fields.text("clusterIP").is_some_and(|address| !matches!(address.as_str(), "" | "None")) {
        fields.log.ignored(fields.position_of("clusterIP"), "clusterIP");
    }
    // Cloud providers have their own annotations for a load balancer in a private network.
    let is_internal = |(key, value): &(&String, &String)| {
        let key = key.to_lowercase().replace('-', "");
        let is_flag = key.contains("internal") && *value != "false";
        key.contains("loadbalancer") && (is_flag || value.eq_ignore_ascii_case("internal"))
    };
    if let Some((key, _)) = object.annotations.iter().find(is_internal)
        && fields.text("type").as_deref() == Some("LoadBalancer")
    {
        let message = format!(
            "Service {}: {key} has no effect: its ports are published on all addresses of the nodes",
            object.name
        );
        fields.log.warn(object.fields.position, message);
    }
    fields.report_unconverted(unconverted::SERVICE);
    unused_fields::reject_unknown(fields);
    unused_fields::reject_unknown(&object.fields);
}

fn read(
    object: &KubeObject<'_>,
    fields: &YamlMappingReader<'_>,
    used_ports: &mut BTreeMap<(u16, Protocol), String>,
) -> KubeService {
    let kind = fields.text("type").unwrap_or_default();
    let ports = fields.list("ports").iter().enumerate().map(|(number, item)| {
        let path = format!("{}.{number}", fields.path_of("ports"));
        let item = YamlMappingReader::new(item, path, fields.log);
        let port = item.number("port").unwrap_or_default();
        if port == 0 {
            item.error("port", "must be between 1 and 65535");
        }
        let protocol = protocol(&item);
        let wanted = match kind.as_str() {
            "LoadBalancer" => Some(port),
            "NodePort" => Some(item.number("nodePort").unwrap_or_default()),
            _ => None,
        };
        let published =
            wanted.map(|wanted| match used_ports.get(&(wanted, protocol)).filter(|_| wanted > 0) {
                Some(other) => {
                    let message = format!(
                        "port {wanted} is already published by {other}: {} gets a free port \
                         instead",
                        object.name
                    );
                    fields.log.warn(item.position, message);
                    0
                }
                None => {
                    used_ports.insert((wanted, protocol), object.name.clone());
                    wanted
                }
            });
        let target = item.text("targetPort").filter(|target| !matches!(target.as_str(), "" | "0"));
        item.report_unconverted(unconverted::SERVICE_PORT);
        let name = item.text("name").unwrap_or_default();
        let declared = item.text("appProtocol");
        let application_protocol = ApplicationProtocol::named(declared.as_ref().unwrap_or(&name));
        unused_fields::reject_unknown(&item);
        let target = target.unwrap_or_else(|| port.to_string());
        ServicePort { name, port, target, protocol, published, application_protocol }
    });
    KubeService {
        name: object.name.clone(),
        namespace: object.namespace.clone(),
        ports: ports.collect(),
        selector: fields.pairs("selector"),
        is_headless: fields.text("clusterIP").as_deref() == Some("None"),
        publishes_not_ready: fields.flag("publishNotReadyAddresses").unwrap_or_default(),
    }
}

impl Workload<'_> {
    /// Adds the Kubernetes DNS names of a Service as network aliases.
    fn add_aliases(&mut self, service: &KubeService, store: &ObjectStore<'_>) {
        let (name, namespace) = (&service.name, &service.namespace);
        let names = qualified_names(name, namespace);
        // The short name is ambiguous if Services in several namespaces have it, so only the qualified names are added.
        let short = (!store.is_service_name_ambiguous(name)).then(|| name.clone());
        let aliases: Vec<String> = short.into_iter().chain(names).collect();
        let networks = &mut self.service.spec.task_template.networks;
        let Some(network) = networks.iter_mut().find(|it| it.target != "host") else { return };
        network.aliases.extend(aliases.iter().cloned());
        if service.publishes_not_ready {
            self.publish_not_ready(service, &aliases, store);
        }
    }

    /// Implements `publishNotReadyAddresses`: makes a Service's DNS names resolve directly to the pods, ready or not.
    /// Warns about connections that still go through a load balancer, because it forwards only to ready pods.
    fn publish_not_ready(
        &mut self,
        service: &KubeService,
        names: &[String],
        store: &ObjectStore<'_>,
    ) {
        let is_mapped = |port: &ServicePort| port.target(self) != Some(port.port);
        let exception = if !service.is_headless && service.ports.iter().any(is_mapped) {
            Some("has no effect, because a port differs from its targetPort: make them equal")
        } else {
            not_ready_names::add(&mut self.service.spec.labels, names);
            let is_published = service.ports.iter().any(|port| port.published.is_some());
            is_published.then_some("has no effect on its published ports, only on its DNS names")
        };
        if let Some(exception) = exception {
            let message = format!("Service {}: publishNotReadyAddresses {exception}", service.name);
            store.log.warn(self.position, message);
        }
    }

    /// Removes a Kubernetes Service's published ports from one workload, because another workload that the same Service
    /// selects already publishes them.
    fn unpublish_ports(&mut self, service: &KubeService) {
        let endpoint = self.service.spec.endpoint_spec.get_or_insert_default();
        let belongs_to_service = |port: &PortConfig| {
            let wanted = service.ports.iter().filter_map(|it| Some((it.published?, it.protocol)));
            port.publish_mode == PublishMode::Ingress
                && wanted.into_iter().any(|it| it == (port.published_port, port.protocol))
        };
        endpoint.ports.retain(|port| !belongs_to_service(port));
    }

    /// Publishes the Service's ports, and maps those that differ from the container ports.
    fn publish_ports(&mut self, service: &KubeService, store: &ObjectStore<'_>) {
        let mut mappings = Vec::new();
        for port in &service.ports {
            let Some(target_port) = port.target(self) else {
                let message =
                    format!("Service {}: no container has a port {:?}", service.name, port.target);
                // A headless Service forwards no ports, and Helm charts list ports of disabled features in it.
                if service.is_headless {
                    store.log.warn(self.position, format!("{message}, so that port is ignored"));
                } else {
                    store.log.error(self.position, message);
                }
                continue;
            };
            if port.port != target_port && !service.is_headless {
                mappings.push(VipPortMapping {
                    protocol: port.protocol,
                    port: port.port,
                    target_port,
                });
            }
            let Some(published_port) = port.published else { continue };
            let endpoint = self.service.spec.endpoint_spec.get_or_insert_default();
            // The port is published on all nodes, which also satisfies `hostPort`.
            endpoint.ports.retain(|known| {
                known.publish_mode == PublishMode::Ingress
                    || known.published_port != published_port
                    || known.protocol != port.protocol
            });
            endpoint.ports.push(PortConfig {
                name: port.name.clone(),
                protocol: port.protocol,
                target_port,
                published_port,
                publish_mode: PublishMode::Ingress,
                host_ip: None,
            });
        }
        let labels = &mut self.service.spec.labels;
        for (ignored, used) in add_vip_port_mappings(labels, &mappings) {
            let message = format!(
                "{}: several Services map its port {}: using {used} and ignoring {ignored}",
                self.name, ignored.port
            );
            store.log.warn(self.position, message);
        }
        let endpoint = self.service.spec.endpoint_spec.get_or_insert_default();
        let is_open = endpoint.ports.iter().any(|port| port.publish_mode == PublishMode::Ingress);
        let has_several = self.service.spec.mode.replicas().is_none_or(|count| count > 1);
        if service.is_headless && has_several && !is_open && !labels.contains_key(LABEL_PORTS) {
            endpoint.mode = Some(EndpointMode::Dnsrr);
        } else {
            endpoint.mode = Some(EndpointMode::Vip);
        }
    }
}
