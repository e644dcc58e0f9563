//! Reports objects that have no equivalent in a swarm.

use swarm_domain::text::spelling::is_misspelling;

use super::object::KubeObject;
use super::workload::{self, Workload};
use crate::unconverted::kubernetes as unconverted;

/// Kinds other than workloads that the conversion reads.
const SUPPORTED_KINDS: [&str; 16] = [
    "ConfigMap",
    "EndpointSlice",
    "Endpoints",
    "Gateway",
    "HTTPRoute",
    "HorizontalPodAutoscaler",
    "Ingress",
    "IngressRoute",
    "Middleware",
    "NetworkPolicy",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "PodDisruptionBudget",
    "Secret",
    "Service",
    "TLSOption",
];

/// Custom resources from which an operator creates a database or similar: kind, API group and product name.
const OPERATOR_KINDS: [(&str, &str, &str); 6] = [
    ("Cluster", "postgresql.cnpg.io", "PostgreSQL"),
    ("postgresql", "acid.zalan.do", "PostgreSQL"),
    ("PostgresCluster", "postgres-operator.crunchydata.com", "PostgreSQL"),
    ("Kafka", "kafka.strimzi.io", "Kafka"),
    ("Elasticsearch", "elasticsearch.k8s.elastic.co", "Elasticsearch"),
    ("MongoDBCommunity", "mongodbcommunity.mongodb.com", "MongoDB"),
];

pub(super) fn report(object: &KubeObject<'_>) {
    let (kind, shown) = (object.kind, object.display_name());
    let harmless = unconverted::KINDS.iter().map(|it| it.name);
    let mut known = SUPPORTED_KINDS.into_iter().chain(workload::KINDS).chain(harmless);
    if known.clone().any(|it| it == kind) || super::istio::is_converted(object) {
        return;
    }
    let log = object.fields.log;
    let group = object.group.as_str();
    let made = OPERATOR_KINDS.iter().find(|(it, of, _)| *it == kind && *of == group);
    if let Some((_, _, program)) = made {
        let message =
            format!("{shown} requires a Kubernetes operator: deploy {program} directly instead");
        return log.error(object.fields.position, message);
    }
    let is_builtin_group = !group.contains('.') || group.ends_with(".k8s.io");
    let near = known.find(|known| is_misspelling(&known.to_lowercase(), kind));
    if let Some(near) = near.filter(|_| is_builtin_group) {
        return object
            .fields
            .error("kind", format_args!("unknown kind {kind}: did you mean {near}?"));
    }
    let message = match kind {
        "SealedSecret" | "ExternalSecret" => {
            format!(
                "{shown} needs a Kubernetes controller to produce its Secret: create the \
                 secrets that the workloads need with `swarm secret set NAME.KEY FILE`"
            )
        }
        _ => format!("{shown} has no effect in a swarm"),
    };
    log.warn(object.fields.position, message);
}

/// Warns about workloads whose service accounts have role bindings, since they probably call the Kubernetes API.
pub(super) fn warn_about_api_clients(objects: &[KubeObject<'_>], workloads: &[Workload<'_>]) {
    let is_binding =
        |it: &&KubeObject<'_>| ["RoleBinding", "ClusterRoleBinding"].contains(&it.kind);
    for object in objects.iter().filter(is_binding) {
        let subjects = object.fields.items("subjects");
        object.fields.report_unread(unconverted::ROLE_BINDING);
        for subject in subjects {
            let name = subject.text("name").unwrap_or_default();
            let namespace = subject.text("namespace").unwrap_or_else(|| object.namespace.clone());
            subject.report_unread(unconverted::ROLE_BINDING);
            let is_subject =
                |it: &&Workload<'_>| it.service_account == name && it.namespace == namespace;
            for workload in workloads.iter().filter(is_subject) {
                let message = format!(
                    "{} may call the Kubernetes API, which a swarm does not provide",
                    workload.name
                );
                object.fields.log.warn(workload.position, message);
            }
        }
    }
}
