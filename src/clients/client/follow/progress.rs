//! The progress of a service, computed from one snapshot of the daemon's data without further requests.
//!
//! The counting is done by `domain::progress`. The error of a slot's last failed task stays visible until a task of the
//! slot runs, so that the user sees why a task cannot start.

use std::collections::BTreeSet;

use swarm_domain::node::{NodeStatus, Reachability};
use swarm_domain::service::progress::{
    DesiredReplicas, ReplicaCounts, ReplicaState, ReplicaTaskSummary, has_slot_on, slot_states,
};
use swarm_domain::{Node, ServiceSpec, TaskState, Timestamp};
use swarm_values::units;

use crate::reply;

/// The maximum number of a service's replicas (slots) that get their own line in the progress display.
const MAX_DISPLAYED_SLOTS: usize = 20;
pub(crate) const BAR_STEPS: u32 = 9;

/// The progress of a service towards its desired state: how many of its replicas (slots) have converged, and the state of
/// each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceProgress {
    /// The number of replicas (slots) in their desired state, with a running or completed task.
    pub running: usize,
    /// The total number of the service's replicas (slots).
    pub wanted: usize,
    /// The last task error of a replica that is no longer restarted, because the service's restart policy allows no more
    /// attempts.
    pub given_up: Option<String>,
    /// The progress of each replica (slot), in order; empty if there are too many to show.
    pub slots: Vec<SlotProgress>,
}

/// The progress of one slot of a service (one replica, or one node of a global service), as shown in the progress
/// display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotProgress {
    /// The label of the replica's line in the progress display: its number, such as `1/3`, or its node's name for a
    /// global service.
    pub label: String,
    /// The state of the replica's current task in Docker's wording, such as `running`; empty if the replica has had no
    /// task yet.
    pub state: String,
    /// The filled length of the replica's progress bar, from 0 to `BAR_STEPS`.
    pub step: u32,
    /// The task's error, in one line.
    pub error: String,
}

impl ServiceProgress {
    /// Whether all replicas of the service are in their desired state.
    pub(crate) const fn converged(&self) -> bool {
        self.running == self.wanted
    }
}

/// Identifies a slot of a service: by number, or by node ID for a global service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SlotKey<'a> {
    /// The slot's number; 0 for a global service.
    number: u64,
    /// The ID of the slot's node; empty unless the service is global.
    node: &'a str,
}

pub(crate) fn service_progress(
    service: &reply::ApiService,
    tasks: &[reply::ApiTask],
    nodes: &[reply::ApiNode],
) -> ServiceProgress {
    let spec = &service.spec;
    let job = service.job_status.as_ref().filter(|_| spec.mode.is_job());
    let of_run = |task: &&reply::ApiTask| {
        let run = task.job_iteration.as_ref().map(|it| it.index);
        job.is_none_or(|job| run == Some(job.job_iteration.index))
    };
    let tasks: Vec<&reply::ApiTask> = tasks.iter().filter(of_run).collect();
    // A task stays wanted on a node that is down until its replacement serves. Its state there is unknown.
    let down: BTreeSet<&str> =
        nodes.iter().filter(|it| it.status.state == "down").map(|it| it.id.as_str()).collect();
    let is_lost = |task: &reply::ApiTask| {
        state(&task.status.state) <= TaskState::Running && down.contains(task.node_id.as_str())
    };
    let tried = tasks.iter().copied().filter(|task| !is_lost(task));
    let tried = tried.map(|task| slot_task(task, slot_key_of(spec, task)));
    let stopped = service.stopped.iter().map(|key| parse_slot_key(spec, key));
    let states = slot_states(&spec.restart_policy(), stopped, tried.collect());
    let began = job.and_then(|job| job.last_execution.as_deref()).and_then(units::parse_time);
    let places = DesiredReplicas::of(&spec.mode, spec.replicas(), &states, || {
        let known = nodes.iter().filter(|node| is_eligible_node(node, spec, began));
        let known =
            known.filter(|node| service.data_nodes.as_ref().is_none_or(|it| it.contains(&node.id)));
        known.map(|node| SlotKey { number: 0, node: &node.id }).collect()
    });
    let progress = ReplicaCounts::new(&spec.mode, &places, &states);
    let errors = states.iter().filter(|(key, _)| places.has(key)).filter_map(|(_, state)| {
        if let ReplicaState::GivenUp(error) = state { Some((*error).to_owned()) } else { None }
    });
    let mut errors: Vec<String> = errors.collect();
    let count = |places: u64| usize::try_from(places).unwrap_or(usize::MAX);
    let (running, wanted) = (count(progress.converged()), count(progress.total));
    let is_over = running < wanted && running + errors.len() >= wanted;
    let given_up = (is_over && !errors.is_empty()).then(|| errors.swap_remove(0));
    let lost =
        tasks.iter().filter(|it| is_lost(it) && state(&it.desired_state) < TaskState::Remove);
    let keys = states.keys().copied().chain(lost.map(|it| slot_key_of(spec, it))).collect();
    let slots = slots(&places, keys, nodes).into_iter().map(|(label, key)| {
        let own = || tasks.iter().copied().filter(move |task| Some(slot_key_of(spec, task)) == key);
        slot_progress(label, key.and_then(|key| states.get(&key)).copied(), own)
    });
    ServiceProgress { running, wanted, given_up, slots: slots.collect() }
}

/// Returns the replicas (slots) to show in the progress display. Each comes with its display label and, if it has had
/// tasks, with its slot number or node ID.
fn slots<'a>(
    places: &DesiredReplicas<SlotKey<'a>>,
    keys: BTreeSet<SlotKey<'a>>,
    nodes: &[reply::ApiNode],
) -> Vec<(String, Option<SlotKey<'a>>)> {
    match places {
        DesiredReplicas::Numbered { total, .. }
            if usize::try_from(*total).is_ok_and(|it| it <= MAX_DISPLAYED_SLOTS) =>
        {
            let mut known = keys.into_iter();
            (1..=*total).map(|number| (format!("{number}/{total}"), known.next())).collect()
        }
        DesiredReplicas::OnNodes(all) if all.len() <= MAX_DISPLAYED_SLOTS => {
            let name = |id: &str| {
                let node = nodes.iter().find(|known| known.id == id);
                let name = node.map(|known| known.description.machine.hostname.clone());
                name.unwrap_or_else(|| units::short_id(id).to_owned())
            };
            all.iter().map(|key| (name(key.node), Some(*key))).collect()
        }
        DesiredReplicas::Numbered { .. } | DesiredReplicas::OnNodes(_) => vec![],
    }
}

fn slot_key_of<'a>(spec: &ServiceSpec, task: &'a reply::ApiTask) -> SlotKey<'a> {
    if spec.mode.is_per_node() {
        SlotKey { number: 0, node: &task.node_id }
    } else {
        SlotKey { number: task.slot(), node: "" }
    }
}

/// Parses the identifier of a service's replica (slot): its number, or its node's ID for a global service.
fn parse_slot_key<'a>(spec: &ServiceSpec, name: &'a str) -> SlotKey<'a> {
    if spec.mode.is_per_node() {
        SlotKey { number: 0, node: name }
    } else {
        SlotKey { number: name.parse().unwrap_or_default(), node: "" }
    }
}

fn slot_task<'a>(
    task: &'a reply::ApiTask,
    key: SlotKey<'a>,
) -> ReplicaTaskSummary<'a, SlotKey<'a>> {
    let time = |text: &str| units::parse_time(text).unwrap_or_default();
    // Docker reports `complete` as the desired state of a job's tasks.
    let desired = Some(state(&task.desired_state)).filter(|state| *state != TaskState::Complete);
    ReplicaTaskSummary {
        slot: key,
        created_at: time(&task.created_at),
        ended_at: time(&task.updated_at),
        desired: desired.unwrap_or(TaskState::Running),
        state: state(&task.status.state),
        error: task.status.reason(),
    }
}

/// Whether a global service or job should have a task on this node.
fn is_eligible_node(node: &reply::ApiNode, spec: &ServiceSpec, began: Option<Timestamp>) -> bool {
    let Ok(id) = node.id.parse() else { return false };
    let reachability = match node.status.state.as_str() {
        "ready" => Reachability::Reachable,
        "down" => Reachability::Unreachable,
        _ => Reachability::Unknown,
    };
    let addr = node.status.addr.parse().ok();
    let mut known = Node {
        spec: node.spec.clone(),
        description: Some(node.description.machine.clone()),
        status: NodeStatus { reachability, addr, ..NodeStatus::default() },
        ..Node::new(id, node.spec.role)
    };
    known.meta.created_at = units::parse_time(&node.created_at).unwrap_or_default();
    has_slot_on(&known, spec, began)
}

/// Computes the progress of a replica (slot) from its current task. That is the task whose desired state comes earliest
/// in the task lifecycle; ties are broken by the earliest actual state.
fn slot_progress<'a, T: Iterator<Item = &'a reply::ApiTask>>(
    label: String,
    key: Option<ReplicaState<'_>>,
    tasks: impl Fn() -> T,
) -> SlotProgress {
    let rank = |task: &&reply::ApiTask| (state(&task.desired_state), state(&task.status.state));
    let Some(task) = tasks().min_by_key(rank) else {
        return SlotProgress { label, ..SlotProgress::default() };
    };
    let own = Some(task).filter(|task| !task.status.reason().is_empty());
    let last_failed = || {
        let failed = tasks().filter(|task| !task.status.reason().is_empty());
        failed.max_by(|a, b| a.status.timestamp.cmp(&b.status.timestamp))
    };
    let error = match key {
        Some(ReplicaState::Running | ReplicaState::Completed | ReplicaState::Stopped) => None,
        Some(ReplicaState::Starting | ReplicaState::Vacant | ReplicaState::GivenUp(_)) | None => {
            own.or_else(last_failed)
        }
    };
    SlotProgress {
        label,
        state: task.status.state.clone(),
        step: step(&task.status.state),
        error: error.map(|task| task.status.reason().replace('\n', " ")).unwrap_or_default(),
    }
}

/// Parses a task state. An unknown name counts as `Orphaned`, the last state.
fn state(word: &str) -> TaskState {
    let known = TaskState::ALL.into_iter().find(|state| state.as_str() == word);
    known.unwrap_or(TaskState::Orphaned)
}

/// Returns the length of the progress bar for a task state.
fn step(word: &str) -> u32 {
    match state(word) {
        TaskState::Complete => BAR_STEPS,
        state if state > TaskState::Running => 0,
        state => (state.number() + 2).min(BAR_STEPS),
    }
}

/// Formats a slot's progress bar, such as `running   [=====>   ]`, to fit into `columns`.
pub fn bar(slot: &SlotProgress, columns: usize) -> String {
    let text = if slot.error.is_empty() { slot.state.as_str() } else { slot.error.as_str() };
    let head = format!("{}: ", slot.label);
    if slot.state.is_empty() || !slot.error.is_empty() {
        return units::ellipsis(&format!("{head}{text}"), columns.saturating_sub(1));
    }
    let width = columns.saturating_sub(head.len() + 9 + 3).min(50);
    let done = width * slot.step as usize / BAR_STEPS as usize;
    let arrow =
        if slot.step == BAR_STEPS { "=".repeat(width) } else { format!("{}>", "=".repeat(done)) };
    format!("{head}{text:<9} [{:<width$}]", units::ellipsis(&arrow, width.max(1)))
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::Availability;
    use swarm_domain::service::policy::RestartCondition;

    use super::*;

    fn service(replicas: Option<u64>) -> reply::ApiService {
        let mode = replicas.map_or_else(
            || serde_json::json!({"Global": {}}),
            |replicas| serde_json::json!({"Replicated": {"Replicas": replicas}}),
        );
        serde_json::from_value(
            serde_json::json!({"ID": "s", "Spec": {"Name": "web", "Mode": mode}}),
        )
        .unwrap()
    }

    fn task(slot: u64, node: &str, desired: &str, state: &str, err: &str) -> reply::ApiTask {
        serde_json::from_value(serde_json::json!({
            "ID": format!("{slot}{node}{state}"), "Slot": slot, "NodeID": node,
            "DesiredState": desired, "Status": {"State": state, "Err": err, "Timestamp": "2026"},
        }))
        .unwrap()
    }

    fn node(id: &str, state: &str) -> reply::ApiNode {
        serde_json::from_value(serde_json::json!({
            "ID": id, "Status": {"State": state}, "Description": {"Hostname": format!("host-{id}")},
        }))
        .unwrap()
    }

    #[test]
    fn a_task_on_a_node_that_is_down_does_not_count() {
        let ids = [1, 2].map(|id| swarm_domain::NodeId::from_bytes([id; 16]).to_string());
        let nodes = [node(&ids[0], "ready"), node(&ids[1], "down")];
        let lost = task(2, &ids[1], "running", "running", "may still run on b, which is down");
        let tasks = [task(1, &ids[0], "running", "running", ""), lost];
        let replicated = service_progress(&service(Some(2)), &tasks, &nodes);
        assert_eq!((replicated.running, replicated.wanted), (1, 2));
        assert_eq!(replicated.slots[1].error, "may still run on b, which is down");
        let global = service_progress(&service(None), &tasks, &nodes);
        assert_eq!((global.running, global.wanted), (1, 1));
    }

    #[test]
    fn only_running_tasks_that_are_desired_to_run_count() {
        let nodes = [node("a", "ready"), node("b", "down")];
        let tasks = [
            task(1, "a", "running", "running", ""),
            task(2, "b", "shutdown", "running", ""),
            task(3, "a", "running", "preparing", ""),
            task(3, "a", "shutdown", "running", ""),
        ];
        let picture = service_progress(&service(Some(3)), &tasks, &nodes);
        assert_eq!((picture.running, picture.wanted, picture.converged()), (1, 3, false));
        let states: Vec<&str> = picture.slots.iter().map(|slot| slot.state.as_str()).collect();
        assert_eq!(states, ["running", "running", "preparing"]);
    }

    #[test]
    fn the_last_error_stays_until_the_slot_runs() {
        let nodes = [node("a", "ready")];
        let mut tasks = vec![
            task(1, "a", "shutdown", "rejected", "No such image: nosuch:1"),
            task(1, "a", "ready", "ready", ""),
        ];
        let failing = service_progress(&service(Some(1)), &tasks, &nodes);
        assert_eq!(failing.slots[0].error, "No such image: nosuch:1");
        assert_eq!(bar(&failing.slots[0], 80), "1/1: No such image: nosuch:1");
        tasks[1] = task(1, "a", "running", "running", "");
        let healed = service_progress(&service(Some(1)), &tasks, &nodes);
        assert_eq!(healed.slots[0].error, "");
        assert!(healed.converged());
    }

    #[test]
    fn completed_task_is_converged_unless_it_will_be_restarted() {
        let nodes = [node("a", "ready")];
        let tasks = [task(1, "a", "shutdown", "complete", "")];
        let mut wanted = service(Some(1));
        assert!(!service_progress(&wanted, &tasks, &nodes).converged());
        let policy = wanted.spec.task_template.restart_policy.get_or_insert_default();
        policy.condition = Some(RestartCondition::OnFailure);
        assert!(service_progress(&wanted, &tasks, &nodes).converged());
    }

    #[test]
    fn global_services_need_one_task_per_eligible_node() {
        let ids = [1, 2, 3].map(|id| swarm_domain::NodeId::from_bytes([id; 16]).to_string());
        let [a, b, c] = &ids;
        let nodes = [node(a, "ready"), node(b, "ready"), node(c, "down")];
        // The first node has its task, the second is still to get one.
        let tasks = [task(0, a, "running", "running", ""), task(0, c, "shutdown", "running", "")];
        let mut wanted = service(None);
        let shown = service_progress(&wanted, &tasks, &nodes);
        assert_eq!((shown.running, shown.wanted), (1, 2));
        assert_eq!(shown.slots[1].label, format!("host-{b}"));
        let placement = wanted.spec.task_template.placement.get_or_insert_default();
        placement.constraints.push(format!("node.id=={a}"));
        assert!(service_progress(&wanted, &tasks, &nodes).converged());
    }

    #[test]
    fn exhausted_restart_policy_is_distinguished_from_pending_restart() {
        let nodes = [node("a", "ready")];
        let failed = |number: u64| reply::ApiTask {
            created_at: format!("2026-01-01T00:00:0{number}Z"),
            updated_at: format!("2026-01-01T00:00:0{number}Z"),
            ..task(1, "a", "shutdown", "failed", "task: non-zero exit (3)")
        };
        let mut wanted = service(Some(1));
        let reason = |wanted: &reply::ApiService, count| {
            let tasks: Vec<reply::ApiTask> = (1..=count).map(failed).collect();
            service_progress(wanted, &tasks, &nodes).given_up
        };
        assert_eq!(reason(&wanted, 4), None);
        let policy = wanted.spec.task_template.restart_policy.get_or_insert_default();
        policy.max_attempts = Some(2);
        assert_eq!(reason(&wanted, 2), None);
        assert_eq!(reason(&wanted, 3).as_deref(), Some("task: non-zero exit (3)"));
    }

    #[test]
    fn failed_task_on_an_ineligible_node_is_ignored() {
        let ids = [1, 2].map(|id| swarm_domain::NodeId::from_bytes([id; 16]).to_string());
        let mut nodes = ids.each_ref().map(|id| node(id, "ready"));
        let tasks = [
            task(0, &ids[0], "running", "running", ""),
            task(0, &ids[1], "shutdown", "failed", "exit 1"),
        ];
        assert!(!service_progress(&service(None), &tasks, &nodes).converged());
        nodes[1].spec.availability = Availability::Drain;
        assert!(service_progress(&service(None), &tasks, &nodes).converged());
    }

    #[test]
    fn global_service_without_eligible_nodes_is_converged() {
        let nodes = [node("a", "down")];
        assert!(service_progress(&service(None), &[], &nodes).converged());
        assert!(service_progress(&service(Some(0)), &[], &nodes).converged());
        assert!(!service_progress(&service(Some(1)), &[], &nodes).converged());
        let done = [task(0, "a", "shutdown", "complete", "")];
        assert!(service_progress(&service(None), &done, &nodes).converged());
    }

    #[test]
    fn only_tasks_completed_in_the_current_job_run_count() {
        let service: reply::ApiService = serde_json::from_value(serde_json::json!({
            "ID": "s", "JobStatus": {"JobIteration": {"Index": 1}},
            "Spec": {"Name": "resize", "Mode": {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 3}}},
        }))
        .unwrap();
        let task = |slot: u64, run: u64, desired: &str, state: &str| -> reply::ApiTask {
            serde_json::from_value(serde_json::json!({
                "ID": format!("{slot}{run}{state}"), "Slot": slot, "JobIteration": {"Index": run},
                "DesiredState": desired, "Status": {"State": state, "Timestamp": "2026"},
            }))
            .unwrap()
        };
        let mut tasks = vec![
            task(0, 0, "remove", "complete"),
            task(0, 1, "complete", "complete"),
            task(1, 1, "shutdown", "failed"),
            task(1, 1, "complete", "running"),
        ];
        let shown = service_progress(&service, &tasks, &[]);
        assert_eq!((shown.running, shown.wanted), (1, 3));
        let states: Vec<&str> = shown.slots.iter().map(|slot| slot.state.as_str()).collect();
        assert_eq!(states, ["complete", "running", ""]);
        tasks.extend([task(1, 1, "complete", "complete"), task(2, 1, "complete", "complete")]);
        tasks.remove(3);
        assert!(service_progress(&service, &tasks, &[]).converged());
    }
    #[test]
    fn bars_grow_and_fit() {
        let slot = |state: &str| SlotProgress {
            label: "1/1".to_owned(),
            state: state.to_owned(),
            step: step(state),
            error: String::new(),
        };
        let full = bar(&slot("running"), 80);
        assert_eq!(full, format!("1/1: running   [{}]", "=".repeat(50)));
        assert!(bar(&slot("preparing"), 80).contains("=>"));
        assert!(bar(&slot("pending"), 40).chars().count() <= 40);
    }
}
