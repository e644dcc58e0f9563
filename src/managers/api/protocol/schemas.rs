//! The schemas of JSON request bodies: their field names in Docker's spelling, with their types.

use super::member_names::JsonFieldKind::{
    Addresses, Binary, Count, Flag, Leaf, List, Mode, Number, Options, Struct, Text, Texts,
};
use super::member_names::Schema;

/// The schema of a request to scale a service.
pub(crate) const SCALE: Schema = &[("Replicas", Leaf)];
/// The schema of a request to add a network policy rule.
pub(crate) const NETWORK_RULE: Schema = &[("Rule", Leaf)];
/// The schema of a request that names a volume on a node.
pub(crate) const VOLUME: Schema = &[("Volume", Leaf), ("With", Leaf)];
/// The schema of a request to change the availability and the labels of a node.
pub(crate) const NODE_PATCH: Schema =
    &[("Availability", Leaf), ("AddLabels", Texts), ("RemoveLabels", Leaf)];
/// The schema of a request to remove an image.
pub(crate) const IMAGE_REMOVAL: Schema = &[("Node", Leaf), ("Image", Leaf)];
/// The schema of a request to create a volume.
pub(crate) const VOLUME_CREATION: Schema =
    &[("Node", Text), ("Driver", Text), ("DriverOpts", Texts), ("Labels", Texts)];
/// The schema of a request to create a cluster volume.
pub(crate) const CLUSTER_VOLUME: Schema = &[
    ("Name", Text),
    ("Driver", Text),
    ("DriverOpts", Texts),
    ("Labels", Texts),
    ("ClusterVolumeSpec", Leaf),
    ("FromSnapshot", Leaf),
    ("StorageClass", Text),
    ("WritableGroup", Count),
];
/// The schema of a request to update a cluster volume: Docker's has `Spec`, and our own has `Availability`.
pub(crate) const CLUSTER_VOLUME_UPDATE: Schema = &[("Spec", Leaf), ("Availability", Text)];
pub(crate) const STORAGE_CLASS: Schema = &[
    ("Name", Text),
    ("Driver", Text),
    ("DriverOpts", Texts),
    ("Secrets", Leaf),
    ("MountVolume", Leaf),
];
/// The schema of a request to remove a volume.
pub(crate) const VOLUME_REMOVAL: Schema = &[("Volume", Leaf), ("Force", Leaf)];
/// The schema of an autoscaling policy (`Autoscale`), optionally with the name of its service.
pub(crate) const POLICY: Schema = &[
    ("Service", Leaf),
    ("Min", Leaf),
    ("Max", Leaf),
    ("CPU", Leaf),
    ("Memory", Leaf),
    ("Requests", Leaf),
    ("UpCooldown", Leaf),
    ("DownCooldown", Leaf),
    ("StartPeriod", Leaf),
    (
        "Schedules",
        List(&[("Start", Leaf), ("End", Leaf), ("Timezone", Leaf), ("Min", Leaf), ("Max", Leaf)]),
    ),
];
/// The schema of a request to register an instance of an external service (`Registration`).
pub(crate) const REGISTRATION: Schema = &[
    ("Name", Leaf),
    ("Address", Leaf),
    ("Version", Leaf),
    ("Labels", Texts),
    ("Networks", Leaf),
    ("Healthcheck", Struct(HEALTH)),
    ("TTL", Leaf),
];
const HEALTH: Schema = &[
    ("Test", Leaf),
    ("Interval", Leaf),
    ("Timeout", Leaf),
    ("Retries", Leaf),
    ("StartPeriod", Leaf),
    ("StartInterval", Leaf),
];
const UPDATE: Schema = &[
    ("Parallelism", Leaf),
    ("Delay", Leaf),
    ("FailureAction", Leaf),
    ("Monitor", Leaf),
    ("MaxFailureRatio", Leaf),
    ("Order", Leaf),
];
const DRIVER: Schema = &[("Name", Text), ("Options", Texts)];
const FILE: Schema = &[("Name", Leaf), ("UID", Leaf), ("GID", Leaf), ("Mode", Leaf)];
const ATTACHMENT: Schema = &[("Target", Leaf), ("Aliases", Leaf), ("DriverOpts", Texts)];
const MOUNT: Schema = &[
    ("Type", Leaf),
    ("Source", Leaf),
    ("Target", Leaf),
    ("ReadOnly", Leaf),
    ("Consistency", Text),
    (
        "BindOptions",
        Struct(&[
            ("Propagation", Text),
            ("NonRecursive", Flag),
            ("CreateMountpoint", Flag),
            ("ReadOnlyNonRecursive", Flag),
            ("ReadOnlyForceRecursive", Flag),
        ]),
    ),
    (
        "VolumeOptions",
        Struct(&[
            ("NoCopy", Flag),
            ("Labels", Texts),
            ("Subpath", Text),
            ("DriverConfig", Struct(DRIVER)),
        ]),
    ),
    ("TmpfsOptions", Struct(&[("SizeBytes", Number), ("Mode", Mode), ("Options", Options)])),
    ("ImageOptions", Struct(&[("Subpath", Text)])),
    ("ClusterOptions", Struct(&[])),
];
const PRIVILEGES: Schema = &[
    ("CredentialSpec", Struct(&[("Config", Text), ("File", Text), ("Registry", Text)])),
    (
        "SELinuxContext",
        Struct(&[
            ("Disable", Flag),
            ("User", Text),
            ("Role", Text),
            ("Type", Text),
            ("Level", Text),
        ]),
    ),
    ("Seccomp", Struct(&[("Mode", Text), ("Profile", Binary)])),
    ("AppArmor", Struct(&[("Mode", Text)])),
    ("NoNewPrivileges", Flag),
];
/// The schema of Docker's `ContainerSpec`.
pub(crate) const CONTAINER: Schema = &[
    ("Image", Leaf),
    ("Labels", Texts),
    ("Command", Leaf),
    ("Args", Leaf),
    ("Hostname", Leaf),
    ("Env", Leaf),
    ("Dir", Leaf),
    ("User", Leaf),
    ("Groups", Leaf),
    ("Privileges", Struct(PRIVILEGES)),
    ("TTY", Leaf),
    ("OpenStdin", Leaf),
    ("ReadOnly", Leaf),
    ("Mounts", List(MOUNT)),
    ("StopSignal", Leaf),
    ("StopGracePeriod", Leaf),
    ("Healthcheck", Struct(HEALTH)),
    ("Hosts", Leaf),
    ("DNSConfig", Struct(&[("Nameservers", Addresses), ("Search", Leaf), ("Options", Leaf)])),
    (
        "Secrets",
        List(&[("File", Struct(FILE)), ("SecretID", Leaf), ("SecretName", Leaf), ("Env", Leaf)]),
    ),
    (
        "Configs",
        List(&[
            ("File", Struct(FILE)),
            ("Runtime", Struct(&[])),
            ("ConfigID", Leaf),
            ("ConfigName", Leaf),
        ]),
    ),
    ("Isolation", Text),
    ("Init", Leaf),
    ("Sysctls", Texts),
    ("CapabilityAdd", Leaf),
    ("CapabilityDrop", Leaf),
    ("Ulimits", List(&[("Name", Leaf), ("Soft", Leaf), ("Hard", Leaf)])),
    ("OomScoreAdj", Number),
    (
        "Devices",
        List(&[("PathOnHost", Leaf), ("PathInContainer", Leaf), ("CgroupPermissions", Leaf)]),
    ),
];
const GENERIC: Schema = &[
    ("NamedResourceSpec", Struct(&[("Kind", Leaf), ("Value", Leaf)])),
    ("DiscreteResourceSpec", Struct(&[("Kind", Leaf), ("Value", Leaf)])),
];
const RESOURCES: Schema = &[
    ("Limits", Struct(&[("NanoCPUs", Leaf), ("MemoryBytes", Leaf), ("Pids", Leaf)])),
    (
        "Reservations",
        Struct(&[
            ("NanoCPUs", Leaf),
            ("MemoryBytes", Leaf),
            ("GenericResources", List(GENERIC)),
            ("CDIDevices", List(&[("Kind", Leaf), ("Count", Leaf), ("Name", Leaf)])),
        ]),
    ),
    ("SwapBytes", Number),
    ("MemorySwappiness", Number),
];
const RESTART: Schema =
    &[("Condition", Leaf), ("Delay", Leaf), ("MaxAttempts", Leaf), ("Window", Leaf)];
const PLACEMENT: Schema = &[
    ("Constraints", Leaf),
    ("Preferences", List(&[("Spread", Struct(&[("SpreadDescriptor", Leaf)]))])),
    ("MaxReplicas", Leaf),
    ("Platforms", List(&[("Architecture", Leaf), ("OS", Leaf)])),
];
const TASK: Schema = &[
    ("PluginSpec", Struct(&[])),
    ("NetworkAttachmentSpec", Struct(&[])),
    ("ContainerSpec", Struct(CONTAINER)),
    ("Resources", Struct(RESOURCES)),
    ("RestartPolicy", Struct(RESTART)),
    ("Placement", Struct(PLACEMENT)),
    ("Networks", List(ATTACHMENT)),
    ("LogDriver", Struct(DRIVER)),
    ("ForceUpdate", Leaf),
    (
        "Companions",
        List(&[
            ("Name", Leaf),
            ("Role", Leaf),
            ("ContainerSpec", Struct(CONTAINER)),
            ("Resources", Struct(RESOURCES)),
        ]),
    ),
    ("Runtime", Leaf),
];
const PORT: Schema = &[
    ("Name", Leaf),
    ("Protocol", Leaf),
    ("TargetPort", Leaf),
    ("PublishedPort", Leaf),
    ("PublishMode", Leaf),
    ("HostIP", Leaf),
];

/// The schema of Docker's `ServiceSpec`.
pub(crate) const SERVICE: Schema = &[
    ("Name", Leaf),
    ("Labels", Texts),
    ("TaskTemplate", Struct(TASK)),
    (
        "Mode",
        Struct(&[
            ("Replicated", Struct(&[("Replicas", Leaf)])),
            ("Global", Struct(&[])),
            ("ReplicatedJob", Struct(&[("MaxConcurrent", Leaf), ("TotalCompletions", Leaf)])),
            ("GlobalJob", Struct(&[])),
        ]),
    ),
    ("UpdateConfig", Struct(UPDATE)),
    ("RollbackConfig", Struct(UPDATE)),
    ("Networks", List(ATTACHMENT)),
    ("EndpointSpec", Struct(&[("Mode", Leaf), ("Ports", List(PORT))])),
];

/// The schema of Docker's `NodeSpec`.
pub(crate) const NODE: Schema =
    &[("Name", Leaf), ("Labels", Texts), ("Role", Leaf), ("Availability", Leaf)];

/// The schema of Docker's `SecretSpec` and `ConfigSpec`.
pub(crate) const SECRET_OR_CONFIG: Schema = &[
    ("Name", Leaf),
    ("Labels", Texts),
    ("Data", Text),
    ("Driver", Struct(DRIVER)),
    ("Templating", Struct(DRIVER)),
];

/// The schema of Docker's `SwarmSpec`.
pub(crate) const CLUSTER: Schema = &[
    ("Name", Leaf),
    ("Labels", Texts),
    ("Orchestration", Struct(&[("TaskHistoryRetentionLimit", Leaf)])),
    (
        "Raft",
        Struct(&[
            ("SnapshotInterval", Count),
            ("KeepOldSnapshots", Count),
            ("LogEntriesForSlowFollowers", Count),
            ("ElectionTick", Number),
            ("HeartbeatTick", Number),
        ]),
    ),
    ("Dispatcher", Struct(&[("HeartbeatPeriod", Leaf)])),
    (
        "CAConfig",
        Struct(&[
            ("NodeCertExpiry", Leaf),
            ("RenewalGrace", Leaf),
            ("ExternalCAs", List(&[])),
            ("SigningCACert", Text),
            ("SigningCAKey", Text),
            ("ForceRotate", Count),
        ]),
    ),
    ("TaskDefaults", Struct(&[("LogDriver", Struct(DRIVER))])),
    ("EncryptionConfig", Struct(&[("AutoLockManagers", Leaf)])),
    (
        "Policy",
        Struct(&[
            ("DockerSocket", Leaf),
            ("HostNetwork", Leaf),
            ("Unconfined", Leaf),
            ("BindMounts", Leaf),
            ("Capabilities", Leaf),
            ("Sysctls", Leaf),
            ("Devices", Leaf),
        ]),
    ),
    (
        "Acme",
        Struct(&[
            ("Server", Text),
            ("Email", Text),
            ("Off", Leaf),
            ("Dns", Text),
            ("DnsSecret", Text),
            ("EabKid", Text),
            ("EabSecret", Text),
        ]),
    ),
    ("EncryptNetworks", Leaf),
    ("GuardHosts", Leaf),
    ("IngressConstraints", Leaf),
    ("WorkerReads", Leaf),
    ("NodeSocket", Leaf),
    ("FencingCsiPlugins", Leaf),
    (
        "Front",
        Struct(&[
            ("TrustedProxies", Leaf),
            ("ProxyProtocol", Leaf),
            ("AccessLog", Leaf),
            ("Page", Leaf),
        ]),
    ),
    (
        "Stacks",
        List(&[
            ("Name", Leaf),
            ("NanoCPUs", Leaf),
            ("MemoryBytes", Leaf),
            ("Tasks", Leaf),
            ("Devices", Leaf),
            ("Domains", Leaf),
            ("BackupLocations", Leaf),
            ("BackupLabels", Leaf),
            ("BuildKit", Leaf),
        ]),
    ),
    (
        "Alerts",
        List(&[
            ("Name", Leaf),
            ("CPU", Leaf),
            ("Memory", Leaf),
            ("Disk", Leaf),
            ("Unhealthy", Leaf),
            ("For", Leaf),
            ("Node", Leaf),
            ("Service", Leaf),
            ("Stack", Leaf),
            ("Heartbeat", Leaf),
            ("Webhook", Leaf),
        ]),
    ),
];

/// Body of `POST /swarm/init`.
pub(crate) const INIT: Schema = &[
    ("ListenAddr", Leaf),
    ("AdvertiseAddr", Leaf),
    ("DataPathAddr", Leaf),
    ("DataPathPort", Leaf),
    ("ForceNewCluster", Leaf),
    ("Spec", Struct(CLUSTER)),
    ("AutoLockManagers", Leaf),
    ("Availability", Leaf),
    ("DefaultAddrPool", Leaf),
    ("SubnetSize", Leaf),
    ("FirstVni", Leaf),
    ("ClusterID", Leaf),
    ("NodeID", Leaf),
];

/// Body of `POST /swarm/join`.
pub(crate) const JOIN: Schema = &[
    ("ListenAddr", Leaf),
    ("AdvertiseAddr", Leaf),
    ("DataPathAddr", Leaf),
    ("RemoteAddrs", Leaf),
    ("JoinToken", Leaf),
    ("Availability", Leaf),
    ("BehindNat", Leaf),
];

/// Body of `POST /swarm/unlock`.
pub(crate) const UNLOCK: Schema = &[("UnlockKey", Leaf)];

/// The schema of the body of `POST /networks/create`, limited to the fields that the API checks.
pub(crate) const NETWORK: Schema = &[
    ("Name", Leaf),
    ("Driver", Leaf),
    ("Scope", Leaf),
    ("Internal", Leaf),
    ("Attachable", Leaf),
    ("Ingress", Leaf),
    ("ConfigOnly", Leaf),
    ("FirstOffset", Leaf),
    ("EnableIPv4", Leaf),
    ("EnableIPv6", Leaf),
    (
        "IPAM",
        Struct(&[
            ("Driver", Leaf),
            ("Options", Leaf),
            (
                "Config",
                List(&[
                    ("Subnet", Leaf),
                    ("IPRange", Leaf),
                    ("Gateway", Leaf),
                    ("AuxiliaryAddresses", Leaf),
                ]),
            ),
        ]),
    ),
    ("Options", Texts),
    ("Labels", Texts),
];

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
