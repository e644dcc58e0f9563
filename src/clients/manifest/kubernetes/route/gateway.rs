//! Resolves the `parentRefs` of an `HTTPRoute` to the listeners of Gateways.

use swarm_domain::collections::DynSort as _;

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::model::EntryPoints;
use super::{RouteContext, access};
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

#[derive(Default)]
pub(super) struct RouteListeners {
    pub(super) entry_points: EntryPoints,
    /// The hostnames of the listeners that specify one.
    pub(super) hosts: Vec<String>,
}

/// Resolves a route's `parentRefs` to Gateway listeners. A Gateway that is not in the manifests is assumed to listen for
/// HTTPS. That is a safe default, because the reverse proxy also serves an HTTPS route over HTTP until the route has a
/// certificate.
pub(super) fn listeners(
    route: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    scope: RouteContext<'_>,
) -> RouteListeners {
    let mut found = RouteListeners::default();
    for parent in route.items("parentRefs") {
        let name = parent.text("name").unwrap_or_default();
        let namespace = parent.text("namespace").unwrap_or_else(|| object.namespace.clone());
        let (section, port) = (parent.text("sectionName"), parent.number::<u16>("port"));
        parent.report_unread(unconverted::PARENT_REF);
        let is_parent = |it: &&KubeObject<'_>| {
            it.kind == "Gateway" && it.name == name && it.namespace == namespace
        };
        let Some(gateway) = scope.objects.iter().find(is_parent) else {
            let section = section.unwrap_or_default().to_lowercase();
            // Guess the protocol from the section name.
            let is_plain =
                section.contains("http") && !section.contains("https") || section == "web";
            found.entry_points.http |= is_plain;
            found.entry_points.https |= !is_plain;
            continue;
        };
        for listener in read_gateway(gateway) {
            let (own_name, own_port) = (listener.text("name"), listener.number::<u16>("port"));
            if (section.is_none() || section == own_name) && (port.is_none() || port == own_port) {
                found.add(&listener, own_port, gateway, scope);
            }
        }
    }
    if found.entry_points == EntryPoints::default() {
        found.entry_points.https = true;
    }
    found.hosts.dyn_sort();
    found.hosts.dedup();
    found
}

/// Refuses a Gateway that is private or requires client certificates, and returns its listeners.
fn read_gateway<'a>(gateway: &KubeObject<'a>) -> Vec<YamlMappingReader<'a>> {
    let spec = gateway.fields.nested("spec");
    unused_fields::reject_unknown(&gateway.fields);
    let Some(spec) = spec else { return Vec::new() };
    if let Some(class) = spec.text("gatewayClassName") {
        access::check_is_public("gatewayClassName", &class, gateway);
    }
    if let Some(tls) = spec.nested("tls") {
        access::refuse_client_certificates(&tls, "frontend", gateway);
        tls.ignore_unknown();
    }
    let listeners = spec.items("listeners");
    spec.report_unread(unconverted::GATEWAY);
    listeners
}

impl RouteListeners {
    /// Adds a listener's entry point and hostname, and adds its certificates to the stack.
    fn add(
        &mut self,
        listener: &YamlMappingReader<'_>,
        port: Option<u16>,
        gateway: &KubeObject<'_>,
        scope: RouteContext<'_>,
    ) {
        let is_secure = matches!(listener.text("protocol").as_deref(), Some("HTTPS" | "TLS"));
        self.entry_points.https |= is_secure;
        self.entry_points.http |= !is_secure;
        self.hosts.extend(listener.text("hostname"));
        let served_port = if is_secure { 443 } else { 80 };
        if let Some(port) = port.filter(|port| *port != served_port) {
            let message = format!(
                "{}: the listener for port {port} is served on port {served_port}",
                gateway.display_name()
            );
            listener.log.warn(listener.position, message);
        }
        if let Some(tls) = listener.nested("tls") {
            access::refuse_client_certificates(&tls, "frontendValidation", gateway);
            for secret in tls.items("certificateRefs") {
                let namespace =
                    secret.text("namespace").unwrap_or_else(|| gateway.namespace.clone());
                let name = secret.text("name").unwrap_or_default();
                scope.store.add_certificate(&namespace, &name, listener.position);
                secret.report_unread(unconverted::CERTIFICATE_REF);
            }
            tls.report_unread(unconverted::GATEWAY_LISTENER_TLS);
        }
        listener.report_unread(unconverted::GATEWAY_LISTENER);
    }
}
