//! One planning pass: the data that the steps read, and the changes that they collect.
//!
//! Several steps may change one object (a task is created, gets its addresses and is placed); the plan has one change for
//! it, with the first precondition and the last value. Changes are ordered so that the state is valid after any prefix:
//! the cluster, spec versions, nodes and networks, then services, volume claims, cluster volumes, then gateways
//! and tasks in the order in which the tasks were changed, then removals, with referring objects first.

mod ids;
mod nodes;
mod object_size;
pub(crate) mod service_index;
pub(crate) mod sorted_cursor;
pub(crate) mod task_usage;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::stack_of;
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::worker::is_finished_run;
use swarm_domain::task::CrashLoopState;
use swarm_domain::{
    Cluster, ClusterVolumeId, Format, NetworkId, NetworkNode, NodeId, Revision, ServiceId,
    SpecVersion, Table, Task, TaskId, Timestamp,
};
use swarm_state::network::silent_nodes::ReachedSilentNodes;
use swarm_state::volumes::copies::VolumeOwnershipLookup;
use swarm_state::volumes::placer::VolumePlacementResolver;
use swarm_state::{Change, Object, ObjectKey, Precondition, View};

use self::ids::IdGenerator;
use self::nodes::NodeSummaryCache;
pub(super) use self::nodes::{NodeSummary, PlannerNodeTable};
use self::object_size::{size, task_size};
use self::service_index::ServiceIndex;
use self::task_usage::TaskUsageCache;
use super::networks::addresses::AddressAllocator;
use super::schedule::ReservedResources;
use super::service_plan::{PlannedTask, PlannedTaskOrigin, ServicePlan};
use super::volumes::claims::PlannedVolumeClaims;
use super::{LeaderObservations, ObjectsToReplan, Plan, RaftMembershipOrLeaderChange};

/// The maximum estimated size of a batch of state changes. It is below the soft limit of a Raft log entry (`raft/proposer`),
/// which needs room for its own metadata too.
const MAX_BATCH_BYTES: usize = 80 * 1024;

/// The approximate number of new tasks that fill one batch of state changes; used to preallocate.
const BATCH_CAPACITY: usize = MAX_BATCH_BYTES / 200;

/// The gateways that a planning pass has allocated, by network and node.
type NewGateways = BTreeMap<(NetworkId, NodeId), NetworkNode>;

/// The indexes that the planner caches between planning passes. All of them are derived from the cluster state.
#[derive(Clone, Debug, Default)]
pub(super) struct PlannerCache {
    pub(super) services: ServiceIndex,
    nodes: NodeSummaryCache,
    /// The cached resource usage of the stored tasks, updated on demand by [`PlanningPass::update_task_cache`].
    pub(super) tasks: TaskUsageCache,
}

/// The state that all steps of one planning pass share: its inputs and the changes collected so far.
#[derive(Debug)]
pub(super) struct PlanningPass<'a> {
    pub(super) view: &'a View,
    pub(super) observed: &'a LeaderObservations,
    pub(super) cache: &'a mut PlannerCache,
    /// The time of this planning pass, never earlier than the latest timestamp in the replicated state.
    pub(super) now: Timestamp,
    /// The cluster object, if this planning pass changed it.
    cluster: Option<Arc<Cluster>>,
    /// All nodes, including the changes of this planning pass.
    pub(super) nodes: PlannerNodeTable<'a>,
    /// All volume claims, including the changes of this planning pass.
    pub(super) claims: PlannedVolumeClaims,
    pub(super) placer: VolumePlacementResolver,
    /// All cluster volumes, including the changes of this planning pass.
    pub(super) cluster_volumes: Table<ClusterVolumeId, ClusterVolume>,
    /// Removed networks that no task or service uses any more, with their last revision.
    pub(super) deleted_networks: Vec<(NetworkId, Revision)>,
    /// The per-node gateway IP addresses in overlay networks that this run of the planner has allocated.
    pub(super) new_gateways: NewGateways,
    /// The per-node gateway IP addresses that are no longer needed and will be deleted, each with its last revision.
    pub(super) deleted_gateways: BTreeMap<(NetworkId, NodeId), Revision>,
    /// The IP addresses that this planning pass has allocated.
    pub(super) allocator: AddressAllocator,
    /// Whether this is a full planning pass, which skips no object.
    pub(super) is_full_pass: bool,
    /// Whether the planning pass has loaded a working copy of every service.
    pub(super) has_all_services: bool,
    /// Whether the planning pass must restart with all services loaded, because some of their tasks may have to be
    /// preempted.
    pub(super) needs_all_services: bool,
    /// The new service spec versions that rollbacks have created in this run of the planner.
    pub(super) versions: Vec<SpecVersion>,
    /// Nodes to delete, with their last revision.
    pub(super) deleted_nodes: Vec<(NodeId, Revision)>,
    /// Services to delete, with their last revision.
    pub(super) deleted_services: Vec<(ServiceId, Revision)>,
    /// Retained failures that are no longer kept.
    pub(super) expired_failures: Vec<TaskId>,
    /// Spec versions that no service or task refers to any more.
    pub(super) deleted_versions: Vec<(ServiceId, u64)>,
    /// The Raft membership or leadership change that this planning pass has chosen, if any.
    pub(super) effect: Option<RaftMembershipOrLeaderChange>,
    pub(super) ids: IdGenerator,
    /// The resources in use on each node; computed once a task waits for a node.
    pub(super) usage: Option<ReservedResources>,
    /// Whether any node is drained; computed lazily.
    has_drained_node: OnceCell<bool>,
    /// Whether any node is down; computed lazily.
    has_lost_node: OnceCell<bool>,
    reached_silent_nodes: OnceCell<ReachedSilentNodes>,
    /// The time of the latest change to a service of each stack; computed lazily.
    stacks: OnceCell<BTreeMap<&'a str, Timestamp>>,
    notes: Vec<(ObjectKey, String)>,
    timers: Vec<(Timestamp, ObjectKey)>,
    /// The time at which the first node's lease expires.
    pub(super) next_lease_check: Option<Timestamp>,
    touches: u32,
}

impl<'a> PlanningPass<'a> {
    pub(super) fn new(
        view: &'a View,
        observed: &'a LeaderObservations,
        dirty: &ObjectsToReplan,
        cache: &'a mut PlannerCache,
    ) -> Self {
        cache.services.update(view);
        let nodes = PlannerNodeTable::new(view, &mut cache.nodes);
        let mut pass = Self {
            view,
            observed,
            cache,
            now: observed.now.max(view.clock),
            cluster: None,
            nodes,
            claims: PlannedVolumeClaims::new(view),
            placer: VolumePlacementResolver::default(),
            cluster_volumes: view.cluster_volumes.clone(),
            stacks: OnceCell::new(),
            deleted_networks: Vec::new(),
            new_gateways: BTreeMap::new(),
            deleted_gateways: BTreeMap::new(),
            allocator: AddressAllocator::default(),
            is_full_pass: *dirty == ObjectsToReplan::All,
            has_all_services: false,
            needs_all_services: false,
            versions: Vec::new(),
            deleted_nodes: Vec::new(),
            deleted_services: Vec::new(),
            expired_failures: Vec::new(),
            deleted_versions: Vec::new(),
            effect: None,
            ids: IdGenerator::new(observed.seed),
            usage: None,
            has_drained_node: OnceCell::new(),
            has_lost_node: OnceCell::new(),
            reached_silent_nodes: OnceCell::new(),
            notes: Vec::new(),
            timers: Vec::new(),
            next_lease_check: None,
            touches: 0,
        };
        // A cache that is not updated for a long time would keep an old state snapshot in memory.
        if pass.cache.tasks.is_initialized() {
            pass.update_task_cache();
        }
        pass
    }

    /// Updates the cached resource usage of the stored tasks.
    pub(super) fn update_task_cache(&mut self) {
        self.cache.tasks.update(self.view, self.now, self.observed.timing.address_quarantine);
    }

    /// The cluster object, including the changes of this planning pass.
    pub(super) fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref().or(self.view.cluster.as_ref())
    }

    /// Edits the cluster object; does nothing if that object has not been created yet.
    pub(super) fn edit_cluster(&mut self, change: impl FnOnce(&mut Cluster)) {
        if let Some(mut cluster) = self.cluster().cloned() {
            change(Arc::make_mut(&mut cluster));
            self.cluster = Some(cluster);
        }
    }

    /// The network that services join if they name none.
    pub(super) fn default_network(&self) -> Option<NetworkId> {
        self.view.cluster.as_ref().map(|cluster| cluster.default_network)
    }

    pub(super) fn has_one_network(&self) -> bool {
        self.view.networks.len() <= 1
    }

    /// The data format version in force when the changes of this planning pass are applied. It limits the features that
    /// they may use.
    pub(super) fn format(&self) -> Format {
        self.cluster().map_or(Format::FIRST, |cluster| cluster.format)
    }

    /// Whether any node is drained. Only users drain nodes, so this does not change during a planning pass.
    pub(super) fn has_drained_node(&self) -> bool {
        let is_drained = |node: &NodeSummary| node.availability == Availability::Drain;
        *self.has_drained_node.get_or_init(|| self.nodes.summaries().iter().any(is_drained))
    }

    /// Whether any node is down. The step `liveness` must have run.
    pub(super) fn has_lost_node(&self) -> bool {
        let is_lost = |node: &NodeSummary| node.reachability == Reachability::Unreachable;
        *self.has_lost_node.get_or_init(|| self.nodes.summaries().iter().any(is_lost))
    }

    /// The silent nodes that other nodes reach. The step `liveness` must have set the reachability of all nodes.
    pub(super) fn reached_silent_nodes(&self) -> &ReachedSilentNodes {
        self.reached_silent_nodes.get_or_init(|| {
            let witnesses = self.nodes.matching(|node| node.responding_probes.is_some());
            ReachedSilentNodes::new(self.view, witnesses, |id| self.nodes.get(id))
        })
    }

    /// Returns a view for queries about volumes and their copies. It combines the cluster state with this planner run's
    /// version of the volume claims, which record the node that holds each replica's volume.
    pub(super) fn data(&self) -> VolumeOwnershipLookup<'_> {
        VolumeOwnershipLookup { state: self.view, claims: &self.claims.table }
    }

    /// When a service of a stack was last created or updated.
    pub(super) fn last_deploy_of(&self, stack: &str) -> Timestamp {
        let stacks = self.stacks.get_or_init(|| {
            let mut stacks: BTreeMap<&str, Timestamp> = BTreeMap::new();
            for service in self.view.services.values() {
                let Some(spec) = self.view.current_spec(service) else { continue };
                let newest = stacks.entry(stack_of(&spec.labels)).or_default();
                // Each run of a job changes its service, too.
                let changed = if spec.mode.is_job() {
                    service.meta.created_at
                } else {
                    service.meta.updated_at
                };
                *newest = changed.max(*newest);
            }
            stacks
        });
        stacks.get(stack).copied().unwrap_or_default()
    }

    /// Returns the restart counters with which the replacement of a task starts. A worker's finished run resets them.
    pub(super) fn restarts_after(&self, task: &Task) -> CrashLoopState {
        let version = self.view.spec(task.service, task.spec);
        let has_worked = version.is_some_and(|it| is_finished_run(&it.spec, task));
        if !has_worked { task.restarts_after() } else { CrashLoopState::default() }
    }

    /// Removes a node, so that the later steps of this planning pass no longer see it.
    pub(super) fn remove_node(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.remove(id) {
            self.deleted_nodes.push((id, node.meta.revision));
        }
    }

    /// Returns the next sequence number, which determines the order in which changed objects are written.
    pub(super) fn touch(&mut self) -> u32 {
        self.touches += 1;
        self.touches
    }

    /// Adds a message for users about a decision that could not be carried out.
    pub(super) fn note(&mut self, key: ObjectKey, text: String) {
        self.notes.push((key, text));
    }

    /// Sets a timer to examine an object again at a future time.
    pub(super) fn wake(&mut self, at: Timestamp, key: ObjectKey) {
        if at > self.now {
            self.timers.push((at, key));
        }
    }

    /// Whether `length` has elapsed since `start`. If not, sets a timer for that moment.
    pub(super) fn elapsed(&mut self, start: Timestamp, length: Duration, key: ObjectKey) -> bool {
        let end = start.after(length);
        self.wake(end, key);
        self.now >= end
    }

    /// Turns the collected changes into a plan.
    pub(super) fn finish(mut self, plans: Vec<ServicePlan>) -> Plan {
        let mut batches = ChangeBatches::default();
        if let Some(cluster) = self.cluster.take() {
            // The cluster object is written first, because it may increase the data format version that the other objects
            // need.
            let expect = Precondition::At(cluster.meta.revision);
            batches.put(Object::Cluster(cluster), expect);
        }
        let restored: Vec<_> =
            std::mem::take(&mut self.versions).into_iter().map(Arc::new).collect();
        for version in &restored {
            batches.put(Object::SpecVersion(Arc::clone(version)), Precondition::Absent);
        }
        for node in self.nodes.edited() {
            batches.put(Object::Node(Arc::clone(node)), Precondition::At(node.meta.revision));
        }
        let stays = |id| self.deleted_networks.iter().all(|(gone, _)| *gone != id);
        for network in self.allocator.moved().filter(|network| stays(network.id)) {
            let expect = Precondition::At(network.meta.revision);
            batches.put(Object::Network(Arc::new(network)), expect);
        }
        let goes = |id| self.deleted_services.iter().any(|(gone, _)| *gone == id);
        for plan in plans.iter().filter(|plan| plan.service_touched && !goes(plan.service.id)) {
            let expect = Precondition::At(plan.service.meta.revision);
            batches.put(Object::Service(Arc::clone(&plan.service)), expect);
            let version = restored.iter().find(|it| it.service == plan.service.id);
            batches.audit(version.map(|it| self.view.rollback_record(&plan.service, it)));
        }
        // Deletions come first, because a slot may get a new volume claim that replaces a deleted one.
        for claim in self.claims.deleted(self.view) {
            batches.delete(ObjectKey::Claim(claim.id), Precondition::At(claim.meta.revision));
        }
        for (claim, expect) in self.claims.written(self.view) {
            batches.put(Object::Claim(Arc::clone(claim)), expect);
        }
        for id in self.cluster_volumes.differences(&self.view.cluster_volumes) {
            let Some(volume) = self.cluster_volumes.get(id) else { continue };
            batches.put(
                Object::ClusterVolume(Arc::clone(volume)),
                Precondition::At(volume.meta.revision),
            );
        }
        batches.tasks(plans, std::mem::take(&mut self.new_gateways), self.view);
        for id in std::mem::take(&mut self.expired_failures) {
            batches.delete(ObjectKey::Task(id), Precondition::Any);
        }
        for (id, revision) in std::mem::take(&mut self.deleted_nodes) {
            batches.delete(ObjectKey::Node(id), Precondition::At(revision));
        }
        for (id, revision) in std::mem::take(&mut self.deleted_services) {
            batches.delete(ObjectKey::Service(id), Precondition::At(revision));
        }
        for (id, number) in std::mem::take(&mut self.deleted_versions) {
            batches.delete(ObjectKey::SpecVersion(id, number), Precondition::Any);
        }
        for ((network, node), revision) in std::mem::take(&mut self.deleted_gateways) {
            batches.delete(ObjectKey::NetworkNode(network, node), Precondition::At(revision));
        }
        for (id, revision) in std::mem::take(&mut self.deleted_networks) {
            batches.delete(ObjectKey::Network(id), Precondition::At(revision));
        }
        self.timers.sort_unstable();
        self.timers.dedup();
        let first_timer = self.timers.first().map(|(at, _)| *at);
        Plan {
            changes: batches.done,
            effect: self.effect,
            notes: self.notes,
            wake_at: first_timer.into_iter().chain(self.next_lease_check).min(),
            timers: self.timers,
        }
    }
}

/// The changes of a plan, split into batches of limited size.
#[derive(Debug, Default)]
struct ChangeBatches {
    done: Vec<Vec<Change>>,
    bytes: usize,
}

impl ChangeBatches {
    fn put(&mut self, object: Object, expect: Precondition) {
        let bytes = size(&object);
        self.push(Change::Put { object, expect }, bytes);
    }

    fn delete(&mut self, key: ObjectKey, expect: Precondition) {
        self.push(Change::Delete { key, expect }, 48);
    }

    /// Adds an audit record to the batch of the last change, so that both are committed together.
    fn audit(&mut self, record: Option<Change>) {
        if let Some(batch) = self.done.last_mut() {
            batch.extend(record);
        }
    }

    fn push(&mut self, change: Change, bytes: usize) {
        self.bytes += bytes;
        match self.done.last_mut() {
            Some(batch) if self.bytes <= MAX_BATCH_BYTES => batch.push(change),
            _ => {
                self.bytes = bytes;
                let mut batch =
                    Vec::with_capacity(if self.done.is_empty() { 4 } else { BATCH_CAPACITY });
                batch.push(change);
                self.done.push(batch);
            }
        }
    }

    fn gateways(&mut self, gateways: impl Iterator<Item = NetworkNode>) {
        gateways.for_each(|it| self.put(Object::NetworkNode(Arc::new(it)), Precondition::Absent));
    }

    /// Adds the changed tasks, each after the new gateways that it needs. If all gateways came first, a plan that is cut off
    /// would use up addresses on nodes that the next plan does not choose.
    fn tasks(&mut self, plans: Vec<ServicePlan>, mut gateways: NewGateways, view: &View) {
        // A step may undo the change of an earlier step: a task that equals the stored one is no change.
        let is_changed = |member: &PlannedTask| match member.origin {
            PlannedTaskOrigin::New => !member.deleted,
            PlannedTaskOrigin::Stored => {
                member.deleted || view.task(member.task.id) != Some(&member.task)
            }
        };
        let mut touched = Vec::with_capacity(plans.iter().map(|plan| plan.members.len()).sum());
        let members = plans.into_iter().flat_map(|plan| plan.members);
        touched.extend(members.filter(|member| member.touched.is_some() && is_changed(member)));
        // A task and its replacement have the same sequence number, and the stable sort keeps the older one first.
        touched.sort_by_key(|member| member.touched);
        let mut needed = NewGateways::new();
        if !gateways.is_empty() {
            let taken = touched.iter().flat_map(|it| gateway_keys(&it.task));
            needed.extend(taken.filter_map(|key| gateways.remove_entry(&key)));
        }
        self.gateways(gateways.into_values());
        // Read all tasks in a separate short loop first, so that the processor can prefetch many of them.
        let mut last = None;
        let read = |member: &PlannedTask| {
            let slot_key = Some((member.task.service, member.task.slot));
            (task_size(&member.task), std::mem::replace(&mut last, slot_key) == slot_key)
        };
        let found: Vec<_> = touched.iter().map(read).collect();
        for (member, (bytes, is_joined)) in touched.into_iter().zip(found) {
            let expect = match member.origin {
                PlannedTaskOrigin::New => Precondition::Absent,
                PlannedTaskOrigin::Stored if member.only_desired && !member.deleted => {
                    Precondition::Present
                }
                PlannedTaskOrigin::Stored => Precondition::At(member.task.meta.revision),
            };
            // A plan may be cut off after any batch, so the stop of a task and its replacement go
            // into the same batch, however full that batch is.
            let before = if is_joined { std::mem::take(&mut self.bytes) } else { 0 };
            if !needed.is_empty() {
                self.gateways(gateway_keys(&member.task).filter_map(|key| needed.remove(&key)));
            }
            if member.deleted && !member.task.is_retained {
                self.delete(ObjectKey::Task(member.task.id), expect);
            } else {
                self.push(Change::Put { object: Object::Task(member.task), expect }, bytes);
            }
            self.bytes += before;
        }
    }
}

fn gateway_keys(task: &Task) -> impl Iterator<Item = (NetworkId, NodeId)> {
    task.addresses.iter().filter_map(|it| Some((it.network, task.node?)))
}
