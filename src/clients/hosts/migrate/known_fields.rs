//! The fields of Docker Swarm's objects that a migration accounts for, up to Engine 29. The plan names all others.

use std::collections::BTreeSet;

use serde_json::Value;

pub(super) const KINDS: [&str; 7] =
    ["cluster", "node", "network", "secret", "config", "service", "volume"];

/// The fields of each type. `Field:Type` is a structure or a list of them; the content of other fields is not examined.
const TYPES: &[(&str, &str)] = &[
    (
        "cluster",
        "ID Version CreatedAt UpdatedAt Spec:ClusterSpec TLSInfo RootRotationInProgress DefaultAddrPool SubnetSize \
         DataPathPort",
    ),
    (
        "ClusterSpec",
        "Name Labels Orchestration:Orchestration Raft:Raft Dispatcher:Dispatcher CAConfig:CA TaskDefaults:TaskDefaults \
         EncryptionConfig:Encryption",
    ),
    ("Orchestration", "TaskHistoryRetentionLimit"),
    (
        "Raft",
        "SnapshotInterval KeepOldSnapshots LogEntriesForSlowFollowers ElectionTick HeartbeatTick",
    ),
    ("Dispatcher", "HeartbeatPeriod"),
    ("CA", "NodeCertExpiry ExternalCAs SigningCACert SigningCAKey ForceRotate"),
    ("TaskDefaults", "LogDriver"),
    ("Encryption", "AutoLockManagers"),
    ("node", "ID Version CreatedAt UpdatedAt Spec:NodeSpec Description Status ManagerStatus"),
    ("NodeSpec", "Name Labels Role Availability"),
    (
        "network",
        "Id Name Created Scope Driver EnableIPv4 EnableIPv6 IPAM:IPAM Internal Attachable Ingress ConfigFrom ConfigOnly \
         Options Labels Containers Peers Services Status",
    ),
    ("IPAM", "Driver Options Config:Range"),
    ("Range", "Subnet IPRange Gateway AuxiliaryAddresses"),
    ("secret", "ID Version CreatedAt UpdatedAt Spec:SecretSpec"),
    ("SecretSpec", "Name Labels Driver Templating"),
    ("config", "ID Version CreatedAt UpdatedAt Spec:ConfigSpec"),
    ("ConfigSpec", "Name Labels Data Templating"),
    (
        "service",
        "ID Version CreatedAt UpdatedAt Spec:ServiceSpec PreviousSpec Endpoint UpdateStatus ServiceStatus JobStatus",
    ),
    (
        "ServiceSpec",
        "Name Labels TaskTemplate:Task Mode:Mode UpdateConfig:Update RollbackConfig:Update Networks:Attachment \
         EndpointSpec:Endpoint",
    ),
    ("Mode", "Replicated:Replicated Global:Empty ReplicatedJob:Job GlobalJob:Empty"),
    ("Replicated", "Replicas"),
    ("Job", "MaxConcurrent TotalCompletions"),
    ("Empty", ""),
    ("Update", "Parallelism Delay FailureAction Monitor MaxFailureRatio Order"),
    ("Attachment", "Target Aliases DriverOpts"),
    ("Endpoint", "Mode Ports:Port"),
    ("Port", "Name Protocol TargetPort PublishedPort PublishMode"),
    (
        "Task",
        "ContainerSpec:Container PluginSpec NetworkAttachmentSpec Resources:Resources RestartPolicy:Restart \
         Placement:Placement Networks:Attachment LogDriver:Driver ForceUpdate Runtime",
    ),
    ("Driver", "Name Options"),
    ("Resources", "Limits:Limits Reservations:Reservations SwapBytes MemorySwappiness"),
    ("Limits", "NanoCPUs MemoryBytes Pids"),
    ("Reservations", "NanoCPUs MemoryBytes GenericResources"),
    ("Restart", "Condition Delay MaxAttempts Window"),
    ("Placement", "Constraints Preferences:Preference MaxReplicas Platforms:Platform"),
    ("Preference", "Spread"),
    ("Platform", "Architecture OS"),
    (
        "Container",
        "Image Labels Command Args Hostname Env Dir User Groups Privileges:Privileges Init StopSignal TTY OpenStdin \
         ReadOnly Mounts:Mount StopGracePeriod Healthcheck:Health Hosts DNSConfig:DNS Secrets:SecretReference \
         Configs:ConfigReference Isolation Sysctls CapabilityAdd CapabilityDrop Ulimits OomScoreAdj",
    ),
    (
        "Privileges",
        "CredentialSpec SELinuxContext:SELinux Seccomp:Seccomp AppArmor:AppArmor NoNewPrivileges",
    ),
    ("SELinux", "Disable User Role Type Level"),
    ("Seccomp", "Mode Profile"),
    ("AppArmor", "Mode"),
    ("Health", "Test Interval Timeout Retries StartPeriod StartInterval"),
    ("DNS", "Nameservers Search Options"),
    ("SecretReference", "File:File SecretID SecretName"),
    ("ConfigReference", "File:File Runtime ConfigID ConfigName"),
    ("File", "Name UID GID Mode"),
    (
        "Mount",
        "Type Source Target ReadOnly Consistency BindOptions:Bind VolumeOptions:Volume TmpfsOptions:Tmpfs ImageOptions \
         ClusterOptions:Empty",
    ),
    (
        "Bind",
        "Propagation NonRecursive CreateMountpoint ReadOnlyNonRecursive ReadOnlyForceRecursive",
    ),
    ("Volume", "NoCopy Labels Subpath DriverConfig:Driver"),
    ("Tmpfs", "SizeBytes Mode Options"),
    (
        "volume",
        "Name Driver Labels Options Scope Mountpoint CreatedAt Status UsageData ClusterVolume:ClusterVolume",
    ),
    (
        "ClusterVolume",
        "ID Version CreatedAt UpdatedAt Spec:VolumeSpec PublishStatus Info:VolumeInfo",
    ),
    (
        "VolumeSpec",
        "Group AccessMode:AccessMode AccessibilityRequirements:Topologies CapacityRange:Capacity Secrets Availability",
    ),
    ("AccessMode", "Scope Sharing MountVolume:FileSystem BlockVolume"),
    ("FileSystem", "FsType MountFlags"),
    ("Topologies", "Requisite Preferred"),
    ("Capacity", "RequiredBytes LimitBytes"),
    ("VolumeInfo", "CapacityBytes VolumeContext VolumeID AccessibleTopology"),
];

/// Returns the fields of a type, each with its own type if it has one.
pub(super) fn fields(of: &str) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    let words = TYPES.iter().find(|it| it.0 == of).map_or("", |it| it.1).split_whitespace();
    words.map(|word| word.split_once(':').map_or((word, None), |it| (it.0, Some(it.1))))
}

/// Returns the paths of the fields of a value that its type does not have.
pub(super) fn unknown(of: &str, value: &Value) -> BTreeSet<String> {
    if let Some(items) = value.as_array() {
        return items.iter().flat_map(|it| unknown(of, it)).collect();
    }
    let members = value.as_object().into_iter().flatten().filter(|(_, it)| !it.is_null());
    let paths = members.flat_map(|(name, value)| match fields(of).find(|it| it.0 == name) {
        None => vec![name.clone()],
        Some((_, None)) => Vec::new(),
        Some((_, Some(inner))) => {
            unknown(inner, value).iter().map(|it| format!("{name}.{it}")).collect()
        }
    });
    paths.collect()
}
