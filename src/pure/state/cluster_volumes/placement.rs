//! Decides which cluster volumes a task gets on a node, or why it cannot run there.

use std::collections::BTreeMap;
use std::fmt;

use swarm_domain::cluster_volume::mount::{ClusterVolumeRequest, ClusterVolumeSelector};
use swarm_domain::cluster_volume::spec::{
    VolumeAvailability, VolumeScope, VolumeSharing, VolumeUsage,
};
use swarm_domain::cluster_volume::{ClusterVolume, ClusterVolumeOperation};
use swarm_domain::{ClusterVolumeId, Node, NodeId, Table};

use super::fencing::wait_for_removed_node;
use crate::State;

/// The reason why a task cannot get a cluster volume on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVolumeObstacle {
    cause: Cause,
    selector: ClusterVolumeSelector,
}

/// The causes of obstacles. Among those of several nodes or volumes, the greatest is the most useful to report.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Missing,
    NoPlugin(String),
    OutsideTopology,
    PluginDown(String),
    NodeVolumeLimit,
    Removing,
    Unavailable(&'static str),
    NotCreated(Option<String>),
    ReadOnly,
    /// The volume is attached to the node with this name, and must be detached first.
    Attached(String),
    /// A task on the node with this name excludes another one.
    InUse(String),
    /// A node that may still write has the volume. The text names the node and the remedy.
    LostNode(String),
}

impl ClusterVolumeObstacle {
    /// Whether the obstacle stays until a volume, a plugin or the service is changed.
    pub const fn is_permanent(&self) -> bool {
        !matches!(
            self.cause,
            Cause::NotCreated(None) | Cause::Attached(_) | Cause::InUse(_) | Cause::LostNode(_)
        )
    }
}

impl fmt::Display for ClusterVolumeObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.selector, &self.cause) {
            (ClusterVolumeSelector::Name(name), Cause::Missing) => {
                return write!(
                    f,
                    "cluster volume {name} does not exist: run `swarm volume create --driver PLUGIN {name}`"
                );
            }
            (ClusterVolumeSelector::Name(name), _) => write!(f, "cluster volume {name} ")?,
            (ClusterVolumeSelector::Group(name), Cause::Missing) => {
                return write!(f, "group {name} has no cluster volume for this task");
            }
            (ClusterVolumeSelector::Group(name), _) => {
                write!(f, "group {name} has no free cluster volume: one ")?;
            }
        }
        match &self.cause {
            Cause::Missing => f.write_str("does not exist"),
            Cause::NoPlugin(name) => write!(f, "needs a node with the CSI plugin {name}"),
            Cause::OutsideTopology => f.write_str("is not accessible from any suitable node"),
            Cause::PluginDown(name) => write!(f, "needs the CSI plugin {name}, which is down"),
            Cause::NodeVolumeLimit => f.write_str("would exceed the node's limit of volumes"),
            Cause::Removing => f.write_str("is being removed"),
            Cause::Unavailable(word) => write!(f, "has the availability {word}"),
            Cause::NotCreated(None) => f.write_str("is being created"),
            Cause::NotCreated(Some(error)) => write!(f, "cannot be created: {error}"),
            Cause::ReadOnly => f.write_str("is read-only: mount it with `readonly`"),
            Cause::Attached(host) => write!(f, "is still attached to {host}"),
            Cause::InUse(host) => write!(f, "is in use by a task on {host}"),
            Cause::LostNode(text) => write!(f, "waits for {text}"),
        }
    }
}

/// The cluster volumes among which the scheduler chooses for one task.
#[derive(Debug)]
pub struct ClusterVolumeCandidates<'a> {
    state: &'a State,
    volumes: &'a Table<ClusterVolumeId, ClusterVolume>,
    /// The nodes to which the matching volumes are attached.
    holders: BTreeMap<NodeId, &'a Node>,
    /// The volumes that match each request, best first.
    matches: Vec<(&'a ClusterVolumeRequest, Vec<&'a ClusterVolume>)>,
}

impl<'a> ClusterVolumeCandidates<'a> {
    /// Collects the volumes that match a task's requests. `volumes` and `node` include the changes of the planning pass.
    /// Within a group, the task prefers the volumes that its slot has had (`previous`).
    pub fn new(
        state: &'a State,
        volumes: &'a Table<ClusterVolumeId, ClusterVolume>,
        node: impl Fn(NodeId) -> Option<&'a Node>,
        requests: &'a [ClusterVolumeRequest],
        previous: &[ClusterVolumeId],
    ) -> Self {
        let matches = requests.iter().map(|request| {
            let all = volumes.values().map(|it| &**it);
            let mut found: Vec<_> = all.filter(|it| request.selector.matches(&it.spec)).collect();
            found.sort_by_key(|it| (!previous.contains(&it.id), it.users().count()));
            (request, found)
        });
        let matches: Vec<_> = matches.collect();
        let ids = matches.iter().flat_map(|it| &it.1).flat_map(|it| it.status.attachments.keys());
        let holders = ids.filter_map(|id| Some((*id, node(*id)?))).collect();
        Self { state, volumes, holders, matches }
    }

    /// Chooses a volume for each request, in order, for a task on this node.
    pub fn choose(&self, node: &Node) -> Result<Vec<&'a ClusterVolume>, ClusterVolumeObstacle> {
        let mut chosen: Vec<&ClusterVolume> = Vec::new();
        for (request, volumes) in &self.matches {
            let is_group = matches!(request.selector, ClusterVolumeSelector::Group(_));
            let is_taken = |it: &ClusterVolume| chosen.iter().any(|other| other.id == it.id);
            let mut cause = Cause::Missing;
            let mut candidates = volumes.iter().copied().filter(|it| !(is_group && is_taken(it)));
            let found = candidates.find(|volume| {
                let checked = self
                    .check_volume(volume, request.usage)
                    .and_then(|()| self.check_node(volume, request.usage, node, &chosen));
                checked.map_err(|other| cause = other.max(cause.clone())).is_ok()
            });
            let selector = request.selector.clone();
            chosen.push(found.ok_or(ClusterVolumeObstacle { cause, selector })?);
        }
        Ok(chosen)
    }

    /// Checks that a volume can have one more task on any node.
    fn check_volume(&self, volume: &ClusterVolume, usage: VolumeUsage) -> Result<(), Cause> {
        let options = &volume.spec.options;
        if volume.status.removing {
            return Err(Cause::Removing);
        }
        if let Some(text) = wait_for_removed_node(volume) {
            return Err(Cause::LostNode(text));
        }
        if options.availability != VolumeAvailability::Active {
            return Err(Cause::Unavailable(options.availability.as_str()));
        }
        if volume.status.provisioned.is_none() {
            let error = volume.failure(&ClusterVolumeOperation::Create);
            return Err(Cause::NotCreated(error.map(ToString::to_string)));
        }
        if (options.access_mode.sharing, usage) == (VolumeSharing::ReadOnly, VolumeUsage::ReadWrite)
        {
            return Err(Cause::ReadOnly);
        }
        volume
            .conflicting_user(usage)
            .map_or(Ok(()), |node| Err(self.held(volume, node, Cause::InUse)))
    }

    /// Checks that a volume is attached to a node, or can be attached in addition to the task's other volumes (`chosen`).
    fn check_node(
        &self,
        volume: &ClusterVolume,
        usage: VolumeUsage,
        node: &Node,
        chosen: &[&ClusterVolume],
    ) -> Result<(), Cause> {
        let (driver, attachments) = (&volume.spec.driver, &volume.status.attachments);
        let plugin = node.csi_plugin(driver).ok_or_else(|| Cause::NoPlugin(driver.clone()))?;
        if plugin.error.is_some() {
            return Err(Cause::PluginDown(driver.clone()));
        }
        if !plugin.has_node_service() {
            return Err(Cause::NoPlugin(driver.clone()));
        }
        if !plugin.accessible_topology.is_within(volume.accessible_topology()) {
            return Err(Cause::OutsideTopology);
        }
        let is_single = volume.spec.options.access_mode.scope == VolumeScope::Single;
        // A released attachment of a former writer may be that of a fenced node, which must lose the volume first.
        let is_exclusive = volume.spec.options.access_mode.is_exclusive_for(usage);
        let blocking = attachments.iter().find(|(id, it)| match **id == node.id {
            true => it.state.is_released(),
            false => is_single || is_exclusive && it.users.is_empty(),
        });
        if let Some((id, _)) = blocking {
            return Err(self.held(volume, *id, Cause::Attached));
        }
        let counts = |it: &ClusterVolume| {
            let is_chosen = || it.id == volume.id || chosen.iter().any(|other| other.id == it.id);
            it.spec.driver == *driver
                && (it.status.attachments.contains_key(&node.id) || is_chosen())
        };
        let limit = plugin.max_volumes_per_node;
        let count = || self.volumes.values().filter(|it| counts(it)).count() as u64;
        if limit > 0 && !attachments.contains_key(&node.id) && count() > limit {
            return Err(Cause::NodeVolumeLimit);
        }
        Ok(())
    }

    /// Returns the cause for a volume that a node holds: `passing`, with the node's name, unless a person must act.
    fn held(&self, volume: &ClusterVolume, node: NodeId, passing: fn(String) -> Cause) -> Cause {
        let Some(node) = self.holders.get(&node) else {
            return passing("a removed node".to_owned());
        };
        let wait = self.state.wait_for_lost_node(volume, node);
        wait.map_or_else(|| passing(node.title()), Cause::LostNode)
    }
}
