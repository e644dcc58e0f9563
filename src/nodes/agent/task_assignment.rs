//! What the worker hands to the runner of one task.

use std::sync::Arc;

use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::cluster_image::RestrictedImages;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{Config, Secret, ServiceSpec, Task};
use swarm_runtime::spec;

use super::fencing::status::WriterStopMode;
use super::step::DesiredTaskState;
use crate::fencing::status::{LeaderContact, VolumeLeaseState, VolumeLeases};

/// Everything that a task's container is created from.
#[derive(Debug)]
pub(super) struct TaskRunnerInputs {
    pub(super) task: Arc<Task>,
    pub(super) spec: Arc<ServiceSpec>,
    /// Whether the task's mounts may resolve to host paths that the managers have not checked.
    pub(super) leads: AllowedMountPaths,
    /// The host paths that the task may access through existing volumes that are backed by host directories.
    pub(super) volume_limits: VolumeLimits,
    /// The images that run only if they resolve to one that the task's stack may use.
    pub(super) restricted_images: RestrictedImages,
    pub(super) secrets: Vec<Arc<Secret>>,
    pub(super) configs: Vec<Arc<Config>>,
}

impl TaskRunnerInputs {
    /// The cluster networks that the task joins; none for a task that uses a network of the engine
    /// itself.
    pub(super) fn networks(&self) -> impl Iterator<Item = swarm_domain::NetworkId> + '_ {
        let joins = spec::engine_network(&self.spec).is_none();
        self.task.addresses.iter().filter(move |_| joins).map(|address| address.network)
    }
}

/// The desired state and the inputs of one task, as its runner receives them.
#[derive(Clone, Debug)]
pub(super) struct TaskAssignment {
    pub(super) goal: DesiredTaskState,
    pub(super) is_paused: bool,
    /// The task's spec, secrets and configs; `None` until all of them have arrived, and for containers without an
    /// assignment.
    pub(super) inputs: Option<Arc<TaskRunnerInputs>>,
    /// The node's connectivity to the leader.
    pub(super) contact: LeaderContact,
    /// The volume leases that the node holds and grants.
    pub(super) leases: Arc<VolumeLeases>,
}

impl TaskAssignment {
    /// How the task is kept from running at the same time as its replacement; `None` if it may.
    pub(super) fn fencing(&self) -> Option<FencingMode> {
        let inputs = self.inputs.as_ref()?;
        let of_volume = |volume: &str| self.leases.held.get(volume).map(|it| it.0);
        FencingMode::of_task(&inputs.task, &inputs.spec, of_volume, |it| {
            self.leases.exempt.contains(&it.id)
        })
    }

    /// Whether this is an at-most-once task: one that must never run at the same time as its replacement, even during a
    /// network partition. That includes a task whose cluster volume moves to its replacement.
    pub(super) fn is_once(&self) -> bool {
        self.fencing().is_some()
    }

    fn written_volumes(&self) -> impl Iterator<Item = String> {
        self.inputs.iter().flat_map(|it| it.spec.written_volumes(it.task.slot))
    }

    /// The worst state among the leases of the task's volumes, if a standby node takes part in them.
    pub(super) fn lease_state(&self) -> Option<VolumeLeaseState> {
        let FencingMode::Standby(_) = self.fencing()? else { return None };
        self.written_volumes().filter_map(|it| self.leases.held.get(&it)).map(|it| it.1).max()
    }

    /// How the leader has asked the task to stop, if it has.
    pub(super) fn requested_stop(&self) -> Option<WriterStopMode> {
        self.leases.stops.get(&self.inputs.as_ref()?.task.id).copied()
    }

    /// Whether a task on another node may still run in this task's place.
    pub(super) fn may_be_duplicate(&self) -> bool {
        let promised = &self.leases.promised;
        self.is_once() && !self.contact.is_connected
            || self.lease_state().is_some_and(|it| it != VolumeLeaseState::Valid)
            || !promised.is_empty() && self.written_volumes().any(|it| promised.contains(&it))
    }

    /// Whether the task must not start now, even if it was allowed to before.
    pub(super) fn must_not_start(&self) -> bool {
        self.goal > DesiredTaskState::Run || self.may_be_duplicate()
    }
}
