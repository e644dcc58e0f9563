//! Fault injection for tests: deliberate bugs that prove that the test suites would find them, and failpoints at which a
//! real process dies or pauses. In production no fault is active.

use super::Clock;
use super::failpoints::{Failpoint, Failpoints};

/// A bug that tests can switch on. For each bug there is a test suite that must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Raft log entries are acknowledged before the disk sync has made them durable.
    AckBeforeBarrier,
    /// Injected bug: a Raft vote is granted without having been written to disk.
    VoteNotWritten,
    /// Injected bug: the Raft log is truncated in memory only, not on disk.
    TruncateLost,
    /// Injected bug: the Raft log is purged although the snapshot that replaces the purged entries was not written to
    /// disk.
    SnapshotNotWritten,
    /// A Raft log is accepted although it ends before the separately stored index of the last durable entry, so that
    /// entries are missing.
    FloorIgnored,
    /// A linearizable read is served from the local state without confirmation by a quorum.
    ReadWithoutQuorum,
    /// A new leader reports its state as up to date before it has applied an entry of its own term.
    LeaderTooEarly,
    /// Applying the same Raft log entry gives different results on different members.
    ApplyDiverges,
    /// Injected bug: some change events of the Raft store are not delivered to their subscribers.
    EventLost,
    /// A Raft proposal whose outcome is unknown is wrongly reported as not written.
    UnknownIsRefused,
    /// Injected bug: a Raft leader that is too unhealthy to lead does not step down.
    UnfitLeaderStays,
    /// An agent does not report the Raft log position of its task assignments, and accepts outdated assignments.
    StaleAssignments,
    /// An agent acts on assignments that are not on its disk yet.
    JournalNotSynced,
    /// Injected bug: a restarted agent does not look for the containers that are already running.
    AdoptsNothing,
    /// An agent reports that a task has ended before its container has.
    ShutdownTooEarly,
    /// A new leader declares nodes down before they had time to connect.
    LeaderWithoutGracePeriod,
    /// Injected bug: a task's IP address is released for reuse too early, as soon as the task has ended.
    AddressFreedEarly,
    /// Injected bug: every secret is sent to every node, including nodes whose tasks do not use it.
    SecretToAll,
    /// DNS names still resolve to tasks that have ended.
    EndpointsKept,
    /// A rolling update replaces all tasks at once, ignoring the service's update configuration.
    UpdateAtOnce,
    /// Nodes are not notified that their role has changed.
    RoleChangeNotSent,
    /// Injected bug: some cluster events are not delivered to API clients.
    ApiEventLost,
}

impl InjectedBug {
    /// The injected bugs of the Raft store that the simulation tests must detect.
    ///
    /// Two others are found elsewhere: `FloorIgnored` with damaged directories (`tests/power`), `UnfitLeaderStays` with
    /// impaired leaders (`tests/sim/fitness`).
    pub const RAFT: [Self; 9] = [
        Self::AckBeforeBarrier,
        Self::VoteNotWritten,
        Self::TruncateLost,
        Self::SnapshotNotWritten,
        Self::ReadWithoutQuorum,
        Self::LeaderTooEarly,
        Self::ApplyDiverges,
        Self::EventLost,
        Self::UnknownIsRefused,
    ];

    /// Bugs of the cluster manager that the simulation must find.
    pub const CLUSTER: [Self; 11] = [
        Self::StaleAssignments,
        Self::JournalNotSynced,
        Self::AdoptsNothing,
        Self::ShutdownTooEarly,
        Self::LeaderWithoutGracePeriod,
        Self::AddressFreedEarly,
        Self::SecretToAll,
        Self::EndpointsKept,
        Self::UpdateAtOnce,
        Self::RoleChangeNotSent,
        Self::ApiEventLost,
    ];
}

/// The faults that are injected into a process; none by default.
#[derive(Clone, Copy, Debug, Default)]
pub struct InjectedFaults {
    bug: Option<InjectedBug>,
    points: Option<&'static Failpoints>,
}

impl InjectedFaults {
    pub const NONE: Self = Self { bug: None, points: None };

    /// Creates faults with a single injected bug, to check that the tests detect it.
    pub const fn with(bug: InjectedBug) -> Self {
        Self { bug: Some(bug), points: None }
    }

    /// Whether the given injected bug (a deliberate bug that tests must detect) is enabled. Release builds contain no
    /// code for injected bugs.
    pub fn has(self, bug: InjectedBug) -> bool {
        cfg!(debug_assertions) && self.bug == Some(bug)
    }

    /// Creates faults with the failpoints that an environment variable configures. Their hits are counted until the
    /// process ends.
    pub fn armed(points: Failpoints) -> Self {
        Self { bug: None, points: Some(Box::leak(Box::new(points))) }
    }

    /// Runs the effect of a failpoint in blocking code.
    pub fn hit(self, point: Failpoint) {
        if let Some(points) = self.points {
            points.hit(point);
        }
    }

    /// Runs the effect of a failpoint in async code.
    pub async fn hit_async(self, point: Failpoint, clock: &dyn Clock) {
        if let Some(points) = self.points {
            points.hit_async(point, clock).await;
        }
    }
}
