//! The data format of the replicated state, which determines the fields and objects that managers may write.
//!
//! While a cluster is upgraded, managers of two releases take part at once. Protobuf drops unknown fields, so the older
//! manager would store less than the newer one, and their states would differ. Therefore the state has one format,
//! [`Cluster::format`](crate::Cluster). The leader raises it when every manager supports the next one (`planner/format`),
//! and a field or object is written only from the format that introduced it.
//!
//! This release reads every format, but runs only beside releases from [`Format::OLDEST`] on (`raft/outdated_format`).
//! A release that raises `OLDEST` removes the constants of the features up to it, with their conditions.

use std::fmt;

/// A data format version of the replicated state. A cluster's version only increases, and the meaning of a version never
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(pub u32);

impl Format {
    /// The data format version of the first release.
    pub const FIRST: Self = Self(1);
    /// The format of the oldest release that this one runs beside, and the oldest in which it writes.
    pub const OLDEST: Self = Self(8);

    // Old log entries must apply as they did, and old states keep their encoding, so these stay.
    /// `apply` checks that the networks of a spec exist.
    pub const NETWORKS: Self = Self(3);
    /// `apply` lets the registry credentials in a stored spec change.
    pub const CREDENTIALS: Self = Self(4);
    /// `apply` checks that the cluster has the images of a spec.
    pub const CLUSTER_IMAGES: Self = Self(5);
    /// `apply` lets the value of a secret or config change.
    pub const SET_VALUES: Self = Self(8);
    /// An object can have the ID that it had in Docker Swarm, which may need more than 16 bytes.
    pub const IMPORTED_IDS: Self = Self(8);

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
    pub const fn has(self, feature: Self) -> bool {
        self.0 >= feature.0
    }

    /// Checks that this release can run beside a node or cluster of this format.
    pub const fn check_supported(self) -> Result<(), SkippedRelease> {
        if self.has(Self::OLDEST) { Ok(()) } else { Err(SkippedRelease) }
    }

    /// The version of the program that introduced this format, which is what messages and the manual name.
    pub fn version(self) -> String {
        format!("0.{}", self.0)
    }

    /// Converts the number that another manager reports as its newest supported data format version. Managers of the
    /// first release report 0.
    pub const fn reported(number: u32) -> Self {
        if number == 0 { Self::FIRST } else { Self(number) }
    }
}

/// A node or cluster is more than one release behind this program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "version {newest} cannot run beside versions before {oldest}: upgrade all nodes one version at a time, each time until \
     `swarm status` shows no pending upgrade; or stop the daemons of all nodes, install {newest} on each, and start them again",
    newest = Format::NEWEST.version(),
    oldest = Format::OLDEST.version()
)]
pub struct SkippedRelease;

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
    }

    #[test]
    fn a_release_runs_beside_the_one_before_it() {
        assert_eq!(Format::OLDEST.0 + 1, Format::NEWEST.0, "raise `OLDEST` with `NEWEST`");
        assert_eq!(Format::OLDEST.check_supported(), Ok(()));
        assert_eq!(Format(Format::OLDEST.0 - 1).check_supported(), Err(SkippedRelease));
    }
}
