//! The input of a container for tests.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_domain::network::Subnet;
use swarm_domain::node::Platform;
use swarm_domain::task::{CrashLoopState, Slot, TaskAddress};
use swarm_domain::{
    Meta, NetworkId, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp,
};

use crate::{ContainerCreationInput, DesiredBridgeNetwork, NodeInfo};

/// The plan of a task with the given spec, in one network.
pub(crate) fn plan_of(spec: swarm_domain::ServiceSpec) -> ContainerCreationInput {
    let task = Task {
        id: TaskId::from_bytes([1; 16]),
        meta: Meta::default(),
        service: ServiceId::from_bytes([2; 16]),
        spec: 1,
        slot: Slot::Number(3),
        node: Some(NodeId::from_bytes([4; 16])),
        addresses: vec![TaskAddress {
            network: NetworkId::from_bytes([5; 16]),
            addr: Ipv4Addr::new(10, 0, 0, 7).into(),
        }],
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus::default(),
    };
    ContainerCreationInput {
        task: Arc::new(task),
        spec: Arc::new(spec),
        node: NodeInfo {
            id: NodeId::from_bytes([4; 16]),
            hostname: "n1".to_owned(),
            platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
            ..NodeInfo::default()
        },
        networks: vec![DesiredBridgeNetwork {
            name: "swarm-default".to_owned(),
            bridge: "ov4097".to_owned(),
            subnet: Subnet { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 16 },
            gateway: Ipv4Addr::new(10, 0, 0, 2),
            dual: None,
            mtu: 1450,
            is_internal: false,
        }],
        files_dir: PathBuf::from("/run/swarm/tasks/t"),
        part: String::new(),
        node_socket: None,
        secrets: Vec::new(),
        configs: Vec::new(),
    }
}
