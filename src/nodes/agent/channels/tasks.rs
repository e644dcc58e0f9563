//! The statuses of this node's tasks, on their way to the manager and the journal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::task::ContainerStatus;
use swarm_domain::{TaskId, TaskState, TaskStatus};
use swarm_env::AsyncTaskScope;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::journal::journal_writer::{self, PendingJournalEntry};
use crate::journal::{AssignmentJournal, JournalEntry};

/// Written by the task runners.
#[derive(Debug)]
pub(crate) struct TaskChannels {
    pub(crate) local: watch::Sender<Arc<BTreeMap<TaskId, bool>>>,
    /// Number of tasks that are waiting to stop until all nodes have removed them from load balancing. Written by the
    /// task runners.
    pub(crate) draining: watch::Sender<usize>,
    /// Number of times that the connection to the engine was made or lost.
    pub(crate) engine: watch::Sender<u64>,
    /// Number of containers started so far.
    pub(crate) started: watch::Sender<u64>,
    /// Counter that is incremented whenever a task on this node reports a status, starts or ends, to wake up watchers.
    pub(crate) changes: watch::Sender<u64>,
    /// Why the journal cannot be written.
    pub(crate) journal_error: watch::Sender<Option<String>>,
    /// Wakes the session with the manager when a task status is waiting to be sent.
    pub(crate) to_send: Notify,
    statuses: Mutex<TaskStatuses>,
    entries: mpsc::Sender<PendingJournalEntry>,
}

#[derive(Debug, Default)]
struct TaskStatuses {
    latest: BTreeMap<TaskId, TaskStatus>,
    /// The engine's IDs of each task's sidecar and init containers.
    auxiliary_containers: BTreeMap<TaskId, Vec<String>>,
    unsent: BTreeSet<TaskId>,
}

impl TaskChannels {
    /// Continues with the statuses of the journal, and starts its writer.
    pub(super) fn new(journal: AssignmentJournal, scope: &AsyncTaskScope) -> Self {
        let latest = journal.content().statuses.clone();
        let (entries, journal_error) = journal_writer::start(journal, scope);
        Self {
            local: watch::Sender::default(),
            draining: watch::Sender::default(),
            engine: watch::Sender::default(),
            started: watch::Sender::default(),
            changes: watch::Sender::default(),
            journal_error,
            to_send: Notify::new(),
            statuses: Mutex::new(TaskStatuses { latest, ..TaskStatuses::default() }),
            entries,
        }
    }

    pub(crate) fn status(&self, task: TaskId) -> Option<TaskStatus> {
        self.statuses.lock().latest.get(&task).cloned()
    }

    pub(crate) fn task_counts(&self) -> BTreeMap<TaskState, usize> {
        let mut task_counts = BTreeMap::new();
        for status in self.statuses.lock().latest.values() {
            *task_counts.entry(status.state).or_default() += 1;
        }
        task_counts
    }

    pub(crate) fn running_tasks(&self) -> BTreeSet<TaskId> {
        let statuses = self.statuses.lock();
        let running = statuses.latest.iter().filter(|(_, it)| it.state == TaskState::Running);
        running.map(|(task, _)| *task).collect()
    }

    /// The containers of the tasks that run.
    pub(crate) fn containers(&self) -> BTreeMap<TaskId, ContainerStatus> {
        let statuses = self.statuses.lock();
        let running = statuses.latest.iter().filter(|(_, it)| it.state == TaskState::Running);
        running.filter_map(|(task, it)| Some((*task, it.container.clone()?))).collect_map()
    }

    /// The engine's IDs of each task's sidecar and init containers.
    pub(crate) fn auxiliary_containers(&self) -> BTreeMap<TaskId, Vec<String>> {
        self.statuses.lock().auxiliary_containers.clone()
    }

    /// Records the sidecar and init containers of a task.
    pub(crate) fn set_auxiliary_containers(&self, task: TaskId, ids: Vec<String>) {
        let auxiliary_containers = &mut self.statuses.lock().auxiliary_containers;
        match ids.is_empty() {
            true => auxiliary_containers.remove(&task),
            false => auxiliary_containers.insert(task, ids),
        };
    }

    /// Records a task's status, queues it for the manager and writes it to the journal.
    pub(crate) async fn report(&self, task: TaskId, status: TaskStatus) {
        {
            let mut statuses = self.statuses.lock();
            statuses.latest.insert(task, status.clone());
            statuses.unsent.insert(task);
        }
        self.to_send.notify_one();
        self.notify_task_changed();
        // The journal writer ends only together with the agent, so a failed send needs no handling.
        drop(self.entries.send((JournalEntry::Status(task, status), None)).await);
    }

    /// Whether an unsent task status must be sent at once, because its task is running, has ended or has an error.
    /// Statuses with a state before `Running` may be delayed.
    pub(crate) fn has_urgent(&self) -> bool {
        let TaskStatuses { latest, unsent, .. } = &*self.statuses.lock();
        let mut statuses = unsent.iter().filter_map(|task| latest.get(task));
        statuses.any(|it| it.state >= TaskState::Running || !it.error.is_empty())
    }

    /// Takes at most `max` unsent statuses, oldest task first, and marks them as sent.
    pub(crate) fn take_unsent(&self, max: usize) -> Vec<(TaskId, TaskStatus)> {
        let mut statuses = self.statuses.lock();
        let tasks: Vec<_> = statuses.unsent.iter().take(max).copied().collect();
        tasks
            .into_iter()
            .filter_map(|task| {
                statuses.unsent.remove(&task);
                Some((task, statuses.latest.get(&task)?.clone()))
            })
            .collect()
    }

    /// The statuses of all tasks on this node, for the Hello message that opens a session with a manager.
    pub(crate) fn statuses(&self) -> BTreeMap<TaskId, TaskStatus> {
        self.statuses.lock().latest.clone()
    }

    /// Queues for sending every task status that has changed since the Hello message that opened the new session. This
    /// includes statuses that were sent through the previous session meanwhile.
    pub(crate) fn requeue_changed_since_hello(&self, hello: &BTreeMap<TaskId, TaskStatus>) {
        let TaskStatuses { latest, unsent, .. } = &mut *self.statuses.lock();
        let news = latest.iter().filter(|(task, status)| hello.get(task) != Some(status));
        *unsent = news.map(|(task, _)| *task).collect();
    }

    /// Removes a finished task.
    pub(crate) fn forget(&self, task: TaskId) {
        let mut statuses = self.statuses.lock();
        statuses.latest.remove(&task);
        statuses.auxiliary_containers.remove(&task);
        statuses.unsent.remove(&task);
        drop(statuses);
        self.set_local(task, None);
        self.notify_task_changed();
    }

    /// Signals that the state of a task may have changed.
    pub(crate) fn notify_task_changed(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    pub(crate) fn container_started(&self) {
        self.started.send_modify(|count| *count += 1);
        self.notify_task_changed();
    }

    /// Publishes to this node's load balancing whether a local task can serve requests; `None` removes the task's entry.
    pub(crate) fn set_local(&self, task: TaskId, serving: Option<bool>) {
        self.local.send_if_modified(|local| {
            if local.get(&task).copied() == serving {
                return false;
            }
            let local = Arc::make_mut(local);
            match serving {
                Some(serving) => local.insert(task, serving),
                None => local.remove(&task),
            };
            true
        });
    }

    /// Writes a journal entry and waits until it is on disk.
    pub(crate) async fn write(&self, entry: JournalEntry) -> Result<(), String> {
        let (done, written) = oneshot::channel();
        let ended = || "the agent is stopping".to_owned();
        self.entries.send((entry, Some(done))).await.map_err(|_| ended())?;
        written.await.map_err(|_| ended())?
    }

    /// Signals that the connection to the engine was made or lost.
    pub(crate) fn engine_changed(&self) {
        self.engine.send_modify(|count| *count += 1);
    }
}
