//! What the operations on volumes share with each other, and what they get from the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_domain::admission::MountAccess;
use swarm_domain::node::Description;
use swarm_domain::volume::fault::VolumeFaultReport;
use swarm_domain::volume::{BackupState, ReportedVolume};
use swarm_domain::{AssignmentSet, TaskId};
use swarm_wire::node::NeededImage;
use tokio::sync::watch;

use super::pause::ContainerPauses;
use super::restore::restore_attempts::RestorePassphrases;
use super::restore::restore_test::RestoreTests;
use super::transfer::digest_cache::DigestCaches;
use super::transfer::lost_engine::SentVolumes;

#[derive(Debug, Default)]
pub struct VolumeState {
    /// The engine's named volumes, as they are reported to the managers; `None` until they are listed.
    pub list: watch::Sender<Option<Arc<Vec<ReportedVolume>>>>,
    /// Counts the volumes that were copied, restored or removed.
    pub changes: watch::Sender<u64>,
    /// Counts the requests for a new list, by tasks that create a volume or find one unusable.
    pub checks: watch::Sender<u64>,
    pub pauses: Arc<ContainerPauses>,
    /// The state of the scheduled backups, by volume.
    pub(crate) backups: watch::Sender<BTreeMap<String, BackupState>>,
    pub(crate) restore_passphrases: watch::Sender<RestorePassphrases>,
    pub(crate) restore_tests: Arc<RestoreTests>,
    /// The volumes with a copy, backup or restore in progress.
    pub(crate) locked: watch::Sender<BTreeSet<String>>,
    /// The block digests of the volumes that this node sends or receives for failover.
    pub(crate) digests: DigestCaches,
    pub(crate) sent: SentVolumes,
}

/// The agent's channels that operations on volumes use.
#[derive(Clone, Debug)]
pub struct VolumeInputs {
    pub assignments: watch::Receiver<Arc<AssignmentSet>>,
    /// The address at which other nodes reach this one.
    pub addr: watch::Receiver<IpAddr>,
    pub description: watch::Receiver<Option<Description>>,
    /// Gets the volumes that are older than their standby copies.
    pub faults: watch::Sender<VolumeFaultReport>,
    // These counters are only subscribed to: a cloned receiver would report changes from before the clone.
    pub engine: watch::Sender<u64>,
    pub started: watch::Sender<u64>,
    pub task_changes: watch::Sender<u64>,
    pub host: Arc<dyn VolumeHost>,
}

/// What operations on volumes ask of the agent.
pub trait VolumeHost: Debug + Send + Sync {
    fn running_tasks(&self) -> BTreeSet<TaskId>;

    /// Checks a location of backups against the node's policy. Blocks.
    fn permits_backups(&self, path: &str, access: MountAccess) -> Result<(), String>;

    fn pull_image(&self, image: NeededImage) -> BoxFuture<'_, Result<(), swarm_runtime::Error>>;
}
