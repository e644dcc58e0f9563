//! The schedule in a model of a cluster, in which each peer has a gateway and a task in each of two networks.

use swarm_domain::node::connectivity::OverlayTransport;
use swarm_domain::{NetworkId, ServiceId, TaskId};

use super::*;
use crate::connectivity::routing::PeerLiveness::{Alive, Dead, Gone, Silent};

const STEP: Duration = Duration::from_millis(250);

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn task(peer: u8, network: u8) -> ProbeTarget {
    let network = NetworkId::from_bytes([network; 16]);
    ProbeTarget { node: node(peer), network, task: Some(TaskId::from_bytes([peer; 16])) }
}

#[derive(Default)]
struct Model {
    schedule: ProbeSchedule,
    now: Instant,
    in_use: BTreeSet<Ipv4Addr>,
    probed: Vec<ProbeTarget>,
}

impl Model {
    fn new(peers: u8) -> Self {
        let mut targets = ProbeTargets::default();
        for (peer, network) in (1..=peers).flat_map(|peer| [(peer, 0), (peer, 1)]) {
            let at = |kind: u8| ProbeAddresses {
                own: Ipv4Addr::LOCALHOST,
                other: Ipv4Addr::new(10, network, kind, peer),
            };
            let path = OverlayPath { node: node(peer), transport: OverlayTransport::Vxlan };
            let task = task(peer, network);
            targets.insert(task.gateway(), ProbeGroup::Gateways(path), at(0));
            targets.insert(task, ProbeGroup::Tasks(task.network, ServiceId::default()), at(1));
        }
        let mut model = Self::default();
        model.schedule.set_targets(targets);
        model
    }

    fn pass(&mut self, seconds: u32, responds: impl Fn(ProbeTarget) -> bool) {
        for step in 0..seconds * 4 {
            match step % 4 {
                0 => self.schedule.begin_round(|| self.in_use.clone()),
                1 => self.schedule.hedge(),
                _ => {}
            }
            self.probed.extend(self.schedule.start_due(self.now).into_iter().map(|it| it.0));
            self.now = self.now.after(STEP);
            for (target, started) in self.schedule.running.clone() {
                if responds(target) {
                    self.schedule.record(target, ProbeOutcome::Response, self.now);
                } else if self.now.since(started) >= TIMEOUT {
                    self.schedule.record(target, ProbeOutcome::NoResponse, self.now);
                }
            }
        }
    }

    fn gateways(&self, peer: u8) -> [Option<PeerLiveness>; 2] {
        [0, 1].map(|network| self.schedule.liveness().get(&task(peer, network).gateway()).copied())
    }
}

#[test]
fn a_lost_host_is_silent_at_once_and_its_tasks_stay_so_after_a_restart() {
    for peers in [1, 3] {
        let mut it = Model::new(peers);
        it.pass(2, |_| true);
        for (seconds, verdict, reported) in [(2, Silent, 0), (7, Silent, 0), (6, Gone, 1)] {
            it.pass(seconds, |target| target.node != node(1));
            assert_eq!(it.gateways(1), [Some(verdict); 2]);
            assert_eq!(it.schedule.failed_paths().len(), reported);
        }
        it.pass(1, |target| target != task(1, 0));
        assert_eq!(it.schedule.liveness(), ProbeResults::from([(task(1, 0), Silent)]));
    }
}

#[test]
fn the_mark_of_the_managers_only_shortens_the_wait() {
    let mut it = Model::new(200);
    it.schedule.set_suspects([node(100), node(101)].into());
    it.pass(5, |target| target.node != node(100));
    assert_eq!([it.gateways(100), it.gateways(101)], [[Some(Dead); 2], [Some(Alive); 2]]);
}

#[test]
fn a_node_that_reaches_nobody_resets_no_connection() {
    let mut it = Model::new(2);
    it.pass(2, |_| true);
    it.pass(60, |_| false);
    assert_eq!([it.gateways(1), it.gateways(2)], [[Some(Silent); 2]; 2]);
}

#[test]
fn a_network_that_is_not_set_up_says_nothing_about_the_others() {
    let mut it = Model::new(2);
    it.pass(60, |target| target.gateway() != task(1, 1).gateway());
    assert_eq!(it.gateways(1), [None, Some(Silent)]);
    assert!(it.schedule.failed_paths().is_empty());
}

#[test]
fn a_timeout_during_a_stall_of_the_node_itself_does_not_count() {
    let mut it = Model::new(2);
    it.pass(1, |_| false);
    it.now = it.now.after(Duration::from_secs(3));
    it.pass(1, |_| false);
    assert!(it.schedule.liveness().is_empty());
}

#[test]
fn a_large_cluster_gets_one_probe_per_round_and_more_for_what_is_in_use() {
    let mut it = Model::new(200);
    it.pass(400, |_| true);
    assert_eq!((it.probed.len(), it.schedule.established.len()), (400, 400));
    it.in_use = [100, 101].map(|peer| Ipv4Addr::new(10, 0, 1, peer)).into();
    it.pass(2, |target| target.node != node(100) && target != task(101, 0));
    assert_eq!([it.gateways(100), it.gateways(101)], [[Some(Silent); 2], [None; 2]]);
    assert_eq!(it.schedule.liveness().get(&task(101, 0)), Some(&Silent));
}

#[test]
fn tasks_that_are_not_in_use_are_probed_only_without_a_manager() {
    let mut it = Model::new(2);
    it.pass(5, |target| target != task(1, 0));
    assert!(it.probed.iter().all(|target| target.task.is_none()));
    it.schedule.sweep();
    it.pass(2, |target| target != task(1, 0));
    assert_eq!(it.schedule.liveness(), ProbeResults::from([(task(1, 0), Silent)]));
}
