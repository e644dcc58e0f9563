//! Joins the lines of two nodes, so that a volume goes from one to the other.
//!
//! The two agents speak with each other, directly if a connection comes about; else this side passes
//! their messages on. It says when a pass begins, and hears how far it is.

use bytes::Bytes;
use prost::Message as _;
use tokio::sync::mpsc;

use super::lines::NodeLines;
use crate::domain::claim::SupersededCopy;
use crate::domain::container::RegistryAuth;
use crate::domain::data_set::DataSet;
use crate::domain::{Labels, NodeId};
use crate::env::Scope;
use crate::transport::{Line, LineError, LineReceiver, LineSender};
use crate::wire::node::line_request::Kind as Request;
use crate::wire::node::volume_frame::Kind as Frame;
use crate::wire::node::{
    CountedVolume, LineRequest, NeededImage, VolumeAdoption, VolumeArchive, VolumeBackup,
    VolumeCount, VolumeEnd, VolumeFrame, VolumePass, VolumeProgress, VolumeRemoval, VolumeRestore,
    VolumeSnapshot, VolumeSource, VolumeSupersession, VolumeTarget,
};

/// Reports of the two nodes that wait to be read.
const QUEUE: usize = 16;

/// A volume that goes from one node to another.
#[derive(Clone, Debug)]
pub struct VolumeRoute {
    /// The volume's name on both nodes.
    pub volume: String,
    /// The node that has the data.
    pub from: NodeId,
    /// The node that gets a copy.
    pub to: NodeId,
    /// The data that the volume holds, if that is known.
    pub data_set: Option<DataSet>,
    /// Whether data that the target has under the volume's name without a marker is a superseded copy.
    pub is_target_superseded: bool,
    /// Images that the node needs for the services that come with the volume, each with the credentials
    /// to get it.
    pub images: Vec<(String, Option<RegistryAuth>)>,
}

/// The kind of a pass over the files of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassKind {
    /// Containers go on writing.
    Live,
    /// Containers pause meanwhile.
    Frozen,
    /// The tasks have stopped, and no other container may use the volume.
    Last,
}

/// What becomes of a finished copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFate {
    /// It lies beside the original; no container starts on it.
    Spare,
    /// Containers use it from now on.
    Used,
}

/// How far a pass is, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassProgress {
    /// Compared so far.
    pub done: u64,
    /// The size of the volume.
    pub total: u64,
    /// What differed and was sent.
    pub sent: u64,
    /// A file that the target's disk gives back otherwise than it got it.
    pub damaged: Option<String>,
}

/// How a volume is backed up. Empty texts are no wishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupWish {
    /// The volume's name.
    pub volume: String,
    /// The directory of the node in which the backup is written.
    pub directory: String,
    /// Instead: a command of the node that reads the backup.
    pub command: String,
    /// A command in the service's container whose output is the backup.
    pub dump: String,
    /// A command there, before the volume is read.
    pub before: String,
    /// A command there, after that.
    pub after: String,
    /// The passphrase; empty for a backup that everybody can open.
    pub passphrase: Bytes,
    /// Which older backups stay; all if empty.
    pub keep: String,
    /// The keys of the object store; empty if the node has them.
    pub credentials: Bytes,
    /// The data that the volume holds, if the cluster tracks it.
    pub data_set: Option<DataSet>,
    /// The service in whose container the commands run; empty for the one that writes the volume.
    pub service: String,
    /// After how many seconds each of them is killed; 0 for the default.
    pub timeout_seconds: u64,
}

/// A backup that a volume gets back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreWish {
    /// The volume's name.
    pub volume: String,
    /// The backup, or the place whose newest one is meant.
    pub file: String,
    /// The passphrase; empty if there is none.
    pub passphrase: Bytes,
    /// As [`BackupWish::credentials`].
    pub credentials: Bytes,
    /// The node's file with the passphrase, for a sealed backup without one; may be empty.
    pub passphrase_file: String,
}

impl From<RestoreWish> for VolumeRestore {
    fn from(wish: RestoreWish) -> Self {
        let RestoreWish { volume, file, passphrase, credentials, passphrase_file } = wish;
        Self { volume, file, passphrase, credentials, passphrase_file }
    }
}

/// A backup that was written and compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredBackup {
    /// The path on the node; empty if a command has it.
    pub file: String,
    /// The size of the file.
    pub bytes: u64,
}

/// What a volume takes on its node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The volume's name.
    pub name: String,
    /// `None` if the data lies elsewhere, or counting took too long.
    pub bytes: Option<u64>,
    /// Whether no container refers to the volume.
    pub idle: bool,
}

/// A backup that is unpacked beside its volume. Dropping it gives it up.
#[derive(Debug)]
pub struct UnpackedVolume {
    node: String,
    line: Line,
}

/// The joined lines of two nodes. Dropping it ends the copy, which can go on later.
#[derive(Debug)]
pub struct VolumeFerry {
    source: LineSender,
    target: LineSender,
    news: mpsc::Receiver<Result<Frame, LineError>>,
    scope: Scope,
    kept: Option<String>,
}

impl Drop for VolumeFerry {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

impl NodeLines {
    /// Prepares both nodes, and waits until the target has said what it has already.
    ///
    /// # Errors
    /// When a node is away or refuses, with its name.
    pub async fn ferry(&self, route: &VolumeRoute) -> Result<VolumeFerry, LineError> {
        let VolumeRoute { volume, from, to, data_set, is_target_superseded, images } = route;
        let id = |node: &NodeId| Bytes::copy_from_slice(&node.to_bytes());
        let wanted = VolumeSource { volume: volume.clone(), peer: id(to) };
        let kind = Some(Request::VolumeSource(wanted));
        let source = self.open(*from, LineRequest { kind }).await?;
        let wanted = VolumeTarget {
            volume: volume.clone(),
            from: self.name(*from),
            labels: Labels::new(),
            peer: id(from),
            images: images.iter().map(needed).collect(),
            data_set: data_set.map(String::from).unwrap_or_default(),
            superseded: *is_target_superseded,
        };
        let kind = Some(Request::VolumeTarget(wanted));
        let target = self.open(*to, LineRequest { kind }).await?;
        let (told, news) = mpsc::channel(QUEUE);
        let scope = self.scope.child("ferry");
        let there = pass_on(self.name(*from), source.from, target.to.clone(), told.clone());
        let back = pass_on(self.name(*to), target.from, source.to.clone(), told);
        scope.spawn("there", there);
        scope.spawn("back", back);
        let mut ferry =
            VolumeFerry { source: source.to, target: target.to, news, scope, kept: None };
        loop {
            match ferry.next().await? {
                Frame::Kept(volume) => ferry.kept = Some(volume),
                Frame::Ready(_) => return Ok(ferry),
                _ => {}
            }
        }
    }
}

impl NodeLines {
    /// Backs a volume up on its node.
    ///
    /// # Errors
    /// When the node is away or cannot do it, with its name.
    pub async fn back_up(&self, node: NodeId, wish: BackupWish) -> Result<StoredBackup, LineError> {
        // An earlier release would remove backups of other data sets, choose any container, and wait without end.
        let is_strict = (wish.data_set.is_some() && !wish.keep.is_empty())
            || !wish.service.is_empty()
            || wish.timeout_seconds > 0;
        let wanted = VolumeBackup {
            volume: wish.volume,
            directory: wish.directory,
            command: wish.command,
            dump: wish.dump,
            before: wish.before,
            after: wish.after,
            passphrase: wish.passphrase,
            keep: wish.keep,
            credentials: wish.credentials,
            data_set: wish.data_set.map(String::from).unwrap_or_default(),
            service: wish.service,
            timeout_seconds: wish.timeout_seconds,
        };
        let request = if is_strict { Request::StrictVolumeBackup } else { Request::VolumeBackup };
        let kind = Some(request(wanted));
        let mut line = self.open(node, LineRequest { kind }).await?;
        let stored =
            archive_of(&mut line).await.map_err(|error| error.of_node(&self.name(node)))?;
        Ok(StoredBackup { file: stored.file, bytes: stored.bytes })
    }

    /// Copies a volume into a new one on the same node.
    ///
    /// # Errors
    /// As [`Self::back_up`].
    pub async fn snapshot(&self, node: NodeId, volume: &str, name: &str) -> Result<(), LineError> {
        let wanted = VolumeSnapshot { volume: volume.to_owned(), name: name.to_owned() };
        let kind = Some(Request::VolumeSnapshot(wanted));
        let mut line = self.open(node, LineRequest { kind }).await?;
        let made = archive_of(&mut line).await;
        made.map(drop).map_err(|error| error.of_node(&self.name(node)))
    }

    /// Unpacks a backup on a node, beside the volume.
    ///
    /// # Errors
    /// As [`Self::back_up`].
    pub async fn unpack(
        &self,
        node: NodeId,
        wish: RestoreWish,
    ) -> Result<UnpackedVolume, LineError> {
        let kind = Some(Request::VolumeRestore(wish.into()));
        let line = self.open(node, LineRequest { kind }).await?;
        let mut unpacked = UnpackedVolume { node: self.name(node), line };
        unpacked.wait_for(|frame| matches!(frame, Frame::Ready(_))).await?;
        Ok(unpacked)
    }
}

impl NodeLines {
    /// How much is in the volumes of a node, those without a name included, or in one of them.
    ///
    /// # Errors
    /// As [`Self::back_up`].
    pub async fn count(&self, node: NodeId, volume: &str) -> Result<Vec<VolumeSpace>, LineError> {
        let kind = Some(Request::VolumeCount(VolumeCount { volume: volume.to_owned() }));
        let mut line = self.open(node, LineRequest { kind }).await?;
        let counted = loop {
            let frame = next_frame(&mut line).await;
            if let Frame::Counted(it) = frame.map_err(|error| error.of_node(&self.name(node)))? {
                break it.volumes;
            }
        };
        let space = |it: CountedVolume| VolumeSpace {
            name: it.name,
            bytes: it.known.then_some(it.bytes),
            idle: it.idle,
        };
        Ok(counted.into_iter().map(space).collect())
    }

    /// Lets containers start on a copy, or only asks whether they could.
    ///
    /// # Errors
    /// As [`Self::back_up`], also when the copy is not whole.
    pub async fn adopt(&self, node: NodeId, volume: &str, step: CopyFate) -> Result<(), LineError> {
        let (volume, begin) = (volume.to_owned(), step == CopyFate::Used);
        let kind = Some(Request::VolumeAdoption(VolumeAdoption { volume, begin }));
        self.open(node, LineRequest { kind }).await.map(drop)
    }

    /// Has a node mark its volume as a superseded copy.
    ///
    /// # Errors
    /// As [`Self::back_up`], also if the node has an earlier release.
    pub async fn supersede(&self, volume: &str, copy: SupersededCopy) -> Result<(), LineError> {
        let data_set = copy.data_set.map(String::from).unwrap_or_default();
        let wanted =
            VolumeSupersession { volume: volume.to_owned(), data_set, until: copy.until.0 };
        let kind = Some(Request::VolumeSupersession(wanted));
        self.open(copy.node, LineRequest { kind }).await.map(drop)
    }

    /// Removes a volume from its node; succeeds if it is not there.
    ///
    /// # Errors
    /// As [`Self::back_up`], also while containers refer to the volume.
    pub async fn discard(&self, node: NodeId, volume: &str) -> Result<(), LineError> {
        let kind = Some(Request::VolumeRemoval(VolumeRemoval { volume: volume.to_owned() }));
        let mut line = self.open(node, LineRequest { kind }).await?;
        match line.from.next().await {
            Ok(_) => Ok(()),
            Err(error) => Err(error.of_node(&self.name(node))),
        }
    }
}

impl UnpackedVolume {
    async fn wait_for(&mut self, wanted: fn(&Frame) -> bool) -> Result<Frame, LineError> {
        loop {
            let frame = next_frame(&mut self.line).await;
            let frame = frame.map_err(|error| error.of_node(&self.node))?;
            if wanted(&frame) {
                return Ok(frame);
            }
        }
    }

    /// Keeps containers from starting on the volume: those that use it may be told to stop then.
    ///
    /// # Errors
    /// When the node is lost.
    pub async fn close(&mut self) -> Result<(), LineError> {
        self.line.to.send(encoded(Frame::End(VolumeEnd::default()))).await?;
        self.wait_for(|frame| matches!(frame, Frame::Settled(_))).await.map(drop)
    }

    /// Waits until no container uses the volume and the backup has taken its place. Returns the name
    /// of the volume that has the former data; empty if there was none.
    ///
    /// # Errors
    /// When the node is lost, or its disk fails.
    pub async fn exchanged(mut self) -> Result<String, LineError> {
        let done = archive_of(&mut self.line).await;
        done.map(|done| done.file).map_err(|error| error.of_node(&self.node))
    }
}

async fn next_frame(line: &mut Line) -> Result<Frame, LineError> {
    let ended = || LineError::Broken("it said nothing more".to_owned());
    let data = line.from.next().await?.ok_or_else(ended)?;
    let frame = VolumeFrame::decode(data).ok().and_then(|frame| frame.kind);
    frame.ok_or_else(|| {
        LineError::Refused("it has a newer release: upgrade this manager".to_owned())
    })
}

async fn archive_of(line: &mut Line) -> Result<VolumeArchive, LineError> {
    loop {
        if let Frame::Archive(archive) = next_frame(line).await? {
            return Ok(archive);
        }
    }
}

impl VolumeFerry {
    /// The volume in which the target has kept other data that it had under the volume's name.
    #[must_use]
    pub fn kept(&self) -> Option<&str> {
        self.kept.as_deref()
    }

    async fn next(&mut self) -> Result<Frame, LineError> {
        let ended = || Err(LineError::Broken("a node has ended the copy".to_owned()));
        self.news.recv().await.unwrap_or_else(ended)
    }

    /// Brings the target to the state of the source. `rate` limits the bytes per second; 0 is no
    /// limit.
    ///
    /// # Errors
    /// When a node is lost, or its disk fails. What has arrived is kept.
    pub async fn pass(
        &mut self,
        kind: PassKind,
        rate: u64,
        mut told: impl FnMut(PassProgress) + Send,
    ) -> Result<PassProgress, LineError> {
        let (last, freeze) = (kind == PassKind::Last, kind == PassKind::Frozen);
        self.source
            .send(encoded(Frame::Pass(VolumePass { last, rate, freeze, stopped: last })))
            .await?;
        loop {
            match self.next().await? {
                Frame::Progress(progress) => told(progress.into()),
                Frame::Passed(progress) => return Ok(progress.into()),
                _ => {}
            }
        }
    }

    /// Ends the copy.
    ///
    /// # Errors
    /// When the target does not confirm it.
    pub async fn end(mut self, fate: CopyFate) -> Result<(), LineError> {
        let usable = fate == CopyFate::Used;
        self.target.send(encoded(Frame::End(VolumeEnd { usable }))).await?;
        while !matches!(self.next().await?, Frame::End(_)) {}
        Ok(())
    }
}

impl From<VolumeProgress> for PassProgress {
    fn from(wire: VolumeProgress) -> Self {
        let VolumeProgress { done, total, sent, differing, example } = wire;
        let damaged = (differing > 0).then(|| String::from_utf8_lossy(&example).into_owned());
        Self { done, total, sent, damaged }
    }
}

fn needed((name, auth): &(String, Option<RegistryAuth>)) -> NeededImage {
    let auth = auth.as_ref().map(|it| it.expose().to_owned()).unwrap_or_default();
    NeededImage { name: name.clone(), auth }
}

fn encoded(kind: Frame) -> Bytes {
    VolumeFrame { kind: Some(kind), ..VolumeFrame::default() }.encode_to_vec().into()
}

/// Passes the messages of one node on to the other, and those for this side to it. The end of the
/// node's messages is told as the end of the copy.
async fn pass_on(
    node: String,
    mut from: LineReceiver,
    to: LineSender,
    told: mpsc::Sender<Result<Frame, LineError>>,
) {
    loop {
        let data = match from.next().await {
            Ok(Some(data)) => data,
            Ok(None) => {
                told.send(Ok(Frame::End(VolumeEnd::default()))).await.ok();
                return;
            }
            Err(error) => {
                told.send(Err(error.of_node(&node))).await.ok();
                return;
            }
        };
        let kind = VolumeFrame::decode(data.clone()).ok().and_then(|frame| frame.kind);
        let passed = match kind {
            Some(
                news @ (Frame::Ready(_) | Frame::Kept(_) | Frame::Progress(_) | Frame::Passed(_)),
            ) => told.send(Ok(news)).await.is_ok(),
            // The other node's own error says more than that it does not listen.
            _ => to.send(data).await.is_ok(),
        };
        if !passed {
            return;
        }
    }
}
