//! The schemas of JSON request bodies: their field names in Docker's spelling, with their types.

use super::member_names::JsonFieldKind::{
    Addresses, Binary, Count, Flag, Leaf, List, Mode, Number, Options, Struct, Text, Texts,
};
use super::member_names::Schema;

/// A [`Schema`]. A field without a type is a [`Leaf`].
macro_rules! fields {
    ($($name:ident $(: $kind:expr)?),* $(,)?) => { &[$((stringify!($name), fields!(@kind $($kind)?))),*] };
    (@kind) => { Leaf };
    (@kind $kind:expr) => { $kind };
}

pub(crate) const SCALE: Schema = fields! { Replicas };
pub(crate) const NETWORK_RULE: Schema = fields! { Rule };
/// A request that names a volume on a node.
pub(crate) const VOLUME: Schema = fields! { Volume, With };
/// A request to change the availability and the labels of a node.
pub(crate) const NODE_PATCH: Schema = fields! { Availability, AddLabels: Texts, RemoveLabels };
pub(crate) const IMAGE_REMOVAL: Schema = fields! { Node, Image };
pub(crate) const VOLUME_CREATION: Schema = fields! {
    Node: Text, Driver: Text, DriverOpts: Texts, Labels: Texts,
};
pub(crate) const CLUSTER_VOLUME: Schema = fields! {
    Name: Text, Driver: Text, DriverOpts: Texts, Labels: Texts, ClusterVolumeSpec, FromSnapshot,
    StorageClass: Text, WritableGroup: Count,
};
/// A request to update a cluster volume: Docker's has `Spec`, and our own has `Availability`.
pub(crate) const CLUSTER_VOLUME_UPDATE: Schema = fields! { Spec, Availability: Text };
pub(crate) const STORAGE_CLASS: Schema = fields! {
    Name: Text, Driver: Text, DriverOpts: Texts, Secrets, MountVolume,
};
pub(crate) const VOLUME_REMOVAL: Schema = fields! { Volume, Force };
/// The schema of an autoscaling policy (`Autoscale`), optionally with the name of its service.
pub(crate) const POLICY: Schema = fields! {
    Service, Min, Max, CPU, Memory, Requests, UpCooldown, DownCooldown, StartPeriod,
    Schedules: List(fields![Start, End, Timezone, Min, Max]),
};
/// A request to register an instance of an external service (`Registration`).
pub(crate) const REGISTRATION: Schema = fields! {
    Name, Address, Version, Labels: Texts, Networks, Healthcheck: Struct(HEALTH), TTL,
};
const HEALTH: Schema = fields! { Test, Interval, Timeout, Retries, StartPeriod, StartInterval };
const UPDATE: Schema = fields! {
    Parallelism, Delay, FailureAction, Monitor, MaxFailureRatio, Order,
};
const DRIVER: Schema = fields! { Name: Text, Options: Texts };
const FILE: Schema = fields! { Name, UID, GID, Mode };
const ATTACHMENT: Schema = fields! { Target, Aliases, DriverOpts: Texts };
const MOUNT: Schema = fields! {
    Type, Source, Target, ReadOnly, Consistency: Text,
    BindOptions: Struct(fields![
        Propagation: Text, NonRecursive: Flag, CreateMountpoint: Flag, ReadOnlyNonRecursive: Flag,
        ReadOnlyForceRecursive: Flag,
    ]),
    VolumeOptions: Struct(fields![NoCopy: Flag, Labels: Texts, Subpath: Text, DriverConfig: Struct(DRIVER)]),
    TmpfsOptions: Struct(fields![SizeBytes: Number, Mode: Mode, Options: Options]),
    ImageOptions: Struct(fields![Subpath: Text]),
    ClusterOptions: Struct(fields![]),
};
const PRIVILEGES: Schema = fields! {
    CredentialSpec: Struct(fields![Config: Text, File: Text, Registry: Text]),
    SELinuxContext: Struct(fields![Disable: Flag, User: Text, Role: Text, Type: Text, Level: Text]),
    Seccomp: Struct(fields![Mode: Text, Profile: Binary]),
    AppArmor: Struct(fields![Mode: Text]),
    NoNewPrivileges: Flag,
};
/// Docker's `ContainerSpec`.
pub(crate) const CONTAINER: Schema = fields! {
    Image, Labels: Texts, Command, Args, Hostname, Env, Dir, User, Groups, Privileges: Struct(PRIVILEGES),
    TTY, OpenStdin, ReadOnly, Mounts: List(MOUNT), StopSignal, StopGracePeriod, Healthcheck: Struct(HEALTH),
    Hosts,
    DNSConfig: Struct(fields![Nameservers: Addresses, Search, Options]),
    Secrets: List(fields![File: Struct(FILE), SecretID, SecretName, Env]),
    Configs: List(fields![File: Struct(FILE), Runtime: Struct(fields![]), ConfigID, ConfigName]),
    Isolation: Text, Init, Sysctls: Texts, CapabilityAdd, CapabilityDrop,
    Ulimits: List(fields![Name, Soft, Hard]),
    OomScoreAdj: Number,
    Devices: List(fields![PathOnHost, PathInContainer, CgroupPermissions]),
};
const GENERIC: Schema = fields! {
    NamedResourceSpec: Struct(fields![Kind, Value]),
    DiscreteResourceSpec: Struct(fields![Kind, Value]),
};
const RESOURCES: Schema = fields! {
    Limits: Struct(fields![NanoCPUs, MemoryBytes, Pids]),
    Reservations: Struct(fields![
        NanoCPUs, MemoryBytes, GenericResources: List(GENERIC),
        CDIDevices: List(fields![Kind, Count, Name]),
    ]),
    SwapBytes: Number, MemorySwappiness: Number,
};
const RESTART: Schema = fields! { Condition, Delay, MaxAttempts, Window };
const PLACEMENT: Schema = fields! {
    Constraints,
    Preferences: List(fields![Spread: Struct(fields![SpreadDescriptor])]),
    MaxReplicas,
    Platforms: List(fields![Architecture, OS]),
};
const TASK: Schema = fields! {
    PluginSpec: Struct(fields![]), NetworkAttachmentSpec: Struct(fields![]),
    ContainerSpec: Struct(CONTAINER), Resources: Struct(RESOURCES), RestartPolicy: Struct(RESTART),
    Placement: Struct(PLACEMENT), Networks: List(ATTACHMENT), LogDriver: Struct(DRIVER), ForceUpdate,
    Companions: List(fields![Name, Role, ContainerSpec: Struct(CONTAINER), Resources: Struct(RESOURCES)]),
    Runtime,
};
const PORT: Schema = fields! { Name, Protocol, TargetPort, PublishedPort, PublishMode, HostIP };

/// Docker's `ServiceSpec`.
pub(crate) const SERVICE: Schema = fields! {
    Name, Labels: Texts, TaskTemplate: Struct(TASK),
    Mode: Struct(fields![
        Replicated: Struct(fields![Replicas]),
        Global: Struct(fields![]),
        ReplicatedJob: Struct(fields![MaxConcurrent, TotalCompletions]),
        GlobalJob: Struct(fields![]),
    ]),
    UpdateConfig: Struct(UPDATE), RollbackConfig: Struct(UPDATE), Networks: List(ATTACHMENT),
    EndpointSpec: Struct(fields![Mode, Ports: List(PORT)]),
};

/// Docker's `NodeSpec`.
pub(crate) const NODE: Schema = fields! { Name, Labels: Texts, Role, Availability };

/// Docker's `SecretSpec` and `ConfigSpec`.
pub(crate) const SECRET_OR_CONFIG: Schema = fields! {
    Name, Labels: Texts, Data: Text, Driver: Struct(DRIVER), Templating: Struct(DRIVER),
};

/// Docker's `SwarmSpec`.
pub(crate) const CLUSTER: Schema = fields! {
    Name, Labels: Texts,
    Orchestration: Struct(fields![TaskHistoryRetentionLimit]),
    Raft: Struct(fields![
        SnapshotInterval: Count, KeepOldSnapshots: Count, LogEntriesForSlowFollowers: Count,
        ElectionTick: Number, HeartbeatTick: Number,
    ]),
    Dispatcher: Struct(fields![HeartbeatPeriod]),
    CAConfig: Struct(fields![
        NodeCertExpiry, RenewalGrace, ExternalCAs: List(fields![]), SigningCACert: Text, SigningCAKey: Text,
        ForceRotate: Count,
    ]),
    TaskDefaults: Struct(fields![LogDriver: Struct(DRIVER)]),
    EncryptionConfig: Struct(fields![AutoLockManagers]),
    Policy: Struct(fields![DockerSocket, HostNetwork, Unconfined, BindMounts, Capabilities, Sysctls, Devices]),
    Acme: Struct(fields![
        Server: Text, Email: Text, Off, Dns: Text, DnsSecret: Text, EabKid: Text, EabSecret: Text,
    ]),
    EncryptNetworks, GuardHosts, IngressConstraints, WorkerReads, NodeSocket, FencingCsiPlugins,
    Front: Struct(fields![TrustedProxies, ProxyProtocol, AccessLog, Page]),
    Stacks: List(fields![
        Name, NanoCPUs, MemoryBytes, Tasks, Devices, Domains, BackupLocations, BackupLabels, BuildKit,
    ]),
    Alerts: List(fields![Name, CPU, Memory, Disk, Unhealthy, For, Node, Service, Stack, Heartbeat, Webhook]),
};

/// Body of `POST /swarm/init`.
pub(crate) const INIT: Schema = fields! {
    ListenAddr, AdvertiseAddr, DataPathAddr, DataPathPort, ForceNewCluster, Spec: Struct(CLUSTER),
    AutoLockManagers, Availability, DefaultAddrPool, SubnetSize, FirstVni, ClusterID, NodeID,
};

/// Body of `POST /swarm/join`.
pub(crate) const JOIN: Schema = fields! {
    ListenAddr, AdvertiseAddr, DataPathAddr, RemoteAddrs, JoinToken, Availability, BehindNat,
};

/// Body of `POST /swarm/unlock`.
pub(crate) const UNLOCK: Schema = fields! { UnlockKey };

/// The schema of the body of `POST /networks/create`, limited to the fields that the API checks.
pub(crate) const NETWORK: Schema = fields! {
    Name, Driver, Scope, Internal, Attachable, Ingress, ConfigOnly, FirstOffset, EnableIPv4, EnableIPv6,
    IPAM: Struct(fields![Driver, Options, Config: List(fields![Subnet, IPRange, Gateway, AuxiliaryAddresses])]),
    Options: Texts, Labels: Texts,
};

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};
    use swarm_domain::ServiceSpec;
    use swarm_domain::cluster::ClusterSpec;
    use swarm_domain::node::NodeSpec;
    use swarm_domain::secret::SecretOrConfigSpec;

    use super::*;
    use crate::protocol::extract;

    /// Bodies with one member each, whose value is wrong for every type.
    fn wrong(schema: Schema, wrap: &dyn Fn(Value) -> Value) -> Vec<(&'static str, Value)> {
        let mut bodies = Vec::new();
        for (name, kind) in schema.iter().copied() {
            bodies.push((name, wrap(json!({ name: [[{"odd": 0.5}]] }))));
            match kind {
                Struct(inner) => bodies.extend(wrong(inner, &|it| wrap(json!({ name: it })))),
                List(inner) => bodies.extend(wrong(inner, &|it| wrap(json!({ name: [it] })))),
                _ => {}
            }
        }
        bodies
    }

    fn check<T: DeserializeOwned>(schema: Schema) {
        for (name, body) in wrong(schema, &|it| it) {
            let read =
                extract::json(body.to_string().as_bytes(), schema).and_then(extract::typed::<T>);
            let complaint = read.err().map(|error| error.message).unwrap_or_default();
            assert!(complaint.contains(name), "{body}: {complaint:?}");
        }
    }

    #[test]
    fn wrong_type_is_rejected_for_every_member_and_names_it() {
        check::<ServiceSpec>(SERVICE);
        check::<NodeSpec>(NODE);
        check::<SecretOrConfigSpec>(SECRET_OR_CONFIG);
        check::<ClusterSpec>(CLUSTER);
    }
}
