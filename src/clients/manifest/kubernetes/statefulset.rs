//! The identity of a StatefulSet's pods, and the order in which they start.

use std::collections::BTreeMap;

use swarm_domain::service::stateful::ReplicaOrderingPolicy;

use super::volume::PodVolume;
use crate::fields::YamlMappingReader;

/// The template for the ordinal of a StatefulSet's pod, which the task's node expands.
const ORDINAL_TEMPLATE: &str = "{{.Task.Ordinal}}";

/// The properties that the pods of a StatefulSet have in addition to those in their template.
#[derive(Debug)]
pub(super) struct StatefulSetPodSettings {
    /// The volumes from `volumeClaimTemplates`, by name.
    pub(super) claims: BTreeMap<String, PodVolume>,
}

/// Returns the template for the stable name of a StatefulSet's pods, such as `db-0`.
pub(super) fn pod_name(workload: &str) -> String {
    format!("{workload}-{ORDINAL_TEMPLATE}")
}

/// Returns the template for a downward API field that has another value in each pod of a StatefulSet.
pub(super) fn downward_api_template(workload: &str, path: &str) -> Option<String> {
    match path {
        "metadata.name" | "metadata.labels['statefulset.kubernetes.io/pod-name']" => {
            Some(pod_name(workload))
        }
        "metadata.labels['apps.kubernetes.io/pod-index']" => Some(ORDINAL_TEMPLATE.to_owned()),
        _ => None,
    }
}

/// Reads the `podManagementPolicy` of a StatefulSet.
pub(super) fn replica_management(fields: &YamlMappingReader<'_>) -> ReplicaOrderingPolicy {
    let policy = fields.parsed("podManagementPolicy", |text| match text {
        "" | "OrderedReady" => Ok(ReplicaOrderingPolicy::Ordered),
        "Parallel" => Ok(ReplicaOrderingPolicy::Parallel),
        _ => Err(format!("{text:?} is not one of OrderedReady or Parallel")),
    });
    policy.unwrap_or(ReplicaOrderingPolicy::Ordered)
}
