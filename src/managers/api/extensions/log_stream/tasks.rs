//! Tracks which tasks a stream of merged logs reads and how far, and converts their log items to events.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_api_types::logs::{LogEvent, LogLineMessage, OutputStreamName};
use swarm_app::Caller;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Reachability;
use swarm_domain::task::Slot;
use swarm_domain::task::log_lines::ENGINE_LINE_PART_BYTES;
use swarm_domain::{NodeId, ServiceId, Task, TaskId, Timestamp};
use swarm_state::State;

use super::request::LogTarget;
use crate::logs::source::{LogItem, LogStream};

/// The maximum number of tasks whose logs one stream reads at a time. Running and newer tasks are preferred.
const MAX_TASKS: usize = 256;
/// The length after which a line is truncated. The engine sends a longer line in parts, of which only the first is needed.
const MAX_LINE_BYTES: usize = ENGINE_LINE_PART_BYTES;

/// The tasks whose logs one stream reads.
#[derive(Debug)]
pub(super) struct LoggedTasks {
    pub(super) target: LogTarget,
    caller: Caller,
    tasks: BTreeMap<TaskId, LoggedTask>,
    /// The tasks that are not read because there are too many.
    omitted: BTreeSet<TaskId>,
    /// The nodes that the client was told do not respond.
    unreachable: BTreeSet<NodeId>,
}

/// A task whose log is read, with the names that its lines carry.
#[derive(Debug)]
struct LoggedTask {
    service: ServiceId,
    service_name: String,
    slot: Option<u32>,
    node: NodeId,
    node_name: String,
    /// Whether the log could not be read, and is requested again when the task's node becomes reachable.
    is_interrupted: bool,
    containers: BTreeMap<String, ContainerReadProgress>,
}

/// How far the log of one container has been read.
#[derive(Debug, Default)]
struct ContainerReadProgress {
    /// The time of the newest line that was read.
    newest: Option<Timestamp>,
    /// Lines up to this time were read by an earlier subscription, and are skipped as duplicates.
    read_before: Option<Timestamp>,
    /// The times of the last truncated line on standard output and on standard error. All parts of a line have its time.
    truncated: [Option<Timestamp>; 2],
}

/// What a stream of merged logs must do after a change of the cluster state.
#[derive(Debug, Default)]
pub(super) struct LoggedTaskChanges {
    /// The tasks whose logs must be requested.
    pub(super) subscribe: Vec<TaskId>,
    pub(super) notices: Vec<LogEvent>,
}

impl LoggedTasks {
    pub(super) const fn new(target: LogTarget, caller: Caller) -> Self {
        Self {
            target,
            caller,
            tasks: BTreeMap::new(),
            omitted: BTreeSet::new(),
            unreachable: BTreeSet::new(),
        }
    }

    /// Whether the caller may no longer see a service whose logs are read.
    pub(super) fn is_access_revoked(&self, state: &State) -> bool {
        let mut services: BTreeSet<_> = self.tasks.values().map(|task| task.service).collect();
        if let LogTarget::Service(service) = self.target {
            services.insert(service);
        }
        services
            .iter()
            .any(|id| state.service(*id).is_some() && !self.caller.sees_service(state, *id))
    }

    /// Adds the target's new tasks, forgets deleted ones, and notes which of their nodes respond.
    pub(super) fn refresh(&mut self, state: &State) -> LoggedTaskChanges {
        self.tasks.retain(|id, _| state.task(*id).is_some());
        self.omitted.retain(|id| state.task(*id).is_some());
        let mut changes = LoggedTaskChanges::default();
        self.add_new_tasks(state, &mut changes);
        let mut unreachable = BTreeSet::new();
        let mut reported = BTreeSet::new();
        for (id, task) in &mut self.tasks {
            let responds = is_reachable(state, task.node);
            if !responds {
                unreachable.insert(task.node);
            }
            if responds != self.unreachable.contains(&task.node) {
                continue;
            }
            if responds && task.is_interrupted {
                changes.subscribe.push(*id);
            }
            if reported.insert(task.node) {
                let node = task.node_name.clone();
                changes.notices.push(if responds {
                    LogEvent::NodeReachable { node }
                } else {
                    let message =
                        format!("node {node} does not respond: the logs of its tasks are missing");
                    LogEvent::NodeUnreachable { node, message }
                });
            }
        }
        self.unreachable = unreachable;
        changes
    }

    fn add_new_tasks(&mut self, state: &State, changes: &mut LoggedTaskChanges) {
        let mut new = self.target.tasks(state, &self.caller);
        new.retain(|task| !self.tasks.contains_key(&task.id) && !self.omitted.contains(&task.id));
        new.dyn_sort_by_key(|task| Reverse((task.may_run(), task.meta.created_at)));
        let running = self.tasks.keys().filter_map(|id| state.task(*id)).filter(|it| it.may_run());
        let omitted = new.split_off(MAX_TASKS.saturating_sub(running.count()).min(new.len()));
        if self.omitted.is_empty() && !omitted.is_empty() {
            let message = format!(
                "only the logs of {MAX_TASKS} tasks are read: select a service or a task to read the others"
            );
            changes.notices.push(LogEvent::TooManyTasks { message });
        }
        self.omitted.extend(omitted.iter().map(|task| task.id));
        for task in new {
            let logged = LoggedTask::new(state, task);
            if !logged.is_interrupted {
                changes.subscribe.push(task.id);
            }
            self.tasks.insert(task.id, logged);
        }
    }

    /// Prepares for a new subscription to the logs of tasks, which may repeat lines that were already read.
    pub(super) fn begin_subscription(&mut self, tasks: &[TaskId]) {
        for id in tasks {
            let Some(task) = self.tasks.get_mut(id) else { continue };
            task.is_interrupted = false;
            for progress in task.containers.values_mut() {
                progress.read_before = progress.newest;
            }
        }
    }

    /// Converts a log item to its event; `None` for a duplicate, and for the later parts of a truncated line.
    pub(super) fn event(&mut self, item: &LogItem) -> Option<LogEvent> {
        let task = self.tasks.get_mut(&item.task)?;
        let stream = match item.stream {
            LogStream::Stdout => OutputStreamName::Stdout,
            LogStream::Stderr => OutputStreamName::Stderr,
            LogStream::Warning => {
                task.is_interrupted = true;
                let message = String::from_utf8_lossy(&item.data).trim_end().to_owned();
                let (task, node) = (item.task.to_string(), task.node_name.clone());
                return Some(LogEvent::OutputMissing { task, node, message });
            }
        };
        let progress = task.containers.entry(item.container.clone()).or_default();
        let last_truncated = &mut progress.truncated[usize::from(item.stream == LogStream::Stderr)];
        // Lines of unknown time cannot be recognized as duplicates or as parts.
        let at = Some(item.at).filter(|at| at.0 > 0);
        if at.is_some() && (at <= progress.read_before || at == *last_truncated) {
            return None;
        }
        let (text, truncated) = line_text(&item.data);
        *last_truncated = at.filter(|_| truncated);
        progress.newest = progress.newest.max(at);
        Some(LogEvent::Line(LogLineMessage {
            time: item.at.to_string(),
            service: task.service_name.clone(),
            task: item.task.to_string(),
            slot: task.slot,
            node: task.node_name.clone(),
            container: item.container.clone(),
            stream,
            text,
            truncated,
        }))
    }
}

impl LoggedTask {
    fn new(state: &State, task: &Task) -> Self {
        let node = task.node.unwrap_or_default();
        Self {
            service: task.service,
            service_name: state.service(task.service).map(|it| it.name.clone()).unwrap_or_default(),
            slot: match task.slot {
                Slot::Number(number) => Some(number),
                Slot::Node(_) => None,
            },
            node,
            node_name: state.node(node).map_or_else(|| node.to_string(), |it| it.title()),
            is_interrupted: !is_reachable(state, node),
            containers: BTreeMap::new(),
        }
    }
}

fn is_reachable(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.status.reachability == Reachability::Reachable)
}

/// Returns the text of a log line without its line ending, and whether the line is truncated.
fn line_text(data: &[u8]) -> (String, bool) {
    let line = data.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let truncated = line.map_or(data.len() >= MAX_LINE_BYTES, |line| line.len() > MAX_LINE_BYTES);
    let line = line.unwrap_or(data);
    (String::from_utf8_lossy(&line[..line.len().min(MAX_LINE_BYTES)]).into_owned(), truncated)
}
