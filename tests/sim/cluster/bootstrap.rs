//! Forms a cluster: the first manager initializes it, the other managers join, then the workers.

use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec};
use swarm_domain::network::Subnet;
use swarm_domain::node::{Availability, Membership as Part};
use swarm_domain::secret::Sensitive;
use swarm_domain::{Autolock, NetworkId};
use swarm_node::membership::bootstrap::{self, NewClusterParameters};

use super::*;

impl World {
    /// Forms the cluster: the first manager initializes it, the other managers join, then the workers.
    pub(super) fn bootstrap(&mut self) {
        let node = self.next_node();
        self.servers[0].node = Some(node);
        self.servers[0].managers = self.initial_managers();
        self.servers[0].set_certificate(Role::Manager);
        self.servers[0].membership = Some(Membership { raft_id: RaftId(1), node });
        self.oracle.lock().unwrap().raft_id(1);
        self.servers[0].start(self.now);
        self.until(CONVERGENCE_TIMEOUT, "the first member did not start", |it| {
            it.managers().count() == 1
        });
        let Some((_, manager)) = self.managers().next() else { return };
        let mut first = self.first_changes(node);
        first.extend(clients::registers());
        let is_begun = Arc::new(AtomicBool::new(false));
        let begun = Arc::clone(&is_begun);
        self.servers[0].spawn(async move {
            begun.store(manager.raft.bootstrap(first).await.is_ok(), Ordering::Relaxed);
        });
        self.until(CONVERGENCE_TIMEOUT, "the cluster did not begin", |_| {
            is_begun.load(Ordering::Relaxed)
        });
        let all = self.plan.managers;
        for host in 1..all {
            self.enroll_manager(host);
        }
        self.enroll_workers(all);
        self.until(CONVERGENCE_TIMEOUT, "the managers did not become a group", |world| {
            let voters = world.leader().map(|(_, it)| it.raft.members().borrow().voters.len());
            voters == Some(all)
        });
        self.until(CONVERGENCE_TIMEOUT, "the agents did not connect", |world| {
            world
                .servers
                .iter()
                .all(|it| it.agent().is_some_and(|agent| agent.connected().borrow().is_some()))
        });
        let Some((host, _)) = self.leader() else { return };
        let user = self.user(host, 1);
        let is_done = Arc::new(AtomicBool::new(false));
        let done = Arc::clone(&is_done);
        self.servers[host].spawn(async move {
            done.store(user.secrets().await, Ordering::Relaxed);
        });
        self.until(CONVERGENCE_TIMEOUT, "the secrets were not made", |_| {
            is_done.load(Ordering::Relaxed)
        });
    }

    /// The addresses of the first managers.
    fn initial_managers(&self) -> Vec<std::net::SocketAddr> {
        (0..self.plan.managers).map(net::addr).collect()
    }

    fn first_changes(&self, node: NodeId) -> Vec<Change> {
        let base = std::net::Ipv4Addr::new(10, 0, 0, 0);
        let bootstrap = NewClusterParameters {
            first_vni: swarm_state::network::subnets::VNIS.start,
            data_path_port: 4789,
            cluster: links::CLUSTER,
            node,
            addr: net::addr(0),
            authority: CertificateAuthority {
                // No part of the simulation verifies this certificate, but agents receive its digest.
                root_pem: include_str!("../../../src/managers/api/tests/next-root.pem").to_owned(),
                key_pem: Sensitive::new(b"nor this"),
            },
            autolock: Autolock::default(),
            token_key: [3; 32],
            network: NetworkId::from_bytes([0x77; 16]),
            spec: ClusterSpec::default(),
            availability: Availability::Active,
            host: Vec::new(),
        };
        let pool = AddressPool { base, prefix: 8, subnet_size: 24 };
        let mut changes = bootstrap::changes(bootstrap, &[pool]).unwrap();
        for change in &mut changes {
            if let Change::Put { object: Object::Network(network), .. } = change {
                let subnet = Subnet { base, prefix: self.plan.prefix };
                Arc::make_mut(network).subnet = subnet;
            }
        }
        changes
    }

    /// Makes workers of all machines from `first` on.
    fn enroll_workers(&mut self, first: Host) {
        let ids: Vec<NodeId> = (first..self.servers.len()).map(|_| self.next_node()).collect();
        self.until(CONVERGENCE_TIMEOUT, "nobody leads the new cluster", |world| {
            world.leader().is_some()
        });
        let Some((at, manager)) = self.leader() else { return };
        let put = |id: &NodeId| Change::Put {
            object: Object::Node(Arc::new(Node::new(*id, Role::Worker))),
            expect: Precondition::Absent,
        };
        let (store, changes) = (manager.raft.store(), ids.iter().map(put).collect());
        self.servers[at].spawn(async move {
            store.propose(None, changes, CONVERGENCE_TIMEOUT).await.ok();
        });
        let last = ids.last().copied().unwrap_or_default();
        self.until(CONVERGENCE_TIMEOUT, "the workers were not enrolled", |world| {
            world.view().is_some_and(|view| view.node(last).is_some())
        });
        let managers = self.initial_managers();
        for (server, id) in self.servers[first..].iter_mut().zip(ids) {
            server.node = Some(id);
            server.managers.clone_from(&managers);
            server.set_certificate(Role::Worker);
            server.start(self.now);
        }
    }

    /// Makes a machine a node, as the CA does, and then a manager, as the members do.
    fn enroll_manager(&mut self, host: Host) {
        let id = self.next_node();
        let object = Object::Node(Arc::new(Node::new(id, Role::Manager)));
        let put = Change::Put { object, expect: Precondition::Absent };
        let changes = vec![put, Change::JoinManager { node: id, addr: net::addr(host) }];
        self.until(CONVERGENCE_TIMEOUT, "nobody leads the new cluster", |world| {
            world.leader().is_some()
        });
        let Some((at, manager)) = self.leader() else { return };
        let store = manager.raft.store();
        self.servers[at].spawn(async move {
            store.propose(None, changes, CONVERGENCE_TIMEOUT).await.ok();
        });
        self.until(CONVERGENCE_TIMEOUT, "a node was not enrolled", |world| {
            world.view().is_some_and(|view| view.node(id).is_some())
        });
        let part = self.view().and_then(|view| view.node(id).and_then(|node| node.manager));
        let managers = self.initial_managers();
        let server = &mut self.servers[host];
        server.node = Some(id);
        server.managers = managers;
        server.set_certificate(Role::Manager);
        if let Some(part) = part.filter(|part| part.membership != Part::Removed) {
            self.oracle.lock().unwrap().raft_id(part.raft_id.0);
            server.membership = Some(Membership { raft_id: part.raft_id, node: id });
        }
        server.start(self.now);
    }
}
