//! Random scenarios of root rotation: users rotate at any time, responses and reports are lost or late, managers lag,
//! leaders fail, nodes join and leave. At every moment all present nodes must trust each other's certificates (I30), and
//! at the end one root remains.

use std::collections::BTreeMap;

use proptest::prelude::*;
use swarm_domain::node::{Description, NodeSpec};
use swarm_domain::{Cluster, Format, NodeId};
use swarm_state::Change;

use super::roots;
use super::world::World;

/// The certificates on a node's disk; names stand for roots.
#[derive(Clone, Debug, PartialEq)]
struct NodeCertificates {
    issuer: String,
    /// The root that signed the issuer's cross certificate, if the node has one.
    cross: Option<String>,
    trusts: Vec<String>,
}

impl NodeCertificates {
    /// The certificates that the CA issues at this moment.
    fn of(cluster: &Cluster) -> Self {
        let old = cluster.authority.root_pem.clone();
        match &cluster.trust.rotation {
            None => Self { issuer: old.clone(), cross: None, trusts: vec![old] },
            Some(rotation) => {
                let next = rotation.next.root_pem.clone();
                Self { issuer: next.clone(), cross: Some(old.clone()), trusts: vec![old, next] }
            }
        }
    }

    fn trusts(&self, other: &Self) -> bool {
        let mut leads = std::iter::once(&other.issuer).chain(&other.cross);
        leads.any(|root| self.trusts.contains(root))
    }
}

#[derive(Clone, Debug)]
enum Step {
    Rotate,
    /// A request for a rotation, based on the cluster as it was this many changes ago.
    Late(usize),
    Renew(usize),
    /// A node reports its trusted roots to a manager that lags this many changes and records them
    /// later.
    Report(usize, usize),
    /// One of the pending reports is committed, in any order, perhaps twice.
    Deliver(usize, bool),
    Pass,
    Elect,
    Join,
    Remove(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => Just(Step::Rotate),
        1 => (0..4usize).prop_map(Step::Late),
        8 => (0..6usize).prop_map(Step::Renew),
        8 => (0..6usize, 0..3usize).prop_map(|(node, lag)| Step::Report(node, lag)),
        8 => (0..9usize, any::<bool>()).prop_map(|(which, twice)| Step::Deliver(which, twice)),
        8 => Just(Step::Pass),
        1 => Just(Step::Elect),
        1 => Just(Step::Join),
        1 => (0..6usize).prop_map(Step::Remove),
    ]
}

struct Scenario {
    world: World,
    disks: BTreeMap<NodeId, NodeCertificates>,
    /// The cluster after each of its changes.
    past: Vec<Cluster>,
    reports: Vec<Change>,
    names: usize,
}

impl Scenario {
    fn new() -> Self {
        let world = World::new(5, 16, Format::NEWEST);
        let mut scenario = Self {
            past: vec![(*roots::cluster(&world)).clone()],
            world,
            disks: BTreeMap::new(),
            reports: Vec::new(),
            names: 0,
        };
        (0..3).for_each(|_| scenario.join());
        scenario
    }

    fn join(&mut self) {
        self.names += 1;
        let hostname = format!("n{}", self.names);
        let description = Description { hostname: hostname.clone(), ..Description::default() };
        self.world.add_node(description, NodeSpec::default(), None);
        let id = self.world.node(&hostname).id;
        self.disks.insert(id, NodeCertificates::of(&roots::cluster(&self.world)));
    }

    fn pick(&self, which: usize) -> Option<NodeId> {
        let all: Vec<_> = self.disks.keys().copied().collect();
        (!all.is_empty()).then(|| all[which % all.len()])
    }

    fn report(&mut self, node: NodeId, lag: usize) {
        let seen = self.past.len().saturating_sub(1 + lag);
        let view = &self.past[seen];
        if NodeCertificates::of(view).trusts == self.disks[&node].trusts {
            self.reports.push(Change::ReportTrust { node, trust: view.trust.generation });
        }
    }

    fn perform(&mut self, step: &Step) {
        match *step {
            Step::Rotate | Step::Late(_) => {
                self.names += 1;
                let name = format!("root{}", self.names);
                let lag = if let Step::Late(lag) = step { *lag } else { 0 };
                let seen = self.past.len().saturating_sub(1 + lag);
                let generation = self.past[seen].trust.generation;
                // The rotation is refused if the roots have changed since.
                let outcome = roots::rotate(&mut self.world, &name, Some(generation));
                let now = self.past.last().unwrap().trust.generation;
                assert_eq!(outcome.is_ok(), generation == now);
            }
            Step::Renew(which) => {
                let Some(node) = self.pick(which) else { return };
                self.disks.insert(node, NodeCertificates::of(&roots::cluster(&self.world)));
            }
            Step::Report(which, lag) => {
                let Some(node) = self.pick(which) else { return };
                self.report(node, lag);
            }
            Step::Deliver(which, twice) => {
                if self.reports.is_empty() {
                    return;
                }
                let which = which % self.reports.len();
                let report = self.reports[which].clone();
                if !twice {
                    self.reports.remove(which);
                }
                self.world.commit(vec![report]).unwrap();
            }
            Step::Pass => {
                self.world.pass();
            }
            Step::Elect => self.world.elect(),
            Step::Join => self.join(),
            Step::Remove(which) => {
                let Some(node) = self.pick(which) else { return };
                self.disks.remove(&node);
                let name = self.world.name_of(node);
                self.world.remove_node(&name);
            }
        }
        let now = roots::cluster(&self.world);
        if self.past.last().unwrap().trust != now.trust {
            self.past.push((*now).clone());
        }
    }

    fn assert_mutual_trust(&self) {
        for (client, a) in &self.disks {
            for (server, b) in &self.disks {
                assert!(a.trusts(b), "{client} does not believe {server}: {a:?} {b:?}");
            }
        }
    }
}

/// 96 scenarios, or the number in `PROPTEST_CASES`.
fn config() -> ProptestConfig {
    let given = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { given.cases } else { 96 };
    ProptestConfig { cases, ..given }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn all_nodes_trust_each_other_at_every_moment(
        steps in prop::collection::vec(step(), 1..200),
    ) {
        let mut scenario = Scenario::new();
        for step in &steps {
            scenario.perform(step);
            scenario.assert_mutual_trust();
        }
        // Once all nodes are present and their reports arrive, one root remains.
        for _ in 0..3 {
            for which in 0..scenario.disks.len() {
                scenario.perform(&Step::Renew(which));
                scenario.perform(&Step::Report(which, 0));
                scenario.assert_mutual_trust();
            }
            while !scenario.reports.is_empty() {
                scenario.perform(&Step::Deliver(0, false));
                scenario.assert_mutual_trust();
            }
            scenario.perform(&Step::Pass);
            scenario.assert_mutual_trust();
        }
        let cluster = roots::cluster(&scenario.world);
        prop_assert_eq!(&cluster.trust.rotation, &None);
        for (node, held) in &scenario.disks {
            prop_assert_eq!(held, &NodeCertificates::of(&cluster));
            prop_assert_eq!(scenario.world.state.node(*node).unwrap().trust, cluster.trust.generation);
        }
    }
}
