//! The services of the storm: many small stacks, each with a network and a published port, and a few large services.

use futures::StreamExt as _;
use serde_json::{Value, json};
use swarm_client::Client;
use swarm_client::address::Address;

use crate::lab::{IMAGE, socket};

/// The replicas of a stack's services. The first one publishes a port.
const STACK: [usize; 4] = [30, 30, 14, 1];
/// The number of stacks that are deployed at the same time.
const CONCURRENT_DEPLOYS: usize = 8;

/// What runs on a cluster of some size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    nodes: usize,
    pub(super) stacks: usize,
}

impl Workload {
    /// Three tasks of each node belong to the large services, the others to stacks.
    pub(super) fn new(nodes: usize, tasks_per_node: usize) -> Self {
        let stacks = nodes * tasks_per_node.saturating_sub(3) / STACK.iter().sum::<usize>();
        Self { nodes, stacks }
    }

    pub(super) fn tasks(self) -> usize {
        3 * self.nodes + self.stacks * STACK.iter().sum::<usize>()
    }

    /// Creates the networks and services through a manager's API.
    pub(super) fn deploy(self, host: usize) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let client = &Client::new(Address::Socket(socket(host)));
            create_service(client, "monitor", json!({"Global": {}}), None, None).await;
            create_network(client, "large", Some("10.200.0.0/16")).await;
            for name in ["large_api", "large_worker"] {
                create_service(client, name, replicated(self.nodes), Some("large"), None).await;
            }
            let stacks = futures::stream::iter(0..self.stacks);
            stacks.for_each_concurrent(CONCURRENT_DEPLOYS, |it| deploy_stack(client, it)).await;
        });
    }
}

async fn deploy_stack(client: &Client, number: usize) {
    let network = format!("stack{number}");
    create_network(client, &network, None).await;
    for (index, replicas) in STACK.into_iter().enumerate() {
        let (name, port) = (format!("{network}_{index}"), (index == 0).then_some(10_000 + number));
        create_service(client, &name, replicated(replicas), Some(&network), port).await;
    }
}

fn replicated(replicas: usize) -> Value {
    json!({"Replicated": {"Replicas": replicas}})
}

async fn create_network(client: &Client, name: &str, subnet: Option<&str>) {
    let subnets: Vec<_> = subnet.iter().map(|it| json!({"Subnet": it})).collect();
    let request = json!({"Name": name, "Driver": "overlay", "IPAM": {"Config": subnets}});
    client.create_network(&request).await.unwrap();
}

async fn create_service(
    client: &Client,
    name: &str,
    mode: Value,
    network: Option<&str>,
    port: Option<usize>,
) {
    let networks: Vec<_> = network.iter().map(|it| json!({"Target": it})).collect();
    let ports: Vec<_> =
        port.iter().map(|it| json!({"TargetPort": 80, "PublishedPort": it})).collect();
    let spec = json!({
        "Name": name,
        "Mode": mode,
        "TaskTemplate": {"ContainerSpec": {"Image": IMAGE}, "Networks": networks},
        "EndpointSpec": {"Ports": ports},
    });
    client.create_service(&serde_json::from_value(spec).unwrap(), None).await.unwrap();
}
