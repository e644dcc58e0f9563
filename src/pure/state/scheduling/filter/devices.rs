//! The scheduler's filters for devices: whether a node has those that a task requests, and whether they are free.

use super::{CandidateNode, NodeRejectionReason, NodeRequirements, ReasonSink};
use crate::scheduling::devices::DeviceShortage;

pub(super) fn has_devices(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if let Err(shortage) = requirements.needs.devices.choose(candidate.node, &[])
        && !has_more_precise_reason(requirements, candidate, &shortage)
    {
        report(NodeRejectionReason::DevicesMissing(shortage));
    }
}

pub(super) fn has_free_devices(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    let needs = &requirements.needs.devices;
    if let Err(shortage) = needs.choose(candidate.node, candidate.taken.devices())
        && needs.choose(candidate.node, &[]).is_ok()
        && !has_more_precise_reason(requirements, candidate, &shortage)
    {
        report(NodeRejectionReason::DevicesInUse(shortage));
    }
}

/// Whether another filter rejects the node for the cause of a shortage: too few generic resources.
fn has_more_precise_reason(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    shortage: &DeviceShortage<'_>,
) -> bool {
    shortage.is_of_generic_resource()
        && candidate.taken.capacity_for(candidate.node, &requirements.needs) == 0
}
