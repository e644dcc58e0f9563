//! The CSI plugins of this node: reports them to the managers, passes on the leader's requests, and tracks the mounts.
//!
//! The leader decides every call but one. The node unmounts a volume by itself when none of its tasks needs it, because the
//! leader cannot reach a node that is cut off, and may detach the volume without it.
//!
//! A task waits until its volumes are mounted for the attachments that it was assigned, so it never starts on a mount that is
//! left from before a partition.

mod client;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use swarm_domain::cluster_volume::csi::{
    AttachmentCall, CSI_REQUEST_TIMEOUT, CsiCall, CsiError, CsiPluginInfo, CsiRequest, CsiResponse,
    CsiService, CsiSockets,
};
use swarm_domain::cluster_volume::spec::VolumeSharing;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{ClusterVolumeId, Labels};
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::docker::prepare_cluster_volume;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::CsiPluginRequest;
use swarm_wire::parts::encode_json;
use tokio::sync::watch;

use self::client::CsiClient;
use self::records::{MountDirectory, MountRecord};
use super::AgentSettings;
use super::shared_state::SharedState;

/// How often each plugin is asked whether it is ready.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the node looks for mounts that no task needs. It unmounts one that it finds twice in a row.
const UNUSED_MOUNT_INTERVAL: Duration = Duration::from_secs(2);

/// The CSI plugins that the node's settings name.
#[derive(Debug)]
pub(super) struct CsiPlugins {
    env: Env,
    shared: Arc<SharedState>,
    scope: AsyncTaskScope,
    sockets: BTreeMap<String, CsiSockets>,
    directory: MountDirectory,
    records: watch::Sender<BTreeMap<ClusterVolumeId, MountRecord>>,
    /// The volumes with a call in progress. CSI allows one at a time for each.
    busy: watch::Sender<BTreeSet<ClusterVolumeId>>,
}

/// The exclusive right to call a plugin about one volume.
struct VolumeLock<'a>(&'a CsiPlugins, ClusterVolumeId);

impl Drop for VolumeLock<'_> {
    fn drop(&mut self) {
        self.0.busy.send_if_modified(|busy| busy.remove(&self.1));
    }
}

impl CsiPlugins {
    /// Reads the mounts of an earlier agent process, and starts to probe the plugins.
    pub(super) fn start(
        env: &Env,
        shared: &Arc<SharedState>,
        settings: &AgentSettings,
        scope: &AsyncTaskScope,
    ) -> Arc<Self> {
        let directory = MountDirectory::new(&settings.run_dir);
        let records = directory.read_all();
        let mounted = records.iter().filter(|(_, it)| it.is_mounted);
        let mounted = mounted.map(|(id, it)| (*id, it.generation)).collect_map();
        shared.csi.send_modify(|report| report.mounted = mounted);
        let plugins = Arc::new(Self {
            env: env.clone(),
            shared: Arc::clone(shared),
            scope: scope.clone(),
            sockets: settings.csi_plugins.clone(),
            directory,
            records: watch::Sender::new(records),
            busy: watch::Sender::default(),
        });
        for (name, sockets) in &settings.csi_plugins {
            let instances: &[&[CsiService]] = match sockets {
                CsiSockets::Unified(_) => &[&[CsiService::Node, CsiService::Controller]],
                CsiSockets::Split { .. } => &[&[CsiService::Node], &[CsiService::Controller]],
            };
            for services in instances {
                scope.spawn("csi-probe", Arc::clone(&plugins).probe(name.clone(), services));
            }
        }
        if !settings.csi_plugins.is_empty() {
            scope.spawn("csi-unused-mounts", Arc::clone(&plugins).unmount_unused());
        }
        plugins
    }

    async fn connect(
        &self,
        plugin: &str,
        service: CsiService,
        secrets: Labels,
    ) -> Result<CsiClient, CsiError> {
        let unknown = || CsiError::indeterminate(format!("the node has no CSI plugin {plugin}"));
        CsiClient::connect(self.sockets.get(plugin).ok_or_else(unknown)?.of(service), secrets).await
    }

    async fn with_timeout<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, CsiError>>,
    ) -> Result<T, CsiError> {
        self.env.clock.timeout(timeout, call).await.unwrap_or_else(|_| {
            let seconds = timeout.as_secs();
            Err(CsiError::indeterminate(format!("the plugin has not responded for {seconds} s")))
        })
    }

    /// Keeps the report on the socket for these services up to date.
    async fn probe(self: Arc<Self>, name: String, services: &'static [CsiService]) {
        let mut info = CsiPluginInfo { plugin_name: name.clone(), ..CsiPluginInfo::default() };
        loop {
            let describe = async {
                self.connect(&name, services[0], Labels::new())
                    .await?
                    .describe(&name, services)
                    .await
            };
            match self.with_timeout(PROBE_TIMEOUT, describe).await {
                Ok(found) => info = found,
                Err(error) => info.error = Some(error.message),
            }
            self.shared.csi.send_if_modified(|report| {
                report.plugins.insert((name.clone(), services[0]), info.clone()).as_ref()
                    != Some(&info)
            });
            self.env.clock.sleep(PROBE_INTERVAL).await;
        }
    }

    /// Serves a request of the leader. The call goes on if the tunnel breaks, so that a new leader's call waits for it.
    pub(super) async fn serve(
        &self,
        request: CsiPluginRequest,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let request: CsiRequest = serde_json::from_slice(&request.request_json)
            .map_err(|_| TunnelError::Refused("the CSI request is invalid".to_owned()))?;
        tunnel.to.send(Bytes::new()).await?;
        let result = self.with_timeout(CSI_REQUEST_TIMEOUT, Box::pin(self.call(request))).await;
        tunnel.to.send(encode_json(&result)).await?;
        tunnel.to.end().await
    }

    async fn lock(&self, volume: ClusterVolumeId) -> VolumeLock<'_> {
        let mut changes = self.busy.subscribe();
        while !self.busy.send_if_modified(|busy| busy.insert(volume)) {
            changes.changed().await.ok();
        }
        VolumeLock(self, volume)
    }

    async fn call(&self, request: CsiRequest) -> Result<CsiResponse, CsiError> {
        let CsiRequest { plugin, volume, secrets, call } = request;
        let _lock = self.lock(volume).await;
        let client = self.connect(&plugin, call.service(), secrets.0).await?;
        match call {
            CsiCall::Create(call) => return client.create(call).await.map(CsiResponse::Created),
            CsiCall::Attach(call) => return client.attach(call).await.map(CsiResponse::Attached),
            CsiCall::CreateSnapshot { volume_id, name } => {
                return client.create_snapshot(volume_id, name).await.map(CsiResponse::Snapshot);
            }
            CsiCall::Mount(call) => self.mount(&client, volume, plugin, call).await?,
            CsiCall::Unmount(call) => match self.record(volume) {
                Some(record) if record.generation > call.generation => {}
                // After a reboot there is no record, but the plugin may remember the mount.
                _ => self.unmount(&client, volume, pending_record(plugin, &call)).await?,
            },
            CsiCall::Detach(call) => client.detach(call).await?,
            CsiCall::DeleteSnapshot(id) => client.delete_snapshot(id).await?,
            CsiCall::Delete(id) => client.delete(id).await?,
        }
        Ok(CsiResponse::Done)
    }

    fn record(&self, volume: ClusterVolumeId) -> Option<MountRecord> {
        self.records.borrow().get(&volume).cloned()
    }

    async fn mount(
        &self,
        client: &CsiClient,
        volume: ClusterVolumeId,
        plugin: String,
        call: AttachmentCall,
    ) -> Result<(), CsiError> {
        match self.record(volume) {
            Some(record) if record.generation > call.generation => {
                return Err(CsiError::indeterminate(
                    "the node has a later attachment of the volume",
                ));
            }
            // The volume was detached under this mount, and may have changed elsewhere.
            Some(record) if record.generation < call.generation => {
                self.unmount(client, volume, record).await?;
            }
            Some(record) if record.is_mounted => return self.store(volume, record).await,
            Some(_) | None => {}
        }
        let record = pending_record(plugin, &call);
        self.store(volume, record.clone()).await?;
        let (group, sharing) = (call.writable_group, call.access_mode.sharing);
        client.mount(call, self.directory.paths(volume)).await?;
        if sharing != VolumeSharing::ReadOnly {
            self.change_files(move |it| {
                prepare_cluster_volume(it.paths(volume).target.as_ref(), group)
            })
            .await?;
        }
        self.store(volume, MountRecord { is_mounted: true, ..record }).await
    }

    async fn unmount(
        &self,
        client: &CsiClient,
        volume: ClusterVolumeId,
        record: MountRecord,
    ) -> Result<(), CsiError> {
        let volume_id = record.volume_id.clone();
        self.store(volume, MountRecord { is_mounted: false, ..record }).await?;
        client.unmount(volume_id, self.directory.paths(volume)).await?;
        self.change_files(move |directory| directory.remove(volume)).await?;
        self.records.send_if_modified(|records| records.remove(&volume).is_some());
        Ok(())
    }

    /// Writes the record of a mount, and tells the tasks and the managers whether they may use the mount.
    async fn store(&self, volume: ClusterVolumeId, record: MountRecord) -> Result<(), CsiError> {
        let written = record.clone();
        self.change_files(move |directory| directory.write(volume, &written)).await?;
        self.shared.csi.send_if_modified(|report| match record.is_mounted {
            true => report.mounted.insert(volume, record.generation) != Some(record.generation),
            false => report.mounted.remove(&volume).is_some(),
        });
        self.records.send_modify(|records| drop(records.insert(volume, record)));
        Ok(())
    }

    async fn change_files(
        &self,
        change: impl FnOnce(&MountDirectory) -> io::Result<()> + Send + 'static,
    ) -> Result<(), CsiError> {
        let directory = self.directory.clone();
        let result = self.scope.blocking(move || change(&directory)).await;
        let result = result.ok_or_else(|| CsiError::indeterminate("the agent is stopping"))?;
        result.map_err(|error| {
            CsiError::indeterminate(format!("cannot change the mount point: {error}"))
        })
    }

    /// Whether a task on this node that has not ended may need a mount.
    fn is_needed(&self, volume: ClusterVolumeId, record: &MountRecord) -> bool {
        let (assignments, statuses) =
            (Arc::clone(&self.shared.assignments.borrow()), self.shared.statuses());
        // The volumes of a task that is still stopping after it lost its assignment are unknown.
        let mut unfinished = statuses.iter().filter(|(_, it)| !it.state.is_terminal());
        unfinished.any(|(id, _)| assignments.task(*id).is_none())
            || assignments.tasks().any(|task| {
                let mut volumes = task.cluster_volumes.iter();
                volumes.any(|it| (it.volume, it.generation) == (volume, record.generation))
                    && !statuses.get(&task.id).unwrap_or(&task.status).state.is_terminal()
            })
    }

    async fn unmount_unused(self: Arc<Self>) {
        let (mut records, mut unused_before) = (self.records.subscribe(), BTreeSet::new());
        while records.wait_for(|it| !it.is_empty()).await.is_ok() {
            self.env.clock.sleep(UNUSED_MOUNT_INTERVAL).await;
            let all = self.records.borrow().clone();
            let unused: BTreeSet<_> =
                all.iter().filter(|(id, it)| !self.is_needed(**id, it)).map(|it| *it.0).collect();
            let calls: Vec<_> = (&unused & &unused_before)
                .into_iter()
                .map(|id| self.unmount_if_unused(id))
                .collect();
            join_all(calls).await;
            unused_before = unused;
        }
    }

    async fn unmount_if_unused(&self, volume: ClusterVolumeId) {
        let unmount = async {
            let _lock = self.lock(volume).await;
            let Some(record) = self.record(volume) else { return Ok(()) };
            // A task checks the report after its assignment has arrived. So it is either seen here, or finds no mount.
            let mut is_needed = false;
            self.shared.csi.send_if_modified(|report| {
                is_needed = self.is_needed(volume, &record);
                !is_needed && report.mounted.remove(&volume).is_some()
            });
            if is_needed {
                return Ok(());
            }
            let client = self.connect(&record.plugin, CsiService::Node, Labels::new()).await?;
            self.unmount(&client, volume, record).await
        };
        if let Err(error) = self.with_timeout(CSI_REQUEST_TIMEOUT, unmount).await {
            tracing::debug!(volume.id = %volume, %error, "cannot unmount an unused cluster volume");
        }
    }

    /// Unmounts all volumes, after the node has left the cluster and removed its containers.
    pub(super) async fn unmount_all(&self) {
        for (volume, record) in self.directory.read_all() {
            let unmount = async {
                let client = self.connect(&record.plugin, CsiService::Node, Labels::new()).await?;
                client.unmount(record.volume_id.clone(), self.directory.paths(volume)).await
            };
            let unmounted =
                self.with_timeout(PROBE_TIMEOUT, unmount).await.map_err(io::Error::other);
            if let Err(error) = unmounted.and_then(|()| self.directory.remove(volume)) {
                tracing::warn!(volume.id = %volume, %error, "cannot unmount a cluster volume");
            }
        }
    }
}

/// Returns the record for a volume whose plugin is about to mount or unmount it.
fn pending_record(plugin: String, call: &AttachmentCall) -> MountRecord {
    let volume_id = call.volume.volume_id.clone();
    MountRecord { plugin, volume_id, generation: call.generation, is_mounted: false }
}
