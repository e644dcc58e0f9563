//! Converts Traefik's `Middleware` objects to labels, and resolves references to them.

use swarm_domain::Labels;

use super::super::object::{KubeObject, ObjectStore};
use super::super::workload::Workload;
use super::RouteContext;
use super::model::RouteMiddleware;
use crate::fields::YamlMappingReader;
use crate::traefik_file::flatten;

const MIDDLEWARE_LABEL_PREFIX: &str = "traefik.http.middlewares.";
const MAX_CHAIN_DEPTH: usize = 8;

/// Resolves a middleware reference in an annotation: `NAMESPACE-NAME@kubernetescrd`.
pub(super) fn by_reference(
    reference: &str,
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> RouteMiddleware {
    let whole = reference.split('@').next().unwrap_or_default();
    let found = scope
        .objects
        .iter()
        .find(|it| it.kind == "Middleware" && format!("{}-{}", it.namespace, it.name) == whole);
    let (namespace, name) = found.map_or_else(
        || (object.namespace.clone(), whole.to_owned()),
        |it| (it.namespace.clone(), it.name.clone()),
    );
    named(&namespace, &name, object, workloads, scope)
}

/// Resolves a middleware by name, and warns if it is not in the manifests. The reverse proxy keeps the route disabled
/// until the middleware is defined, since it may enforce access control.
pub(super) fn named(
    namespace: &str,
    name: &str,
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> RouteMiddleware {
    let mut labels = Labels::new();
    let label = define(namespace, name, workloads, scope, &mut labels, 0);
    let label = label.unwrap_or_else(|| {
        let message = format!(
            "{}: the Middleware {name} is not in these files: add it with `-c`; the route is \
             disabled without it",
            object.display_name()
        );
        object.fields.log.warn(object.fields.position, message);
        name.to_owned()
    });
    RouteMiddleware::Named(label, labels)
}

/// Reads the name and the namespace from a reference to a Traefik custom resource. The parameter `namespace` applies if
/// the reference names none.
pub(super) fn reference(fields: &YamlMappingReader<'_>, namespace: &str) -> (String, String) {
    let name = fields.text("name").unwrap_or_default();
    let namespace = fields.text("namespace").unwrap_or_else(|| namespace.to_owned());
    fields.ignore_unknown();
    (name, namespace)
}

/// Writes a Middleware of the manifests as labels, and returns its name in those labels.
fn define(
    namespace: &str,
    name: &str,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
    labels: &mut Labels,
    depth: usize,
) -> Option<String> {
    let is_match = |it: &&KubeObject<'_>| {
        it.kind == "Middleware" && it.name == name && it.namespace == namespace
    };
    let object = scope.objects.iter().find(is_match)?;
    let store = scope.store;
    let own = store.label_name(namespace, name);
    let label = format!("{MIDDLEWARE_LABEL_PREFIX}{own}");
    let spec = object.fields.get("spec")?;
    object.fields.ignore_unknown();
    let mut settings = Labels::new();
    flatten(spec, &label, 0, &mut settings);
    if let Some(key) = find_key(&settings, &label, ".basicauth.secret") {
        let secret = settings.remove(&key).unwrap_or_default();
        match users(store, namespace, &secret) {
            Some(users) => drop(settings.insert(format!("{label}.basicauth.users"), users)),
            None => object.fields.error(
                "spec",
                format_args!(
                    "the Secret {secret} with its passwords is not in these files: add it with \
                     `-c`"
                ),
            ),
        }
    }
    if let Some(key) = find_key(&settings, &label, ".forwardauth.address") {
        let address = settings.get(&key).cloned().unwrap_or_default();
        settings.insert(key, self::address(&address, namespace, workloads, scope));
    }
    if let Some(chain) = object.fields.nested("spec").and_then(|spec| spec.nested("chain")) {
        let parts = chain.items("middlewares");
        let part = |part: &YamlMappingReader<'_>| {
            let (name, target_namespace) = reference(part, namespace);
            let defined = if depth < MAX_CHAIN_DEPTH {
                define(&target_namespace, &name, workloads, scope, &mut settings, depth + 1)
            } else {
                None
            };
            defined.unwrap_or(name)
        };
        let names: Vec<String> = parts.iter().map(part).collect();
        settings.insert(format!("{label}.chain.middlewares"), names.join(","));
    }
    labels.extend(settings);
    Some(own)
}

fn find_key(settings: &Labels, label: &str, setting: &str) -> Option<String> {
    let is_match = |key: &&String| {
        key.strip_prefix(label).is_some_and(|rest| rest.eq_ignore_ascii_case(setting))
    };
    settings.keys().find(is_match).cloned()
}

/// Returns the `htpasswd` entries in a Secret, or `None` if the Secret is not in the manifests.
pub(super) fn users(store: &ObjectStore<'_>, namespace: &str, name: &str) -> Option<String> {
    let entries = store.secret(namespace, name)?;
    let data =
        entries.get("auth").or_else(|| entries.get("users")).or_else(|| entries.values().next())?;
    let text = String::from_utf8_lossy(data);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    Some(lines.collect::<Vec<_>>().join(","))
}

/// Rewrites the URL of a Kubernetes Service for the reverse proxy, with the swarm service's name and the container port.
pub(super) fn address(
    url: &str,
    namespace: &str,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> String {
    let parts = || {
        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.find(['/', '?']).map_or((rest, ""), |at| rest.split_at(at));
        let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
        let default_port = if scheme == "https" { "443" } else { "80" };
        let port = if port.is_empty() { default_port } else { port };
        let bare = host.trim_end_matches(".cluster.local").trim_end_matches(".svc");
        let (name, target_namespace) = bare.split_once('.').unwrap_or((bare, namespace));
        let is_inside = bare != host || !bare.contains('.');
        let found =
            scope.services.iter().find(|it| it.name == name && it.namespace == target_namespace);
        let found = found.and_then(|it| it.backends(workloads, port).first().copied());
        match found {
            Some((at, port)) => {
                let service = &workloads[at].service.spec.name;
                Some(format!("{scheme}://{service}:{port}{path}"))
            }
            // Another namespace is usually deployed as another stack.
            None if is_inside && target_namespace != namespace => {
                Some(format!("{scheme}://{target_namespace}_{name}:{port}{path}"))
            }
            None => None,
        }
    };
    parts().unwrap_or_else(|| url.to_owned())
}
