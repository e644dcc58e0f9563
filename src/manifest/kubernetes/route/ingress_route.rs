//! Converts Traefik's `IngressRoute` to routes. Its rules have the same syntax as those in Traefik labels.

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::model::{EntryPoints, HttpRoute, RouteBackend};
use super::{RouteContext, access, middleware};
use crate::domain::Labels;
use crate::domain::route::names_only_versions_and_ciphers;
use crate::domain::route::writer::{RouteSettingValue, RouteSettings};
use crate::manifest::fields::Fields;

/// Reads all routes of an `IngressRoute`.
pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let tls = spec.nested("tls");
    let router = tls.as_ref().map(|tls| tls_settings(tls, object, scope)).unwrap_or_default();
    let names = spec.texts("entryPoints");
    // An empty `tls: {}` also enables TLS.
    let https =
        access::entry_points(names.iter().map(String::as_str), object).https || tls.is_some();
    let entry_points = EntryPoints { http: !https, https };
    let mut routes = Vec::new();
    for (number, item) in spec.list("routes").iter().enumerate() {
        let route = Fields::new(item, format!("{}.{number}", spec.path_of("routes")), spec.log);
        let Some(rule) = route.text("match") else {
            route.error("match", "is required, for example Host(`shop.example.com`)");
            continue;
        };
        let mut converted = HttpRoute {
            rule: Some(rule),
            entry_points,
            router: router.clone(),
            ..HttpRoute::default()
        };
        if let Some(priority) = route.text("priority") {
            converted.router.insert("priority".to_owned(), priority);
        }
        for item in route.list("middlewares") {
            let part = |name| item.get(name).and_then(crate::manifest::TreeNode::text);
            let middleware_namespace = part("namespace").unwrap_or(&object.namespace);
            let name = part("name").unwrap_or_default();
            converted.middlewares.push(middleware::named(
                middleware_namespace,
                name,
                object,
                workloads,
                scope,
            ));
        }
        for (number, item) in route.list("services").iter().enumerate() {
            let key_path = format!("{}.{number}", route.path_of("services"));
            let service = Fields::new(item, key_path, route.log);
            let to = backend(&service, object, &mut converted.settings);
            converted.backends.extend(Some(to).filter(|to| to.weight != Some(0)));
        }
        unused_fields::skip(&route, &["kind", "syntax"]);
        unused_fields::report_ignored(&route, &["observability"]);
        unused_fields::reject_unknown(&route);
        routes.push(converted);
    }
    if !spec.list("parentRefs").is_empty() {
        let remedy = "add the rules and middlewares of the parents to these routes";
        access::refuse_unsupported("parentRefs", remedy, object);
    }
    unused_fields::reject_unknown(&spec);
    routes
}

/// Reads `tls`, and returns it as settings of a router.
fn tls_settings(tls: &Fields<'_>, object: &KubeObject<'_>, scope: RouteContext<'_>) -> Labels {
    let mut router = Labels::new();
    if let Some(secret) = tls.text("secretName") {
        scope.store.add_certificate(&object.namespace, &secret, tls.position);
    }
    if let Some(options) = tls.nested("options")
        && let Some(name) = options.text("name")
    {
        let namespace = options.text("namespace").unwrap_or_else(|| object.namespace.clone());
        access::check_tls_options(&name, &namespace, object, scope);
        // The reverse proxy does not see the TLSOption, and would disable a route with any other name.
        if names_only_versions_and_ciphers(name.split('@').next().unwrap_or_default()) {
            router.insert("tls.options".to_owned(), name);
        }
    }
    for (number, item) in tls.list("domains").iter().enumerate() {
        let domain = Fields::new(item, tls.path_of("domains"), tls.log);
        let main = domain.text("main").unwrap_or_default();
        router.insert(format!("tls.domains[{number}].main"), main);
        let sans = domain.texts("sans").join(",");
        if !sans.is_empty() {
            router.insert(format!("tls.domains[{number}].sans"), sans);
        }
        unused_fields::reject_unknown(&domain);
    }
    unused_fields::skip(tls, &["certResolver", "store"]);
    unused_fields::reject_unknown(tls);
    router
}

fn backend(
    service: &Fields<'_>,
    object: &KubeObject<'_>,
    settings: &mut RouteSettings,
) -> RouteBackend {
    if let Some(scheme) = service.text("scheme") {
        settings.scheme = Some(RouteSettingValue::Verbatim(scheme));
    }
    if service.get("sticky").is_some() {
        settings.sticky = Some(RouteSettingValue::Typed(true));
    }
    if service.text("kind").as_deref() == Some("TraefikService") {
        service.error(
            "kind",
            "TraefikService is not supported: list the Services directly, each with its `weight`",
        );
    }
    let cluster_only_fields = [
        "kind",
        "nativeLB",
        "nodePortLB",
        "passHostHeader",
        "responseForwarding",
        "serversTransport",
        "strategy",
    ];
    unused_fields::skip(service, &cluster_only_fields);
    unused_fields::report_ignored(service, &["healthCheck", "passiveHealthCheck"]);
    if !service.list("middlewares").is_empty() {
        let field = service.path_of("middlewares");
        access::refuse_unsupported(&field, "list them in the route's middlewares", object);
    }
    let backend = RouteBackend {
        service: service.text("name").unwrap_or_default(),
        namespace: service.text("namespace").unwrap_or_else(|| object.namespace.clone()),
        port: service.text("port").unwrap_or_default(),
        weight: service.number("weight").or(Some(1)),
    };
    unused_fields::reject_unknown(service);
    backend
}
