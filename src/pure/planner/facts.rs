//! Properties that the planner derives from a spec version, computed once per planning pass.

use std::sync::Arc;

use swarm_domain::service::VersionNumber;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::volume::mount::NodeBoundVolumeTemplate;
use swarm_domain::{ServiceSpec, SpecVersion};
use swarm_state::View;
use swarm_state::scheduling::filter::NodeRequirements;

/// The scheduling data that the planner computes from one version of a service spec: node requirements, node-bound
/// volumes, and how the version differs from the current one.
#[derive(Debug)]
pub(super) struct SpecVersionSchedulingInfo {
    pub(super) number: VersionNumber,
    /// How this version of the service spec differs from the service's current version.
    pub(super) likeness: TaskSpecDifference,
    /// The placement and resource requirements of this version of the service spec.
    pub(super) demand: NodeRequirements,
    /// The named volumes in the service spec that bind a task to a node, each with the kind of binding.
    pub(super) ties: Vec<NodeBoundVolumeTemplate>,
    pub(super) mounts_cluster_volumes: bool,
}

impl SpecVersionSchedulingInfo {
    pub(super) fn new(view: &View, version: &SpecVersion, current: &Arc<ServiceSpec>) -> Self {
        let spec = &version.spec;
        Self {
            number: version.number,
            likeness: TaskSpecDifference::between(spec, current),
            demand: NodeRequirements::new(view, spec, current),
            ties: spec.tied_sources(&current.labels),
            mounts_cluster_volumes: spec.task_template.cluster_volume_mounts().next().is_some(),
        }
    }
}
