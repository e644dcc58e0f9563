//! The steps of a deployment plan for the stack's cluster volumes. A deployment creates them, but never changes or removes
//! them, because they hold data.

use serde_json::json;
use swarm_api_types::cluster_volumes::ApiClusterVolume;
use swarm_domain::cluster_volume::plugin_name;
use swarm_domain::cluster_volume::spec::{ClusterVolumeOptions, ClusterVolumeSpec};
use swarm_domain::secret::masking::HIDDEN;
use swarm_manifest::Stack;

use super::plan::{DeployedStackState, DesiredStackObject, ObjectKind, PlanAction, PlanStep};

pub(super) fn steps(stack: &Stack, present: &DeployedStackState) -> Vec<PlanStep> {
    let step = |spec: &ClusterVolumeSpec| {
        let existing = present.cluster_volumes.iter().find(|it| it.name == spec.name);
        let existing = existing.filter(|it| !it.cluster_volume.removing);
        let action = if existing.is_some() { PlanAction::Keep } else { PlanAction::Create };
        let note =
            "the settings of a cluster volume cannot change: the existing volume is kept as it is";
        PlanStep {
            notes: existing
                .filter(|it| differs(it, spec))
                .map(|_| note.to_owned())
                .into_iter()
                .collect(),
            wanted: DesiredStackObject::Body(json!(spec)),
            ..PlanStep::new(ObjectKind::Volume, &spec.name, action)
        }
    };
    stack.cluster_volumes.iter().map(step).collect()
}

/// Whether an existing volume has other settings than the files. Its availability belongs to `swarm volume update`.
fn differs(existing: &ApiClusterVolume, wanted: &ClusterVolumeSpec) -> bool {
    let options = &existing.cluster_volume.spec;
    if !wanted.storage_class.is_empty() {
        return (&existing.cluster_volume.storage_class, options.capacity_range)
            != (&wanted.storage_class, wanted.options.capacity_range);
    }
    // An account other than an admin cannot compare the settings that an admin has made.
    let mut values = existing.options.values().chain(&options.access_mode.mount_volume.mount_flags);
    if values.any(|it| it == HIDDEN) {
        return false;
    }
    let expected =
        ClusterVolumeOptions { availability: options.availability, ..wanted.options.clone() };
    (existing.driver.as_str(), &existing.options, &existing.labels, options)
        != (plugin_name::normalize(&wanted.driver), &wanted.driver_opts, &wanted.labels, &expected)
}
