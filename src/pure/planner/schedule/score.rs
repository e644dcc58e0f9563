//! Orders the nodes that can take a task. A score is a small function, smaller is better, and the
//! first score in which two nodes differ decides.

use swarm_domain::service::placement::labels::PlacementStrategy;

/// The load at which a node counts as full, in percent of its CPUs or memory.
const FULL_LOAD_PERCENT: u32 = 80;

/// The width, in percent, of the buckets into which the scheduler sorts nodes by load. Among nodes in the same bucket,
/// the total number of tasks decides which node is preferred.
const LOAD_BUCKET_PERCENT: u32 = 20;

/// The properties by which a candidate node is scored for a task.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeScoringInput {
    /// Whether the service's tasks have recently failed too often on the node. The exact number is not used, because all
    /// tasks would then go to the node with slightly fewer failures. A node that does not reach a silent host on which they
    /// may depend counts, too.
    pub(super) fails: bool,
    /// Whether the node is short of a resource.
    pub(super) has_shortage: bool,
    /// The number of soft constraints that the node does not satisfy.
    pub(super) unmet: u32,
    pub(super) of_service: u32,
    /// Whether other nodes have prefetched the task's cluster images, and this one has not.
    pub(super) lacks_images: bool,
    /// The percentage of the node's CPU or memory capacity that is reserved or in use.
    pub(super) load: u32,
    pub(super) tasks: u32,
}

/// The scheduler's scores of a node for one task, the most significant first. Lower is better.
pub(super) type Scores = [u32; 5];

type Score = fn(&NodeScoringInput) -> u32;

/// The spread strategy: a service's tasks go to as many nodes as possible, preferring the least loaded.
const SPREAD: [Score; 5] = [risk, unmet, of_service, load, tasks];

/// The number of scoring criteria of the spread placement strategy that take precedence over a node's load and total task
/// count ([`room`]).
pub(super) const SCORES_BEFORE_ROOM: usize = 3;

/// The pack strategy: tasks fill one node after the other.
const PACK: [Score; 5] = [risk, unmet, is_full, inverse_load, inverse_task_count];

/// The number of values of the first score, [`risk`].
pub(super) const RISK_LEVELS: usize = 4;

/// How likely the task is to fail on the node. It may well start despite a shortage, so failures weigh more.
fn risk(it: &NodeScoringInput) -> u32 {
    2 * u32::from(it.fails) + u32::from(it.has_shortage)
}

fn unmet(it: &NodeScoringInput) -> u32 {
    it.unmet
}

/// Among nodes with equally many of the service's tasks, those that have prefetched its images come first.
fn of_service(it: &NodeScoringInput) -> u32 {
    it.of_service.saturating_mul(2).saturating_add(it.lacks_images.into())
}

fn load(it: &NodeScoringInput) -> u32 {
    it.load / LOAD_BUCKET_PERCENT
}

fn tasks(it: &NodeScoringInput) -> u32 {
    it.tasks
}

fn is_full(it: &NodeScoringInput) -> u32 {
    (it.load >= FULL_LOAD_PERCENT).into()
}

fn inverse_load(it: &NodeScoringInput) -> u32 {
    u32::MAX - it.load / LOAD_BUCKET_PERCENT
}

fn inverse_task_count(it: &NodeScoringInput) -> u32 {
    u32::MAX - it.tasks
}

/// Computes the scheduler's scores of a node under a placement strategy (spread or pack).
pub(super) fn scores(filling: PlacementStrategy, it: &NodeScoringInput) -> Scores {
    // The calls are written out because the compiler inlines them, which it does not do with `map`.
    let by = |[a, b, c, d, e]: [Score; 5]| [a(it), b(it), c(it), d(it), e(it)];
    match filling {
        PlacementStrategy::Spread => by(SPREAD),
        PlacementStrategy::Pack => by(PACK),
    }
}

/// Returns the key that sorts nodes by free capacity, regardless of the service: the node's load bucket, then its number
/// of tasks.
pub(super) fn room(load: u32, tasks: u32) -> (u32, u32) {
    (load / LOAD_BUCKET_PERCENT, tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_prefers_idle_nodes_and_pack_prefers_busy_ones() {
        let node = |of_service, load, tasks| NodeScoringInput {
            of_service,
            load,
            tasks,
            ..NodeScoringInput::default()
        };
        let best = |filling, nodes: &[NodeScoringInput]| {
            (0..nodes.len()).min_by_key(|index| scores(filling, &nodes[*index])).unwrap()
        };
        let nodes = [node(1, 0, 1), node(0, 70, 3), node(0, 30, 9), node(0, 35, 5), node(2, 95, 9)];
        assert_eq!(best(PlacementStrategy::Spread, &nodes), 3, "30 and 35 percent are alike");
        assert_eq!(best(PlacementStrategy::Pack, &nodes), 1, "a full node comes last");
        let requested = NodeScoringInput { unmet: 1, ..node(0, 0, 0) };
        assert_eq!(best(PlacementStrategy::Spread, &[requested, node(5, 90, 50)]), 1);
    }
}
