//! Services with cluster volumes, amid failing CSI calls, updates, drains, lost hosts and changes of leader. `csi_plugin`
//! judges every call. In the end a task must be able to use each volume, and removing them all must leave nothing behind.
//!
//! In half of the sequences the plugin does not fence, so a host that is cut off can still write.

mod adoption;
mod imports;
mod lost_hosts;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use swarm_app::cluster_volumes::{self, StuckRemovalPolicy, snapshots, storage_classes};
use swarm_app::{Caller, ChangeOrigin, Error, services};
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::cluster_volume::SnapshotReference;
use swarm_domain::cluster_volume::spec::VolumeAvailability;
use swarm_domain::{Node, ServiceSpec, TaskState};
use swarm_state::Precondition;
use swarm_state::fixtures::put;

use super::Operator;
use super::commands::{Command, Random, ServiceChange};
use super::hosts::{HOSTS, host_id, host_name};
use super::one_offs::OneOffClient;

const SEEDS: std::ops::Range<u64> = 0..20;
const COMMANDS_PER_SEED: usize = 30;
const SERVICES: [&str; 3] = ["db", "web", "batch"];
const VOLUMES: [&str; 3] = ["v1", "v2", "v3"];

fn volume(name: &str, options: &Value) -> Value {
    json!({"Name": name, "Driver": "test", "ClusterVolumeSpec": options})
}

fn service(name: &str, replicas: usize, source: &str) -> Value {
    let mount = json!({"Type": "cluster", "Source": source, "Target": "/data"});
    json!({
        "Name": name,
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": "app:1", "Mounts": [mount]}},
    })
}

fn parsed(spec: Value) -> ServiceSpec {
    let mut spec: ServiceSpec = serde_json::from_value(spec).unwrap();
    spec.fill_in();
    spec
}

fn random_volume(name: &str, random: &mut Random) -> Value {
    let (scope, sharing) =
        (random.pick(&["single", "multi"]), random.pick(&["none", "none", "onewriter", "all"]));
    let mut options = json!({"Group": random.pick(&["", "pool"]), "AccessMode": {"Scope": scope, "Sharing": sharing}});
    if random.below(3) == 0 {
        options["AccessibilityRequirements"] = json!({"Requisite": [{"Segments": {"zone": "a"}}]});
    }
    volume(name, &options)
}

fn random_service(name: &str, random: &mut Random) -> ServiceSpec {
    let source = random.pick(&["v1", "v2", "v3", "group:pool", "v{{.Task.Slot}}"]);
    let mut spec = service(name, 1 + random.below(3), source);
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = (random.below(3) == 0).into();
    spec["UpdateConfig"] = json!({"Order": random.pick(&["start-first", "stop-first"])});
    if name == "batch" {
        spec["Mode"] = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}});
        spec["Labels"] = json!({"swarm.schedule": "* * * * *"});
        spec["UpdateConfig"] = Value::Null;
    }
    parsed(spec)
}

impl Operator {
    /// Starts a cluster whose hosts have the plugin `test`. The first two are in the zone `a`.
    pub(super) async fn with_csi_plugin(seed: u64) -> Self {
        let operator = Self::new(seed).await;
        let nodes = (0..HOSTS).map(|host| {
            let mut node = Node::clone(operator.cluster.view().node(host_id(host)).unwrap());
            let topology = json!({"Segments": {"zone": if host < 2 { "a" } else { "b" }}});
            let plugin = json!({"PluginName": "test", "NodeID": host_name(host), "HasController": true, "AccessibleTopology": topology});
            node.description.as_mut().unwrap().csi_plugins = vec![serde_json::from_value(plugin).unwrap()];
            put(node, Precondition::Any)
        });
        operator.cluster.commit(nodes.collect()).await;
        operator
    }

    async fn declare_fencing(&self, by: &ChangeOrigin, plugin: &str) -> Result<(), Error> {
        let cluster = self.cluster.view().cluster.clone().unwrap();
        let mut spec = cluster.spec.clone();
        spec.fencing_csi_plugins = Some([plugin.to_owned()].into());
        swarm_app::cluster::update(&self.cluster.app(), by, spec, cluster.meta.spec_revision, &[])
            .await
    }

    /// Gives the plugin a detach that ends a host's access, and declares that.
    async fn use_fencing(&self) {
        self.cluster.world().csi.fences = true;
        self.declare_fencing(&ChangeOrigin::daemon(), "test").await.unwrap();
    }

    /// Cuts a host off from the cluster and from the storage, unless it is down already.
    fn cut_off_from_storage(&self, host: usize) {
        if self.cluster.world().hosts[host].off_since.is_none() {
            self.cluster.switch_off(host);
            self.cluster.world().keep_cached_writes(host);
        }
    }

    async fn pause(&self, seconds: u64) {
        self.cluster.env.clock.sleep(Duration::from_secs(seconds)).await;
    }

    async fn create_cluster_volume(&self, by: &ChangeOrigin, spec: Value) -> Result<(), Error> {
        cluster_volumes::create(&self.cluster.app(), by, &serde_json::from_value(spec).unwrap())
            .await
    }

    /// Returns the hosts of a service's running tasks, and the errors of its other live tasks.
    fn task_summary(&self, service: &str) -> Vec<String> {
        let view = self.cluster.view();
        let tasks =
            view.tasks_of(view.service_named(service).unwrap().id).filter(|it| it.is_live());
        let mut found: Vec<_> = tasks
            .map(|task| match task.status.state {
                TaskState::Running => view.node(task.node.unwrap()).unwrap().title(),
                _ => task.status.error.clone(),
            })
            .collect();
        found.sort();
        found
    }

    async fn random_cluster_volume_command(&self, random: &mut Random) -> Result<(), Error> {
        use VolumeAvailability::{Active, Drain, Pause};
        let (app, root) = (&self.cluster.app(), &ChangeOrigin::daemon());
        let (name, host, volume) =
            (random.pick(&SERVICES), random.below(HOSTS), random.pick(&VOLUMES));
        let snapshot = SnapshotReference { volume: volume.to_owned(), snapshot: "s".to_owned() };
        let command = match random.below(24) {
            0..5 => return self.put(random_service(name, random)).await,
            5 => return services::remove(app, root, name).await,
            6 => return self.create_cluster_volume(root, random_volume(volume, random)).await,
            7 => return cluster_volumes::remove(app, root, volume, StuckRemovalPolicy::Wait).await,
            8 => {
                let availability = random.pick(&[Active, Active, Pause, Drain]);
                return cluster_volumes::set_availability(app, root, volume, None, availability)
                    .await;
            }
            9 => return snapshots::create(app, root, &snapshot).await,
            10 => return snapshots::remove(app, root, &snapshot).await,
            11 => Command::Update(name, ServiceChange::Image),
            12 => Command::Rollback(name),
            13 => Command::Canary(name),
            14 => Command::RunLike(name, OneOffClient::Stays),
            15 => Command::Drain(host),
            16 => Command::Activate(host),
            17 => Command::HostOff(host),
            18..20 => {
                self.cut_off_from_storage(host);
                return Ok(());
            }
            20..22 => Command::HostOn(host),
            _ => Command::LeaderChange,
        };
        self.call_plain(&command).await
    }

    /// Repairs everything, runs a task on each volume, and removes the volumes.
    async fn use_and_remove_cluster_volumes(&self, seed: u64) {
        self.cluster.world().csi.failure_rate = 0;
        for host in 0..HOSTS {
            self.cluster.switch_on(host);
            self.call_plain(&Command::Activate(host)).await.unwrap();
        }
        self.pause(120).await;
        self.call_plain(&Command::RemoveStack).await.unwrap();
        self.pause(60).await;
        let (app, root, view) = (&self.cluster.app(), &ChangeOrigin::daemon(), self.cluster.view());
        for volume in view.cluster_volumes.values() {
            let name = volume.spec.name.as_str();
            assert!(volume.status.attachments.is_empty(), "seed {seed}: {volume:?}");
            cluster_volumes::set_availability(app, root, name, None, VolumeAvailability::Active)
                .await
                .unwrap();
            self.put(parsed(service(name, 1, name))).await.unwrap();
            self.pause(5).await;
            let tasks = self.task_summary(name);
            assert!(tasks.len() == 1 && tasks[0].len() == 2, "seed {seed}: {tasks:?}");
            services::remove(app, root, name).await.unwrap();
            for snapshot in volume.status.snapshots.keys().cloned() {
                snapshots::remove(
                    app,
                    root,
                    &SnapshotReference { volume: name.to_owned(), snapshot },
                )
                .await
                .unwrap();
            }
            cluster_volumes::remove(app, root, name, StuckRemovalPolicy::Wait).await.unwrap();
        }
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap().block_on(future)
}

/// Plays one sequence, and returns how many volumes were detached from lost hosts.
async fn play(seed: u64) -> usize {
    let (operator, mut random) = (Operator::with_csi_plugin(seed).await, Random(seed));
    operator.cluster.world().csi.failure_rate = random.pick(&[0, 20, 50]);
    if seed.is_multiple_of(2) {
        operator.use_fencing().await;
    }
    for name in VOLUMES {
        let spec = random_volume(name, &mut random);
        operator.create_cluster_volume(&ChangeOrigin::daemon(), spec).await.unwrap();
    }
    let mut adoptions = adoption::Adoptions::new(seed);
    for _ in 0..COMMANDS_PER_SEED {
        Box::pin(adoptions.random_command(&operator)).await;
        Box::pin(operator.random_cluster_volume_command(&mut random)).await.ok();
        // The short pauses end during CSI calls.
        let pause = Duration::from_millis(random.pick(&[1, 100, 2_000, 10_000, 45_000]));
        operator.cluster.env.clock.sleep(pause).await;
    }
    Box::pin(operator.use_and_remove_cluster_volumes(seed)).await;
    Box::pin(adoptions.use_and_remove_forgotten_volumes(&operator)).await;
    let world = operator.cluster.world();
    let storage = &world.csi.storage;
    assert_eq!((&world.oracle.violation, &storage.violations), (&None, &Vec::new()), "seed {seed}");
    assert!(
        storage.volumes.is_empty() && storage.snapshots.is_empty(),
        "seed {seed} leaks: {storage:?}"
    );
    world.csi.forced_detachments
}

#[test]
fn no_sequence_of_commands_shares_or_leaks_a_cluster_volume() {
    let forced: usize = super::select_seeds(SEEDS).map(|seed| block_on(play(seed))).sum();
    assert!(forced > 0, "no sequence takes a volume from a lost host");
}

#[test]
fn a_volume_follows_its_task_within_its_topology_once_the_lost_host_is_fenced() {
    block_on(async {
        let (operator, root) = (Operator::with_csi_plugin(0).await, ChangeOrigin::daemon());
        operator.use_fencing().await;
        let options =
            json!({"AccessibilityRequirements": {"Requisite": [{"Segments": {"zone": "a"}}]}});
        operator.create_cluster_volume(&root, volume("v1", &options)).await.unwrap();
        let mut spec = service("db", 1, "v1");
        spec["UpdateConfig"] = json!({"Order": "start-first"});
        operator.put(parsed(spec)).await.unwrap();
        operator.pause(5).await;
        operator.call_plain(&Command::Update("db", ServiceChange::Image)).await.unwrap();
        operator.pause(30).await;
        let first = (0..2).find(|it| operator.task_summary("db") == [host_name(*it)]).unwrap();
        operator.cluster.switch_off(first);
        operator.pause(25).await;
        let in_use = format!("cluster volume v1 is in use by a task on {}", host_name(first));
        assert_eq!(operator.task_summary("db"), [host_name(first)], "it may still run");
        // The record of the old task is gone, but the volume's record remembers it.
        services::remove(&operator.cluster.app(), &root, "db").await.unwrap();
        operator.pause(1).await;
        operator.put(parsed(service("db", 1, "v1"))).await.unwrap();
        operator.pause(1).await;
        assert_eq!(operator.task_summary("db"), [in_use]);
        operator.pause(30).await;
        assert_eq!(operator.task_summary("db"), [host_name(1 - first)]);
        operator.call_plain(&Command::Drain(1 - first)).await.unwrap();
        operator.pause(10).await;
        assert_eq!(
            operator.task_summary("db"),
            ["cluster volume v1 is not accessible from any suitable node"]
        );
    });
}

#[test]
fn a_volume_stays_on_a_lost_host_whose_task_does_not_fence_itself() {
    block_on(async {
        let operator = Operator::with_csi_plugin(0).await;
        operator.use_fencing().await;
        operator
            .create_cluster_volume(&ChangeOrigin::daemon(), volume("v1", &json!({})))
            .await
            .unwrap();
        let mut spec = service("db", 1, "v1");
        spec["Labels"] = json!({"swarm.once": "false"});
        operator.put(parsed(spec)).await.unwrap();
        operator.pause(5).await;
        let host = (0..HOSTS).find(|it| operator.task_summary("db") == [host_name(*it)]).unwrap();
        operator.cluster.switch_off(host);
        operator.pause(25 * 3600).await;
        assert!(operator.task_summary("db")[0].contains("a task may still run there"));
        let view = operator.cluster.view();
        let problems = view.cluster_volume_problems(view.cluster_volume_named("v1").unwrap());
        assert!(problems[0].ends_with(&format!("`swarm node replace {}`", host_name(host))));
    });
}

#[test]
fn a_volume_that_the_plugin_keeps_refusing_is_removed_and_never_created() {
    block_on(async {
        let (operator, root) = (Operator::with_csi_plugin(0).await, ChangeOrigin::daemon());
        operator.cluster.world().csi.is_over_quota = true;
        operator.create_cluster_volume(&root, volume("v1", &json!({}))).await.unwrap();
        operator.pause(60).await;
        let app = operator.cluster.app();
        cluster_volumes::remove(&app, &root, "v1", StuckRemovalPolicy::Wait).await.unwrap();
        operator.cluster.world().csi.is_over_quota = false;
        operator.pause(600).await;
        assert!(operator.cluster.view().cluster_volumes.is_empty());
        assert!(operator.cluster.world().csi.storage.volumes.is_empty());
    });
}

fn shop_deployer() -> ChangeOrigin {
    let mut account = Account { name: "ci".to_owned(), ..Account::default() };
    let role = RoleGrant::of(AccessRole::Deployer);
    account.grant(RoleGrant { stack: Some("shop".to_owned()), ..role }).unwrap();
    ChangeOrigin { caller: Caller::Account(Arc::new(account)), ..ChangeOrigin::default() }
}

#[test]
fn a_deployer_cannot_reach_the_cluster_volumes_of_another_stack() {
    block_on(async {
        let (operator, root) = (Operator::with_csi_plugin(0).await, ChangeOrigin::daemon());
        let (by, drain) = (shop_deployer(), VolumeAvailability::Drain);
        let with = |mut spec: Value, field: &str, value: Value| {
            spec[field] = value;
            spec
        };
        let of = |stack: &str, spec: Value| with(spec, "Labels", json!({STACK: stack}));
        let own = |name: &str, group: &str| of("shop", volume(name, &json!({"Group": group})));
        let theirs = of("blog", volume("blog_db", &json!({"Group": "blog_pool"})));
        operator.create_cluster_volume(&root, theirs.clone()).await.unwrap();
        operator.pause(1).await;
        let (app, snapshot) = (&operator.cluster.app(), "blog_db@s".parse().unwrap());
        snapshots::create(app, &root, &snapshot).await.unwrap();
        operator.pause(5).await;
        operator.create_cluster_volume(&by, own("shop_db", "shop_pool")).await.unwrap();
        for (spec, expected) in [
            (theirs, "exists with other settings"),
            (own("blog_new", ""), "must begin with shop_"),
            (own("shop_new", "blog_pool"), "must begin with shop_"),
            (with(own("shop_new", ""), "DriverOpts", json!({"share": "/blog"})), "only an admin"),
            (with(own("shop_new", ""), "FromSnapshot", json!(snapshot)), "not found"),
        ] {
            let text = operator.create_cluster_volume(&by, spec).await.unwrap_err().message;
            assert!(text.contains(expected), "{text}");
        }
        for (source, is_allowed) in
            [("blog_db", false), ("group:blog_pool", false), ("group:shop_pool", true)]
        {
            let (spec, draft) = (
                of("shop", service("shop_app", 1, source)),
                services::draft(app, &by).await.unwrap(),
            );
            assert_eq!(
                services::create(app, &by, &draft, parsed(spec)).await.is_ok(),
                is_allowed,
                "{source}"
            );
        }
        assert!(snapshots::remove(app, &by, &snapshot).await.is_err());
        assert!(cluster_volumes::set_availability(app, &by, "blog_db", None, drain).await.is_err());
        assert!(
            cluster_volumes::remove(app, &by, "blog_db", StuckRemovalPolicy::Forget).await.is_err()
        );
        assert_eq!(cluster_volumes::list(&operator.cluster.view(), &by.caller).len(), 1);
        let class = json!({"Name": "fast", "Driver": "test", "DriverOpts": {"pool": "ssd"}});
        let class = serde_json::from_value(class).unwrap();
        assert!(storage_classes::set(app, &by, &class).await.is_err());
        storage_classes::set(app, &root, &class).await.unwrap();
        let spec = of("shop", json!({"Name": "shop_fast", "StorageClass": "fast"}));
        operator.create_cluster_volume(&by, spec).await.unwrap();
        let view = operator.cluster.view();
        let shown = |by: &ChangeOrigin| {
            let volume = cluster_volumes::redacted(
                &by.caller,
                view.cluster_volume_named("shop_fast").unwrap(),
            );
            let class = storage_classes::list(&view, &by.caller).remove(0);
            [volume.spec.driver_opts["pool"].clone(), class.driver_opts["pool"].clone()]
        };
        assert_eq!([shown(&root), shown(&by)], [["ssd"; 2], ["(hidden)"; 2]]);
    });
}
