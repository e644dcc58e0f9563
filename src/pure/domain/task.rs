//! A task: one attempt to run one container in one slot on one node.
//!
//! A task record is small (about 200 bytes): it refers to the version of its service's spec and never copies the spec.
//! `node` is set once, and `status` only advances in the order of [`TaskState`]. A task that has ended is replaced, never
//! restarted.
//!
//! Each field has one writer:
//!
//! | field | writer |
//! |---|---|
//! | `spec`, `slot`, `restarts` | the step that creates the task; for an imported service `app/services/import` |
//! | `node`, `devices`, `cluster_volumes` | `global` or `schedule`; an import's preferred volumes: `app/services/import` |
//! | `addresses` | `planner/networks/allocate` |
//! | `volumes` | `planner/volumes/claims` |
//! | `desired` | the planner's steps; the start of a one-off task: `app/services/one_off` |
//! | `status` | the agent; `orphaned`: `planner/nodes/drain` |
//! | `run` | `planner/modes/job/cron` |
//! | `paused` | `app` |
//! | `is_fencing_exempt` | `planner/nodes/fencing_exemptions` |
//! | `is_retained` | `planner/slots/retained_failures` |

pub mod attachment;
pub mod check_output;
pub mod condition;
pub mod error_line;
pub mod eviction;
pub mod exit_status;
pub mod expansion;
pub mod log_filter;
pub mod log_history;
pub mod log_lines;
mod pause_reason;
pub mod probe_verdict;
pub mod template;

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::condition::TaskCondition;
use self::eviction::EvictionReason;
pub use self::pause_reason::PauseReason;
use super::cluster_volume::mount::AssignedClusterVolume;
use super::node::device::{AssignedDevice, Device};
use super::service::{PortConfig, Service, VersionNumber};
use super::volume::data_set::TaskVolume;
use super::{Meta, NetworkId, NodeId, ServiceId, TaskId, Timestamp};

/// The label that each container of the cluster has, with the id of the container's node.
pub const LABEL_NODE: &str = "com.docker.swarm.node.id";
/// The label that each task's container has, with the task's id.
pub const LABEL_TASK: &str = "com.docker.swarm.task.id";
/// The label that each task's container has, with the name of the task's service.
pub const LABEL_SERVICE_NAME: &str = "com.docker.swarm.service.name";

/// The label with the space-separated names of a container's environment variables that hold secrets.
pub const LABEL_SECRET_VARIABLES: &str = super::labels::SECRET_VARIABLES;

/// The directory below a node's run directory in which each task has one for its secrets, configs and `resolv.conf`.
pub const TASK_FILES_DIRECTORY: &str = "tasks";

pub fn format_secret_variables(names: &[&str]) -> String {
    names.join(" ")
}

pub fn parse_secret_variables(text: &str) -> impl Iterator<Item = &str> {
    text.split(' ')
}

/// One attempt to run one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The id, unique in the cluster.
    pub id: TaskId,
    /// The timestamps and revisions of the task's creation and last changes.
    pub meta: Meta,
    pub service: ServiceId,
    pub spec: VersionNumber,
    /// The slot that the task fills in its service: a replica number or, in a global service, a node.
    pub slot: Slot,
    /// The node that runs the task; set once.
    pub node: Option<NodeId>,
    /// The task's addresses, one per network; set once.
    pub addresses: Vec<TaskAddress>,
    /// The task's desired state, set by the orchestrator. It only advances, in the order of [`TaskState`].
    pub desired: TaskState,
    /// The earliest time at which the task may start (restart delay). It also encodes [`Self::origin`].
    pub not_before: Timestamp,
    /// The crash loop counter: how many earlier tasks of this replica in a row exited soon after starting.
    pub restarts: CrashLoopState,
    /// The status that was reported last.
    pub status: TaskStatus,
    pub paused: bool,
    /// Why the cluster has taken the task off its node; `None` if the task was not evicted.
    pub eviction: Option<EvictionReason>,
    /// The number of the cron job run that the task belongs to; 0 for other services.
    pub run: u64,
    /// The volumes that the task mounts on its node and whose data the cluster tracks, each with the ID of its data;
    /// empty until the task is assigned to a node.
    pub volumes: Vec<TaskVolume>,
    /// The devices that the task holds on its node until it has ended; set once, together with the node.
    pub devices: Vec<AssignedDevice>,
    /// The cluster volumes that the task mounts; set together with the node. Before that, an imported task lists the volumes
    /// of its predecessor, which the scheduler prefers.
    pub cluster_volumes: Vec<AssignedClusterVolume>,
    /// Whether the task's node need not stop it when it reaches no leader, because no successor could start elsewhere.
    pub is_fencing_exempt: bool,
    /// Whether the task has failed and left its slot's history, and is kept only so that users can read its status and logs.
    pub is_retained: bool,
}

/// Why a task was created. It is stored in the task, as a value of `not_before`, so that it outlives the task history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskOrigin {
    /// It takes over from a task that the managers stop, as in an update.
    Replacement,
    /// It was added to its service. Rolling updates do not wait for such a task.
    Added,
    /// It follows a task that has ended by itself. Only such a task has a restart delay.
    Restart,
}

impl Task {
    /// The value of `not_before` for [`TaskOrigin::Added`].
    pub const ADDED: Timestamp = Timestamp(1);

    /// A task of a service's current version that is to run, and has neither a node nor addresses yet.
    pub fn new(id: TaskId, service: &Service, slot: Slot, now: Timestamp) -> Self {
        Self {
            id,
            meta: Meta { created_at: now, updated_at: now, ..Meta::default() },
            service: service.id,
            spec: service.current,
            slot,
            node: None,
            addresses: Vec::new(),
            desired: TaskState::Running,
            not_before: Timestamp::default(),
            restarts: CrashLoopState::default(),
            status: TaskStatus { state: TaskState::New, at: now, ..TaskStatus::default() },
            paused: false,
            eviction: None,
            run: 0,
            volumes: Vec::new(),
            devices: Vec::new(),
            cluster_volumes: Vec::new(),
            is_fencing_exempt: false,
            is_retained: false,
        }
    }

    /// When the task's status was observed, unless the observer's clock was far ahead: then when it was stored.
    pub fn status_time(&self) -> Timestamp {
        const MAX_CLOCK_OFFSET: std::time::Duration = std::time::Duration::from_secs(300);
        let (observed, stored) = (self.status.at, self.meta.updated_at);
        if observed.since(stored) > MAX_CLOCK_OFFSET { stored } else { observed }
    }

    /// Whether the task occupies its slot: neither its desired state nor its observed state is past `Running`.
    pub fn is_live(&self) -> bool {
        self.desired <= TaskState::Running && self.status.state <= TaskState::Running
    }

    /// The earliest time at which the task could run.
    pub fn began(&self) -> Timestamp {
        self.not_before.max(self.meta.created_at)
    }

    pub const fn origin(&self) -> TaskOrigin {
        match self.not_before {
            Timestamp(0) => TaskOrigin::Replacement,
            Self::ADDED => TaskOrigin::Added,
            _ => TaskOrigin::Restart,
        }
    }

    pub fn is_restart(&self) -> bool {
        self.origin() == TaskOrigin::Restart
    }

    /// The count of consecutive quick restarts that the task's replacement inherits.
    pub fn restarts_after(&self) -> CrashLoopState {
        // A rejected task never ran.
        if [TaskState::Complete, TaskState::Failed].contains(&self.status.state) {
            self.restarts.after_exit(self.began(), self.meta.updated_at)
        } else {
            self.restarts
        }
    }

    /// Whether the task is part of an ongoing crash loop.
    pub fn is_restarting(&self, now: Timestamp) -> bool {
        self.is_live() && self.restarts.is_crash_looping(self.began(), now)
    }

    /// Describes the restart streak, such as `12 restarts in 8 min`.
    pub fn restart_summary(&self) -> String {
        let CrashLoopState { count, since } = self.restarts;
        let time = match self.began().since(since).as_secs() {
            seconds @ 0..120 => format!("{seconds} s"),
            seconds @ 120..7_200 => format!("{} min", seconds / 60),
            seconds => format!("{} h", seconds / 3_600),
        };
        format!("{count} restarts in {time}")
    }

    /// The name of the task and its container: `web.1.<task id>`, or `web.<node id>.<task id>` of a
    /// global service.
    pub fn name(&self, service: &str) -> String {
        format!("{service}.{}.{}", self.slot, self.id)
    }

    /// Whether the task's container may still exist.
    pub fn may_run(&self) -> bool {
        self.node.is_some() && self.status.state <= TaskState::Running
    }

    /// Returns the devices that are assigned to one container of the task. The main container's name is empty.
    pub fn devices_of<'a>(&'a self, container: &'a str) -> impl Iterator<Item = &'a Device> {
        self.devices.iter().filter(move |it| it.container == container).map(|it| &it.device)
    }

    /// The node to which the task is assigned or, in a global service, will be assigned.
    pub fn target_node(&self) -> Option<NodeId> {
        self.node.or(match self.slot {
            Slot::Node(node) => Some(node),
            Slot::Number(_) => None,
        })
    }
}

/// A streak of tasks in one slot that each exited soon after starting. It is carried from task to task, so it outlives
/// the records of ended tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct CrashLoopState {
    /// The number of consecutive tasks of the replica that exited soon after starting.
    pub count: u32,
    /// When the first task of the streak exited.
    pub since: Timestamp,
}

impl CrashLoopState {
    /// The uptime after which a task resets its replica's count of consecutive quick restarts.
    const RESET_UPTIME: Duration = Duration::from_secs(600);
    /// The minimum uptime after which a task counts as stable again.
    const MIN_STABLE_UPTIME: Duration = Duration::from_secs(60);
    /// The number of consecutive restarts that counts as a crash loop.
    const CRASH_LOOP_THRESHOLD: u32 = 3;

    /// Returns the replica's count of consecutive quick restarts, updated for another task that ran from `began` to
    /// `ended`.
    #[must_use]
    pub fn after_exit(self, began: Timestamp, ended: Timestamp) -> Self {
        if self.count == 0 || ended.since(began) >= Self::RESET_UPTIME {
            return Self { count: 1, since: ended };
        }
        Self { count: self.count.saturating_add(1), ..self }
    }

    /// Whether a task that started at `began` still counts as crash-looping. It does until it has run three times as long
    /// as the average of the preceding tasks that exited.
    pub fn is_crash_looping(self, began: Timestamp, now: Timestamp) -> bool {
        let average = began.since(self.since) / self.count.max(1);
        let stable_after =
            average.saturating_mul(3).clamp(Self::MIN_STABLE_UPTIME, Self::RESET_UPTIME);
        self.count >= Self::CRASH_LOOP_THRESHOLD && now.since(began) < stable_after
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskAddress {
    pub network: NetworkId,
    pub addr: IpAddr,
}

/// The stable identity of a task within its service, which replacement tasks inherit: a replica number or, in a global
/// service, a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slot {
    /// The replica number in a replicated service: 1, 2, 3, …
    Number(u32),
    /// The node on which the task of a global service runs.
    Node(NodeId),
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Node(node) => node.fmt(f),
        }
    }
}

/// The states of a task, in order (Docker: `TaskState`; moby/swarmkit `design/task_model.md`).
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum TaskState {
    /// The task is created; addresses are not yet allocated.
    #[default]
    New,
    /// Addresses are allocated; the task waits for a node.
    Pending,
    /// The scheduler has chosen a node.
    Assigned,
    Accepted,
    /// The node fetches the image and prepares the container.
    Preparing,
    /// The container is prepared and waits until the desired state is running.
    Ready,
    /// The container is starting, or not yet healthy.
    Starting,
    /// The container runs and is healthy.
    Running,
    /// The container ended by itself without an error.
    Complete,
    /// The container was stopped because the orchestrator wanted it.
    Shutdown,
    /// The container ended with an error.
    Failed,
    /// The node could not prepare the container.
    Rejected,
    /// The task is to be removed (only ever a desired state).
    Remove,
    /// The task's node has been unreachable for too long.
    Orphaned,
}

impl TaskState {
    /// All states, in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// Docker's word for the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }

    /// Whether nothing more can happen to a task in this state.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }

    /// The number of the state in stored records and on the wire: its index in [`Self::ALL`].
    pub fn number(self) -> u32 {
        Self::ALL
            .iter()
            .position(|state| *state == self)
            .map_or(0, |index| u32::try_from(index).unwrap_or_default())
    }

    pub fn from_number(number: u32) -> Option<Self> {
        usize::try_from(number).ok().and_then(|index| Self::ALL.get(index).copied())
    }
}

impl std::fmt::Display for TaskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// The status of a task, as its node or the leader reported it last.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct TaskStatus {
    pub state: TaskState,
    /// When the state was observed, by the clock of the observer.
    pub at: Timestamp,
    /// A human-readable description of the current activity: "started", "preparing", …
    pub message: String,
    /// A human-readable error; empty if there is none.
    pub error: String,
    /// What the task's failed health check, probe or hook has printed; see [`check_output`] for who may read it.
    pub check_output: String,
    /// The task's container, once it is created.
    pub container: Option<ContainerStatus>,
    /// Ports that the engine opened on the host.
    pub ports: Vec<PortConfig>,
}

impl TaskStatus {
    /// Whether the container is running and may receive connections. DNS names do not resolve to a running task that is
    /// unhealthy or not ready.
    pub fn serves(&self) -> bool {
        self.state == TaskState::Running
            && matches!(self.condition(), TaskCondition::Normal | TaskCondition::OtherError(_))
    }

    /// Whether the task runs, but has not been ready for longer than its probe allows.
    pub fn is_overdue(&self) -> bool {
        self.state == TaskState::Running && self.condition().is_overdue()
    }

    pub fn is_newer_than(&self, known: &Self) -> bool {
        (self.state, self.at, &self.message, &self.error)
            > (known.state, known.at, &known.message, &known.error)
    }

    /// Merges two status reports of a task: the more advanced state wins, and for equal states, the later report. The
    /// merge is commutative, associative and idempotent, so duplicates and reorderings are harmless.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        if other.is_newer_than(&self) { other } else { self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ContainerStatus {
    pub id: String,
    /// Process id on the host; 0 while the container does not run.
    pub pid: i64,
    pub exit_code: Option<i64>,
    /// Whether the kernel killed the container for lack of memory.
    pub oom_killed: bool,
    /// The TCP port that the image exposes, if there is exactly one. The reverse proxy uses it unless a route names a
    /// port.
    pub listens: Option<u16>,
    /// When the node has begun to start the container, by its own clock. Agents of 0.8 do not report it.
    pub started_at: Option<Timestamp>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_numbers_never_change() {
        let stored = "New Pending Assigned Accepted Preparing Ready Starting Running Complete Shutdown Failed Rejected Remove Orphaned";
        for (number, name) in (0..).zip(stored.split(' ')) {
            let state = TaskState::from_number(number).unwrap();
            assert_eq!((format!("{state:?}"), state.number()), (name.to_owned(), number));
        }
        assert_eq!(TaskState::from_number(14), None);
    }

    #[test]
    fn a_restart_streak_ends_when_a_task_stays_up() {
        let at = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        let mut row = CrashLoopState::default();
        // A program that dies every 40 s and starts 5 s later.
        for turn in 0..4 {
            row = row.after_exit(at(45 * turn), at(45 * turn + 40));
            let began = at(45 * (turn + 1));
            let goes_on = [1, 39, 200]
                .map(|age| row.is_crash_looping(began, began.after(Duration::from_secs(age))));
            assert_eq!(goes_on, [turn >= 2, turn >= 2, false], "{row:?}");
        }
        assert_eq!(row, CrashLoopState { count: 4, since: at(40) });
        assert_eq!(
            row.after_exit(at(1_000), at(1_700)),
            CrashLoopState { count: 1, since: at(1_700) }
        );
    }

    #[test]
    fn join_takes_the_higher_state_whatever_the_order() {
        let status = |state, at| TaskStatus { state, at: Timestamp(at), ..TaskStatus::default() };
        let early = status(TaskState::Failed, 1);
        let late = status(TaskState::Running, 9);
        assert_eq!(early.clone().join(late.clone()), early);
        assert_eq!(late.clone().join(early.clone()), early);
        assert_eq!(early.clone().join(early.clone()), early);
    }
}
