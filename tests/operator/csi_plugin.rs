//! The CSI plugin of the simulated hosts. It fails calls before and after their effect, and checks that no volume is taken
//! from a container, shared against its access mode, or used elsewhere while a host that is cut off can still write to it.

#[path = "../support/csi_storage.rs"]
mod storage;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::cluster_volume::csi::{
    CsiCall, CsiError, CsiErrorKind, CsiRequest, CsiResponse, MountedClusterVolumes,
    ProvisionedSnapshot, ProvisionedVolume,
};
use swarm_domain::cluster_volume::spec::{
    Topology, VolumeAccessMode, VolumeScope, VolumeSharing, VolumeUsage,
};
use swarm_domain::{ClusterVolumeId, ServiceSpec, Task, TaskId, Timestamp};
use swarm_transport::Tunnel;

use self::storage::{CsiStorage, NodeCall};
use super::commands::Random;
use super::hosts::{HOSTS, Phase, World, host_name};
use super::transfers::VolumeAgent;

/// How long the containers of a host that the cluster has lost may run on: the fencing timeout and the stop grace period.
const FENCING_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct SimulatedCsi {
    pub(super) storage: CsiStorage,
    /// The percentage of calls that fail.
    pub(super) failure_rate: usize,
    pub(super) mounted: [MountedClusterVolumes; HOSTS],
    /// How many volumes were detached from hosts that were off.
    pub(super) forced_detachments: usize,
    /// Whether a detach ends a host's access to the volume.
    pub(super) fences: bool,
    /// Whether the plugin fails to create volumes, with an error that does not say whether it has.
    pub(super) is_over_quota: bool,
    seed: u64,
    access_modes: BTreeMap<ClusterVolumeId, VolumeAccessMode>,
    topologies: BTreeMap<ClusterVolumeId, Vec<Topology>>,
    /// The volumes to which hosts write their cached blocks when they return, each with the time at which its host was cut off.
    cached_writes: BTreeMap<(ClusterVolumeId, usize), Timestamp>,
    users: Vec<ContainerUse>,
}

/// A container that has started with a cluster volume.
#[derive(Debug)]
struct ContainerUse {
    task: TaskId,
    host: usize,
    volume: ClusterVolumeId,
    is_writer: bool,
}

impl SimulatedCsi {
    /// Ends the mounts of a host. Its volumes stay attached.
    pub(super) fn switch_off(&mut self, host: usize) {
        self.mounted[host].clear();
        for id in self.storage.volumes.keys().cloned().collect::<Vec<_>>() {
            self.storage.call(NodeCall::Unpublish, &id, &host_name(host));
            self.storage.call(NodeCall::Unstage, &id, &host_name(host));
        }
    }
}

impl World {
    /// Returns the containers that may be using a volume. The cluster cannot tell a host that is off from one that is cut off.
    fn users_of(&self, volume: ClusterVolumeId, now: Timestamp) -> Vec<&ContainerUse> {
        let may_run = |user: &&ContainerUse| {
            let host = &self.hosts[user.host];
            host.containers.get(&user.task).is_some_and(|it| match it.phase {
                Phase::Running(_) => true,
                Phase::Killed => host.off_since.is_some_and(|at| {
                    now.since(at) < FENCING_TIME || host.leases.report.exempt.contains(&user.task)
                }),
                Phase::Created => false,
            })
        };
        self.csi.users.iter().filter(|it| it.volume == volume).filter(may_run).collect()
    }

    /// Makes a host that has just gone down one that is only cut off: its tasks stop, but their last writes stay in its cache.
    pub(super) fn keep_cached_writes(&mut self, host: usize) {
        let Some(since) = self.hosts[host].off_since else { return };
        let was_running = |it: &&ContainerUse| {
            it.host == host && it.is_writer && self.hosts[host].containers.contains_key(&it.task)
        };
        let written =
            self.csi.users.iter().filter(was_running).map(|it| ((it.volume, host), since));
        self.csi.cached_writes.extend(written);
    }

    /// Whether a host has mounted the cluster volumes of a task.
    pub(super) fn has_cluster_volumes(&self, host: usize, task: &Task) -> bool {
        task.cluster_volumes
            .iter()
            .all(|it| self.csi.mounted[host].get(&it.volume) == Some(&it.generation))
    }

    /// Checks and records that a container starts to use its cluster volumes.
    pub(super) fn use_cluster_volumes(
        &mut self,
        host: usize,
        task: &Task,
        spec: &ServiceSpec,
        now: Timestamp,
    ) {
        for mount in spec.task_template.cluster_volume_mounts() {
            let assigned = task.cluster_volumes.iter().find(|it| it.source == mount.source);
            let (volume, is_writer) = (assigned.unwrap().volume, !mount.read_only);
            let others = self.users_of(volume, now);
            let access = &self.csi.access_modes[&volume];
            let usage = if is_writer { VolumeUsage::ReadWrite } else { VolumeUsage::ReadOnly };
            let can_write = |other: usize| {
                let since = self.csi.cached_writes.get(&(volume, other));
                since.is_some_and(|it| self.hosts[other].off_since == Some(*it))
            };
            let is_overwritten = access.is_exclusive_for(usage) && (0..HOSTS).any(can_write);
            let is_allowed = match access.sharing {
                VolumeSharing::None => others.is_empty(),
                VolumeSharing::ReadOnly => !is_writer,
                VolumeSharing::OneWriter => !is_writer || others.iter().all(|it| !it.is_writer),
                VolumeSharing::All => true,
            };
            if !is_allowed {
                let text =
                    format!("a volume is shared against its mode: {task:?} beside {others:?}");
                self.oracle.report(text);
            }
            if is_overwritten {
                self.oracle.report(format!("a host that is cut off can still write: {task:?}"));
            }
            self.csi.users.push(ContainerUse { task: task.id, host, volume, is_writer });
        }
    }

    fn call_plugin(&mut self, host: usize, request: CsiRequest, now: Timestamp) -> CsiResponse {
        let CsiRequest { volume, call, .. } = request;
        if let CsiCall::Unmount(it) | CsiCall::Detach(it) = &call
            && self.users_of(volume, now).iter().any(|user| host_name(user.host) == it.node_id)
        {
            self.oracle.report(format!("a volume is taken from a container: {call:?}"));
        }
        self.hosts[host].is_report_due = true;
        let (hosts, csi) = (&self.hosts, &mut self.csi);
        let (steps, on): (&[NodeCall], _) = match call {
            CsiCall::Create(it) => {
                csi.access_modes.insert(volume, it.access_mode.clone());
                csi.storage.volumes.entry(it.name.clone()).or_default().is_multi_node =
                    it.access_mode.scope == VolumeScope::Multi
                        && it.access_mode.sharing != VolumeSharing::None;
                let first_preferred = it.default_topology.map(|it| it.preferred[..1].to_vec());
                let (volume_id, accessible_topology) =
                    (it.name, first_preferred.unwrap_or(it.topology.requisite));
                let earlier = csi.topologies.insert(volume, accessible_topology.clone());
                if earlier.is_some_and(|it| it != accessible_topology) {
                    csi.storage.violations.push(format!("{volume_id} is created in two places"));
                }
                return CsiResponse::Created(ProvisionedVolume {
                    volume_id,
                    accessible_topology,
                    ..Default::default()
                });
            }
            CsiCall::Validate(it) => {
                csi.access_modes.insert(volume, it.access_mode);
                return CsiResponse::Validated;
            }
            CsiCall::CreateSnapshot { name, .. } => {
                let is_ready = !csi.storage.snapshots.insert(name.clone());
                let taken = ProvisionedSnapshot { snapshot_id: name, size_bytes: 0, is_ready };
                return CsiResponse::Snapshot(taken);
            }
            CsiCall::DeleteSnapshot(id) => {
                csi.storage.snapshots.remove(&id);
                return CsiResponse::Done;
            }
            CsiCall::Delete(id) => {
                csi.storage.delete(&id);
                return CsiResponse::Done;
            }
            CsiCall::Attach(it) => {
                csi.storage.call(NodeCall::Attach, &it.volume.volume_id, &it.node_id);
                return CsiResponse::Attached([].into());
            }
            CsiCall::Mount(it) => {
                csi.mounted[host].insert(volume, it.generation);
                (&[NodeCall::Stage, NodeCall::Publish], it)
            }
            CsiCall::Unmount(it) => {
                csi.mounted[host].remove(&volume);
                (&[NodeCall::Unpublish, NodeCall::Unstage], it)
            }
            CsiCall::Detach(it) => {
                let is_off = |other: usize| {
                    host_name(other) == it.node_id && hosts[other].off_since.is_some()
                };
                csi.forced_detachments += usize::from((0..HOSTS).any(is_off));
                let is_fenced = |other: usize| csi.fences && host_name(other) == it.node_id;
                let fenced = (0..HOSTS).find(|other| is_fenced(*other));
                csi.cached_writes.retain(|key, _| (key.0, Some(key.1)) != (volume, fenced));
                (&[NodeCall::Detach], it)
            }
        };
        steps.iter().for_each(|step| csi.storage.call(*step, &on.volume.volume_id, &on.node_id));
        CsiResponse::Done
    }
}

impl VolumeAgent {
    pub(super) async fn serve_csi(&self, request: &[u8], line: Tunnel) {
        line.to.send(Bytes::new()).await.ok();
        self.env.clock.sleep(Duration::from_millis(60)).await;
        let result = {
            let mut world = self.world.lock().unwrap();
            let mut random = Random(world.csi.seed);
            let fails = random.below(100) < world.csi.failure_rate;
            let has_effect = !fails || random.below(2) == 0;
            world.csi.seed = random.0;
            let (request, now) = (serde_json::from_slice(request).unwrap(), self.env.clock.now());
            if world.csi.is_over_quota
                && matches!(request, CsiRequest { call: CsiCall::Create(_), .. })
            {
                Err(CsiError {
                    is_plugin_failure: true,
                    ..CsiError::indeterminate("quota exceeded")
                })
            } else if let CsiRequest { call: CsiCall::Validate(it), .. } = &request
                && !world.csi.storage.volumes.contains_key(&it.volume.volume_id)
            {
                Err(CsiError::new(CsiErrorKind::Rejected, "no such volume"))
            } else {
                let response = has_effect.then(|| world.call_plugin(self.host, request, now));
                response
                    .filter(|_| !fails)
                    .ok_or_else(|| CsiError::indeterminate("injected timeout"))
            }
        };
        self.changed.notify_one();
        line.to.send(serde_json::to_vec(&result).unwrap().into()).await.ok();
        line.to.end().await.ok();
    }
}
