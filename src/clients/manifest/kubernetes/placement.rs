//! Converts a pod's node selector, affinity and topology spread constraints to a placement.

use swarm_domain::service::placement::{Placement, Preference, SpreadOver};

use super::topology::{self, TopologyRule};
use super::unused_fields;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// The well-known Kubernetes label that holds a node's hostname.
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";

/// Reads the scheduling fields of a pod spec. The rules that refer to other pods are added to `rules`.
pub(super) fn read(
    spec: &YamlMappingReader<'_>,
    rules: &mut Vec<TopologyRule>,
) -> Option<Placement> {
    let mut placement = Placement::default();
    for (key, value) in spec.pairs("nodeSelector") {
        placement.constraints.extend(constraint(&key, &value));
    }
    if let Some(name) = spec.text("nodeName").filter(|name| !name.is_empty()) {
        placement.constraints.push(format!("node.hostname=={name}"));
    }
    if let Some(affinity) = spec.nested("affinity") {
        rules.extend(topology::read_pod_affinity(&affinity));
        read_node_affinity(&affinity, &mut placement);
    }
    for item in spec.list("topologySpreadConstraints") {
        let item =
            YamlMappingReader::new(item, spec.path_of("topologySpreadConstraints"), spec.log);
        let key = item.text("topologyKey").unwrap_or_default();
        rules.extend(topology::read_spread_constraint(&item));
        // The scheduler spreads tasks across nodes by default.
        if !matches!(key.as_str(), "" | HOSTNAME) {
            let spread_descriptor = format!("node.labels.{}", label(&key));
            placement
                .preferences
                .push(Preference { spread: Some(SpreadOver { spread_descriptor }) });
        }
    }
    (placement != Placement::default()).then_some(placement)
}

/// Returns the placement constraint for a Kubernetes node label, or `None` if every swarm node satisfies it.
fn constraint(key: &str, value: &str) -> Option<String> {
    let own = match key.strip_prefix("beta.").unwrap_or(key) {
        HOSTNAME => "node.hostname",
        "kubernetes.io/arch" => "node.platform.arch",
        "kubernetes.io/os" if value == "linux" => return None,
        "kubernetes.io/os" => "node.platform.os",
        "node-role.kubernetes.io/control-plane" | "node-role.kubernetes.io/master" => {
            return Some("node.role==manager".to_owned());
        }
        _ => return Some(format!("node.labels.{}=={value}", label(key))),
    };
    Some(format!("{own}=={value}"))
}

/// Converts a Kubernetes label key to a node label name: constraints do not allow slashes.
pub(super) fn label(key: &str) -> String {
    key.replace('/', ".")
}

/// Reads `nodeAffinity`, whose required rules become placement constraints.
fn read_node_affinity(affinity: &YamlMappingReader<'_>, placement: &mut Placement) {
    if let Some(rules) = affinity.nested("nodeAffinity") {
        if let Some(required) = rules.nested("requiredDuringSchedulingIgnoredDuringExecution") {
            let selector = NodeSelector::read(&required);
            placement.constraints.extend(selector.constraints);
            if !selector.is_complete {
                affinity.log.ignored(affinity.position, "affinity");
            }
        }
        rules.report_unconverted(unconverted::NODE_AFFINITY);
        unused_fields::reject_unknown(&rules);
    }
    unused_fields::reject_unknown(affinity);
}

/// The `nodeSelectorTerms` of a pod or a PersistentVolume, as placement constraints.
pub(super) struct NodeSelector {
    pub(super) constraints: Vec<String>,
    /// Whether the swarm placement constraints express the whole Kubernetes node selector.
    pub(super) is_complete: bool,
}

impl NodeSelector {
    /// Reads a selector. Several terms are alternatives, which constraints cannot express, so only the first is converted.
    pub(super) fn read(fields: &YamlMappingReader<'_>) -> Self {
        let terms = fields.items("nodeSelectorTerms");
        unused_fields::reject_unknown(fields);
        let mut selector = Self { constraints: Vec::new(), is_complete: terms.len() <= 1 };
        let Some(term) = terms.first() else { return selector };
        for rule in term.items("matchExpressions").iter().chain(&term.items("matchFields")) {
            let key = rule.text("key").unwrap_or_default();
            let key = if key == "metadata.name" { HOSTNAME } else { &key };
            let values = rule.texts("values");
            let equal = values.iter().filter_map(|value| constraint(key, value));
            match (rule.text("operator").as_deref(), values.len()) {
                (Some("In"), 1) => selector.constraints.extend(equal),
                (Some("NotIn"), _) => {
                    selector.constraints.extend(equal.map(|it| it.replacen("==", "!=", 1)));
                }
                _ => selector.is_complete = false,
            }
            unused_fields::reject_unknown(rule);
        }
        unused_fields::reject_unknown(term);
        selector
    }
}
