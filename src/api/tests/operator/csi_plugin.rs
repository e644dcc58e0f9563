//! The CSI plugin of the simulated hosts. It fails calls before and after their effect, and checks that no volume is taken
//! from a container or shared against its access mode.

#[path = "../../../../tests/support/csi_storage.rs"]
mod storage;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::cluster_volume::csi::{
    CsiCall, CsiError, CsiRequest, CsiResponse, MountedClusterVolumes, ProvisionedSnapshot,
    ProvisionedVolume,
};
use swarm_domain::cluster_volume::spec::{VolumeScope, VolumeSharing};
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
    seed: u64,
    sharing: BTreeMap<ClusterVolumeId, VolumeSharing>,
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
                Phase::Killed => host.off_since.is_some_and(|at| now.since(at) < FENCING_TIME),
                Phase::Created => false,
            })
        };
        self.csi.users.iter().filter(|it| it.volume == volume).filter(may_run).collect()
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
            let is_allowed = match self.csi.sharing[&volume] {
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
                csi.sharing.insert(volume, it.access_mode.sharing);
                csi.storage.volumes.entry(it.name.clone()).or_default().is_multi_node =
                    it.access_mode.scope == VolumeScope::Multi
                        && it.access_mode.sharing != VolumeSharing::None;
                let (volume_id, accessible_topology) = (it.name, it.topology.requisite);
                return CsiResponse::Created(ProvisionedVolume {
                    volume_id,
                    accessible_topology,
                    ..Default::default()
                });
            }
            CsiCall::CreateSnapshot { name, .. } => {
                let is_ready = !csi.storage.snapshots.insert(name.clone());
                return CsiResponse::Snapshot(ProvisionedSnapshot {
                    snapshot_id: name,
                    size_bytes: 0,
                    is_ready,
                });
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
            let response = has_effect.then(|| world.call_plugin(self.host, request, now));
            response.filter(|_| !fails).ok_or_else(|| CsiError::indeterminate("injected timeout"))
        };
        self.changed.notify_one();
        line.to.send(serde_json::to_vec(&result).unwrap().into()).await.ok();
        line.to.end().await.ok();
    }
}
