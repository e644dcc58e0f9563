//! Volume operations on nodes, requested over tunnels: transfers between two nodes, backups, snapshots and restores.
//!
//! In a transfer, the two agents communicate directly if they can connect; otherwise this manager relays their frames.
//! The volume is copied in incremental passes; the manager starts each pass and receives its progress.

pub(crate) mod backups;
mod relay;
pub(super) mod staged;
mod transfer;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::container::RegistryAuth;
use swarm_domain::volume::claim::SupersededCopy;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::fault::NumberedStandbyVersion;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::{Labels, NodeId, Timestamp};
use swarm_env::AsyncTaskScope;
use swarm_transport::{Tunnel, TunnelError, TunnelSender};
use swarm_wire::node::tunnel_request::Kind as Request;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{
    CountedVolume, TunnelRequest, VolumeAdoption, VolumeArchive, VolumeBackup, VolumeCount,
    VolumeEnd, VolumeFrame, VolumeRemoval, VolumeRestore, VolumeSnapshot, VolumeSource,
    VolumeSupersession, VolumeTarget,
};
use tokio::sync::mpsc;

use self::backups::RestoreTestStream;
use self::relay::relay_frames;
use super::tunnels::NodeTunnels;

/// Capacity of the queue of reports from the source and target nodes of a volume transfer.
const QUEUE_CAPACITY: usize = 16;

#[derive(Clone, Debug)]
pub struct TransferRequest {
    /// The name of the volume to transfer, which is the same on the source and target nodes.
    pub volume: String,
    /// The source node of the volume transfer, which has the data.
    pub from: NodeId,
    /// The target node of the volume transfer, which receives a copy.
    pub to: NodeId,
    /// The ID that all copies of the volume's data share across nodes (its data set), if it is known.
    pub data_set: Option<VolumeDataSetId>,
    /// The lineage of the volume, which the target node records for its copy.
    pub lineage: VolumeLineage,
    /// Whether a volume of the same name that already exists on the target node counts as an outdated copy of the
    /// transferred volume. This applies only if no marker file in that volume already says what kind of copy it is.
    pub is_target_superseded: bool,
    /// Whether the target node keeps a copy that is marked as superseded under another name, even if it is of the same data set.
    pub keeps_superseded: bool,
    /// The images that the target node of a volume transfer needs for the services that move with the volume, each with
    /// its registry credentials.
    pub images: Vec<(String, Option<RegistryAuth>)>,
    /// If set, the target writes into a staging directory and keeps its standby version of this time intact.
    pub staged_beside: Option<Timestamp>,
    /// The serial of the volume's standby copy. The source refuses if it has a lower one.
    pub serial: u64,
    /// The serial that both nodes store once the source has sent a consistent state; 0 for none.
    pub next_serial: u64,
    /// If the target has the volume's standby copy: the latest version that the managers know it to have.
    pub recorded: Option<NumberedStandbyVersion>,
}

#[derive(Debug)]
pub enum TransferStart {
    Started(VolumeTransfer),
    /// The target has this version of the standby copy, which is later than the recorded one, and has changed nothing.
    Unrecorded(NumberedStandbyVersion),
}

/// Whether a volume's containers keep running, are paused or have stopped during one incremental copy pass of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeCopyPassKind {
    /// The volume's containers keep running and writing while the files are copied.
    Live,
    /// The volume's containers are paused while the files are copied.
    Paused,
    /// The final round of copying in a volume transfer: the tasks that use the volume have stopped, and no other
    /// container may use it.
    Last,
}

/// Whether, after a volume transfer, the target node's copy is kept unused for failover (standby) or becomes the copy
/// that containers use (active).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeCopyRole {
    /// The transferred copy of the volume is kept for failover; no container starts on it.
    Standby,
    /// Containers use the transferred copy of the volume from now on.
    Active,
}

/// The progress of one incremental copy pass of a volume transfer, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferProgress {
    /// The number of the volume's bytes that were compared between the source and target nodes so far.
    pub done: u64,
    /// The total size in bytes of the volume that is being transferred.
    pub total: u64,
    /// The number of the volume's bytes that differed between the source and target nodes and were therefore sent.
    pub sent: u64,
    /// The path of a file that failed verification in a volume transfer: its content, read back from the target node's
    /// disk, differs from what was written.
    pub damaged: Option<String>,
}

/// The options of a volume backup. An empty string means that the option is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOptions {
    /// The volume's name.
    pub volume: String,
    /// The directory on the volume's node to which the backup file is written.
    pub directory: String,
    /// A command on the volume's node to which the backup is piped, instead of being written to a directory.
    pub command: String,
    /// A dump command, such as `pg_dump`, that runs in a container of the service that uses the volume; its output is the
    /// backup.
    pub dump: String,
    /// A hook command that runs in a container of the service that uses the volume, before the volume is read for the
    /// backup.
    pub before: String,
    /// A hook command that runs in a container of the service that uses the volume, after the volume is read for the
    /// backup.
    pub after: String,
    /// The passphrase; empty for an unencrypted backup.
    pub passphrase: Bytes,
    /// The retention policy for older backups; empty keeps all.
    pub keep: String,
    /// The credentials of the object store; empty to use those of the node.
    pub credentials: Bytes,
    /// The ID that all copies of the volume's data share across nodes (its data set), if the cluster tracks the volume.
    pub data_set: Option<VolumeDataSetId>,
    /// The service in whose container the backup's dump command and hooks run; empty selects the service that writes to
    /// the volume.
    pub service: String,
    /// The timeout in seconds of the backup's dump command and of each hook; 0 selects the default.
    pub timeout_seconds: u64,
    /// Whether an account other than an admin's has requested the backup, which then displaces no other in the retention.
    pub is_by_deployer: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The volume's name.
    pub volume: String,
    /// The path or URL of the backup, or of a directory or prefix whose newest backup is restored.
    pub file: String,
    /// The passphrase that decrypts the backup to restore; empty if there is none.
    pub passphrase: Bytes,
    /// The credentials of the object store, as in [`BackupOptions::credentials`]; empty to use those of the node.
    pub credentials: Bytes,
    /// The path of a file on the node that contains the backup's passphrase, used if no passphrase is given directly;
    /// empty if there is none.
    pub passphrase_file: String,
    /// The ID of a restore that may be attempted again; empty for others.
    pub id: String,
}

impl From<RestoreOptions> for VolumeRestore {
    fn from(options: RestoreOptions) -> Self {
        let RestoreOptions { volume, file, passphrase, credentials, passphrase_file, id } = options;
        Self { volume, file, passphrase, credentials, passphrase_file, id, asks_outcome: false }
    }
}

/// A backup that was written and verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredBackup {
    /// The path of the backup file on the node that wrote it; empty if the backup was piped into a command.
    pub file: String,
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeDiskUsage {
    pub name: String,
    /// The volume's disk usage in bytes; `None` if its data is not stored on the node, or if measuring it timed out.
    pub bytes: Option<u64>,
    /// Whether no container refers to the volume.
    pub idle: bool,
}

/// A backup that is unpacked next to its volume and ready to replace its data. Dropping it aborts the restore.
#[derive(Debug)]
pub struct StagedRestore {
    node: String,
    tunnel: Tunnel,
}

/// A running volume transfer between two nodes. Dropping it interrupts the transfer, which can be resumed later.
#[derive(Debug)]
pub struct VolumeTransfer {
    source: TunnelSender,
    target: TunnelSender,
    reports: mpsc::Receiver<Result<Frame, TunnelError>>,
    scope: AsyncTaskScope,
    kept: Option<String>,
}

impl Drop for VolumeTransfer {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

impl NodeTunnels {
    /// Starts a transfer: prepares both nodes, and waits until the target has reported the files that it already has.
    pub async fn start_transfer(
        &self,
        transfer_request: &TransferRequest,
    ) -> Result<TransferStart, TunnelError> {
        let TransferRequest { volume, from, to, data_set, images, staged_beside, .. } =
            transfer_request;
        let mut needed = Vec::new();
        for image in images {
            let provided = self.provide_image(*to, image).await;
            needed.push(provided.map_err(|error| TunnelError::Refused(error.to_string()))?);
        }
        let id = |node: &NodeId| node.encode();
        let staged = staged_beside.is_some();
        let TransferRequest { serial, next_serial, .. } = *transfer_request;
        let wanted =
            VolumeSource { volume: volume.clone(), peer: id(to), staged, serial, next_serial };
        let kind = Some(Request::VolumeSource(wanted));
        let source = self.open(*from, TunnelRequest { kind }).await?;
        let wanted = VolumeTarget {
            volume: volume.clone(),
            from: self.name(*from),
            labels: Labels::new(),
            peer: id(from),
            images: needed,
            data_set: data_set.map(String::from).unwrap_or_default(),
            lineage: transfer_request.lineage.clone().into(),
            superseded: transfer_request.is_target_superseded,
            keep_superseded: transfer_request.keeps_superseded,
            staged,
            committed: staged_beside.unwrap_or_default().0,
            next_serial,
            recorded: transfer_request.recorded.map(Into::into),
        };
        let kind = Some(Request::VolumeTarget(wanted));
        let target = self.open(*to, TunnelRequest { kind }).await?;
        let (reports_sender, reports) = mpsc::channel(QUEUE_CAPACITY);
        let scope = self.scope.child("volume-transfer");
        let there =
            relay_frames(self.name(*from), source.from, target.to.clone(), reports_sender.clone());
        let back = relay_frames(self.name(*to), target.from, source.to.clone(), reports_sender);
        scope.spawn("to-target", there);
        scope.spawn("to-source", back);
        let mut transfer =
            VolumeTransfer { source: source.to, target: target.to, reports, scope, kept: None };
        loop {
            match transfer.next().await? {
                Frame::Kept(volume) => transfer.kept = Some(volume),
                Frame::Ready(_) => return Ok(TransferStart::Started(transfer)),
                Frame::Unrecorded(it) => return Ok(TransferStart::Unrecorded(it.into())),
                _ => {}
            }
        }
    }
}

impl NodeTunnels {
    pub async fn back_up(
        &self,
        node: NodeId,
        options: BackupOptions,
    ) -> Result<(StoredBackup, RestoreTestStream), TunnelError> {
        let wanted = VolumeBackup {
            volume: options.volume,
            directory: options.directory,
            command: options.command,
            dump: options.dump,
            before: options.before,
            after: options.after,
            passphrase: options.passphrase,
            keep: options.keep,
            credentials: options.credentials,
            data_set: options.data_set.map(String::from).unwrap_or_default(),
            service: options.service,
            timeout_seconds: options.timeout_seconds,
            is_by_deployer: options.is_by_deployer,
        };
        let kind = Some(Request::StrictVolumeBackup(wanted));
        let mut tunnel = self.open(node, TunnelRequest { kind }).await?;
        let stored =
            archive_of(&mut tunnel).await.map_err(|error| error.of_node(&self.name(node)))?;
        Ok((
            StoredBackup { file: stored.file, bytes: stored.bytes },
            RestoreTestStream { node: self.name(node), tunnel },
        ))
    }

    /// Copies a volume into a new one on the same node.
    pub async fn snapshot(
        &self,
        node: NodeId,
        volume: &str,
        name: &str,
    ) -> Result<(), TunnelError> {
        let wanted = VolumeSnapshot { volume: volume.to_owned(), name: name.to_owned() };
        let kind = Some(Request::VolumeSnapshot(wanted));
        let mut tunnel = self.open(node, TunnelRequest { kind }).await?;
        let made = archive_of(&mut tunnel).await;
        made.map(drop).map_err(|error| error.of_node(&self.name(node)))
    }

    /// Makes a node unpack a backup into a staging directory next to the volume, as the first step of a restore.
    pub async fn unpack(
        &self,
        node: NodeId,
        options: RestoreOptions,
    ) -> Result<StagedRestore, TunnelError> {
        let kind = Some(Request::VolumeRestore(options.into()));
        let tunnel = self.open(node, TunnelRequest { kind }).await?;
        let mut unpacked = StagedRestore { node: self.name(node), tunnel };
        unpacked.wait_for(|frame| matches!(frame, Frame::Ready(_))).await?;
        Ok(unpacked)
    }
}

impl NodeTunnels {
    /// The disk usage of all volumes of a node, including anonymous ones, or of one volume.
    pub async fn disk_usage(
        &self,
        node: NodeId,
        volume: &str,
    ) -> Result<Vec<VolumeDiskUsage>, TunnelError> {
        self.count(node, VolumeCount { volume: volume.to_owned(), without_sizes: false }).await
    }

    /// Whether a node has a volume now. The node also renews its report of its volumes.
    pub async fn has_volume(&self, node: NodeId, volume: &str) -> Result<bool, TunnelError> {
        let request = VolumeCount { volume: volume.to_owned(), without_sizes: true };
        Ok(!self.count(node, request).await?.is_empty())
    }

    async fn count(
        &self,
        node: NodeId,
        request: VolumeCount,
    ) -> Result<Vec<VolumeDiskUsage>, TunnelError> {
        let kind = Some(Request::VolumeCount(request));
        let mut tunnel = self.open(node, TunnelRequest { kind }).await?;
        let counted = loop {
            let frame = next_frame(&mut tunnel).await;
            if let Frame::Counted(it) = frame.map_err(|error| error.of_node(&self.name(node)))? {
                break it.volumes;
            }
        };
        let space = |it: CountedVolume| VolumeDiskUsage {
            name: it.name,
            bytes: it.known.then_some(it.bytes),
            idle: it.idle,
        };
        Ok(counted.into_iter().map(space).collect())
    }

    /// Promotes a node's copy of a volume to the live one, so that containers may start on it. If the requested role is
    /// `Standby`, this is a dry run that only checks whether the promotion is possible.
    pub async fn adopt(
        &self,
        node: NodeId,
        volume: &str,
        step: VolumeCopyRole,
    ) -> Result<(), TunnelError> {
        // The node records the lineage now, because no task may start on the copy for a long time.
        let lineage = self.store.view().data().lineage_on(node, volume).into();
        let (volume, begin) = (volume.to_owned(), step == VolumeCopyRole::Active);
        let wanted = VolumeAdoption { volume, begin, lineage, ..VolumeAdoption::default() };
        let kind = Some(Request::VolumeAdoption(wanted));
        self.open(node, TunnelRequest { kind }).await.map(drop)
    }

    /// Makes a node mark its volume as an outdated copy, on which no container starts.
    pub async fn supersede(&self, volume: &str, copy: SupersededCopy) -> Result<(), TunnelError> {
        let data_set = copy.data_set.map(String::from).unwrap_or_default();
        let wanted =
            VolumeSupersession { volume: volume.to_owned(), data_set, until: copy.until.0 };
        let kind = Some(Request::VolumeSupersession(wanted));
        self.open(copy.node, TunnelRequest { kind }).await.map(drop)
    }

    /// Removes a volume from its node; succeeds if it is not there.
    pub async fn remove_volume(&self, node: NodeId, volume: &str) -> Result<(), TunnelError> {
        let kind = Some(Request::VolumeRemoval(VolumeRemoval { volume: volume.to_owned() }));
        let mut tunnel = self.open(node, TunnelRequest { kind }).await?;
        match tunnel.from.next().await {
            Ok(_) => Ok(()),
            Err(error) => Err(error.of_node(&self.name(node))),
        }
    }
}

impl StagedRestore {
    async fn wait_for(&mut self, wanted: fn(&Frame) -> bool) -> Result<Frame, TunnelError> {
        loop {
            let frame = next_frame(&mut self.tunnel).await;
            let frame = frame.map_err(|error| error.of_node(&self.node))?;
            if wanted(&frame) {
                return Ok(frame);
            }
        }
    }

    /// Prevents new containers from starting on the volume that is being restored, so that the containers that use it can
    /// be stopped.
    pub async fn block_starts(&mut self) -> Result<(), TunnelError> {
        self.tunnel.to.send(encoded(Frame::End(VolumeEnd::default()))).await?;
        self.wait_for(|frame| matches!(frame, Frame::Settled(_))).await.map(drop)
    }

    /// Waits until no container uses the volume and the backup has replaced its data. Returns the name of the volume that
    /// has the previous data; empty if there was none.
    pub async fn finish(mut self) -> Result<String, TunnelError> {
        let done = archive_of(&mut self.tunnel).await;
        done.map(|done| done.file).map_err(|error| error.of_node(&self.node))
    }
}

async fn next_frame(tunnel: &mut Tunnel) -> Result<Frame, TunnelError> {
    let ended = || TunnelError::Broken("the tunnel closed without a response".to_owned());
    let data = tunnel.from.next().await?.ok_or_else(ended)?;
    let frame = VolumeFrame::decode(data).ok().and_then(|frame| frame.kind);
    frame.ok_or_else(|| {
        TunnelError::Refused("the node runs a newer release: upgrade this manager".to_owned())
    })
}

async fn archive_of(tunnel: &mut Tunnel) -> Result<VolumeArchive, TunnelError> {
    loop {
        if let Frame::Archive(archive) = next_frame(tunnel).await? {
            return Ok(archive);
        }
    }
}

fn encoded(kind: Frame) -> Bytes {
    VolumeFrame { kind: Some(kind), ..VolumeFrame::default() }.encode_to_vec().into()
}
