//! Converts Traefik's `IngressRoute` to routes. Its rules have the same syntax as those in Traefik labels.

use swarm_domain::Labels;
use swarm_domain::route::names_only_versions_and_ciphers;
use swarm_domain::route::writer::{RouteSettingValue, RouteSettings};

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::model::{EntryPoints, HttpRoute, RouteBackend};
use super::{RouteContext, access, middleware};
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let annotated_class = object.annotations.get("kubernetes.io/ingress.class").cloned();
    for class in spec.text("ingressClassName").into_iter().chain(annotated_class) {
        access::check_is_public("the ingress class", &class, object);
    }
    let tls = spec.nested("tls");
    let router = tls.as_ref().map(|tls| tls_settings(tls, object, scope)).unwrap_or_default();
    let names = spec.texts("entryPoints");
    // An empty `tls: {}` also enables TLS.
    let https =
        access::entry_points(names.iter().map(String::as_str), object).https || tls.is_some();
    let entry_points = EntryPoints { http: !https, https };
    let mut routes = Vec::new();
    for (number, item) in spec.list("routes").iter().enumerate() {
        let route =
            YamlMappingReader::new(item, format!("{}.{number}", spec.path_of("routes")), spec.log);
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
        for item in route.items("middlewares") {
            let (name, namespace) = middleware::reference(&item, &object.namespace);
            let named = middleware::named(&namespace, &name, object, workloads, scope);
            converted.middlewares.push(named);
        }
        for (number, item) in route.list("services").iter().enumerate() {
            let key_path = format!("{}.{number}", route.path_of("services"));
            let service = YamlMappingReader::new(item, key_path, route.log);
            let to = backend(&service, object, &mut converted.settings);
            converted.backends.extend(Some(to).filter(|to| to.weight != Some(0)));
        }
        route.report_unconverted(unconverted::TRAEFIK_ROUTE);
        unused_fields::reject_unknown(&route);
        routes.push(converted);
    }
    if !spec.list("parentRefs").is_empty() {
        let remedy = "add the rules and middlewares of the parent IngressRoutes to these routes";
        access::refuse_unsupported("parentRefs", remedy, object);
    }
    unused_fields::reject_unknown(&spec);
    routes
}

/// Reads `tls`, and returns it as settings of a router.
fn tls_settings(
    tls: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    scope: RouteContext<'_>,
) -> Labels {
    let mut router = Labels::new();
    if let Some(secret) = tls.text("secretName") {
        scope.store.add_certificate(&object.namespace, &secret, tls.position);
    }
    let options = tls.nested("options").map(|it| middleware::reference(&it, &object.namespace));
    if let Some((name, namespace)) = options.filter(|(name, _)| !name.is_empty()) {
        access::check_tls_options(&name, &namespace, object, scope);
        // The reverse proxy does not see the TLSOption, and would disable a route with any other name.
        if names_only_versions_and_ciphers(name.split('@').next().unwrap_or_default()) {
            router.insert("tls.options".to_owned(), name);
        }
    }
    for (number, item) in tls.list("domains").iter().enumerate() {
        let domain = YamlMappingReader::new(item, tls.path_of("domains"), tls.log);
        let main = domain.text("main").unwrap_or_default();
        router.insert(format!("tls.domains[{number}].main"), main);
        let sans = domain.texts("sans").join(",");
        if !sans.is_empty() {
            router.insert(format!("tls.domains[{number}].sans"), sans);
        }
        unused_fields::reject_unknown(&domain);
    }
    tls.report_unconverted(unconverted::TRAEFIK_ROUTE_TLS);
    unused_fields::reject_unknown(tls);
    router
}

fn backend(
    service: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    settings: &mut RouteSettings,
) -> RouteBackend {
    if let Some(scheme) = service.text("scheme") {
        settings.scheme = Some(RouteSettingValue::Verbatim(scheme));
    }
    if let Some(sticky) = service.nested("sticky") {
        if let Some(cookie) = sticky.nested("cookie") {
            settings.sticky = Some(RouteSettingValue::Typed(true));
            cookie.report_unread(unconverted::TRAEFIK_STICKY_COOKIE);
        }
        sticky.ignore_unknown();
    }
    if service.text("kind").as_deref() == Some("TraefikService") {
        service.error(
            "kind",
            "TraefikService is not supported: list the Services directly, each with its `weight`",
        );
    }
    service.report_unconverted(unconverted::TRAEFIK_SERVICE);
    if !service.list("middlewares").is_empty() {
        let field = service.path_of("middlewares");
        access::refuse_unsupported(
            &field,
            "move the service's middlewares to the route's `middlewares`",
            object,
        );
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
