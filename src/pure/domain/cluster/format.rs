//! The data format version of the replicated state, which determines the fields and objects that managers may write.
//!
//! While a cluster is upgraded, managers of two releases take part at once. Protobuf drops unknown fields, so the older
//! manager would store less than the newer one, and their states would differ. Therefore the state has one data format
//! version, [`Cluster::format`](crate::Cluster). The leader increases it when every manager supports the next
//! version (`planner/format`), and a field or object is written only from the version that introduced it.

use std::fmt;

/// A data format version of the replicated state. A cluster's version only increases, and the meaning of a version never
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(pub u32);

impl Format {
    /// The data format version of the first release.
    pub const FIRST: Self = Self(1);
    /// The first data format version in which the cluster can rotate its root CA.
    pub const ROTATION: Self = Self(2);
    /// The first data format version in which the cluster has a service policy.
    pub const POLICY: Self = Self(2);
    /// The first data format version with user-defined networks, virtual IPs, ports published on every node, jobs and
    /// external services.
    pub const NETWORKS: Self = Self(3);
    /// The first data format version in which mounts may follow symbolic links to any host path, if the service policy
    /// permits every path.
    pub const LINKS: Self = Self(3);
    /// The first data format version that records whether a version of a service has run successfully, so that a rollback
    /// returns to such a version.
    pub const LASTING_UPDATES: Self = Self(3);
    /// The first data format version that records when a node renewed an expired certificate.
    pub const CERTIFICATE_RENEWALS: Self = Self(3);
    /// The first data format version in which agents report resource usage and services can be autoscaled.
    pub const USAGE: Self = Self(3);
    /// The first data format version with user-defined alerts.
    pub const ALERTS: Self = Self(3);
    /// The first data format version in which containers may use the host devices that the service policy permits.
    pub const DEVICES: Self = Self(4);
    /// The first data format version in which individual replicas of a service can be stopped, started, paused and
    /// removed.
    pub const SLOT_COMMANDS: Self = Self(4);
    /// The first data format version in which tasks record their restart count.
    pub const RESTARTS: Self = Self(4);
    /// The first data format version in which autoscaling ignores tasks during their start period.
    pub const START_PERIOD: Self = Self(4);
    /// The first data format version with volume claims, which record the node that holds a service's data.
    pub const CLAIMS: Self = Self(4);
    /// The first data format version in which a spec version records the data that its service no longer mounts.
    pub const UNMOUNTED_DATA: Self = Self(6);
    /// The first data format version with user and service accounts.
    pub const ACCESS: Self = Self(4);
    /// The first data format version in which the state holds the newest records of the audit log.
    pub const AUDIT: Self = Self(4);
    /// The first data format version in which the registry credentials in a stored spec can be replaced.
    pub const CREDENTIALS: Self = Self(4);
    /// The first data format version in which nodes report the images that their tasks run by tag only, without a digest.
    pub const LOCAL_IMAGES: Self = Self(4);
    /// The first data format version in which nodes report all their addresses, and firewalls that block clients of
    /// published ports.
    pub const NODE_ADDRESSES: Self = Self(4);
    /// The first data format version in which tasks report the port on which they listen.
    pub const LISTENING_PORTS: Self = Self(4);
    /// The first data format version in which nodes report their keys for network encryption.
    pub const TUNNELS: Self = Self(4);
    /// The first data format version with cron jobs.
    pub const SCHEDULES: Self = Self(4);
    /// The first data format version with sidecars, init containers, and secrets as environment variables.
    pub const AUXILIARY_CONTAINERS: Self = Self(4);
    /// The first data format version with network policy rules.
    pub const NETWORK_RULES: Self = Self(4);
    /// The first data format version with dual-stack (IPv4 and IPv6) networks.
    pub const DUAL_NETWORKS: Self = Self(4);
    /// The first data format version in which nodes may be behind NAT.
    pub const NAT: Self = Self(4);
    /// The first data format version whose agents support the labels for probes, hooks, job timeouts and the API socket.
    pub const TASK_LABELS: Self = Self(4);
    /// The first data format version in which the cluster gives the contents of a volume an ID, which tasks and the
    /// volume's placement record (its claim) store. From this version on, a volume can also move to another node without
    /// a change of service specs.
    pub const DATA_SETS: Self = Self(5);
    /// The first data format version in which tasks record why they were evicted.
    pub const EVICTIONS: Self = Self(5);
    /// The first data format version in which instances of external services record their ID and their URL.
    pub const INSTANCE_IDS: Self = Self(5);
    /// The first data format version in which nodes report alarms that can only be detected locally.
    pub const NODE_ALARMS: Self = Self(5);
    /// The first data format version in which nodes report the `VOLUME`s that the images of their tasks declare.
    pub const IMAGE_VOLUMES: Self = Self(5);
    /// The first data format version in which nodes report unreachable ports that the reverse proxy's routes or the
    /// overlay network need.
    pub const CONNECTIVITY: Self = Self(5);
    /// The first data format version in which durations in labels may have the unit `d`.
    pub const EXTENDED_DURATIONS: Self = Self(5);
    /// The first data format version in which the schedule of a cron job may contain `?` or be an interval (`@every`).
    pub const EXTENDED_SCHEDULES: Self = Self(5);
    /// The first data format version in which schedules may use time zones that only the hosts' tzdata has.
    pub const HOST_TIME_ZONES: Self = Self(5);
    /// The first data format version in which an OIDC identity provider can have its own list of scopes.
    pub const OIDC_SCOPES: Self = Self(5);
    /// The first data format version with one-off tasks, which start only when their client is attached.
    pub const ONE_OFF_TASKS: Self = Self(5);
    /// The first data format version in which admins can set limits for stacks.
    pub const STACK_LIMITS: Self = Self(5);
    /// The first data format version that records which network policy rules and volume mounts came from a deployer.
    pub const AUTHORSHIP: Self = Self(5);
    /// The first data format version that records who set a service's routing labels and which stack owns each host name.
    pub const ROUTE_CLAIMS: Self = Self(5);
    /// The first data format version in which nodes report the newest version that their agent supports.
    pub const AGENT_FORMATS: Self = Self(5);
    /// The first data format version whose agents mount the subpaths of volumes, and keep a task's in-memory volumes
    /// mounted from one of its containers to the next.
    pub const SUBPATHS: Self = Self(5);
    /// The first data format version in which a role grant can allow `exec` in containers.
    pub const EXEC_GRANTS: Self = Self(5);
    /// The first data format version in which the cluster stores images, and whose agents fetch them from other nodes.
    pub const CLUSTER_IMAGES: Self = Self(5);
    /// The first data format version that records which images a deployer chose, so that nodes can check them.
    pub const RESTRICTED_IMAGES: Self = Self(6);
    /// The first data format version in which a route can forward paths without normalizing them.
    pub const RAW_PATHS: Self = Self(6);
    /// The first data format version whose agents mount the content of a cluster image as a read-only directory or file.
    pub const IMAGE_MOUNTS: Self = Self(5);
    /// The first data format version in which a stack is an object of the cluster, with a history of deployments.
    pub const STACK_HISTORY: Self = Self(5);
    /// The first data format version whose managers call admission webhooks.
    pub const ADMISSION_WEBHOOKS: Self = Self(5);
    /// The first data format version in which a stack can follow a git repository.
    pub const GIT_SOURCES: Self = Self(5);
    /// The first data format version in which a deployment from git can have the purpose of restoring lost images.
    pub const GIT_REPAIRS: Self = Self(6);
    /// The first data format version in which the reverse proxy can serve the dashboard at a host name.
    pub const DASHBOARD_ROUTE: Self = Self(5);
    /// The first data format version in which nodes report their devices, and tasks record those that they are assigned.
    pub const DEVICE_ASSIGNMENTS: Self = Self(5);
    /// The first data format version with cluster volumes, and in which nodes report their CSI plugins.
    pub const CLUSTER_VOLUMES: Self = Self(5);
    /// The first data format version that records which CSI plugins fence, and which cluster volumes a recovery has paused.
    pub const CSI_FENCING: Self = Self(6);
    /// The first data format version in which the cluster chooses the topology of a new cluster volume.
    pub const CSI_DEFAULT_TOPOLOGY: Self = Self(6);
    /// The first data format version in which volumes fail over automatically, and whose agents stage standby copies.
    pub const VOLUME_FAILOVER: Self = Self(5);
    /// The first data format version that records by when the lost node of a failover had stopped writing.
    pub const FAILOVER_FENCING_TIME: Self = Self(6);
    /// The first data format version in which copies of volumes have a lineage, and the cluster records its last restore.
    pub const VOLUME_LINEAGE: Self = Self(6);
    /// The first data format version whose managers tell the nodes which calls between services to proxy.
    pub const SERVICE_TRAFFIC: Self = Self(5);
    /// The first data format version in which a node may advertise the public address of one-to-one NAT.
    pub const ONE_TO_ONE_NAT: Self = Self(6);
    /// The first data format version in which an admin can choose the nodes that serve published ports and routes.
    pub const INGRESS_NODES: Self = Self(6);
    /// The first data format version that records for which nodes the replacement of tasks is held back.
    pub const REPLACEMENT_HOLDS: Self = Self(7);
    /// The first data format version that tells a heartbeat period of five seconds from Docker's default.
    pub const EXPLICIT_HEARTBEAT: Self = Self(7);
    /// Every leader allows for the slow heartbeats of the largest clusters.
    pub const SLOW_HEARTBEATS: Self = Self(8);
    /// The first data format version in which the writer of a local volume outlives the managers, and whose agents renew
    /// its lease with the standby node.
    pub const VOLUME_LEASES: Self = Self(7);
    /// The first data format version in which the leader can set cluster time back, and doubts a date that is far ahead.
    pub const CLOCK_CORRECTIONS: Self = Self(7);
    /// A mount of the engine's socket can get the API of its node.
    pub const NODE_SOCKET: Self = Self(7);
    /// Tasks can reach their own host without a network policy rule.
    pub const OPEN_OWN_HOST: Self = Self(7);
    /// A node's description names the networks that its engine refuses.
    pub const UNUSABLE_NETWORKS: Self = Self(7);
    /// The claims of a volume that a user has deleted are dropped, unless it vanished while a service used it.
    pub const DELETED_VOLUMES: Self = Self(7);
    /// A degraded node names the kind of its fault.
    pub const DEGRADATION_KINDS: Self = Self(8);
    /// Nodes report whether they reach the nodes that the managers do not hear, and reply to task addresses that they do not
    /// know.
    pub const SILENT_NODE_PROBES: Self = Self(8);
    /// A node reports whether a watchdog enforces its leases, and whether it has suspended fencing.
    pub const LEASE_WATCHDOG: Self = Self(8);
    /// A standby copy that could not take over is withdrawn from its volume's lease.
    pub const STANDBY_WITHDRAWAL: Self = Self(8);
    /// A task without a possible successor is exempt from fencing, and nodes report the CSI controllers that cannot detach.
    pub const FENCING_EXEMPTIONS: Self = Self(8);
    /// Failed tasks are retained beyond the task history.
    pub const RETAINED_FAILURES: Self = Self(8);
    /// An only manager stores the log positions that it has sent to its nodes.
    pub const SENT_POSITIONS: Self = Self(8);
    /// An object can have the ID that it had in Docker Swarm, which may need more than 16 bytes.
    pub const IMPORTED_IDS: Self = Self(8);
    /// A cluster volume can be recorded for a volume that its plugin has already, and agents ask plugins about such volumes.
    pub const VOLUME_ADOPTION: Self = Self(8);
    /// Agents give a service's API role to every mount of the engine's socket.
    pub const ROLE_MOUNTS: Self = Self(8);
    /// A service stores the version that its failed update must not restore.
    pub const DENIED_ROLLBACKS: Self = Self(8);
    /// A task's status has the output of its failed health check, probe or hook.
    pub const CHECK_OUTPUT: Self = Self(8);
    /// Alerts without a condition, mail, heartbeats, and the record of notifications.
    pub const NOTIFICATIONS: Self = Self(8);
    /// A stack stores variables for its deployments.
    pub const STACK_VARIABLES: Self = Self(8);
    /// A stack's host names can be paused, and the reverse proxies then respond with status 503.
    pub const PAUSED_HOSTS: Self = Self(8);
    /// Agents dump and load databases by presets.
    pub const DATABASE_PRESETS: Self = Self(8);
    /// A stack's limits can allow backup labels and BuildKit, and a git source has registry credentials and the permissions
    /// that its commit lacks.
    pub const STACK_PERMISSIONS: Self = Self(8);
    /// A git source has the output of its running deployment, and the inputs that its commit lacks.
    pub const GIT_PROGRESS: Self = Self(8);
    /// The value of a secret or config can be replaced.
    pub const SET_VALUES: Self = Self(8);
    /// A git source and the history of its stack name the user who has asked for a deployment.
    pub const GIT_REQUESTERS: Self = Self(9);
    /// All managers can try the rollback of a service in a dry run.
    pub const CHECKED_ROLLBACKS: Self = Self(9);
    /// A node's report on a local image says which tasks run an earlier one.
    pub const OUTDATED_IMAGE_TASKS: Self = Self(9);
    /// An update stores its cause, and a service the responses that its clients get.
    pub const VERDICTS: Self = Self(9);
    /// A node reports the tasks that listen only on their primary address.
    pub const PRIMARY_LISTENERS: Self = Self(9);
    /// A claim records how its service has used the volume.
    pub const VOLUME_USAGE: Self = Self(9);
    /// The cluster records the running restores of volumes, and a node those that it has finished.
    pub const RESUMED_RESTORES: Self = Self(9);
    /// A task's status says when its container was started.
    pub const CONTAINER_START_TIMES: Self = Self(9);
    /// Agents test backups by restoring them, and report the results.
    pub const RESTORE_TESTS: Self = Self(9);
    /// A secret stays protected after its use as an admin's credentials, and a stack records who has set its variables and the
    /// retentions of its backups. A set value records whether it is a deployer's.
    pub const ADMIN_OWNERSHIP: Self = Self(9);
    /// Nodes report the faults of volumes and the shutdown of their hosts, and a standby copy has a serial.
    pub const VOLUME_FAULTS: Self = Self(9);
    /// A leader writes entries often enough to date its end, and the managers date the renewals of volume leases.
    pub const OUTAGE_TIMES: Self = Self(9);
    /// The newest data format version that this release supports.
    pub const NEWEST: Self = Self(9);

    /// Whether this data format version includes a feature.
    #[must_use]
    pub const fn has(self, feature: Self) -> bool {
        self.0 >= feature.0
    }

    /// The version of the program that introduced this format, which is what messages and the manual name.
    #[must_use]
    pub fn version(self) -> String {
        format!("0.{}", self.0)
    }

    /// Converts the number that another manager reports as its newest supported data format version. Managers of the
    /// first release report 0.
    #[must_use]
    pub const fn reported(number: u32) -> Self {
        if number == 0 { Self::FIRST } else { Self(number) }
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_the_program_follows_the_format() {
        let version = env!("CARGO_PKG_VERSION").rsplit_once('.').unwrap().0;
        assert_eq!(
            Format::NEWEST.version(),
            version,
            "raise the version in Cargo.toml with the format"
        );
    }

    #[test]
    fn reported_zero_means_the_first_format() {
        assert_eq!(Format::reported(0), Format::FIRST);
        assert_eq!(Format::reported(7), Format(7));
        assert!(!Format::FIRST.has(Format::ROTATION));
        assert!(Format::NEWEST.has(Format::ROTATION) && Format::NEWEST.has(Format::POLICY));
        assert!(!Format::POLICY.has(Format::NETWORKS) && Format::NEWEST.has(Format::NETWORKS));
    }
}
