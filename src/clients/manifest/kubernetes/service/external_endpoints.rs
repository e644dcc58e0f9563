//! Services without a selector: DNS names for the external addresses in their Endpoints or `EndpointSlice`s.

use swarm_values::env::host_entry;

use super::qualified_names;
use crate::fields::YamlMappingReader;
use crate::kubernetes::object::KubeObject;
use crate::kubernetes::workload::Workload;
use crate::unconverted::kubernetes as unconverted;

/// The label of an `EndpointSlice` with the name of its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Adds `/etc/hosts` entries for a Kubernetes Service without a selector to all containers in the Service's namespace.
/// Returns whether the Service has any endpoint addresses.
pub(crate) fn add_host_entries(
    service: &KubeObject<'_>,
    spec: &YamlMappingReader<'_>,
    objects: &[KubeObject<'_>],
    workloads: &mut [Workload<'_>],
) -> bool {
    let belongs_to_service = |object: &&KubeObject<'_>| {
        let is_named = match object.kind {
            "Endpoints" => object.name == service.name,
            "EndpointSlice" => object.labels.get(SERVICE_NAME) == Some(&service.name),
            _ => false,
        };
        is_named && object.namespace == service.namespace
    };
    let mut addresses = Vec::new();
    let mut ports = Vec::new();
    for object in objects.iter().filter(belongs_to_service) {
        for group in object.fields.items("subsets").iter().chain([&object.fields]) {
            addresses.extend(ready_addresses(group));
            for port in group.items("ports") {
                ports.extend(port.text("port"));
                port.report_unread(unconverted::ENDPOINT_PORT);
            }
            group.report_unread(unconverted::ENDPOINT_GROUP);
        }
    }
    if addresses.is_empty() {
        return false;
    }
    let wanted = spec.list("ports").iter().filter_map(|port| port.get("port")?.text());
    let wanted: Vec<String> = wanted.map(str::to_owned).collect();
    if !ports.is_empty() && !wanted.is_empty() && wanted.iter().all(|port| !ports.contains(port)) {
        let message = format!(
            "Service {}: clients must connect to port {}, the port of its Endpoints",
            service.name, ports[0]
        );
        spec.log.warn(service.fields.position, message);
    }
    let names = qualified_names(&service.name, &service.namespace);
    let callers = workloads.iter_mut().filter(|it| it.namespace == service.namespace);
    for caller in callers {
        let hosts = &mut caller.service.spec.task_template.container_spec.hosts;
        for name in names.iter().chain([&service.name]) {
            let entries = addresses.iter().map(|address| host_entry(&format!("{name}={address}")));
            hosts.extend(entries.flatten());
        }
    }
    true
}

/// Reads the addresses of an `EndpointSlice`, or of a subset of an Endpoints object, that are ready for traffic.
fn ready_addresses(group: &YamlMappingReader<'_>) -> Vec<String> {
    let mut addresses = Vec::new();
    for address in group.items("addresses") {
        addresses.extend(address.text("ip"));
        address.report_unread(unconverted::ENDPOINT);
    }
    for endpoint in group.items("endpoints") {
        let (own, conditions) = (endpoint.texts("addresses"), endpoint.nested("conditions"));
        if conditions.as_ref().and_then(|it| it.flag("ready")) == Some(false) {
            continue;
        }
        addresses.extend(own);
        if let Some(conditions) = conditions {
            conditions.report_unread(unconverted::ENDPOINT_CONDITIONS);
        }
        endpoint.report_unread(unconverted::ENDPOINT);
    }
    addresses
}
