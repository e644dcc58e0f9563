//! The relation between one-off tasks (`domain/service/one_off`) and the services that they copy: where such a task may
//! run, which changes it forbids, and when it is abandoned.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::Reachability;
use swarm_domain::service::one_off::OneOffTaskNodeAffinity;
use swarm_domain::task::Slot;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_domain::{NodeId, Service, ServiceSpec, Task, TaskState, Timestamp};

use super::{Change, State};
use crate::volumes::placement::{SlotPlacementRequest, allows};
use crate::volumes::placer::VolumePlacementResolver;

/// How long the manager that a one-off task's client is connected to may be unreachable before other managers remove the
/// task.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after a node becomes unreachable by which it has certainly sent the stop signal to its at-most-once tasks,
/// which must never run twice at the same time.
const FENCING_TIME: Duration = Duration::from_secs(40);

/// Whether a service's replicas must never run twice at the same time (at-most-once), and the service may start a task
/// for the given replica (slot).
fn may_start_exclusive_replica(service: &Service, spec: &ServiceSpec, slot: Slot) -> bool {
    let has_replicas = service.autoscale.is_some() || spec.replicas() != Some(0);
    spec.is_once() && !service.removing && has_replicas && !service.is_stopped(slot)
}

pub fn one_off_change_refusal(name: &str) -> String {
    format!("{name} is a one-off task and cannot be changed: `swarm service rm {name}` ends it")
}

impl State {
    /// Returns the internal services that represent one-off tasks, with their specs, including those that are being
    /// removed.
    pub fn one_offs(&self) -> impl Iterator<Item = (&Arc<Service>, &ServiceSpec)> {
        self.one_off_versions.values().filter_map(|it| Some((self.service(it.service)?, &*it.spec)))
    }

    /// Returns the internal services that represent the one-off tasks which were started from the named service's spec.
    pub fn one_offs_of(&self, template: &str) -> Vec<&Service> {
        let copies =
            |spec: &ServiceSpec| spec.one_off_template().is_some_and(|it| it.service == template);
        self.one_offs().filter(|(_, spec)| copies(spec)).map(|(service, _)| &**service).collect()
    }

    /// Returns the replica (slot) of a service that a one-off task is modelled on if the user names none: the first
    /// replica or, for a global service, the replica of a node on which the service runs or could run.
    pub fn default_one_off_slot(&self, service: &Service, spec: &ServiceSpec) -> Option<Slot> {
        if !spec.mode.is_per_node() {
            return Some(Slot::Number(1));
        }
        let candidates = self.nodes.values().filter(|node| allows(spec, node));
        let rank = |node: NodeId| {
            let is_there = |task: &Arc<Task>| task.node == Some(node);
            let is_available =
                VolumeNodeUnavailableReason::of(self.node(node).map(Arc::as_ref)).is_none();
            (!is_available, !self.tasks_of(service.id).any(is_there))
        };
        candidates.map(|node| node.id).min_by_key(|node| rank(*node)).map(Slot::Node)
    }

    /// Checks that a one-off task would not run alongside the replica that it is modelled on, if that replica must never
    /// run twice at the same time (at-most-once). `own` is the name of the internal service that represents the one-off
    /// task, if that service exists already.
    pub fn check_replica_is_idle(
        &self,
        service: &Service,
        spec: &ServiceSpec,
        slot: Slot,
        own: &str,
    ) -> Result<(), String> {
        let name = &service.name;
        if let Some(volume) = self
            .cluster_volume_in_exclusive_use(spec, slot)
            .filter(|_| self.service_named(own).is_none())
        {
            return Err(format!(
                "cluster volume {volume} is in use and cannot be shared with a one-off task: use `swarm exec \
                 {name}.{slot} COMMAND`, or run `swarm service stop {name}.{slot}` first"
            ));
        }
        if !spec.is_once() {
            return Ok(());
        }
        if may_start_exclusive_replica(service, spec, slot) {
            return Err(format!(
                "service {name} runs at most once (swarm.once), so no one-off task may run beside it: use `swarm exec \
                 {name}.{slot} COMMAND`, or run `swarm service stop {name}.{slot}` first"
            ));
        }
        if self.tasks_of(service.id).any(|task| task.slot == slot && task.may_run()) {
            return Err(format!(
                "service {name} runs at most once (swarm.once), and {name}.{slot} has not stopped yet: try again when \
                 `swarm service ps {name}` shows that it has"
            ));
        }
        let is_rival = |other: &&Service| {
            let template = self.current_spec(other).and_then(|it| it.one_off_template());
            other.name != own && template.is_some_and(|it| it.slot == slot)
        };
        self.one_offs_of(name).into_iter().find(is_rival).map_or(Ok(()), |other| {
            Err(format!(
                "service {name} runs at most once (swarm.once), and its one-off task {0} has not ended: wait for it, \
                 or run `swarm service rm {0}`",
                other.name
            ))
        })
    }

    /// Chooses the node for a one-off task, based on where the replica that it is modelled on has its volumes. Fails if the
    /// replica's data is unavailable, or if the replica has no data yet. Only the service's own tasks create its volumes, so
    /// that the cluster records where the data is.
    pub fn one_off_node(
        &self,
        service: &Service,
        spec: &ServiceSpec,
        slot: Slot,
    ) -> Result<OneOffTaskNodeAffinity, String> {
        let (data, volumes, name) = (self.data(), spec.tied_volumes(slot), &service.name);
        let request = SlotPlacementRequest { spec, slot, volumes: &volumes };
        let placement = VolumePlacementResolver::default().place(data, request);
        let refusal = |reason: String| {
            format!("cannot run a one-off task like {name}.{slot}: {reason}; see `swarm volume ls`")
        };
        if let Some(obstacle) = &placement.obstacle {
            return Err(refusal(obstacle.text(data)));
        }
        if let Some((copy, away)) = placement.away(data) {
            return Err(refusal(away.text(&data.host(copy), None)));
        }
        let has_data = |volume: &str| {
            let mut copies = placement.copies.iter().filter(|it| it.volume() == volume);
            copies.any(|it| it.presence() > VolumeExistenceCertainty::Reserved)
        };
        if let Some(volume) = volumes.iter().find(|it| it.tie.is_writer() && !has_data(&it.name)) {
            return Err(format!(
                "{name}.{slot} has no data in volume {} yet: let a task of service {name} start \
                 once, so that the volume is assigned to a node",
                volume.name
            ));
        }
        let is_running = |it: &&Arc<Task>| it.slot == slot && it.status.state == TaskState::Running;
        let running = self.tasks_of(service.id).find(is_running).and_then(|task| task.node);
        let is_usable = |node: &NodeId| {
            placement.allows(*node)
                && VolumeNodeUnavailableReason::of(self.node(*node).map(Arc::as_ref)).is_none()
        };
        let required = match (slot, &placement.only) {
            (Slot::Node(node), _) => Some(node).filter(is_usable),
            (Slot::Number(_), Some(only)) => running.iter().chain(only).copied().find(is_usable),
            (Slot::Number(_), None) => {
                return Ok(
                    running.map_or(OneOffTaskNodeAffinity::Any, OneOffTaskNodeAffinity::Preferred)
                );
            }
        };
        let unavailable = || refusal("its node is unavailable or lacks its data".to_owned());
        required.map(OneOffTaskNodeAffinity::Required).ok_or_else(unavailable)
    }

    /// Checks that state changes do not modify a one-off task, and do not start a replica that must never run twice at
    /// the same time (at-most-once) while a one-off copy of that replica exists.
    pub fn check_one_off_conflicts(&self, changes: &[Change]) -> Result<(), String> {
        for (one_off, own) in self.one_offs() {
            let (name, Some(template)) = (&one_off.name, own.one_off_template()) else { continue };
            for (service, spec) in self.changed_services(changes) {
                if service.id == one_off.id && !service.removing {
                    return Err(one_off_change_refusal(name));
                }
                if service.name == template.service
                    && may_start_exclusive_replica(service, spec, template.slot)
                {
                    return Err(format!(
                        "{template} runs at most once (swarm.once), and its one-off task {name} has not ended: wait \
                         for it, or run `swarm service rm {name}`"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether the manager that serves the client of a one-off task is lost or no longer a manager.
    pub fn has_lost_its_manager(&self, one_off: &ServiceSpec, now: Timestamp) -> bool {
        let manager = self.managers().find(|(node, _)| Some(node.id) == one_off.one_off_manager());
        manager.is_none_or(|(node, _)| {
            node.status.reachability == Reachability::Unreachable
                && now.since(node.status.since) >= MANAGER_TIMEOUT
        })
    }

    /// Whether a one-off task may still be running on a node that recently became unreachable, for a service whose
    /// replicas must never run twice at the same time (at-most-once). The task's record must be kept until the task has
    /// certainly stopped, because the record keeps the service's replica from starting.
    pub fn awaits_fencing(&self, one_off: &Service, spec: &ServiceSpec, now: Timestamp) -> bool {
        let may_run_unseen = |task: &Arc<Task>| {
            let since = task.node.and_then(|id| self.node(id)).map(|node| node.status.since);
            task.may_run()
                && self.is_on_unreachable_node(task)
                && since.is_some_and(|at| now.since(at) < FENCING_TIME + spec.stop_time())
        };
        spec.is_once() && self.tasks_of(one_off.id).any(may_run_unseen)
    }
}

#[cfg(test)]
mod tests;
