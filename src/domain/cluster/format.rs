//! The format of replicated data: which fields and objects the managers may write.
//!
//! While a cluster is upgraded, managers of two releases take part at once. Protobuf drops unknown
//! fields, so the older manager would keep less than the newer one, and their states would differ.
//! Therefore the state has one format number, [`Cluster::format`](crate::domain::Cluster). The leader
//! raises the number when every manager knows the next format (`planner/format`), and fields and
//! objects are written only from their own format on.

use std::fmt;

/// The number of a format. The number only grows, and the meaning of a number never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(pub u32);

impl Format {
    /// The format of the first release.
    pub const FIRST: Self = Self(1);
    /// The cluster can replace its certificate authority.
    pub const ROTATION: Self = Self(2);
    /// The cluster has a service policy.
    pub const POLICY: Self = Self(2);
    /// User-defined networks, virtual IPs, ports published on every node, jobs, external services.
    pub const NETWORKS: Self = Self(3);
    /// Mounts may follow symbolic links to any path of the host if the policy permits every path.
    pub const LINKS: Self = Self(3);
    /// The state records whether a service's version has worked, so that a rollback returns to a
    /// version that has.
    pub const LASTING_UPDATES: Self = Self(3);
    /// The state records when a node renewed an expired certificate.
    pub const RETURNS: Self = Self(3);
    /// Agents report resource usage, and services can be autoscaled.
    pub const USAGE: Self = Self(3);
    /// The state contains the users' alerts.
    pub const ALERTS: Self = Self(3);
    /// Containers of services may have devices of the host, and the policy says which.
    pub const DEVICES: Self = Self(4);
    /// Individual slots of a service can be stopped, started, paused and removed.
    pub const PLACES: Self = Self(4);
    /// Tasks record the number of earlier restarts.
    pub const RESTARTS: Self = Self(4);
    /// Autoscaling ignores the start period of tasks.
    pub const START_PERIOD: Self = Self(4);
    /// The state records which node holds a service's data.
    pub const CLAIMS: Self = Self(4);
    /// The cluster has user and service accounts.
    pub const ACCESS: Self = Self(4);
    /// The state has the newest records of the audit log.
    pub const AUDIT: Self = Self(4);
    /// The registry credentials in a stored spec can be replaced.
    pub const CREDENTIALS: Self = Self(4);
    /// Nodes report the images that their tasks run by tag only, without a digest.
    pub const LOCAL_IMAGES: Self = Self(4);
    /// Nodes report all their addresses, and firewalls that block clients of published ports.
    pub const VISITORS: Self = Self(4);
    /// Tasks report on which port they listen.
    pub const LISTENS: Self = Self(4);
    /// Nodes report the keys with which they encrypt networks.
    pub const TUNNELS: Self = Self(4);
    /// Jobs can run on a cron schedule.
    pub const SCHEDULES: Self = Self(4);
    /// Tasks may have sidecars and init containers, and secrets as environment variables.
    pub const COMPANIONS: Self = Self(4);
    /// Services have network policy rules.
    pub const NETWORK_RULES: Self = Self(4);
    /// Networks may have IPv6 addresses, too.
    pub const DUAL_NETWORKS: Self = Self(4);
    /// Nodes may be behind NAT.
    pub const NAT: Self = Self(4);
    /// Agents act on the labels for probes, hooks, job timeouts and the API socket.
    pub const TASK_LABELS: Self = Self(4);
    /// Claims and tasks record which data a volume holds, and a volume moves without a change of specs.
    pub const DATA_SETS: Self = Self(5);
    /// Nodes report alarms that can only be detected locally.
    pub const NODE_ALARMS: Self = Self(5);
    /// Nodes report the `VOLUME`s that the images of their tasks declare.
    pub const IMAGE_VOLUMES: Self = Self(5);
    /// Durations in labels may have the unit `d`.
    pub const EXTENDED_DURATIONS: Self = Self(5);
    /// The newest format that this release knows.
    pub const NEWEST: Self = Self(5);

    /// Whether this format includes a feature.
    #[must_use]
    pub const fn has(self, feature: Self) -> bool {
        self.0 >= feature.0
    }

    /// Interprets the newest format that another manager reports to support; the first release reports 0.
    #[must_use]
    pub const fn said(number: u32) -> Self {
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
    fn reported_zero_means_the_first_format() {
        assert_eq!(Format::said(0), Format::FIRST);
        assert_eq!(Format::said(7), Format(7));
        assert!(!Format::FIRST.has(Format::ROTATION));
        assert!(Format::NEWEST.has(Format::ROTATION) && Format::NEWEST.has(Format::POLICY));
        assert!(!Format::POLICY.has(Format::NETWORKS) && Format::NEWEST.has(Format::NETWORKS));
    }
}
