//! Finds the cause of an alarm, or of a service's missing tasks.
//!
//! A node is a cause only for what the state ties to it: a volume, an image, or the last task of a replica. A full disk and a
//! missing engine are known only from their alarms, so a caller who may not see those does not learn of them here.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::cluster::alert::{AlertMetric, AlertSubject};
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::progress::ReplicaState;
use swarm_domain::task::Slot;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::{Node, NodeId, Service, Task, TaskState};
use swarm_state::State;
use swarm_state::volumes::placer::VolumePlacementResolver;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::{HealthInputs, NodeLifecyclePhase, name_of};
use crate::responses::outage::is_for_lack_of_tasks;
use crate::services::ServiceHealth;
use crate::services::progress::progress_with_slots;
use crate::tracker::RaisedAlarm;
use crate::volumes::data::unavailable::{UnavailableVolume, unavailable_volumes};

/// What several alarms and symptoms can have in common. Equally severe problems are listed in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    NoLeader,
    /// The condition of the node with this name.
    Node(NodeFault, String),
    /// An alarm with this subject, of which no further cause is known.
    Alarm(AlarmName, String),
    /// The service with this name, of whose symptoms no further cause is known.
    Service(String),
}

/// A condition of a node from which other problems follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeFault {
    /// The node's lease has expired.
    Down,
    /// The node is no longer in the cluster.
    Removed,
    /// The node, or its manager, does not respond, but its tasks are not replaced.
    Unresponsive,
    DiskFull,
    /// The node is degraded, for example because its engine is down.
    Degraded,
    Drained,
    Paused,
}

impl Cause {
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NoLeader => "no-quorum",
            Self::Node(NodeFault::Down, _) => "node-down",
            Self::Node(NodeFault::Removed, _) => "node-removed",
            Self::Node(NodeFault::Unresponsive, _) => "node-unresponsive",
            Self::Node(NodeFault::DiskFull, _) => "disk-full",
            Self::Node(NodeFault::Degraded, _) => "node-degraded",
            Self::Node(NodeFault::Drained, _) => "node-drained",
            Self::Node(NodeFault::Paused, _) => "node-paused",
            Self::Alarm(..) => "alarm",
            Self::Service(_) => "service",
        }
    }

    /// Returns the name of the node, service or other object; empty if the cause concerns the whole cluster.
    pub fn subject(&self) -> &str {
        match self {
            Self::NoLeader => "",
            Self::Node(_, name) | Self::Alarm(_, name) | Self::Service(name) => name,
        }
    }

    pub(super) fn of_volume(service: &str, volume: &UnavailableVolume) -> Self {
        let fault = match volume.reason {
            Some(VolumeNodeUnavailableReason::Down(_)) => NodeFault::Down,
            Some(VolumeNodeUnavailableReason::Removed) => NodeFault::Removed,
            Some(VolumeNodeUnavailableReason::Drained) if volume.is_node_down => NodeFault::Down,
            Some(VolumeNodeUnavailableReason::Drained) => NodeFault::Drained,
            Some(VolumeNodeUnavailableReason::Paused) => NodeFault::Paused,
            None => return Self::Service(service.to_owned()),
        };
        Self::Node(fault, volume.host.clone())
    }
}

/// The indexes from which causes are looked up. Each is built in one pass.
pub(super) struct Causes<'a> {
    facts: &'a HealthInputs<'a>,
    raised: BTreeSet<(AlarmName, &'a str)>,
    /// Alarms name their node, and two nodes may have the same name.
    nodes: BTreeMap<String, Vec<&'a Node>>,
    /// The volumes that services wait for, by the name and subject of the alarm.
    volumes: BTreeMap<(AlarmName, &'a str), Vec<UnavailableVolume>>,
    /// The services whose tasks are missing because of a node.
    services: BTreeMap<&'a str, Cause>,
    /// The causes of alarms about volumes, images and alerts, by the alarm's name and subject.
    objects: BTreeMap<(AlarmName, String), Cause>,
}

impl<'a> Causes<'a> {
    pub(super) fn new(
        facts: &'a HealthInputs<'a>,
        raised: &'a [RaisedAlarm],
        behind: &'a [ServiceHealth],
    ) -> Self {
        let mut causes = Self {
            facts,
            raised: raised.iter().map(|it| (it.alarm.name, it.alarm.subject.as_str())).collect(),
            nodes: BTreeMap::new(),
            volumes: BTreeMap::new(),
            services: BTreeMap::new(),
            objects: BTreeMap::new(),
        };
        let Some(state) = facts.state.filter(|_| !raised.is_empty() || !behind.is_empty()) else {
            return causes;
        };
        for node in state.nodes.values() {
            causes.nodes.entry(name_of(node)).or_default().push(node);
        }
        for name in behind.iter().map(|health| health.service.as_str()) {
            let cause = state.service_named(name).and_then(|it| causes.of_missing_tasks(state, it));
            causes.services.extend(cause.map(|cause| (name, cause)));
        }
        let placer = VolumePlacementResolver::default();
        for RaisedAlarm { alarm, .. } in raised {
            let volumes = unavailable_volumes(state, &placer, alarm);
            let Some(first) = volumes.first() else { continue };
            causes.services.insert(&alarm.subject, Cause::of_volume(&alarm.subject, first));
            causes.volumes.insert((alarm.name, &alarm.subject), volumes);
        }
        causes.index_copies(state);
        causes.index_images(state, raised);
        causes.index_alerts(state);
        causes
    }

    pub(super) fn has_no_leader(&self) -> bool {
        let local = self.facts.local;
        local.has_leader == Some(false)
            && !local.is_removed
            && local.phase == NodeLifecyclePhase::Manager
    }

    /// Returns the cause of an alarm, and the service that the alarm is about.
    pub(super) fn of_alarm(&self, alarm: &Alarm) -> (Cause, Option<String>) {
        let state = self.facts.state.filter(|_| !alarm.is_about_stack());
        let service = state.and_then(|state| state.service(alarm.service(state)?));
        let service = service.map(|service| service.name.clone());
        let follows_tasks = matches!(
            alarm.name,
            AlarmName::Alert | AlarmName::JobFailed | AlarmName::ClusterVolumeStuck
        ) || state.is_some_and(|state| is_for_lack_of_tasks(state, alarm));
        // The alarm of a volume or a host name belongs to a service, but is headed by its own subject.
        let is_about_service = !matches!(
            alarm.name,
            AlarmName::VolumeBackup
                | AlarmName::CopyOld
                | AlarmName::FailedOver
                | AlarmName::FailoverUnready
                | AlarmName::CertificateMissing
        );
        let cause = self.known_cause(alarm).unwrap_or_else(|| match &service {
            Some(name) if follows_tasks => self.of_service(name),
            Some(name) if is_about_service => Cause::Service(name.clone()),
            Some(_) | None => Cause::Alarm(alarm.name, alarm.subject.clone()),
        });
        (cause, service)
    }

    fn known_cause(&self, alarm: &Alarm) -> Option<Cause> {
        let subject = alarm.subject.as_str();
        let of_node = |fault| Some(Cause::Node(fault, subject.to_owned()));
        let nodes = self.nodes.get(subject).map_or(&[][..], Vec::as_slice);
        match alarm.name {
            AlarmName::NoQuorum | AlarmName::NoSession if self.facts.local.is_removed => {
                of_node(NodeFault::Removed)
            }
            AlarmName::NoQuorum | AlarmName::NoSession if self.has_no_leader() => {
                Some(Cause::NoLeader)
            }
            AlarmName::NodeDown | AlarmName::ReplacementsHeld
                if !self.facts.local.nodes_ahead.is_empty() =>
            {
                let own = self.raised.iter().find(|it| it.0 == AlarmName::StateOutdated)?;
                Some(Cause::Alarm(own.0, own.1.to_owned()))
            }
            AlarmName::NodeDown | AlarmName::ManagerUnreachable => {
                let is_lost = nodes.iter().any(|node| is_down(node));
                of_node(if is_lost { NodeFault::Down } else { NodeFault::Unresponsive })
            }
            AlarmName::DiskFull
            | AlarmName::NodeDegraded
            | AlarmName::LeaderUnfit
            | AlarmName::BackupOverdue
                if self.raised.contains(&(AlarmName::DiskFull, subject)) =>
            {
                of_node(NodeFault::DiskFull)
            }
            AlarmName::NodeDegraded => of_node(NodeFault::Degraded),
            // These repeat the last report of a node that is down.
            AlarmName::PortTaken | AlarmName::VisitorsDropped | AlarmName::NetworkClosed
                if !nodes.is_empty() && nodes.iter().all(|node| is_down(node)) =>
            {
                of_node(NodeFault::Down)
            }
            _ => match self.volumes_of(alarm).first() {
                Some(volume) => Some(Cause::of_volume(subject, volume)),
                None => self.objects.get(&(alarm.name, subject.to_owned())).cloned(),
            },
        }
    }

    pub(super) fn of_service(&self, name: &str) -> Cause {
        self.services.get(name).cloned().unwrap_or_else(|| Cause::Service(name.to_owned()))
    }

    pub(super) fn volumes_of<'b>(&'b self, alarm: &'b Alarm) -> &'b [UnavailableVolume] {
        self.volumes.get(&(alarm.name, alarm.subject.as_str())).map_or(&[], Vec::as_slice)
    }

    /// Returns the node that is a cause. Of several with its name, that is the one with the fault.
    pub(super) fn node_of(&self, cause: &Cause) -> Option<&'a Node> {
        let Cause::Node(fault, name) = cause else { return None };
        self.nodes.get(name)?.iter().copied().find(|node| match fault {
            NodeFault::Down => is_down(node),
            NodeFault::Removed => false,
            NodeFault::Unresponsive => {
                node.status.reachability == Reachability::Unknown
                    || node.is_voter() && !node.is_heard_as_manager()
            }
            NodeFault::DiskFull | NodeFault::Degraded => !is_down(node),
            NodeFault::Drained | NodeFault::Paused => {
                !is_down(node) && node.spec.availability != Availability::Active
            }
        })
    }

    /// Returns the condition that keeps a node from running its tasks.
    fn of_node(&self, id: NodeId) -> Option<Cause> {
        let node = self.facts.state?.node(id)?;
        let name = name_of(node);
        let has = |alarm| self.raised.contains(&(alarm, name.as_str()));
        let faults = [
            (is_down(node), NodeFault::Down),
            (has(AlarmName::DiskFull), NodeFault::DiskFull),
            (has(AlarmName::NodeDegraded), NodeFault::Degraded),
            (node.spec.availability == Availability::Drain, NodeFault::Drained),
        ];
        let (_, fault) = faults.into_iter().find(|(applies, _)| *applies)?;
        Some(Cause::Node(fault, name))
    }

    /// Returns the fault of a node if such faults explain all replicas of a service that do not work.
    fn of_missing_tasks(&self, state: &State, service: &Service) -> Option<Cause> {
        let (_, states) = progress_with_slots(state, service);
        let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
        for task in state.tasks_of(service.id).filter(|it| service.is_in_current_run(it)) {
            slots.entry(task.slot).or_default().push(task);
        }
        let is_troubled = |(slot, tasks): &(Slot, Vec<&Task>)| match states.get(slot) {
            Some(ReplicaState::Running) => tasks.iter().any(|it| it.is_restarting(self.facts.now)),
            Some(ReplicaState::Starting | ReplicaState::GivenUp(_)) => true,
            Some(ReplicaState::Vacant | ReplicaState::Completed | ReplicaState::Stopped) | None => {
                false
            }
        };
        let troubled = slots.into_iter().filter(is_troubled);
        let causes: Option<Vec<_>> = troubled.map(|(_, tasks)| self.of_slot(&tasks)).collect();
        causes?.into_iter().min()
    }

    /// Returns the fault of the node that a replica last ran on. A replacement that is still on its way does not count.
    fn of_slot(&self, tasks: &[&Task]) -> Option<Cause> {
        let placed = tasks.iter().filter_map(|task| Some((*task, task.target_node()?)));
        let counts = |(task, node): &(&Task, NodeId)| {
            task.status.state >= TaskState::Running || self.of_node(*node).is_some()
        };
        let (_, node) = placed.filter(counts).max_by_key(|(task, _)| task.meta.created_at)?;
        let cause = self.of_node(node)?;
        if !tasks.iter().any(|task| task.is_restarting(self.facts.now)) {
            return Some(cause);
        }
        // Only a full disk makes a container exit again and again, and only on its own node.
        let fails_elsewhere =
            tasks.iter().any(|it| it.status.state == TaskState::Failed && it.node != Some(node));
        (matches!(cause, Cause::Node(NodeFault::DiskFull, _)) && !fails_elsewhere).then_some(cause)
    }

    /// Ties the alarms about copies, backups and failovers of volumes to the nodes that they need.
    fn index_copies(&mut self, state: &State) {
        for claim in state.claims.values().filter(|claim| !claim.detached) {
            let broken = |node| {
                self.of_node(node).filter(|it| !matches!(it, Cause::Node(NodeFault::Drained, _)))
            };
            let own = broken(claim.node);
            let copy = own.clone().or_else(|| broken(claim.standby.as_ref()?.node));
            let lost = claim.last_failover.as_ref();
            let lost = lost.map(|record| Cause::Node(NodeFault::Down, record.from_host.clone()));
            let lost = lost.filter(|cause| self.node_of(cause).is_some());
            let causes = [
                (AlarmName::VolumeBackup, own),
                (AlarmName::CopyOld, copy.clone()),
                (AlarmName::FailoverUnready, copy),
                (AlarmName::FailedOver, lost),
            ];
            let subject = || format!("{}/{}", claim.host, claim.volume);
            let known = causes.into_iter().filter_map(|(name, cause)| Some((name, cause?)));
            self.objects.extend(known.map(|(name, cause)| ((name, subject()), cause)));
        }
    }

    /// Ties the alarms about images that have no copy or only one to a lost node that holds all these images.
    fn index_images(&mut self, state: &State, raised: &'a [RaisedAlarm]) {
        for (name, copies) in [(AlarmName::ImageMissing, 0), (AlarmName::ImageSingleCopy, 1)] {
            let mut common: Option<BTreeSet<String>> = None;
            for image in state.cluster_images.values() {
                let holders = image.holders.iter().filter_map(|id| state.node(*id));
                let (lost, up): (Vec<_>, Vec<_>) = holders.partition(|node| is_down(node));
                if up.len() == copies {
                    let lost = lost.into_iter().map(|node| name_of(node));
                    let is_common =
                        |it: &String| common.as_ref().is_none_or(|all| all.contains(it));
                    common = Some(lost.filter(is_common).collect());
                }
            }
            let Some(host) = common.and_then(|mut hosts| hosts.pop_first()) else { continue };
            for RaisedAlarm { alarm, .. } in raised.iter().filter(|it| it.alarm.name == name) {
                let cause = Cause::Node(NodeFault::Down, host.clone());
                self.services.entry(&alarm.subject).or_insert_with(|| cause.clone());
                self.objects.insert((name, alarm.subject.clone()), cause);
            }
        }
    }

    /// Ties alerts about a node's health or disk to the node's fault.
    fn index_alerts(&mut self, state: &State) {
        let firing = state.cluster.iter().flat_map(|cluster| &cluster.firing);
        for alert in firing.filter(|alert| alert.cause.kind == AlertSubject::Node) {
            let cause = alert.cause.id.parse().ok().and_then(|id| self.of_node(id));
            let cause = cause.filter(|cause| match (cause, alert.cause.measure) {
                (Cause::Node(fault, _), AlertMetric::Health) => *fault != NodeFault::Drained,
                (Cause::Node(fault, _), AlertMetric::Disk) => *fault == NodeFault::DiskFull,
                _ => false,
            });
            let key = (AlarmName::Alert, crate::alerts::alarm_subject(alert));
            self.objects.extend(cause.map(|cause| (key, cause)));
        }
    }
}

fn is_down(node: &Node) -> bool {
    node.status.reachability == Reachability::Unreachable
}
