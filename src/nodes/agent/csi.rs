//! The CSI plugins of this node: reports them to the managers, passes on the leader's requests, and tracks the mounts.
//!
//! The leader decides every call but one. The node unmounts a volume by itself when none of its tasks needs it, because the
//! leader cannot reach a node that is cut off, and may detach the volume without it.
//!
//! A task waits until its volumes are mounted for the attachments that it was assigned, so it never starts on a mount that is
//! left from before a partition.

mod bind_mount;
mod client;
mod discovery;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use swarm_domain::cluster_volume::csi::{
    AttachmentCall, CSI_REQUEST_TIMEOUT, CsiCall, CsiError, CsiRequest, CsiResponse, CsiService,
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
use self::discovery::PluginSource;
use self::records::{MountDirectory, MountRecord};
use super::channels::CsiInputs;
use super::{AgentDependencies, AgentSettings};

/// How often each plugin is asked whether it is ready.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the node looks for mounts that no task needs. It unmounts one that it finds twice in a row.
const UNUSED_MOUNT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct CsiPlugins {
    env: Env,
    channels: Arc<CsiInputs>,
    scope: AsyncTaskScope,
    sources: watch::Sender<BTreeMap<String, PluginSource>>,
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
        deps: &AgentDependencies,
        channels: &Arc<CsiInputs>,
        settings: &AgentSettings,
        scope: &AsyncTaskScope,
    ) -> Arc<Self> {
        let directory = MountDirectory::new(&settings.run_dir);
        let records = directory.read_all();
        let mounted = records.iter().filter(|(_, it)| it.is_mounted);
        let mounted = mounted.map(|(id, it)| (*id, it.generation)).collect_map();
        channels.reports.csi.send_modify(|report| report.mounted = mounted);
        let policy = settings.node_policy.clone();
        // A task may be created before the engine has listed its plugins.
        for published in records.values().filter_map(|it| it.published.as_ref()?.parent()) {
            policy.protect_plugin_directory(published);
        }
        let plugins = Arc::new(Self {
            env: deps.env.clone(),
            channels: Arc::clone(channels),
            scope: scope.clone(),
            sources: watch::Sender::new(discovery::merge(&settings.csi_plugins, Vec::new())),
            directory,
            records: watch::Sender::new(records),
            busy: watch::Sender::default(),
        });
        let (runtime, configured) = (Arc::clone(&deps.runtime), settings.csi_plugins.clone());
        scope.spawn(
            "csi-discovery",
            Arc::clone(&plugins).follow_engine(runtime, configured, policy),
        );
        scope.spawn("csi-probe", Arc::clone(&plugins).probe_all());
        scope.spawn("csi-unused-mounts", Arc::clone(&plugins).unmount_unused());
        scope.spawn("csi-disconnected-mounts", Arc::clone(&plugins).report_disconnected_mounts());
        plugins
    }

    fn source(&self, plugin: &str) -> Result<PluginSource, CsiError> {
        self.sources.borrow().get(plugin).cloned().ok_or_else(|| {
            CsiError::indeterminate(format!(
                "the node has no CSI plugin {plugin}: install it there"
            ))
        })
    }

    async fn connect(
        &self,
        plugin: &str,
        service: CsiService,
        secrets: Labels,
    ) -> Result<CsiClient, CsiError> {
        CsiClient::connect(self.source(plugin)?.socket(service)?, secrets).await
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
            CsiCall::Validate(call) => return client.validate(call).await,
            CsiCall::Attach(call) => return client.attach(call).await.map(CsiResponse::Attached),
            CsiCall::CreateSnapshot { volume_id, name } => {
                return client.create_snapshot(volume_id, name).await.map(CsiResponse::Snapshot);
            }
            CsiCall::Mount(call) => self.mount(&client, volume, plugin, call).await?,
            CsiCall::Unmount(call) => match self.record(volume) {
                Some(record) if record.generation > call.generation => {}
                Some(record) => self.unmount(volume, record).await?,
                // After a reboot there is no record, but the plugin may remember the mount.
                None => self.unmount(volume, self.pending_record(volume, plugin, &call)?).await?,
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
                self.unmount(volume, record).await?;
            }
            Some(record) if record.is_mounted => return self.store(volume, record).await,
            Some(_) | None => {}
        }
        let record = self.pending_record(volume, plugin, &call)?;
        self.store(volume, record.clone()).await?;
        let (group, sharing) = (call.writable_group, call.access_mode.sharing);
        client.mount(call, self.directory.paths(volume, &record)).await?;
        let exposed = record.clone();
        if let Err(error) = self.change_files(move |it| Ok(it.expose(volume, &exposed))).await? {
            // The plugin may remember a mount that has ended, and would report success again.
            self.unmount(volume, record).await?;
            return Err(CsiError::indeterminate(format!(
                "the plugin reports a mount that the host cannot use ({error}): if this lasts, restart the plugin, and check \
                 its mount propagation"
            )));
        }
        if sharing != VolumeSharing::ReadOnly {
            self.change_files(move |it| prepare_cluster_volume(&it.target(volume), group)).await?;
        }
        self.store(volume, MountRecord { is_mounted: true, ..record }).await
    }

    /// Returns the record for a volume whose plugin is about to mount or unmount it.
    fn pending_record(
        &self,
        volume: ClusterVolumeId,
        plugin: String,
        call: &AttachmentCall,
    ) -> Result<MountRecord, CsiError> {
        let published = self.source(&plugin)?.published_path(volume);
        let (volume_id, generation) = (call.volume.volume_id.clone(), call.generation);
        Ok(MountRecord { plugin, volume_id, generation, is_mounted: false, published })
    }

    async fn unmount(&self, volume: ClusterVolumeId, record: MountRecord) -> Result<(), CsiError> {
        self.store(volume, MountRecord { is_mounted: false, ..record.clone() }).await?;
        let withdrawn = record.clone();
        self.change_files(move |directory| directory.withdraw(volume, &withdrawn)).await?;
        let client = self.connect(&record.plugin, CsiService::Node, Labels::new()).await?;
        client.unmount(record.volume_id.clone(), self.directory.paths(volume, &record)).await?;
        self.change_files(move |directory| directory.remove(volume, &record)).await?;
        self.records.send_if_modified(|records| records.remove(&volume).is_some());
        Ok(())
    }

    /// Writes the record of a mount, and tells the tasks and the managers whether they may use the mount.
    async fn store(&self, volume: ClusterVolumeId, record: MountRecord) -> Result<(), CsiError> {
        let written = record.clone();
        self.change_files(move |directory| directory.write(volume, &written)).await?;
        self.channels.reports.csi.send_if_modified(|report| match record.is_mounted {
            true => report.mounted.insert(volume, record.generation) != Some(record.generation),
            false => report.mounted.remove(&volume).is_some(),
        });
        self.records.send_modify(|records| drop(records.insert(volume, record)));
        Ok(())
    }

    async fn change_files<T: Send + 'static>(
        &self,
        change: impl FnOnce(&MountDirectory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, CsiError> {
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
            (Arc::clone(&self.channels.assignments.set.borrow()), self.channels.tasks.statuses());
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
            self.channels.reports.csi.send_if_modified(|report| {
                is_needed = self.is_needed(volume, &record);
                !is_needed && report.mounted.remove(&volume).is_some()
            });
            if is_needed {
                return Ok(());
            }
            self.unmount(volume, record).await
        };
        if let Err(error) = self.with_timeout(CSI_REQUEST_TIMEOUT, unmount).await {
            tracing::debug!(volume.id = %volume, %error, "cannot unmount an unused cluster volume");
        }
    }

    /// Stops reporting the mounts that have ended with their managed plugin, so that the leader has them mounted again.
    async fn report_disconnected_mounts(self: Arc<Self>) {
        let mut records = self.records.subscribe();
        while records.wait_for(|it| !it.is_empty()).await.is_ok() {
            let mut managed = self.records.borrow().clone();
            managed.retain(|_, it| it.is_mounted && it.published.is_some());
            for (volume, record) in managed {
                let target = self.directory.target(volume);
                if self.scope.blocking(move || bind_mount::is_disconnected(&target)).await
                    != Some(true)
                {
                    continue;
                }
                let _lock = self.lock(volume).await;
                if self.record(volume).as_ref() == Some(&record) {
                    tracing::warn!(volume.id = %volume, "the mount of a cluster volume has ended with its plugin");
                    // This removes the dead mounts even if the plugin is still down.
                    self.with_timeout(PROBE_TIMEOUT, self.unmount(volume, record)).await.ok();
                }
            }
            self.env.clock.sleep(PROBE_INTERVAL).await;
        }
    }

    /// Unmounts all volumes, after the node has left the cluster and removed its containers.
    pub(super) async fn unmount_all(&self) {
        for (volume, record) in self.directory.read_all() {
            let unmount = async {
                let _lock = self.lock(volume).await;
                self.unmount(volume, record).await
            };
            if let Err(error) = self.with_timeout(PROBE_TIMEOUT, unmount).await {
                tracing::warn!(volume.id = %volume, %error, "cannot unmount a cluster volume");
            }
        }
    }
}
