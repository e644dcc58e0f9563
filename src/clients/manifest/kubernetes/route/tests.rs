//! Tests of routes, through the route table that the reverse proxy builds from the labels.

use std::collections::BTreeMap;

use swarm_domain::route::{Middleware, RouteBackendPool, RouteTable};

use crate::kubernetes::tests::{convert, deployment};

const SERVICE: &str = "
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
";

/// The table of a stack with the workloads `web` and `new`, and these objects.
fn table(objects: &str) -> (RouteTable, Vec<String>) {
    let web = deployment("ports: [{containerPort: 8080}]", "") + SERVICE;
    let new = web.replace("name: web", "name: new").replace("app: web", "app: new");
    let (stack, notes) = convert(&format!("{web}\n---\n{new}\n---\n{objects}")).unwrap();
    let services =
        stack.services.values().map(|it| (it.spec.name.as_str(), &it.spec.labels, vec![]));
    let table = RouteTable::of(services, true);
    assert_eq!(table.notes, []);
    (table, notes)
}

/// Routes in their order, each with its service and port.
fn shown(table: &RouteTable) -> Vec<String> {
    let pool = |pool: &RouteBackendPool| {
        let members = pool.members.iter().map(|it| {
            let share = it.share.map(|share| format!("*{share}")).unwrap_or_default();
            format!("{}:{}{share}", it.service, it.port.unwrap_or_default())
        });
        members.collect::<Vec<_>>().join("+")
    };
    let empty = RouteBackendPool::default();
    let routes = table.routes.iter();
    let line = |it: &swarm_domain::route::Route| {
        let entry_points =
            format!("{}{}", if it.http { "h" } else { "" }, if it.https { "s" } else { "" });
        format!(
            "{entry_points} {:?} {}",
            it.rule,
            pool(table.pools.get(&it.pool).unwrap_or(&empty))
        )
    };
    routes.map(line).collect()
}

#[test]
fn http_route_follows_gateway_api_semantics() {
    let (table, notes) = table(
        "apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: x, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: edge}]
  hostnames: [shop.test]
  rules:
  - backendRefs: [{name: web, port: 80, weight: 90}, {name: new, port: 80, weight: 10}]
  - matches: [{headers: [{name: X-Trial, value: 'yes'}]}]
    backendRefs: [{name: new, port: 80}]
  - matches: [{path: {type: Exact, value: /health}}]
    backendRefs: [{name: web, port: 80}]
  - matches: [{path: {value: /old}}]
    filters: [{type: RequestRedirect, requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}, statusCode: 301}}]
  - matches: [{path: {value: /api}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
    backendRefs: [{name: web, port: 80}]
",
    );
    assert_eq!(notes, Vec::<String>::new());
    let host = r#"Host("shop.test")"#;
    let below = |path: &str| format!(r#"Any([Path("{path}"), PathPrefix("{path}/")])"#);
    assert_eq!(
        shown(&table),
        [
            format!(r#"h All([{host}, Path("/health")]) t_web:8080"#),
            format!("h All([{host}, {}]) ", below("/old")),
            format!("h All([{host}, {}]) t_web:8080", below("/api")),
            format!(r#"h All([{host}, Header("X-Trial", "yes")]) t_new:8080"#),
            format!("h {host} t_new:8080*10+t_web:8080*90"),
        ]
    );
    assert_eq!(table.routes[2].middlewares, [Middleware::StripPrefix(vec!["/api".to_owned()])]);
    let Middleware::RedirectRegex { regex, replacement, permanent: true } =
        &table.routes[1].middlewares[0]
    else {
        panic!("{:?}", table.routes[1]);
    };
    assert!(
        regex.contains("(/old)") && replacement.ends_with("/new${5}${6}"),
        "{regex} {replacement}"
    );
}

#[test]
fn traefik_objects_become_traefik_labels() {
    let (table, notes) = table(
        "apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: web}
spec:
  entryPoints: [websecure]
  routes:
  - match: Host(`a.test`) && PathPrefix(`/x`)
    kind: Rule
    middlewares: [{name: safe}]
    services: [{name: web, port: http}]
  tls: {}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: safe}
spec: {chain: {middlewares: [{name: auth}, {name: away}]}}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: auth}
spec: {basicAuth: {secret: users}}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: away}
spec: {stripPrefix: {prefixes: [/x]}}
---
apiVersion: v1
kind: Secret
metadata: {name: users}
stringData: {users: 'ann:$apr1$a$b'}
",
    );
    assert_eq!(notes, Vec::<String>::new());
    assert_eq!(shown(&table), [r#"s All([Host("a.test"), PathPrefix("/x")]) t_web:8080"#]);
    let [Middleware::BasicAuth { users, .. }, Middleware::StripPrefix(_)] =
        table.routes[0].middlewares.as_slice()
    else {
        panic!("{:?}", table.routes[0]);
    };
    assert_eq!(users, &["ann:$apr1$a$b"]);
}

#[test]
fn annotations_become_route_settings() {
    let ingress = |annotations: &[(&str, &str)], path: &str| {
        let annotations: BTreeMap<String, &str> = annotations
            .iter()
            .map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), *value))
            .collect();
        let object = serde_json::json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "Ingress",
            "metadata": {"name": "web", "annotations": annotations},
            "spec": {"rules": [{"host": "a.test", "http": {"paths": [
                {"path": path, "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}}
            ]}}]},
        });
        table(&object.to_string())
    };
    let middlewares = |(table, notes): (RouteTable, Vec<String>)| {
        assert_eq!(notes, Vec::<String>::new());
        table.routes[0].middlewares.clone()
    };
    let decider = [
        ("auth-url", "http://web.default.svc.cluster.local/check"),
        ("auth-signin", "https://in.test/start?rd=$scheme://$host$escaped_request_uri"),
    ];
    let decided = middlewares(ingress(&decider, "/"));
    let [Middleware::ForwardAuth(auth)] = decided.as_slice() else { panic!("{decided:?}") };
    assert_eq!((auth.service.as_deref(), auth.port), (Some("t_web"), 8080));
    assert_eq!(auth.sign_in.as_deref(), Some("https://in.test/start?rd={url}"));
    let shared = middlewares(ingress(&[("enable-cors", "true")], "/"));
    assert!(matches!(shared.as_slice(), [Middleware::Cors(_)]), "{shared:?}");
    let (rooted, _) = ingress(&[("app-root", "/ui")], "/");
    assert_eq!(rooted.routes.len(), 2);
    assert!(matches!(rooted.routes[0].middlewares[0], Middleware::RedirectRegex { .. }));
    let (_, notes) = ingress(&[("server-snippet", "x"), ("proxy-buffering", "off")], "/");
    assert!(notes[0].ends_with("server-snippet"), "{notes:?}");
}

#[test]
fn port_80_is_shared_where_there_are_routes() {
    let service = SERVICE.replace("spec: {", "spec: {type: LoadBalancer, ");
    let text = deployment("", "") + &service;
    let ports = |text: &str| {
        let spec = convert(text).unwrap().0.services["web"].spec.clone();
        let open = spec
            .endpoint_spec
            .unwrap()
            .ports
            .iter()
            .map(|port| port.published_port)
            .collect::<Vec<_>>();
        (open, spec.labels.get("swarm.route").cloned())
    };
    assert_eq!(ports(&text), (vec![80], None));
    let ingress = "
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
";
    assert_eq!(ports(&(text + ingress)), (vec![], Some("http://a.test http://*".to_owned())));
}

fn ingress_with(annotation: &str, spec: &str) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web, annotations: {{{annotation}}}}}
spec:
  defaultBackend: {{service: {{name: web, port: {{number: 80}}}}}}
  {spec}
"
    )
}

fn ingress_route_with(spec: &str) -> String {
    format!(
        "apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {{name: web}}
spec:
  routes: [{{match: 'Host(`a.test`)', services: [{{name: web, port: 80}}]}}]
  {spec}
"
    )
}

fn tls_option(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: traefik.io/v1alpha1\nkind: TLSOption\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

#[test]
fn ssl_redirect_false_serves_plain_http_unless_the_redirect_is_forced() {
    let entry_points = |annotations: &str| {
        let (table, notes) = table(&ingress_with(annotations, "tls: [{}]"));
        assert_eq!(notes, Vec::<String>::new());
        (table.routes[0].http, table.routes[0].https)
    };
    let disabled = "nginx.ingress.kubernetes.io/ssl-redirect: 'false'";
    let forced = format!("{disabled}, nginx.ingress.kubernetes.io/force-ssl-redirect: 'true'");
    assert_eq!(entry_points(disabled), (true, true));
    assert_eq!(entry_points(&forced), (false, true));
}

#[test]
fn private_routes_are_refused() {
    let traefik = |text: &str| ingress_with(&format!("traefik.ingress.kubernetes.io/{text}"), "");
    let client_auth = |name| tls_option(name, "clientAuth: {secretNames: [ca]}");
    for (objects, expected) in [
        (traefik("router.entrypoints: internal-secure"), "entry point internal-secure is unknown"),
        (ingress_route_with("entryPoints: [vpn]"), "entry point vpn is unknown"),
        (traefik("router.tls.options: default-mtls@kubernetescrd"), "may require client cert"),
        (
            traefik("router.tls.options: default-modern@kubernetescrd") + &client_auth("modern"),
            "default-modern require client certificates",
        ),
        (
            ingress_route_with("tls: {options: {name: modern}}") + &client_auth("modern"),
            "modern require client certificates",
        ),
        (ingress_route_with("tls: {}") + &client_auth("default"), "clientAuth may restrict access"),
        (ingress_route_with("parentRefs: [{name: auth}]"), "parentRefs may restrict access"),
        (traefik("service.middlewares: auth@file"), "service.middlewares may restrict access"),
        (ingress_with("", "ingressClassName: nginx-internal"), "stands for a private network"),
        (ingress_route_with("ingressClassName: traefik-internal"), "a private network"),
        (ingress_with("kubernetes.io/ingress.class: gce-internal", ""), "a private network"),
    ] {
        let text = format!("{}{SERVICE}---\n{objects}", deployment("", ""));
        let error = convert(&text).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn public_routes_with_tls_options_are_served() {
    let strict = tls_option("strict", "minVersion: VersionTLS12");
    let annotation =
        "traefik.ingress.kubernetes.io/router.tls.options: default-strict@kubernetescrd";
    for objects in [
        ingress_route_with("tls: {options: {name: strict}}") + &strict,
        ingress_with(annotation, "ingressClassName: traefik") + &strict,
    ] {
        let (table, notes) = table(&objects);
        assert!(table.routes[0].https && notes.is_empty(), "{table:?} {notes:?}");
    }
    let (table, notes) = table(&ingress_route_with("entryPoints: [web, vpn]"));
    assert!(table.routes[0].http && notes[0].contains("vpn is unknown"), "{notes:?}");
}
