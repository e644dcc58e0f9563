//! Converts the scheduling rules that refer to other pods: topology spread constraints, pod affinity and pod
//! anti-affinity. They are read with their pod, and converted once the labels of all workloads are known.
//!
//! A spread with `DoNotSchedule` becomes a spread constraint, and one with `ScheduleAnyway` a preference. Required
//! anti-affinity to the workload's own pods allows one task per value of the `topologyKey`. Required affinity or anti-affinity
//! to another workload, by host name, becomes `service==NAME` or `service!=NAME`. Other rules cause a warning.

use swarm_domain::Labels;
use swarm_domain::service::placement::spread::{HOSTNAME_KEY, SpreadConstraint, SpreadLimit};

use super::placement::{HOSTNAME, label};
use super::selector::LabelSelector;
use super::unused_fields;
use super::workload::Workload;
use crate::Diagnostics;
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// The well-known label that holds a namespace's name.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// A pod's scheduling rule about the pods in the same topology domain, such as a node or a zone.
#[derive(Debug)]
pub(super) struct TopologyRule {
    kind: TopologyRuleKind,
    /// The node label whose values are the topology domains.
    topology_key: String,
    /// The pods that the rule refers to; none if the rule has no `labelSelector`.
    pods: Option<LabelSelector>,
    /// The namespaces of the pods that the scheduling rule refers to. If the rule has neither namespaces nor a namespace
    /// selector, it refers to the namespace of its own pod.
    namespaces: Vec<String>,
    namespace_selector: Option<LabelSelector>,
    position: SourcePosition,
}

/// What a scheduling rule demands of the pods in a topology domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TopologyRuleKind {
    /// A topology spread constraint with `DoNotSchedule` and this `maxSkew`.
    MaxSkew(u64),
    RequiredAffinity,
    RequiredAntiAffinity,
    PreferredAffinity,
    PreferredAntiAffinity,
}

/// The workloads whose pods a scheduling rule selects.
struct SelectedWorkloads {
    /// Whether the scheduling rule selects the pods of the workload that declares the rule.
    includes_own: bool,
    /// The service names of the workloads that the scheduling rule selects, except the workload that declares the rule.
    others: Vec<String>,
}

/// Reads an item of `topologySpreadConstraints`. Returns `None` if the constraint is only a preference.
pub(super) fn read_spread_constraint(fields: &YamlMappingReader<'_>) -> Option<TopologyRule> {
    let skew = fields.number::<u64>("maxSkew").unwrap_or(1);
    if skew == 0 {
        fields.error("maxSkew", "must be at least 1");
    }
    let is_required = fields.parsed("whenUnsatisfiable", |text| match text {
        "DoNotSchedule" => Ok(true),
        "ScheduleAnyway" => Ok(false),
        _ => Err(format!("{text:?} is not one of DoNotSchedule or ScheduleAnyway")),
    });
    fields.report_unconverted(unconverted::TOPOLOGY_SPREAD_CONSTRAINT);
    let rule = TopologyRule::read(fields, TopologyRuleKind::MaxSkew(skew));
    unused_fields::reject_unknown(fields);
    is_required.unwrap_or(true).then_some(rule)
}

pub(super) fn read_pod_affinity(affinity: &YamlMappingReader<'_>) -> Vec<TopologyRule> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let mut rules = Vec::new();
    for (member, required, preferred) in [
        ("podAffinity", TopologyRuleKind::RequiredAffinity, TopologyRuleKind::PreferredAffinity),
        (
            "podAntiAffinity",
            TopologyRuleKind::RequiredAntiAffinity,
            TopologyRuleKind::PreferredAntiAffinity,
        ),
    ] {
        let Some(terms) = affinity.nested(member) else { continue };
        for item in terms.list(REQUIRED) {
            let term = YamlMappingReader::new(item, terms.path_of(REQUIRED), terms.log);
            rules.push(read_affinity_term(&term, required));
        }
        for item in terms.list(PREFERRED) {
            let weighted = YamlMappingReader::new(item, terms.path_of(PREFERRED), terms.log);
            weighted.report_unconverted(unconverted::WEIGHTED_POD_AFFINITY_TERM);
            let term = weighted.nested("podAffinityTerm");
            rules.extend(term.map(|term| read_affinity_term(&term, preferred)));
            unused_fields::reject_unknown(&weighted);
        }
        unused_fields::reject_unknown(&terms);
    }
    rules
}

fn read_affinity_term(term: &YamlMappingReader<'_>, kind: TopologyRuleKind) -> TopologyRule {
    let rule = TopologyRule {
        namespaces: term.texts("namespaces"),
        namespace_selector: term.nested("namespaceSelector").map(|it| LabelSelector::read(&it)),
        ..TopologyRule::read(term, kind)
    };
    term.report_unconverted(unconverted::POD_AFFINITY_TERM);
    unused_fields::reject_unknown(term);
    rule
}

/// Converts the pod affinity, pod anti-affinity and topology spread rules of all workloads, and warns about the parts
/// that cannot be converted.
pub(super) fn apply_all(workloads: &mut [Workload<'_>], log: &Diagnostics) {
    for index in 0..workloads.len() {
        for rule in std::mem::take(&mut workloads[index].topology_rules) {
            let selected = rule.select(workloads, index);
            let workload = &mut workloads[index];
            if let Err(limitation) = rule.apply(workload, &selected) {
                let (name, kind, key) = (&workload.name, rule.kind.name(), &rule.topology_key);
                log.warn(rule.position, format!("{name}: the {kind} for {key} {limitation}"));
            }
        }
    }
}

impl TopologyRuleKind {
    const fn name(self) -> &'static str {
        match self {
            Self::MaxSkew(_) => "topology spread constraint",
            Self::RequiredAffinity => "required podAffinity",
            Self::RequiredAntiAffinity => "required podAntiAffinity",
            Self::PreferredAffinity => "preferred podAffinity",
            Self::PreferredAntiAffinity => "preferred podAntiAffinity",
        }
    }
}

impl TopologyRule {
    /// Reads the fields that spread constraints and affinity terms have in common.
    fn read(fields: &YamlMappingReader<'_>, kind: TopologyRuleKind) -> Self {
        let topology_key = fields.text("topologyKey").unwrap_or_default();
        if topology_key.is_empty() {
            fields.error("topologyKey", format_args!("is required, for example {HOSTNAME}"));
        }
        Self {
            kind,
            topology_key,
            pods: fields.nested("labelSelector").map(|it| LabelSelector::read(&it)),
            namespaces: Vec::new(),
            namespace_selector: None,
            position: fields.position,
        }
    }

    /// Finds the workloads whose pods this scheduling rule selects. `own` is the index of the workload that declares the
    /// rule.
    fn select(&self, workloads: &[Workload<'_>], own: usize) -> SelectedWorkloads {
        let includes = |namespace: &String| match &self.namespace_selector {
            None if self.namespaces.is_empty() => *namespace == workloads[own].namespace,
            selector => {
                let labels = Labels::from([(NAMESPACE_NAME.to_owned(), namespace.clone())]);
                self.namespaces.contains(namespace)
                    || selector.as_ref().is_some_and(|it| it.matches(&labels))
            }
        };
        let is_selected = |it: &Workload<'_>| {
            includes(&it.namespace)
                && self.pods.as_ref().is_some_and(|pods| pods.matches(&it.labels))
        };
        let others = workloads.iter().enumerate().filter(|(at, it)| *at != own && is_selected(it));
        SelectedWorkloads {
            includes_own: is_selected(&workloads[own]),
            others: others.map(|(_, it)| it.service.spec.name.clone()).collect(),
        }
    }

    /// Adds this affinity or topology spread rule to the workload's swarm service, as far as a swarm supports it. The
    /// error describes the part that has no effect.
    fn apply(
        &self,
        workload: &mut Workload<'_>,
        selected: &SelectedWorkloads,
    ) -> Result<(), String> {
        let SelectedWorkloads { includes_own, others } = selected;
        if !includes_own && others.is_empty() {
            return Err("is ignored: its labelSelector selects no workload in these files".into());
        }
        let is_per_node = self.topology_key == HOSTNAME;
        let template = &mut workload.service.spec.task_template;
        match self.kind {
            TopologyRuleKind::MaxSkew(skew) => {
                self.limit_own_tasks(workload, selected, SpreadLimit::MaxSkew(skew))
            }
            TopologyRuleKind::RequiredAntiAffinity if !is_per_node => {
                self.limit_own_tasks(workload, selected, SpreadLimit::MaxReplicas(1))
            }
            TopologyRuleKind::RequiredAntiAffinity => {
                let placement = template.placement.get_or_insert_default();
                placement.constraints.extend(others.iter().map(|name| format!("service!={name}")));
                if *includes_own {
                    placement.max_replicas = 1;
                }
                Ok(())
            }
            TopologyRuleKind::RequiredAffinity => match others.as_slice() {
                [name] if is_per_node && !includes_own => {
                    let placement = template.placement.get_or_insert_default();
                    placement.constraints.push(format!("service=={name}"));
                    Ok(())
                }
                _ => Err(format!(
                    "is ignored: only an affinity to one other workload for {HOSTNAME} is supported"
                )),
            },
            // The scheduler spreads a service's tasks across nodes by default.
            TopologyRuleKind::PreferredAntiAffinity if is_per_node && others.is_empty() => Ok(()),
            TopologyRuleKind::PreferredAffinity | TopologyRuleKind::PreferredAntiAffinity => {
                Err("has no effect in a swarm".into())
            }
        }
    }

    /// Adds a spread constraint, which counts only the tasks of the workload's own service.
    fn limit_own_tasks(
        &self,
        workload: &mut Workload<'_>,
        selected: &SelectedWorkloads,
        limit: SpreadLimit,
    ) -> Result<(), String> {
        let spec = &mut workload.service.spec;
        if spec.mode.is_per_node() {
            return Err("is ignored: a DaemonSet runs on every eligible node".into());
        }
        if selected.includes_own {
            let key = match self.topology_key.as_str() {
                HOSTNAME => HOSTNAME_KEY.to_owned(),
                key => format!("node.labels.{}", label(key)),
            };
            SpreadConstraint { key, limit }.add_to(&mut spec.labels);
        }
        if selected.others.is_empty() {
            return Ok(());
        }
        Err(format!("does not count the pods of other workloads: {}", selected.others.join(", ")))
    }
}
