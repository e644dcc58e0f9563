//! Services that compete for four GPUs on two hosts, amid updates, preemption, drains, lost hosts and changes of leader. No
//! GPU may be assigned to two unfinished tasks, and none may stay assigned after its task.
//!
//! In the end, all GPUs must be usable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use swarm_app::{Caller, ChangeOrigin, Error, services};
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::node::device::Device;
use swarm_domain::{Cluster, Node, ServiceSpec, SpecPolicy, TaskState};
use swarm_state::fixtures::put;
use swarm_state::{Precondition, View};

use super::Operator;
use super::commands::{Command, Random, ServiceChange};
use super::hosts::{HOSTS, host_id};
use super::one_offs::OneOffClient;

const SEEDS: std::ops::Range<u64> = 0..30;
const COMMANDS_PER_SEED: usize = 25;
const SERVICES: [&str; 3] = ["train", "serve", "batch"];
const GPUS_PER_HOST: usize = 2;

/// Describes a GPU that two unfinished tasks have, or a task without its GPUs. GPUs are told apart by the last character of
/// their names, and not by the product's own rule.
pub(super) fn violation(view: &View) -> Option<String> {
    let mut holders = BTreeMap::new();
    for task in view.tasks.values().filter(|it| it.may_run()) {
        let template = &view.spec(task.service, task.spec)?.spec.task_template;
        if template.device_requests().next().is_some() == task.devices.is_empty() {
            return Some(format!("a task's devices do not match its requests: {task:?}"));
        }
        for name in task.devices.iter().map(|it| &it.device.name) {
            let is_meant = |gpu: &usize| name == "all" || name.ends_with(&gpu.to_string());
            for gpu in (0..GPUS_PER_HOST).filter(is_meant) {
                if let Some(other) =
                    holders.insert((task.node, gpu), task.id).filter(|it| *it != task.id)
                {
                    return Some(format!("two tasks have one GPU: {other} and {task:?}"));
                }
            }
        }
    }
    None
}

fn service(name: &str, replicas: usize, request: &Value) -> Value {
    json!({
        "Name": name,
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "app:1"},
            "Resources": {"Reservations": {"CDIDevices": [request]}},
        },
    })
}

fn gpus(count: usize) -> Value {
    json!({"Kind": "gpu", "Count": count})
}

fn parsed(spec: Value) -> ServiceSpec {
    let mut spec: ServiceSpec = serde_json::from_value(spec).unwrap();
    spec.fill_in();
    spec
}

fn random_service(name: &str, random: &mut Random) -> ServiceSpec {
    let request = match random.pick(&["", "", "", "0", "1", "GPU-f0", "all"]) {
        "" => gpus(random.pick(&[1, 1, 2])),
        name => json!({"Kind": "nvidia.com/gpu", "Name": name}),
    };
    let mut spec = service(name, 1 + random.below(3), &request);
    spec["UpdateConfig"] = json!({"Parallelism": random.below(3), "Order": random.pick(&["start-first", "stop-first"])});
    spec["Labels"] = json!({"swarm.priority": random.pick(&["0", "0", "5"])});
    if name == "batch" {
        spec["Mode"] = json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 3}});
        spec["Labels"]["swarm.schedule"] = "* * * * *".into();
        spec["UpdateConfig"] = Value::Null;
    }
    parsed(spec)
}

impl Operator {
    async fn with_gpus(seed: u64) -> Self {
        let operator = Self::new(seed).await;
        let nodes = (0..2).map(|host| {
            let mut node = Node::clone(operator.cluster.view().node(host_id(host)).unwrap());
            node.description.as_mut().unwrap().devices = Device::nvidia_gpus(GPUS_PER_HOST);
            put(node, Precondition::Any)
        });
        operator.cluster.commit(nodes.collect()).await;
        operator.edit_cluster(|spec| spec.policy = Some(SpecPolicy::everything())).await;
        operator
    }

    async fn edit_cluster(&self, edit: impl FnOnce(&mut ClusterSpec)) {
        let mut cluster = Cluster::clone(self.cluster.view().cluster.as_ref().unwrap());
        edit(&mut cluster.spec);
        self.cluster.commit(vec![put(cluster, Precondition::Any)]).await;
    }

    async fn random_device_command(&self, random: &mut Random) -> Result<(), Error> {
        let (name, host) = (random.pick(&SERVICES), random.below(HOSTS));
        let command = match random.below(16) {
            0..5 => return self.put(random_service(name, random)).await,
            5 => return services::remove(&self.cluster.app(), &ChangeOrigin::daemon(), name).await,
            6 => Command::Update(name, ServiceChange::Image),
            7 => Command::Update(name, ServiceChange::MissingImage),
            8 => Command::Rollback(name),
            9 => Command::Canary(name),
            10 => Command::RunLike(name, OneOffClient::Stays),
            11 => Command::Drain(host),
            12 => Command::Activate(host),
            13 => Command::HostOff(host),
            14 => Command::HostOn(host),
            _ => Command::LeaderChange,
        };
        self.call_plain(&command).await
    }

    /// Replaces all services with one that needs every GPU, and returns the number of its running tasks.
    async fn count_usable_gpus(&self) -> usize {
        for host in 0..HOSTS {
            self.cluster.switch_on(host);
            self.call_plain(&Command::Activate(host)).await.unwrap();
        }
        self.cluster.env.clock.sleep(Duration::from_secs(120)).await;
        self.call_plain(&Command::RemoveStack).await.unwrap();
        self.put(parsed(service("last", 5, &gpus(1)))).await.unwrap();
        self.cluster.env.clock.sleep(Duration::from_secs(120)).await;
        let view = self.cluster.view();
        let tasks = view.tasks_of(view.service_named("last").unwrap().id);
        tasks.filter(|it| it.status.state == TaskState::Running).count()
    }

    async fn create_as_deployer(&self, stack: &str, mut spec: Value) -> Result<(), String> {
        let mut account = Account { name: "ci".to_owned(), ..Account::default() };
        let role = RoleGrant::of(AccessRole::Deployer);
        account.grant(RoleGrant { stack: Some(stack.to_owned()), ..role }).unwrap();
        let by =
            ChangeOrigin { caller: Caller::Account(Arc::new(account)), ..ChangeOrigin::default() };
        spec["Labels"] = json!({STACK: stack});
        let app = self.cluster.app();
        let draft = services::draft(&app, &by).await.unwrap();
        services::create(&app, &by, &draft, parsed(spec)).await.map(drop).map_err(|it| it.message)
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap().block_on(future)
}

/// Plays one sequence, and returns the number of its commands that succeeded.
async fn play(seed: u64) -> usize {
    let (operator, mut random) = (Operator::with_gpus(seed).await, Random(seed));
    let mut successes = 0;
    for _ in 0..COMMANDS_PER_SEED {
        successes +=
            usize::from(Box::pin(operator.random_device_command(&mut random)).await.is_ok());
        // The short pauses end while containers are still stopping.
        let pause = Duration::from_millis(random.pick(&[1, 100, 2_000, 20_000]));
        operator.cluster.env.clock.sleep(pause).await;
    }
    let usable = Box::pin(operator.count_usable_gpus()).await;
    let violation = operator.cluster.world().oracle.violation.clone();
    assert_eq!((violation, usable), (None, 4), "seed {seed}: {:#?}", operator.cluster.describe());
    successes
}

#[test]
fn no_sequence_of_commands_shares_or_leaks_a_gpu() {
    let seeds = super::select_seeds(SEEDS);
    let commands = seeds.clone().count() * COMMANDS_PER_SEED;
    let successes: usize = seeds.map(|seed| block_on(play(seed))).sum();
    assert!(successes * 2 > commands, "only {successes} of {commands} commands succeed");
}

#[test]
fn a_deployer_gets_gpus_only_within_the_quota_of_its_stack() {
    block_on(async {
        let operator = Operator::with_gpus(0).await;
        let limits =
            serde_json::from_value(json!([{"Name": "ml", "Devices": {"gpu": 3}}])).unwrap();
        operator.edit_cluster(|spec| spec.stacks = limits).await;
        let fpga = json!({"Kind": "example.com/fpga", "Count": 1});
        let all = json!({"Kind": "nvidia.com/gpu", "Name": "all"});
        for (stack, spec, expected) in [
            ("shop", service("shop_a", 1, &gpus(1)), "swarm stack limit STACK --device gpu=COUNT"),
            ("ml", service("ml_a", 1, &fpga), "--device example.com/fpga=COUNT"),
            ("ml", service("ml_a", 2, &all), "up to 4 devices of the kind gpu"),
            ("ml", service("ml_a", 1, &all), "created"),
            ("ml", service("ml_b", 2, &gpus(1)), "exceeds its quota of 3"),
            ("ml", service("ml_b", 1, &gpus(1)), "created"),
        ] {
            let result = Box::pin(operator.create_as_deployer(stack, spec)).await;
            let text = result.err().unwrap_or_else(|| "created".to_owned());
            assert!(text.contains(expected), "{text}");
        }
    });
}

#[test]
fn a_restricted_policy_refuses_gpus_until_an_admin_allows_them() {
    block_on(async {
        let operator = Operator::with_gpus(0).await;
        operator.edit_cluster(|spec| spec.policy = Some(SpecPolicy::default())).await;
        let wanted = parsed(service("train", 1, &json!({"Kind": "nvidia.com/gpu", "Count": 1})));
        let mut plain = wanted.clone();
        plain.task_template.remove_device_requests(|_| true);
        operator.put(plain).await.unwrap();
        let refused = operator.put(wanted.clone()).await.unwrap_err().message;
        assert!(refused.ends_with("`swarm policy allow device=nvidia.com/gpu`"), "{refused}");
        let grant = "device=gpu".parse().unwrap();
        operator.edit_cluster(|spec| spec.policy.as_mut().unwrap().allow(&grant)).await;
        operator.put(wanted).await.unwrap();
        let fpga = parsed(service("other", 1, &json!({"Kind": "example.com/fpga", "Count": 1})));
        assert!(operator.put(fpga).await.is_err());
    });
}
