//! Where a new cluster volume is created, and which node's controller gets the calls for a volume.

use swarm_domain::access::stack_of;
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::cluster_volume::csi::{CsiError, CsiPluginInfo};
use swarm_domain::cluster_volume::spec::{ClusterVolumeSpec, Topology, TopologyRequirement};
use swarm_domain::node::Reachability;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::{Node, NodeId};

use crate::State;

/// The maximum number of topologies that the cluster offers a plugin. Some plugins have one for each node.
const MAX_DEFAULT_TOPOLOGIES: usize = 32;

impl State {
    /// Chooses the topology for a new volume whose spec names none: those of the nodes that can mount it, the best first.
    ///
    /// A volume is created before its tasks are known. It goes where the volumes are that the same task may mount, which
    /// are those of the same stack and replica, and otherwise where the fewest volumes are.
    pub fn default_topology(&self, spec: &ClusterVolumeSpec) -> Option<TopologyRequirement> {
        if spec.options.accessibility_requirements != TopologyRequirement::default() {
            return None;
        }
        let others = self.cluster_volumes.values().filter(|it| it.spec.driver == spec.driver);
        let others: Vec<_> = others.filter(|it| !it.status.removing).collect();
        let (own, source) = (stack_and_replica(spec), self.topology_of_source(spec));
        let mut areas = self.topologies_of_nodes(&spec.driver);
        areas.sort_by_cached_key(|area| {
            let there = others.iter().filter(|it| is_or_will_be_in(it, area));
            let there: Vec<_> = there.map(|it| stack_and_replica(&it.spec)).collect();
            let of_stack = there.iter().filter(|it| it.0 == own.0).count();
            (!area.is_within(source), !there.contains(&own), of_stack, there.len())
        });
        areas.truncate(MAX_DEFAULT_TOPOLOGIES);
        (!areas.is_empty())
            .then(|| TopologyRequirement { requisite: areas.clone(), preferred: areas })
    }

    /// Returns the distinct topologies of the nodes that can run a task with a plugin's volume; if none can now, of all.
    fn topologies_of_nodes(&self, driver: &str) -> Vec<Topology> {
        let mut all: Vec<_> = self.nodes_with_plugin(driver).collect();
        all.retain(|it| !it.1.accessible_topology.segments.is_empty());
        let is_ready = |it: &(&Node, &CsiPluginInfo)| it.0.takes_tasks() && it.1.error.is_none();
        if all.iter().any(is_ready) {
            all.retain(is_ready);
        }
        let mut areas: Vec<_> = all.iter().map(|it| it.1.accessible_topology.clone()).collect();
        areas.sort_by(|a, b| a.segments.cmp(&b.segments));
        areas.dedup();
        areas
    }

    fn nodes_with_plugin<'a>(
        &'a self,
        driver: &'a str,
    ) -> impl Iterator<Item = (&'a Node, &'a CsiPluginInfo)> {
        self.nodes.values().filter_map(move |it| Some((&**it, it.csi_plugin(driver)?)))
    }

    /// Returns the topologies of the volume from whose snapshot a volume is created; empty for all.
    fn topology_of_source(&self, spec: &ClusterVolumeSpec) -> &[Topology] {
        let source = spec.from_snapshot.as_ref().and_then(|it| self.volume_snapshot(it));
        source.map_or(&[], |it| it.0.accessible_topology())
    }

    /// Chooses the node whose plugin gets the controller calls for a volume. A controller within the volume's topology is
    /// required if there is one, because some plugins manage only the storage of their own node. That cannot be true of a
    /// controller on a node without the node service.
    pub(super) fn controller_node(&self, volume: &ClusterVolume) -> Result<NodeId, CsiError> {
        let (driver, status) = (&volume.spec.driver, &volume.status);
        let wanted = &volume.spec.options.accessibility_requirements;
        let areas: &[Topology] = match &status.provisioned {
            Some(provisioned) => &provisioned.accessible_topology,
            None if wanted.requisite.is_empty() => self.topology_of_source(&volume.spec),
            None => &wanted.requisite,
        };
        let all: Vec<_> = self.nodes_with_plugin(driver).collect();
        let is_near = |plugin: &CsiPluginInfo| plugin.accessible_topology.is_within(areas);
        let has_near_node = all.iter().any(|it| is_near(it.1));
        let has_near_controller =
            all.iter().any(|it| is_near(it.1) && it.0.csi_controller(driver).is_some());
        // A plugin that has never responded may be the one that has the volume.
        let is_unknown = |it: &CsiPluginInfo| !it.has_node_service() && !it.has_controller;
        // So may a managed plugin, which a node cannot find without its engine.
        let mut descriptions = self.nodes.values().filter_map(|it| it.description.as_ref());
        let has_unknown = all.iter().any(|it| is_unknown(it.1))
            || descriptions.any(|it| it.degradation() == Some(DegradationKind::NoEngine));
        let may_be_remote = !has_near_controller && (has_near_node || !has_unknown);
        // No task could use a volume in a required topology without nodes, which is probably misspelt.
        let is_useless = status.provisioned.is_none()
            && !status.removing
            && !wanted.requisite.is_empty()
            && !has_near_node;
        let usable = all.iter().filter(|(node, plugin)| {
            let is_central = plugin.has_controller && !plugin.has_node_service();
            node.status.reachability == Reachability::Reachable
                && node.csi_controller(driver).is_some_and(|it| it.error.is_none())
                && (is_near(plugin) || !is_useless && (may_be_remote || is_central))
        });
        let preferred = &status.default_topology.as_ref().unwrap_or(wanted).preferred;
        let rank = |plugin: &CsiPluginInfo| {
            let is_in = |area: &&[Topology]| plugin.accessible_topology.is_within(area);
            (!is_near(plugin), preferred.chunks(1).take_while(|it| !is_in(it)).count())
        };
        // Docker Swarm calls only the controllers of managers, so those of workers may lack credentials.
        let best = usable.min_by_key(|it| (rank(it.1), it.0.manager.is_none(), it.0.id));
        best.map(|it| it.0.id).ok_or_else(|| {
            let place = if areas.is_empty() { "" } else { " in the volume's topology" };
            CsiError::indeterminate(format!(
                "no reachable node{place} has a working controller of the CSI plugin {driver}"
            ))
        })
    }
}

/// Returns a volume's stack, and the first number that stands alone in the rest of its name, as in `shop_data-db-0`.
fn stack_and_replica(spec: &ClusterVolumeSpec) -> (&str, Option<u32>) {
    let stack = stack_of(&spec.labels);
    let name = spec.name.strip_prefix(stack).unwrap_or(&spec.name);
    (stack, name.split(['-', '_', '.']).find_map(|it| it.parse().ok()))
}

fn is_or_will_be_in(volume: &ClusterVolume, area: &Topology) -> bool {
    let wanted = &volume.spec.options.accessibility_requirements;
    let wanted = volume.status.default_topology.as_ref().unwrap_or(wanted);
    match volume.status.provisioned {
        Some(_) => area.is_within(volume.accessible_topology()),
        None => area.is_within(wanted.preferred.get(..1).unwrap_or(&wanted.requisite)),
    }
}
