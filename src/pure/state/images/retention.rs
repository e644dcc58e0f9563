//! Decides which cluster images the cluster keeps, and which blobs each node may remove.
//!
//! The leader's memory of unused images and unknown blobs is not replicated: losing it only delays a removal. Its times are
//! readings of a monotonic clock, so a wrong wall clock removes nothing early.
//!
//! A restored cluster does not know the images that were pushed after its backup, and nodes delete their blobs after a day.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use swarm_domain::access::stack_of;
use swarm_domain::cluster_image::blob_store::BlobSweep;
use swarm_domain::cluster_image::{BlobDescriptor, ClusterImage, ContentDigest};
use swarm_domain::{ClusterImageId, NodeId, ServiceSpec, Timestamp};

use super::replication::{ImageHolderPolicy, blob_store_nodes};
use crate::{Change, ObjectKey, Precondition, State};

/// How long an image without a tag or a user is kept, and how long a node keeps a blob after its upload or transfer.
pub const UNUSED_IMAGE_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a node keeps the blobs that a new leader finds there and cannot account for. After an older backup was
/// restored, these are the blobs of newer images.
pub const UNKNOWN_BLOB_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// How often a node is swept without a known reason, which removes the blobs of pushes that were never completed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The delay before a node is swept again, if its last sweep has failed or spared something.
const SWEEP_RETRY_DELAY: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterImageUser {
    /// The current spec of the service with this name.
    Service(String),
    /// An earlier spec of the service with this name, which a rollback or one of its tasks needs.
    EarlierVersion(String),
    /// A recorded deployment of the stack with this name, to which the stack can be rolled back.
    StackHistory(String),
}

impl fmt::Display for ClusterImageUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => f.write_str(name),
            Self::EarlierVersion(name) => write!(f, "{name} (earlier version)"),
            Self::StackHistory(name) => write!(f, "history of stack {name}"),
        }
    }
}

pub type ClusterImageUsers = BTreeMap<ClusterImageId, BTreeSet<ClusterImageUser>>;

impl State {
    pub fn cluster_image_users(&self) -> ClusterImageUsers {
        let mut users = ClusterImageUsers::new();
        if self.cluster_images.is_empty() {
            return users;
        }
        let mut add = |spec: &ServiceSpec, user: &dyn Fn() -> ClusterImageUser| {
            for reference in spec.task_template.cluster_images() {
                let Some(image) = self.resolve_cluster_image(&reference) else { continue };
                users.entry(image.id()).or_default().insert(user());
            }
        };
        // The planner deletes a spec version once neither its service nor a task refers to it.
        for version in self.specs.values() {
            let is_current =
                self.service(version.service).is_some_and(|it| it.current == version.number);
            let user = if is_current {
                ClusterImageUser::Service
            } else {
                ClusterImageUser::EarlierVersion
            };
            add(&version.spec, &|| user(version.spec.name.clone()));
        }
        for spec in self.recorded_specs() {
            add(spec, &|| ClusterImageUser::StackHistory(stack_of(&spec.labels).to_owned()));
        }
        users
    }
}

fn is_unused(image: &ClusterImage, users: &ClusterImageUsers) -> bool {
    image.tags.is_empty() && !users.contains_key(&image.id())
}

/// Whether an image may be removed within half an hour, so that a push that begins now must not rely on its layers.
pub fn is_expiring(image: &ClusterImage, users: &ClusterImageUsers, now: Timestamp) -> bool {
    is_unused(image, users) && now.since(image.pushed_at) > UNUSED_IMAGE_LIFETIME / 2
}

/// The leader's memory of when it first saw each image unused since the image's latest push.
#[derive(Debug, Default)]
pub struct UnusedImageTracker(BTreeMap<(ClusterImageId, Timestamp), Duration>);

impl UnusedImageTracker {
    /// Notes which images are unused, and returns the removals of those that have been unused for long enough.
    pub fn expired(&mut self, state: &State, now: Duration) -> Vec<Change> {
        let (users, known) = (state.cluster_image_users(), std::mem::take(&mut self.0));
        let mut removals = Vec::new();
        for image in state.cluster_images.values().filter(|it| is_unused(it, &users)) {
            let key = (image.id(), image.pushed_at);
            let since = known.get(&key).copied().unwrap_or(now);
            self.0.insert(key, since);
            if now.saturating_sub(since) >= UNUSED_IMAGE_LIFETIME {
                let expect = Precondition::At(image.meta.revision);
                removals.push(Change::Delete { key: ObjectKey::ClusterImage(image.id()), expect });
            }
        }
        removals
    }
}

/// The blobs and engine images that nodes must keep, according to one state of the cluster.
#[derive(Debug, Default)]
struct RetainedImageContent {
    images: BTreeSet<ContentDigest>,
    /// The blobs of images with too few reachable holders, of which any copy may be needed.
    everywhere: BTreeSet<ContentDigest>,
    by_holder: BTreeMap<NodeId, BTreeSet<ContentDigest>>,
}

impl RetainedImageContent {
    fn of(state: &State) -> Self {
        let (policy, mut retained) = (ImageHolderPolicy::new(state), Self::default());
        for image in state.cluster_images.values() {
            let blobs: Vec<_> = image.content.blobs().iter().map(|blob| blob.digest).collect();
            retained.images.insert(image.digest);
            if policy.reachable_holders(image).count() < policy.wanted_copies() {
                retained.everywhere.extend(&blobs);
            }
            for holder in &image.holders {
                retained.by_holder.entry(*holder).or_default().extend(&blobs);
            }
        }
        retained
    }

    fn blobs(&self, node: NodeId) -> BTreeSet<ContentDigest> {
        self.everywhere
            .iter()
            .chain(self.by_holder.get(&node).into_iter().flatten())
            .copied()
            .collect()
    }
}

/// What the leader knows about the sweeps of one node.
#[derive(Debug, Default)]
struct NodeSweepState {
    due_at: Duration,
    /// The blobs that the node held without a known reason at its first inspection, and until when they are kept. `None`
    /// before that inspection.
    unknown_blobs: Option<(BTreeSet<ContentDigest>, Duration)>,
}

/// The leader's memory of which nodes may have blobs or engine images to remove.
#[derive(Debug, Default)]
pub struct BlobSweepSchedule {
    retained: RetainedImageContent,
    nodes: BTreeMap<NodeId, NodeSweepState>,
}

impl BlobSweepSchedule {
    /// Adopts a newer state, and returns the reachable nodes that are due for a sweep. A node that is down stays due.
    pub fn due_nodes(&mut self, state: &State, now: Duration) -> Vec<NodeId> {
        let before = std::mem::replace(&mut self.retained, RetainedImageContent::of(state));
        let retained = &self.retained;
        let concerns_all = !before.images.is_subset(&retained.images)
            || !before.everywhere.is_subset(&retained.everywhere);
        self.nodes.retain(|id, _| state.node(*id).is_some());
        for (id, node) in &mut self.nodes {
            let held = before.by_holder.get(id);
            if concerns_all || held.is_some_and(|held| !held.is_subset(&retained.blobs(*id))) {
                node.due_at = now;
            }
        }
        // Without images, only managers can have blobs: those of incomplete pushes.
        let may_have_blobs = |id| {
            !retained.images.is_empty() || state.node(id).is_some_and(|it| it.manager.is_some())
        };
        for id in state.nodes.values().map(|node| node.id).filter(|id| may_have_blobs(*id)) {
            self.nodes.entry(id).or_default();
        }
        blob_store_nodes(state)
            .filter(|id| self.nodes.get(id).is_some_and(|it| it.due_at <= now))
            .collect()
    }

    /// Whether a node's inventory must be recorded before the node can be swept.
    pub fn needs_inventory(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.unknown_blobs.is_none())
    }

    /// Records the blobs that a node holds at its first inspection.
    pub fn record_inventory(
        &mut self,
        node: NodeId,
        held: &BTreeSet<BlobDescriptor>,
        now: Duration,
    ) {
        let known = self.retained.blobs(node);
        let unknown =
            held.iter().map(|blob| blob.digest).filter(|it| !known.contains(it)).collect();
        self.nodes.entry(node).or_default().unknown_blobs =
            Some((unknown, now + UNKNOWN_BLOB_LIFETIME));
    }

    /// Returns the sweep for a node; `None` if its inventory is unknown. The node is due again soon, unless
    /// [`Self::record_complete_sweep`] follows.
    pub fn begin_sweep(&mut self, node: NodeId, now: Duration) -> Option<BlobSweep> {
        let known = self.nodes.get_mut(&node)?;
        known.due_at = now + SWEEP_RETRY_DELAY;
        let (unknown, until) = known.unknown_blobs.as_ref()?;
        let mut keep_blobs = self.retained.blobs(node);
        if now < *until {
            keep_blobs.extend(unknown);
        }
        Some(BlobSweep {
            keep_blobs,
            keep_images: self.retained.images.clone(),
            min_age: UNUSED_IMAGE_LIFETIME,
        })
    }

    /// Records that a sweep has left nothing to remove on a node.
    pub fn record_complete_sweep(&mut self, node: NodeId, now: Duration) {
        let Some(known) = self.nodes.get_mut(&node) else { return };
        let expiry =
            known.unknown_blobs.as_ref().map(|(_, until)| *until).filter(|until| now < *until);
        known.due_at = expiry.unwrap_or(now + SWEEP_INTERVAL);
    }
}
