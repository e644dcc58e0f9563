//! The volumes of a node: their list, their transfers between nodes, and their backups, snapshots and restores.
//!
//! A transfer copies a volume in several incremental passes, like repeated runs of `rsync`. A manager connects the
//! tunnels of both nodes and starts each pass. The files go directly from node to node, if possible. The passes that run
//! while the service is up transfer most of the data; the final pass waits until no container uses the volume. After each
//! pass, the data is read back from the target's disk and verified. An interrupted transfer resumes: the target first
//! reports which files it has.
//!
//! A standby, incomplete or outdated copy of a volume has a [`marker`] file. Containers do not start on such a copy.

pub mod archive;
mod backup;
mod blocks;
pub mod disk_space;
mod error;
mod exchange;
mod inventory;
pub mod lineage;
pub mod marker;
mod monitor;
mod pause;
mod restore;
mod scratch;
pub mod serial;
mod snapshot;
mod state;
mod transfer;
mod tree;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use backup::storage;
use bytes::Bytes;
use prost::Message as _;
use swarm_domain::Timestamp;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::plan::is_bucket;
use swarm_domain::volume::copy::{
    ExistingVolumeCopy, ExistingVolumeCopyAction, InactiveVolumeCopyKind,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::{Error, Runtime};
use swarm_transport::{ManagerLink, Tunnel, TunnelError};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{NeededImage, VolumeFrame, VolumeSource, VolumeTarget};
use tokio::sync::{Mutex, Notify, mpsc};
use transfer::staging;

use self::blocks::BlockHasher;
pub use self::error::VolumeError;
pub use self::monitor::VolumeMonitor;
pub use self::pause::ContainerPauser;
pub use self::state::{VolumeHost, VolumeInputs, VolumeState};
use self::tree::VolumeTree;
use transfer::digest_cache::VolumeDigestCache;
use transfer::frame_relay::TransferFrameRelay;
use transfer::route::VolumeTransferPath;
use transfer::source::VolumeCopySource;
use transfer::target::VolumeCopyTarget;

/// Capacity of a volume transfer's message queue in each direction; a message has at most one MiB.
const QUEUE_CAPACITY: usize = 4;
/// How often to check whether containers still use a volume.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a volume transfer waits, before it copies the last changes, for containers to stop using the volume. The
/// timeout applies to containers that no manager will stop.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a volume transfer waits for an earlier, interrupted transfer to release its lock on the volume.
const VOLUME_LOCK_TIMEOUT: Duration = Duration::from_secs(8);

/// The shortest sleep with which a volume transfer enforces its bandwidth limit; shorter delays accumulate until they
/// reach this length.
const MIN_THROTTLE_DELAY: Duration = Duration::from_millis(50);

/// An exclusive lock on a volume that is being written; dropping it releases the lock.
#[derive(Debug)]
struct VolumeLock {
    state: Arc<VolumeState>,
    volume: String,
}

impl Drop for VolumeLock {
    fn drop(&mut self) {
        self.state.locked.send_if_modified(|all| all.remove(&self.volume));
    }
}

/// Performs this node's volume operations: transfers, backups, snapshots and restores.
#[derive(Clone, Debug)]
pub struct VolumeManager {
    pub env: Env,
    pub runtime: Arc<dyn Runtime>,
    /// Opens tunnels to other nodes.
    pub link: Arc<dyn ManagerLink>,
    pub inputs: VolumeInputs,
    pub state: Arc<VolumeState>,
    pub scope: AsyncTaskScope,
    pub pauser: ContainerPauser,
    pub state_dir: PathBuf,
}

impl VolumeManager {
    /// Refuses a backup location that this node's policy does not permit.
    pub async fn check_location(
        &self,
        location: &str,
        access: MountAccess,
    ) -> Result<(), TunnelError> {
        // These are not paths on this node: no location (a command reads the backup), an object store, and a volume name.
        if !location.contains('/') || is_bucket(location) {
            return Ok(());
        }
        let (host, location) = (Arc::clone(&self.inputs.host), location.to_owned());
        let checked = self.scope.blocking(move || host.permits_backups(&location, access)).await;
        let unchecked = VolumeError::Interrupted(
            "the node is stopping, so the backup location was not checked against the node's policy",
        );
        checked.ok_or(unchecked)?.map_err(TunnelError::Refused)
    }

    pub async fn send_volume(
        &self,
        wanted: VolumeSource,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let tree = self.source_tree(&wanted).await?;
        if let Some(marker) =
            marker::read(&tree.root).filter(|it| it.kind != InactiveVolumeCopyKind::Standby)
        {
            let text = format!("its copy of volume {} is {}", wanted.volume, marker.kind.as_str());
            return Err(TunnelError::Refused(text));
        }
        let checked = serial::check(
            &self.inputs.faults,
            &self.scope,
            &wanted.volume,
            tree.root.clone(),
            wanted.serial,
        );
        checked.await.map_err(TunnelError::Refused)?;
        tunnel.to.send(Bytes::new()).await?;
        let next_serial = wanted.next_serial;
        let clock = Arc::clone(&self.env.clock);
        let cache = wanted.staged.then(|| self.digest_cache(&wanted.volume));
        let work = move |hasher, frames, out: &_| {
            VolumeCopySource::new(tree, hasher, clock)
                .with_cache(cache)
                .with_serial(next_serial)
                .run(frames, out)
        };
        let route = self.route_to_target(tunnel, &wanted.peer).await?;
        self.serve(&wanted.volume, route, work).await
    }

    async fn source_tree(&self, wanted: &VolumeSource) -> Result<VolumeTree, TunnelError> {
        if let Some(tree) = self.idle_tree_without_engine(&wanted.volume).await {
            return Ok(tree);
        }
        let root = self.runtime.volume_dir(&wanted.volume).await.map_err(refused)?;
        let missing = || TunnelError::Refused(format!("there is no volume {}", wanted.volume));
        let tree = self.tree(root.ok_or_else(missing)?).await?;
        if wanted.staged {
            self.state.sent.remember(&wanted.volume, &tree);
        }
        Ok(tree)
    }

    fn digest_cache(&self, volume: &str) -> VolumeDigestCache {
        self.state.digests.of(volume, self.env.entropy.key())
    }

    pub async fn receive_volume(
        &self,
        wanted: VolumeTarget,
        mut tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let VolumeTarget {
            volume,
            labels,
            peer,
            images,
            data_set,
            superseded,
            staged,
            committed,
            lineage,
            keep_superseded,
            ..
        } = wanted;
        let data_set = data_set.parse().ok();
        let _lock = self.lock_volume(&volume).await?;
        let users = self.runtime.volume_users(&volume).await.map_err(refused)?;
        if let Some(user) = users.first() {
            let text = format!("the container {user} uses its volume {volume}: stop it first");
            return Err(TunnelError::Refused(text));
        }
        let known = self.runtime.volume_dir(&volume).await.map_err(refused)?;
        let root = match known {
            Some(root) => root,
            None => self.runtime.create_volume(&volume, &labels).await.map_err(refused)?,
        };
        let mut tree = self.tree(root).await?;
        let (root, lineage) = (tree.root.clone(), lineage.into());
        let known = wanted.recorded.map(Into::into);
        if let Some(version) = known.and_then(|it| serial::unrecorded_version(&root, data_set, it))
        {
            tunnel.to.send(Bytes::new()).await?;
            tunnel.to.send(encoded(Frame::Unrecorded(version.into()))).await?;
            return tunnel.to.end().await;
        }
        lineage::check_incoming(&root, &lineage)?;
        let unmarked =
            if superseded { ExistingVolumeCopy::Superseded } else { ExistingVolumeCopy::Unknown };
        let existing = marker::existing_copy(&root, unmarked)?;
        let existing = if keep_superseded { existing.keeping_superseded() } else { existing };
        let kept = self.handle_existing_data(&volume, &root, existing.action(data_set)).await?;
        let committed = staged.then(|| staging::version(Timestamp(committed), data_set));
        tree.root = self.prepare_target(tree.root, committed).await?;
        storage::blocking(&self.scope, move || lineage::inherit(&root, lineage)).await?;
        self.state.changes.send_modify(|count| *count += 1);
        tunnel.to.send(Bytes::new()).await?;
        if let Some(kept) = kept.filter(|_| data_set.is_some()) {
            tunnel.to.send(encoded(Frame::Kept(kept))).await?;
        }
        self.pull_images(images, &mut tunnel).await?;
        let cache = staged.then(|| self.digest_cache(&volume));
        let hash_key = cache.as_ref().map_or_else(|| self.env.entropy.key(), |it| it.hash_key);
        let work = move |hasher, frames, out: &_| {
            let target = VolumeCopyTarget::new(tree, hasher).with_data_set(data_set);
            target.with_cache(cache).with_serial(wanted.next_serial).run(frames, out)
        };
        let route = self.route_from_source(tunnel, &peer, hash_key).await?;
        let ended = self.serve(&volume, route, work).await;
        // Containers may wait for the end of the copy.
        self.state.changes.send_modify(|count| *count += 1);
        ended
    }

    /// Pulls the images of a volume's services in advance, so that they are not down during the pull.
    async fn pull_images(
        &self,
        images: Vec<NeededImage>,
        tunnel: &mut Tunnel,
    ) -> Result<(), TunnelError> {
        for image in images {
            let pulled = tokio::select! {
                biased;
                // The only possible event is the end of the tunnel. The next attempt at the copy must not wait for this
                // one.
                ended = tunnel.from.next() => {
                    let gone = || TunnelError::Broken("the peer closed the connection".to_owned());
                    return Err(ended.err().unwrap_or_else(gone));
                }
                pulled = self.inputs.host.pull_image(image) => pulled,
            };
            pulled.map_err(refused)?;
        }
        Ok(())
    }

    /// Makes way for an incoming copy. Returns the name of the volume that keeps the existing data, if it was moved there.
    async fn handle_existing_data(
        &self,
        volume: &str,
        root: &std::path::Path,
        action: ExistingVolumeCopyAction,
    ) -> Result<Option<String>, TunnelError> {
        match action {
            ExistingVolumeCopyAction::Update => Ok(None),
            ExistingVolumeCopyAction::KeepAside => {
                self.move_to_new_volume(volume, root).await.map_err(TunnelError::from)
            }
            ExistingVolumeCopyAction::Refuse => Err(TunnelError::Refused(format!(
                "it has a volume {volume} with data of its own: remove that first, or choose another node"
            ))),
        }
    }

    /// Locks a volume for writing, after waiting for any earlier transfer into that volume to end.
    async fn lock_volume(&self, volume: &str) -> Result<VolumeLock, TunnelError> {
        self.lock_volume_within(volume, VOLUME_LOCK_TIMEOUT).await
    }

    async fn lock_volume_within(
        &self,
        volume: &str,
        timeout: Duration,
    ) -> Result<VolumeLock, TunnelError> {
        let mut taking = self.state.locked.subscribe();
        let alone = async {
            while !self.state.locked.send_if_modified(|all| all.insert(volume.to_owned())) {
                taking.changed().await.ok();
            }
        };
        let alone = self.env.clock.timeout(timeout, alone).await;
        alone.map_err(|_| {
            TunnelError::Unavailable(format!(
                "another copy is being written to its volume {volume}"
            ))
        })?;
        Ok(VolumeLock { state: Arc::clone(&self.state), volume: volume.to_owned() })
    }

    async fn tree(&self, root: PathBuf) -> Result<VolumeTree, TunnelError> {
        if !root.is_dir() {
            let text =
                format!("its daemon cannot access the engine's volumes at {}", root.display());
            return Err(TunnelError::Refused(text));
        }
        let owner = self.runtime.container_root().await.map_err(refused)?;
        Ok(VolumeTree { root, owner })
    }

    /// Runs the sending or receiving side of a volume transfer on a blocking thread, and relays its protocol messages.
    async fn serve<W>(
        &self,
        volume: &str,
        route: VolumeTransferPath,
        work: W,
    ) -> Result<(), TunnelError>
    where
        W: FnOnce(
            BlockHasher,
            mpsc::Receiver<Frame>,
            &mpsc::Sender<Frame>,
        ) -> Result<(), VolumeError>,
        W: Send + 'static,
    {
        let VolumeTransferPath { manager: Tunnel { to, from }, direct, first_frame: first, hasher } =
            route;
        let (direct, heard) = direct.map(|Tunnel { to, from }| (to, from)).unzip();
        let (frames, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let (outbox, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        let traffic = TransferFrameRelay {
            volume_manager: self,
            volume,
            rate: AtomicU64::new(0),
            paused: Mutex::default(),
            holds_pause: AtomicBool::new(false),
            pause_ended_early: Notify::new(),
        };
        let worked = self.scope.blocking(move || work(hasher, inbox, &outbox));
        let done = async {
            let (worked, written) =
                tokio::join!(worked, traffic.write(&to, direct.as_ref(), outgoing));
            let stopped = || Err(VolumeError::Interrupted("the volume transfer was interrupted"));
            // The worker also fails if its frames are not delivered, which may be transient.
            written?;
            worked.unwrap_or_else(stopped)?;
            to.end().await
        };
        let far = frames.clone();
        let reading = async {
            tokio::select! {
                ended = traffic.read(first, from, frames) => ended,
                ended = self.receive_direct(heard, &to, far) => ended,
                () = traffic.pause_ended_early.notified() => Ok(()),
            }
        };
        tokio::pin!(done, reading);
        let ended = tokio::select! {
            biased;
            ended = &mut done => ended,
            heard = &mut reading => {
                // The worker may be blocked on a connection to a lost node until that times out.
                let (ended, ()) = tokio::join!(done, traffic.unpause());
                heard.and(ended)
            }
        };
        traffic.unpause().await;
        ended
    }

    async fn containers_using(&self, volume: &str) -> Result<Vec<String>, TunnelError> {
        if self.idle_tree_without_engine(volume).await.is_some() {
            return Ok(Vec::new());
        }
        self.runtime.volume_users(volume).await.map_err(refused)
    }

    /// Waits until no container uses a volume.
    async fn await_idle(&self, volume: &str, timeout: Option<Duration>) -> Result<(), TunnelError> {
        let began = self.env.clock.instant();
        while let Some(user) = self.containers_using(volume).await?.first() {
            if timeout.is_some_and(|timeout| self.env.clock.instant().since(began) > timeout) {
                let id = user.get(..12).unwrap_or(user);
                let text = format!(
                    "the container {id}, which no service owns, uses its volume {volume}: stop it first"
                );
                return Err(TunnelError::Refused(text));
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn encoded(kind: Frame) -> Bytes {
    VolumeFrame { kind: Some(kind), ..VolumeFrame::default() }.encode_to_vec().into()
}

fn refused(error: Error) -> TunnelError {
    match error {
        Error::Missing => TunnelError::Refused(error.to_string()),
        Error::Permanent(text)
        | Error::Transient(text)
        | Error::Unreachable(text)
        | Error::NoImage(text)
        | Error::DeviceInUse(text)
        | Error::PortInUse(text) => TunnelError::Refused(text),
    }
}

#[cfg(test)]
mod tests;
