//! Proptest strategies for objects, changes, differences of assignments and rejections.

use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use swarm_domain::admission::{AllowedMountPaths, VolumeHostPathLimit};
use swarm_domain::cluster::{
    AddressPool, CertificateAuthority, ClusterSpec, RootRotation, TrustBundle,
};
use swarm_domain::network::endpoint::{BalanceAlgorithm, Endpoint, EndpointSet, EndpointsChange};
use swarm_domain::network::nat::NatEndpoint;
use swarm_domain::network::tunnel::TunnelKey;
use swarm_domain::network::{Subnet, Subnet6};
use swarm_domain::node::assignment::{
    AssignmentDiff, AssignmentItem, AssignmentItemKey, OverlayPeer,
};
use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::node::{
    Availability, Description, ManagerStatus, Membership, NodeSpec, NodeStatus, Reachability, Role,
};
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::service::autoscale::{Autoscale, AutoscaleState};
use swarm_domain::service::instance::{
    ExternalInstance, ExternalInstanceIdAndUrl, InstanceHealth, Registration,
};
use swarm_domain::service::job::{CronJobHistory, CronJobRun};
use swarm_domain::service::policy::UpdatePolicy;
use swarm_domain::service::scaling_schedule::ScalingSchedule;
use swarm_domain::service::slot_command::{ReplicaCommandKind, ReplicaStopStartCommand};
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::service::{
    EndpointMode, JobRun, Mode, PortConfig, Protocol, PublishMode, UpdateState, UpdateStatus,
};
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::task::{ContainerStatus, CrashLoopState, Slot, TaskAddress};
use swarm_domain::volume::claim::{
    MaintenanceOperation, StandbyCopy, SupersededCopy, VolumeClaimRole, VolumeCutover,
    VolumeExistenceCertainty, VolumeMaintenance,
};
use swarm_domain::volume::data_set::{TaskVolume, VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::failover::{FailoverPolicy, FailoverRecord};
use swarm_domain::volume::lease::VolumeLease;
use swarm_domain::{
    ClaimId, Cluster, ClusterId, Config, ConfigId, Extra, Labels, Meta, Nanos, Network, NetworkId,
    NetworkNode, Node, NodeId, Position, RaftId, Revision, Secret, SecretId, Service, ServiceId,
    ServiceSpec, SpecVersion, Task, TaskId, TaskState, TaskStatus, Timestamp, VolumeClaim,
};
use swarm_raft::object::KINDS;
use swarm_state::{Change, Object, Precondition, Rejection};

macro_rules! ids {
    ($($name:ident => $id:ident),*) => {$(
        fn $name() -> impl Strategy<Value = $id> {
            ("[0-9a-z]{25}", any::<[u8; 16]>())
                .prop_map(|(text, bytes)| text.parse().unwrap_or($id::from_bytes(bytes)))
        }
    )*};
}

ids! {
    node_id => NodeId, service_id => ServiceId, task_id => TaskId, network_id => NetworkId,
    secret_id => SecretId, config_id => ConfigId, cluster_id => ClusterId
}

fn one_of<T: Clone + std::fmt::Debug + 'static>(all: &[T]) -> impl Strategy<Value = T> + use<T> {
    proptest::sample::select(all.to_vec())
}

fn text() -> impl Strategy<Value = String> {
    "[a-zäö \"\\\\0-9]{0,8}"
}

fn labels() -> impl Strategy<Value = Labels> {
    btree_map(text(), text(), 0..3)
}

fn extra() -> impl Strategy<Value = Extra> {
    let value = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<u64>().prop_map(Into::into),
        any::<i64>().prop_map(Into::into),
        text().prop_map(Into::into),
        vec(any::<u32>(), 0..3).prop_map(Into::into),
    ];
    btree_map("X[a-z]{1,4}", value, 0..3)
}

fn meta() -> impl Strategy<Value = Meta> {
    any::<[u64; 4]>().prop_map(|[created, updated, revision, spec]| Meta {
        created_at: Timestamp(created),
        updated_at: Timestamp(updated),
        revision: Revision(revision),
        spec_revision: Revision(spec),
    })
}

fn addr() -> impl Strategy<Value = IpAddr> {
    prop_oneof![any::<[u8; 4]>().prop_map(Into::into), any::<[u8; 16]>().prop_map(Into::into)]
}

fn state() -> impl Strategy<Value = TaskState> {
    one_of(&TaskState::ALL)
}

fn port() -> impl Strategy<Value = PortConfig> {
    let protocols = one_of(&[Protocol::Tcp, Protocol::Udp, Protocol::Sctp]);
    let modes = one_of(&[PublishMode::Ingress, PublishMode::Host]);
    let numbers = (any::<[u16; 2]>(), option::of(addr()));
    (text(), protocols, numbers, modes).prop_map(|(name, protocol, numbers, publish_mode)| {
        let ([target_port, published_port], host_ip) = numbers;
        PortConfig { name, protocol, target_port, published_port, publish_mode, host_ip }
    })
}

fn status() -> impl Strategy<Value = TaskStatus> {
    let listens = option::of(1..u16::MAX);
    let container = (text(), any::<i64>(), any::<Option<i64>>(), any::<bool>(), listens);
    let container = (container, option::of((1..u64::MAX).prop_map(Timestamp)));
    let container =
        container.prop_map(|((id, pid, exit_code, oom_killed, listens), started_at)| {
            ContainerStatus { id, pid, exit_code, oom_killed, listens, started_at }
        });
    (state(), any::<u64>(), [text(), text(), text()], option::of(container), vec(port(), 0..3))
        .prop_map(|(state, at, [message, error, check_output], container, ports)| TaskStatus {
            check_output,
            state,
            at: Timestamp(at),
            message,
            error,
            container,
            ports,
        })
}

fn slot() -> impl Strategy<Value = Slot> {
    prop_oneof![any::<u32>().prop_map(Slot::Number), node_id().prop_map(Slot::Node)]
}

fn address() -> impl Strategy<Value = TaskAddress> {
    (network_id(), addr()).prop_map(|(network, addr)| TaskAddress { network, addr })
}

fn task() -> impl Strategy<Value = Task> {
    let place = (slot(), option::of(node_id()), vec(address(), 0..3));
    let ids = (task_id(), meta(), service_id(), any::<[u64; 3]>());
    let found = (status(), any::<bool>());
    (ids, place, state(), found).prop_map(|(ids, place, desired, (status, paused))| {
        let (id, meta, service, [spec, not_before, since]) = ids;
        let restarts = CrashLoopState { count: u32::MAX, since: Timestamp(since) };
        let (slot, node, addresses) = place;
        let not_before = Timestamp(not_before);
        let data_set = VolumeDataSetId::new(VolumeDataOrigin::Copy, id.low_bytes());
        let lineage = [("db.1".to_owned(), Timestamp(since))].into_iter().collect();
        let volume = TaskVolume {
            name: "db".to_owned(),
            data_set,
            must_exist: spec % 2 == 0,
            lineage,
            serial: spec,
        };
        Task {
            id,
            meta,
            service,
            spec,
            slot,
            node,
            addresses,
            desired,
            not_before,
            restarts,
            paused,
            eviction: paused.then_some(EvictionReason::Preempted(service)),
            devices: Vec::new(),
            cluster_volumes: Vec::new(),
            is_fencing_exempt: since % 2 == 0,
            is_retained: since % 3 == 0,
            run: not_before.0 % 3,
            volumes: vec![volume; usize::from(paused)],
            status,
        }
    })
}

fn description() -> impl Strategy<Value = Description> {
    (text(), text(), any::<i64>(), labels()).prop_map(|(hostname, degraded, bytes, labels)| {
        let mut it = Description { hostname, degraded, ..Description::default() };
        it.resources.memory_bytes = bytes;
        it.engine.labels = labels;
        it
    })
}

fn node_status() -> impl Strategy<Value = NodeStatus> {
    let found =
        one_of(&[Reachability::Unknown, Reachability::Reachable, Reachability::Unreachable]);
    (found, any::<[u64; 2]>(), text(), option::of(addr())).prop_map(
        |(reachability, [since, applied], message, addr)| NodeStatus {
            reachability,
            since: Timestamp(since),
            message,
            addr,
            applied: Revision(applied),
            hold: (since % 2 == 0).then_some(ReplacementHold {
                until: Timestamp(applied | 1),
                is_widespread: since % 4 == 0,
            }),
            unheard_since: (since % 3 == 0).then_some(Timestamp(applied | 1)),
        },
    )
}

fn node() -> impl Strategy<Value = Node> {
    let role = || one_of(&[Role::Worker, Role::Manager]);
    let wish = one_of(&[Availability::Active, Availability::Pause, Availability::Drain]);
    let spec = (text(), labels(), role(), wish, extra()).prop_map(
        |(name, labels, role, availability, extra)| NodeSpec {
            name,
            labels,
            role,
            availability,
            extra,
        },
    );
    let part =
        one_of(&[Membership::None, Membership::Learner, Membership::Voter, Membership::Removed]);
    let manager = (any::<u64>(), addr(), any::<u16>(), part, any::<bool>()).prop_map(
        |(raft_id, addr, port, membership, silent)| ManagerStatus {
            raft_id: RaftId(raft_id),
            addr: SocketAddr::new(addr, port),
            membership,
            silent,
        },
    );
    let ids = (node_id(), meta(), role(), any::<[u64; 2]>());
    (ids, spec, option::of(description()), node_status(), option::of(manager)).prop_map(
        |((id, meta, certified, [trust, returned]), spec, description, status, manager)| Node {
            id,
            meta,
            spec,
            description,
            status,
            manager,
            certified,
            trust,
            returned: Timestamp(returned),
        },
    )
}

fn cluster() -> impl Strategy<Value = Cluster> {
    let numbers = (any::<[u64; 2]>(), any::<[u8; 4]>(), 0..=32u8, 0..=32u8, any::<u16>());
    let keys = (text(), any::<Vec<u8>>(), any::<Vec<u8>>());
    let ids = (cluster_id(), meta(), network_id());
    (ids, keys, numbers, labels(), extra()).prop_map(|(ids, keys, numbers, labels, extra)| {
        let (id, meta, default_network) = ids;
        let (root_pem, key_pem, token_key) = keys;
        let ([worker_token, manager_token], base, prefix, subnet_size, data_path_port) = numbers;
        Cluster {
            id,
            meta,
            spec: ClusterSpec { labels, extra, ..ClusterSpec::default() },
            authority: CertificateAuthority { root_pem, key_pem: Sensitive::new(&key_pem) },
            token_key: Sensitive::new(&token_key),
            worker_token,
            manager_token,
            pool: AddressPool { base: base.into(), prefix, subnet_size },
            more_pools: vec![
                AddressPool { base: base.into(), prefix, subnet_size };
                usize::from(base[0] % 3)
            ],
            firing: Vec::new(),
            notifications: Default::default(),
            volume_restores: Vec::new(),
            default_network,
            data_path_port,
            format: swarm_domain::Format::OLDEST,
            autolock: swarm_domain::Autolock {
                generation: worker_token,
                key: (prefix > 9).then(|| swarm_domain::UnlockKey::new([prefix; 32])),
            },
            trust: TrustBundle {
                generation: manager_token,
                rotation: (prefix % 2 == 0).then(|| RootRotation {
                    next: CertificateAuthority {
                        root_pem: "next".to_owned(),
                        key_pem: Sensitive::new(&[prefix; 7]),
                    },
                    cross_pem: "cross".to_owned(),
                }),
            },
        }
    })
}

fn update() -> impl Strategy<Value = UpdateStatus> {
    let states = one_of(&[
        UpdateState::Updating,
        UpdateState::Paused,
        UpdateState::Completed,
        UpdateState::RollbackStarted,
        UpdateState::RollbackPaused,
        UpdateState::RollbackCompleted,
    ]);
    let time = || option::of((1..u64::MAX).prop_map(Timestamp));
    (states, any::<[u64; 2]>(), time(), text()).prop_map(
        |(state, [target, started_at], completed_at, message)| UpdateStatus {
            state,
            target,
            started_at: Timestamp(started_at),
            completed_at,
            message,
            cause: Default::default(),
        },
    )
}

fn service() -> impl Strategy<Value = Service> {
    let versions = (any::<u64>(), option::of(1..u64::MAX));
    let wish = one_of(&[
        ReplicaCommandKind::Stopped,
        ReplicaCommandKind::Start,
        ReplicaCommandKind::Restart,
        ReplicaCommandKind::Move,
    ]);
    let order = (slot(), wish, option::of(node_id()));
    let order = order.prop_map(|(slot, action, to)| ReplicaStopStartCommand { slot, action, to });
    let found =
        (vec(address(), 0..3), vec(port(), 0..3), vec(instance(), 0..3), vec(order, 0..3), log());
    let ids = (service_id(), meta(), text());
    let trial = one_of(&[
        ServiceVersionHealth::Passed,
        ServiceVersionHealth::Open,
        ServiceVersionHealth::Failed,
    ]);
    let job = option::of(any::<[u64; 3]>().prop_map(|[iteration, since, started_at]| JobRun {
        iteration,
        since,
        started_at: Timestamp(started_at),
    }));
    (ids, versions, option::of(update()), (any::<bool>(), trial, job, scaling()), found).prop_map(
        |(
            (id, meta, name),
            (current, previous),
            update,
            (removing, trial, job, (autoscale, scaled)),
            (virtual_ips, ports, instances, slot_commands, cron_history),
        )| Service {
            id,
            meta,
            name,
            current,
            previous,
            update,
            removing,
            virtual_ips,
            ports,
            trial,
            job,
            autoscale,
            scaled,
            instances,
            slot_commands,
            cron_history,
            rules: vec!["allow web --to db:5432".parse().unwrap()],
            denied_rollback: Some(3),
            responses: Default::default(),
            deployer_rules: vec!["allow web --to db:5432".parse().unwrap()],
        },
    )
}

fn log() -> impl Strategy<Value = CronJobHistory> {
    let run = (any::<[u64; 4]>(), text(), any::<u32>()).prop_map(|(times, error, skipped)| {
        let [number, due, began, ended] = times;
        let (due, began, ended) = (Timestamp(due), Timestamp(began), Timestamp(ended));
        CronJobRun { number, due, began, ended, error, skipped }
    });
    (text(), any::<u64>(), vec(run, 0..3)).prop_map(|(schedule, decided, runs)| CronJobHistory {
        schedule,
        last_scheduled: Timestamp(decided),
        runs,
    })
}

fn instance() -> impl Strategy<Value = ExternalInstance> {
    let health =
        one_of(&[InstanceHealth::Healthy, InstanceHealth::Starting, InstanceHealth::Unhealthy]);
    (ipv4(), any::<u16>(), any::<[u64; 2]>(), health, text(), text()).prop_map(
        |(ip, port, [expires_at, since], health, name, message)| ExternalInstance {
            at: SocketAddrV4::new(ip, port),
            alias: ExternalInstanceIdAndUrl { id: name.clone(), endpoint: message.clone() },
            registration: Registration { name, ..Registration::default() },
            expires_at: Timestamp(expires_at),
            health,
            since: Timestamp(since),
            message,
        },
    )
}

fn scaling() -> impl Strategy<Value = (Option<Autoscale>, Option<AutoscaleState>)> {
    let policy = (any::<[u64; 4]>(), option::of(1..u32::MAX), option::of(1..u32::MAX)).prop_map(
        |([min, max, up, down], cpu, memory)| Autoscale {
            min,
            max,
            cpu,
            memory,
            requests: memory.filter(|it| it % 2 == 0),
            up_cooldown: Nanos(up),
            down_cooldown: Nanos(down),
            start_period: Nanos(up ^ down),
            schedules: vec![
                ScalingSchedule {
                    start: min.to_string(),
                    end: max.to_string(),
                    timezone: "UTC".to_owned(),
                    min: (min > 0).then_some(min),
                    max: None,
                };
                usize::try_from(up % 3).unwrap_or_default()
            ],
        },
    );
    let scaled =
        (any::<[u64; 4]>(), text()).prop_map(|([replicas, before, spec_replicas, at], message)| {
            AutoscaleState { replicas, before, spec_replicas, at: Timestamp(at), message }
        });
    (option::of(policy), option::of(scaled))
}

fn version() -> impl Strategy<Value = SpecVersion> {
    let mode = prop_oneof![
        any::<Option<u64>>().prop_map(|replicas| Mode::Replicated { replicas }),
        Just(Mode::Global {}),
        any::<[Option<u64>; 2]>().prop_map(|[max_concurrent, total_completions]| {
            Mode::ReplicatedJob { max_concurrent, total_completions }
        }),
        Just(Mode::GlobalJob {}),
    ];
    let spec = (text(), labels(), mode, extra(), vec(text(), 0..3), 0..=16u8).prop_map(
        |(name, labels, mode, extra, env, sixteenths)| {
            let max_failure_ratio = f64::from(sixteenths) / 16.0;
            let policy = UpdatePolicy { max_failure_ratio, ..UpdatePolicy::default() };
            let update_config = (sixteenths > 0).then_some(policy);
            let mut it =
                ServiceSpec { name, labels, mode, extra, update_config, ..ServiceSpec::default() };
            it.task_template.container_spec.env = env;
            it
        },
    );
    let leads = prop_oneof![Just(AllowedMountPaths::AsJudged), Just(AllowedMountPaths::Anywhere)];
    (service_id(), any::<u64>(), spec, leads).prop_map(|(service, number, spec, mount_scope)| {
        let limit =
            (number % 2 == 0).then(|| ("data".to_owned(), VolumeHostPathLimit::NoHostPaths));
        SpecVersion {
            service,
            number,
            spec: Arc::new(spec),
            mount_scope,
            route_claims: swarm_domain::route::RouteHostOwnership::default(),
            restricted_images: (number % 3 == 0).then(|| "web".to_owned()).into_iter().collect(),
            unmounted: Vec::new(),
            volume_limits: limit.into_iter().collect(),
        }
    })
}

fn subnet() -> impl Strategy<Value = Subnet> {
    (any::<[u8; 4]>(), 0..=32u8).prop_map(|(base, prefix)| Subnet { base: base.into(), prefix })
}

fn ipv4() -> impl Strategy<Value = std::net::Ipv4Addr> {
    any::<[u8; 4]>().prop_map(Into::into)
}

fn network() -> impl Strategy<Value = Network> {
    let numbers = (any::<u32>(), any::<u64>(), any::<u16>(), any::<[bool; 3]>());
    let reserved = btree_map(text(), ipv4(), 0..3);
    let addresses = (subnet(), option::of(subnet()), option::of(ipv4()), reserved);
    let ids = (network_id(), meta(), text());
    let ipv6 = || any::<[u8; 16]>().prop_map(std::net::Ipv6Addr::from);
    let subnet6 = (ipv6(), 0..=128u8).prop_map(|(base, prefix)| Subnet6 { base, prefix });
    let newer = (option::of(subnet6), option::of(ipv6()));
    (ids, [labels(), labels()], numbers, addresses, newer).prop_map(
        |((id, meta, name), [labels, options], numbers, addresses, (ipv6, gateway6))| {
            let (subnet, ip_range, gateway, reserved) = addresses;
            let (vni, cursor, mtu, [internal, attachable, removing]) = numbers;
            Network {
                id,
                meta,
                name,
                labels,
                vni,
                subnet,
                cursor,
                internal,
                attachable,
                options,
                mtu,
                ip_range,
                gateway,
                reserved,
                removing,
                ipv6,
                gateway6,
            }
        },
    )
}

fn part() -> impl Strategy<Value = NetworkNode> {
    (network_id(), node_id(), meta(), any::<[u8; 4]>()).prop_map(
        |(network, node, meta, gateway)| NetworkNode {
            network,
            node,
            meta,
            gateway: gateway.into(),
        },
    )
}

fn payload() -> impl Strategy<Value = SecretOrConfigSpec> {
    (text(), labels(), extra()).prop_map(|(name, labels, extra)| SecretOrConfigSpec {
        name,
        labels,
        extra,
    })
}

fn secret() -> impl Strategy<Value = Secret> {
    (secret_id(), meta(), payload(), any::<Vec<u8>>()).prop_map(|(id, meta, spec, data)| Secret {
        id,
        meta,
        spec,
        data: Sensitive::new(&data),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    })
}

fn config() -> impl Strategy<Value = Config> {
    (config_id(), meta(), payload(), any::<Vec<u8>>()).prop_map(|(id, meta, spec, data)| Config {
        id,
        meta,
        spec,
        data: data.into(),
        set_value: None,
        is_unconfirmed: false,
    })
}

fn standby() -> impl Strategy<Value = StandbyCopy> {
    let standby = (node_id(), any::<[u64; 3]>(), text());
    standby.prop_map(|(node, [every, rate, copied], error)| StandbyCopy {
        node,
        every,
        rate,
        copied: Timestamp(copied),
        host: error.to_uppercase(),
        engine: error.to_lowercase(),
        is_for_failover: rate % 2 == 0,
        serial: every,
        after_stop: (every % 2 == 1).then_some(Timestamp(every)),
        is_withdrawn: copied % 2 == 1,
        error,
    })
}

fn claim() -> impl Strategy<Value = VolumeClaim> {
    let ids = (any::<[u8; 16]>().prop_map(ClaimId::from_bytes), meta(), slot(), node_id());
    let switch = (node_id(), node_id(), any::<u64>(), vec(text(), 0..3))
        .prop_map(|(from, by, rate, constraints)| VolumeCutover { from, by, rate, constraints });
    let rest = (any::<[u64; 2]>(), any::<bool>(), option::of(standby()), option::of(switch));
    (ids, [text(), text(), text(), text(), text()], rest).prop_map(
        |((id, meta, slot, node), names, ([generation, since], detached, standby, switch))| {
            let ([service, source, volume, host, engine], since) = (names, Timestamp(since));
            let data_set =
                detached.then(|| VolumeDataSetId::new(VolumeDataOrigin::Restore, id.low_bytes()));
            let work =
                [MaintenanceOperation::Restore, MaintenanceOperation::Move { to: node, rate: 7 }];
            let choice = usize::from(id.low_bytes()[0]);
            let maintenance = work.get(choice % 3).map(|work| VolumeMaintenance {
                by: node,
                began: since,
                work: *work,
            });
            VolumeClaim {
                role: [
                    VolumeClaimRole::Replaceable,
                    VolumeClaimRole::Reader,
                    VolumeClaimRole::Writer,
                ]
                .get(choice % 4)
                .copied(),
                data_set,
                presence: [
                    VolumeExistenceCertainty::Reserved,
                    VolumeExistenceCertainty::Used,
                    VolumeExistenceCertainty::Reported,
                ][choice % 3],
                superseded: vec![SupersededCopy { node, data_set, until: since }; choice % 3],
                maintenance,
                failover: FailoverPolicy::new(std::time::Duration::from_secs(generation % 9), None)
                    .ok(),
                vanished_in_use: !detached,
                usage: swarm_domain::volume::usage::VolumeUsage {
                    target: source.clone(),
                    ..Default::default()
                },
                last_failover: detached.then(|| FailoverRecord {
                    at: since,
                    from_host: volume.clone(),
                    copied: Timestamp(generation),
                    lost_at: Timestamp(7),
                    fenced_at: (choice % 2 == 0).then_some(Timestamp(8)),
                }),
                id,
                meta,
                service,
                slot,
                source,
                node,
                host,
                engine,
                volume,
                generation,
                since,
                detached,
                standby,
                switch,
            }
        },
    )
}

/// Any object. The strategies are boxed, as together they would be too large for the stack.
pub(super) fn object() -> impl Strategy<Value = Object> {
    prop_oneof![
        cluster().prop_map(|it| Object::Cluster(Arc::new(it))).boxed(),
        node().prop_map(|it| Object::Node(Arc::new(it))).boxed(),
        service().prop_map(|it| Object::Service(Arc::new(it))).boxed(),
        version().prop_map(|it| Object::SpecVersion(Arc::new(it))).boxed(),
        task().prop_map(|it| Object::Task(Arc::new(it))).boxed(),
        network().prop_map(|it| Object::Network(Arc::new(it))).boxed(),
        part().prop_map(|it| Object::NetworkNode(Arc::new(it))).boxed(),
        secret().prop_map(|it| Object::Secret(Arc::new(it))).boxed(),
        config().prop_map(|it| Object::Config(Arc::new(it))).boxed(),
        claim().prop_map(|it| Object::Claim(Arc::new(it))).boxed(),
    ]
}

fn expect() -> impl Strategy<Value = Precondition> {
    (0..5u8, any::<u64>()).prop_map(|(kind, revision)| match kind {
        0 => Precondition::Any,
        1 => Precondition::Absent,
        2 => Precondition::Present,
        3 => Precondition::SpecAt(Revision(revision)),
        _ => Precondition::At(Revision(revision)),
    })
}

pub(super) fn change() -> impl Strategy<Value = Change> {
    let put = (object(), expect()).prop_map(|(object, expect)| Change::Put { object, expect });
    let delete = (object(), expect())
        .prop_map(|(object, expect)| Change::Delete { key: object.key(), expect });
    let task = (task_id(), node_id(), status())
        .prop_map(|(task, node, status)| Change::ReportTask { task, node, status: status.into() });
    let node = (node_id(), description(), addr())
        .prop_map(|(node, it, addr)| (node, Box::new(it), addr))
        .prop_map(|(node, description, addr)| Change::ReportNode { node, description, addr });
    let join = (node_id(), addr(), any::<u16>()).prop_map(|(node, addr, port)| {
        Change::JoinManager { node, addr: SocketAddr::new(addr, port) }
    });
    prop_oneof![4 => put, 2 => delete, 1 => task, 1 => node, 1 => join]
}

fn lease() -> impl Strategy<Value = VolumeLease> {
    (any::<[[u8; 16]; 2]>(), text(), node_id(), option::of(node_id()), any::<[bool; 2]>()).prop_map(
        |([claim, network], volume, source, standby, [is_source_down, has_last_writes])| {
            VolumeLease {
                claim: ClaimId::from_bytes(claim),
                volume,
                source,
                standby,
                network: NetworkId::from_bytes(network),
                is_source_down,
                has_last_writes,
                has_watchdog: claim[0] % 2 == 1,
            }
        },
    )
}

fn endpoints() -> impl Strategy<Value = EndpointSet> {
    let endpoint = (task_id(), slot(), node_id(), addr(), any::<bool>(), option::of(1..u16::MAX));
    let endpoint = endpoint.prop_map(|(task, slot, node, addr, serving, port)| Endpoint {
        unconfirmed: !serving && port.is_some(),
        started: serving || port.is_none(),
        hostname: None,
        suspect: !serving && port.is_none(),
        task,
        slot,
        node,
        addr,
        serving,
        port,
    });
    let mode = one_of(&[EndpointMode::Vip, EndpointMode::Dnsrr]);
    let names = (text(), vec(text(), 0..3));
    let balance = one_of(&[BalanceAlgorithm::RoundRobin, BalanceAlgorithm::SourceAddress]);
    let outside =
        vec((ipv4(), any::<u16>()).prop_map(|(ip, port)| SocketAddrV4::new(ip, port)), 0..3);
    let way = (mode, option::of(ipv4()), balance, outside);
    let ports = (vec(port(), 0..3), labels());
    (network_id(), service_id(), names, way, ports, vec(endpoint, 0..3)).prop_map(
        |(network, service, (name, aliases), way, (ports, routes), endpoints)| {
            let (mode, vip, balance, external_addrs) = way;
            EndpointSet {
                network,
                service,
                name,
                aliases,
                mode,
                ports,
                endpoints,
                vip,
                balance,
                external_addrs,
                routes,
                port_mappings: [((Protocol::Tcp, 80), 8080)].into(),
                not_ready_names: vec!["peers".to_owned()],
                stack: Some(String::new()),
                hostname_pattern: Some("mq-#".into()),
                is_secondary: true,
                is_at_most_once: true,
                traffic: None,
                rules: vec!["deny any --to db:53/udp".parse().unwrap()],
            }
        },
    )
}

fn item() -> impl Strategy<Value = AssignmentItem> {
    let others = vec(addr(), 0..3);
    let key = option::of(any::<[u8; 32]>().prop_map(TunnelKey));
    let [relay, next_key] = [(); 2].map(|()| option::of(any::<[u8; 32]>().prop_map(TunnelKey)));
    let seen = (addr(), any::<u16>()).prop_map(|(addr, port)| SocketAddr::new(addr, port));
    let nat = (addr(), option::of(seen), option::of(node_id()));
    let nat = option::of(nat.prop_map(|(lan, seen, relay)| NatEndpoint { lan, seen, relay }));
    let more = (key, next_key, any::<[bool; 2]>(), nat, relay, option::of(addr()));
    let peer = (node_id(), text(), addr(), 1..u16::MAX, others, more).prop_map(
        |(node, hostname, addr, port, others, (key, next_key, flags, nat, relay, local_addr))| {
            OverlayPeer {
                node,
                hostname,
                addr,
                port,
                others,
                key,
                next_key,
                nat,
                local_addr,
                relay,
                guards: flags[0],
                serves_ingress: flags[1],
                mounts_node_socket: flags[0] != flags[1],
                is_open_to_tasks: flags[1],
            }
        },
    );
    prop_oneof![
        task().prop_map(|it| AssignmentItem::Task(Arc::new(it))).boxed(),
        version().prop_map(|it| AssignmentItem::SpecVersion(Arc::new(it))).boxed(),
        secret().prop_map(|it| AssignmentItem::Secret(Arc::new(it))).boxed(),
        config().prop_map(|it| AssignmentItem::Config(Arc::new(it))).boxed(),
        network().prop_map(|it| AssignmentItem::Network(Arc::new(it))).boxed(),
        part().prop_map(|it| AssignmentItem::NetworkNode(Arc::new(it))).boxed(),
        lease().prop_map(|it| AssignmentItem::VolumeLease(Arc::new(it))).boxed(),
        peer.prop_map(|it| AssignmentItem::Peer(Arc::new(it))).boxed(),
        endpoints().prop_map(|it| AssignmentItem::Endpoints(Arc::new(it))).boxed(),
    ]
}

pub(super) fn diff() -> impl Strategy<Value = AssignmentDiff> {
    let position = || any::<[u64; 2]>().prop_map(|[term, index]| Position { term, index });
    let change = (endpoints(), vec(task_id(), 0..3)).prop_map(|(set, remove)| {
        let EndpointSet { network, service, endpoints: put, .. } = set;
        EndpointsChange { network, service, put, remove }
    });
    let ends = (option::of(position()), position());
    (ends, vec(item(), 0..4), vec(item(), 0..4), vec(change, 0..3)).prop_map(
        |((from, to), put, gone, endpoints)| {
            let remove: Vec<AssignmentItemKey> = gone.iter().map(AssignmentItem::key).collect();
            AssignmentDiff { from, to, put, remove, endpoints }
        },
    )
}

pub(super) fn rejection() -> impl Strategy<Value = Rejection> {
    (0..7u8, one_of(&KINDS), text(), text(), any::<[u64; 2]>()).prop_map(
        |(number, kind, name, by, [expected, actual])| match number {
            0 => Rejection::NameInUse { kind, name },
            1 => Rejection::Stale { expected: Revision(expected), actual: Revision(actual) },
            2 => Rejection::NotFound { kind, id: name },
            3 => Rejection::Exists { kind, id: name },
            4 => Rejection::Referenced { kind, name, by },
            5 => Rejection::TooManyManagers { max: usize::try_from(expected).unwrap() },
            _ => Rejection::Broken { rule: name },
        },
    )
}
