//! Measures a node's cost when one task of many starts or ends: `cargo bench --profile dist --bench network`
//! prints a table, `cargo bench --profile dist --bench network NETWORKS SERVICES TASKS` one line of it.
//!
//! Uses real nftables in a temporary network namespace; needs root and `nft`. The processor time of child processes
//! counts as well. Goal: under 2 ms of processor time with 1,000 services and 10,000 tasks.
//!
//! On the machine and with the build of docs/reference/benchmarks.md:
//!
//! | networks | services | tasks | initial setup, CPU | replacing one task, CPU | the same, elapsed | memory |
//! |---:|---:|---:|---:|---:|---:|---:|
//! | 1 | 10 | 100 | 38 ms | 0.59 ms | 0.78 ms | 2.6 MiB |
//! | 1 | 100 | 1000 | 116 ms | 0.53 ms | 0.63 ms | 3.1 MiB |
//! | 1 | 1000 | 10000 | 940 ms | 1.47 ms | 1.49 ms | 8.3 MiB |
//! | 100 | 1000 | 10000 | 1046 ms | 1.71 ms | 2.04 ms | 12.1 MiB |
#![expect(clippy::disallowed_methods, reason = "a benchmark measures real time and prints")]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use swarm_dns::NodeDnsRecords;
use swarm_domain::network::Subnet;
use swarm_domain::network::endpoint::{BalanceAlgorithm, Endpoint, EndpointSet, EndpointsChange};
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::node::assignment::{AssignmentDiff, AssignmentItem, OverlayPeer};
use swarm_domain::service::EndpointMode;
use swarm_domain::task::Slot;
use swarm_domain::{
    AssignmentSet, Meta, Network, NetworkId, NetworkNode, NodeId, Position, ServiceId, TaskId,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_overlay::{NetworkReconcileScope, OverlaySettings};

/// The measured sizes: the numbers of networks, services and tasks.
const SIZES: [[u16; 3]; 4] =
    [[1, 10, 100], [1, 100, 1_000], [1, 1_000, 10_000], [100, 1_000, 10_000]];
const CHANGES: u16 = 300;
const NODES: u8 = 3;
const VNI: u32 = 4097;

/// A set of 16 bytes with a number at its end.
fn id(number: u16) -> [u8; 16] {
    let mut bytes = [1; 16];
    bytes[14..].copy_from_slice(&number.to_be_bytes());
    bytes
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes(id(number.into()))
}

/// The numbers of networks, services and tasks in a node's assignments.
#[derive(Clone, Copy)]
struct ClusterSize {
    networks: u16,
    services: u16,
    tasks: u16,
}

impl ClusterSize {
    /// The number of a service's network, which is also the second byte of its addresses.
    fn network(self, service: u16) -> u8 {
        u8::try_from(service % self.networks).unwrap()
    }

    /// The number of a service's first task.
    const fn first(self, service: u16) -> u16 {
        1 + service * (self.tasks / self.services)
    }

    /// A task of a service, with an address of its own, on one of the nodes in turn.
    fn endpoint(self, service: u16, number: u16) -> Endpoint {
        let [high, low] = number.to_be_bytes();
        let addr = [10, self.network(service), high, low].into();
        let on = u8::try_from(number % u16::from(NODES)).unwrap() + 1;
        let (task, slot) = (TaskId::from_bytes(id(number)), Slot::Number(number.into()));
        Endpoint {
            unconfirmed: false,
            suspect: false,
            started: false,
            hostname: None,
            task,
            slot,
            node: node(on),
            addr,
            serving: true,
            port: None,
        }
    }

    /// The assignments that the managers send to the node.
    fn assignments(self) -> AssignmentSet {
        let mut set = AssignmentSet::at(Position { term: 1, index: 1 });
        for number in 1..=NODES {
            let (node, addr) = (node(number), [192, 0, 2, number].into());
            let (hostname, port, others) = (format!("host-{number}"), 4789, Vec::new());
            let (key, next_key, nat, relay, guards) = (None, None, None, None, false);
            let peer = OverlayPeer {
                node,
                hostname,
                addr,
                port,
                others,
                key,
                next_key,
                nat,
                local_addr: None,
                relay,
                guards,
                serves_ingress: true,
                mounts_node_socket: false,
                is_open_to_tasks: false,
            };
            set.insert(AssignmentItem::Peer(Arc::new(peer)));
        }
        for number in 0..self.networks {
            let (network, second) = (NetworkId::from_bytes(id(number)), self.network(number));
            let subnet = Subnet { base: [10, second, 0, 0].into(), prefix: 16 };
            let (name, vni) = (format!("net-{number}"), VNI + u32::from(number));
            set.insert(AssignmentItem::Network(Arc::new(Network::new(
                network, &name, vni, subnet,
            ))));
            for number in 1..=NODES {
                let (meta, gateway) = (Meta::default(), [10, second, 255, number].into());
                let part = NetworkNode { network, node: node(number), meta, gateway };
                set.insert(AssignmentItem::NetworkNode(Arc::new(part)));
            }
        }
        for number in 0..self.services {
            let tasks = self.first(number)..self.first(number + 1);
            let [high, low] = number.to_be_bytes();
            set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
                network: NetworkId::from_bytes(id(self.network(number).into())),
                service: ServiceId::from_bytes(id(number)),
                name: format!("service-{number}"),
                aliases: Vec::new(),
                mode: EndpointMode::Vip,
                ports: Vec::new(),
                endpoints: tasks.map(|task| self.endpoint(number, task)).collect(),
                vip: Some(Ipv4Addr::from([10, self.network(number), 200 + high, low])),
                balance: BalanceAlgorithm::default(),
                external_addrs: Vec::new(),
                routes: swarm_domain::Labels::new(),
                port_mappings: std::collections::BTreeMap::new(),
                not_ready_names: Vec::new(),
                stack: None,
                hostname_pattern: None,
                is_secondary: false,
                is_at_most_once: false,
                traffic: None,
                rules: Vec::new(),
            })));
        }
        set
    }

    /// Replaces the oldest task of a service, each time of a different service.
    fn change(self, number: u16, from: Position) -> AssignmentDiff {
        let service = number % self.services;
        let (round, each) = (number / self.services, self.tasks / self.services);
        let gone = match round < each {
            true => self.first(service) + round,
            false => self.tasks + 1 + number - each * self.services,
        };
        let change = EndpointsChange {
            network: NetworkId::from_bytes(id(self.network(service).into())),
            service: ServiceId::from_bytes(id(service)),
            put: vec![self.endpoint(service, self.tasks + 1 + number)],
            remove: vec![TaskId::from_bytes(id(gone))],
        };
        let (put, remove, endpoints) = (Vec::new(), Vec::new(), vec![change]);
        let to = Position { term: 1, index: from.index + 1 };
        AssignmentDiff { from: Some(from), to, put, remove, endpoints }
    }
}

/// Processor time of this process and of those that it has started.
fn cpu_time() -> Duration {
    let of = |who| {
        let usage = getrusage(who).unwrap();
        usage.user_time().num_microseconds() + usage.system_time().num_microseconds()
    };
    let micros = of(UsageWho::RUSAGE_SELF) + of(UsageWho::RUSAGE_CHILDREN);
    Duration::from_micros(u64::try_from(micros).unwrap())
}

/// Resident memory of this process in MiB.
fn memory() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<f64>().unwrap() / 1024.0
}

fn ip(line: &str) {
    let done = Command::new("ip").args(line.split(' ')).status().unwrap();
    assert!(done.success(), "ip {line}");
}

fn main() {
    let numbers = std::env::args().skip(1).filter_map(|it| it.parse().ok());
    let numbers: Vec<u16> = numbers.collect();
    if let [networks, services, tasks] = numbers[..] {
        return measure(ClusterSize { networks, services, tasks });
    }
    println!("| networks, services, tasks | all of it, once | one task for another | memory |");
    println!("|---|---|---|---|");
    // Each size in a process of its own, as memory is not always given back.
    for size in SIZES {
        let program = std::env::current_exe().unwrap();
        let done = Command::new(program).args(size.map(|it| it.to_string())).status().unwrap();
        assert!(done.success(), "{size:?}");
    }
}

fn measure(size: ClusterSize) {
    // Threads that start later inherit the network namespace.
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    ip("link set lo up");
    ip("link add under type bridge");
    ip("address add 192.0.2.1/24 dev under");
    ip("link set under up");
    for number in 0..size.networks {
        let vni = VNI + u32::from(number);
        ip(&format!("link add ov{vni} type bridge"));
        ip(&format!("address add 10.{number}.255.1/16 dev ov{vni}"));
        ip(&format!("link set ov{vni} up"));
    }
    tokio::runtime::Runtime::new().unwrap().block_on(follow(size));
}

/// Prints the processor time that the node's network takes, and the memory.
async fn follow(size: ClusterSize) {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("bench"));
    let run_dir = std::env::temp_dir();
    let settings = OverlaySettings {
        node: node(1),
        dns_port: 10_053,
        reverse_proxy: None,
        guarded: ProtectedDestinations::default(),
        run_dir,
    };
    let (local, started) = (BTreeMap::new(), memory());
    let overlay = swarm_overlay::start(settings, env, scope.clone()).await.unwrap();
    let mut set = size.assignments();
    let before = cpu_time();
    overlay.apply(&set, &local, NetworkReconcileScope::Kernel).await.unwrap();
    let all = cpu_time().saturating_sub(before);
    let mut names = NodeDnsRecords::default().next(&set, node(1), &local);
    let (before, began) = (cpu_time(), Instant::now());
    for number in 0..CHANGES {
        set = set.clone().after(size.change(number, set.position)).unwrap();
        let report = overlay.apply(&set, &local, NetworkReconcileScope::Memory).await.unwrap();
        assert!(report.rules_loaded, "a service has other tasks now");
        names = names.next(&set, node(1), &local);
    }
    let (one, took) = (cpu_time().saturating_sub(before), began.elapsed());
    let millis = |it: Duration| it.as_secs_f64() * 1_000.0;
    let ClusterSize { networks, services, tasks } = size;
    println!(
        "| {networks}, {services}, {tasks} | {:.0} ms | {:.2} ms ({:.2} ms until it is done) | {:.1} MiB |",
        millis(all),
        millis(one) / f64::from(CHANGES),
        millis(took) / f64::from(CHANGES),
        memory() - started,
    );
    scope.shutdown(Duration::from_secs(3)).await;
}
