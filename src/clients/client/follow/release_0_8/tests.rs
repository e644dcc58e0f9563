//! Tests when a wait ends against managers that have no verdict.

use serde_json::json;

use super::*;
use crate::follow::ServiceWait;
use crate::reply;

#[test]
fn closed_route_port_delays_convergence_and_then_fails_it() {
    let outcome = |failure: serde_json::Value, seconds| {
        let service = json!({"ID": "s", "Spec": {"Name": "web"}, "RouteFailure": failure});
        let snapshot =
            ObservedServiceState::new(serde_json::from_value(service).unwrap(), &[], &[]);
        snapshot.is_stable_after(Duration::from_secs(seconds)).map_err(|it| it.1)
    };
    let failure = |is_final: bool| json!({"Message": "closed", "IsMisconfigured": is_final});
    assert_eq!(outcome(json!(null), 10), Ok(true));
    assert_eq!(outcome(failure(false), 100), Ok(false));
    assert_eq!(outcome(failure(false), 120), Err("closed".to_owned()));
    assert_eq!(outcome(failure(true), 10), Err("closed".to_owned()));
    assert_eq!(outcome(failure(true), 1), Ok(false), "the report may be about the previous port");
}

fn snapshot(service: serde_json::Value, tasks: &[(&str, &str)]) -> ObservedServiceState {
    let task = |(number, (desired, state)): (usize, &(&str, &str))| {
        let task = json!({"ID": number.to_string(), "Slot": 1, "NodeID": "n",
                              "DesiredState": desired, "Status": {"State": state}});
        serde_json::from_value(task).unwrap()
    };
    let tasks: Vec<reply::ApiTask> = tasks.iter().enumerate().map(task).collect();
    ObservedServiceState::new(serde_json::from_value(service).unwrap(), &tasks, &[])
}

#[test]
fn cron_job_converges_at_once_unless_a_user_has_started_a_run() {
    let job = |run: serde_json::Value| {
        let status = json!({"JobIteration": {"Index": 1}, "LastExecution": "2026"});
        let spec = json!({"Name": "report", "Mode": {"ReplicatedJob": {"TotalCompletions": 1}}});
        snapshot(json!({"Spec": spec, "JobStatus": status, "Schedule": {"Runs": [run]}}), &[])
    };
    let wait = || ServiceWait::new(AwaitedServiceChange::Update);
    let failed = job(json!({"Number": 1, "Ended": "2026", "Error": "exit 1"}));
    let scheduled = job(json!({"Number": 1, "Due": "2026"}));
    assert_eq!(wait().verdict(&scheduled).state, VerdictState::Succeeded);
    assert_eq!(
        wait().verdict(&failed).state,
        VerdictState::Succeeded,
        "it failed before the update"
    );
    let mut waiting = wait();
    assert_eq!(waiting.verdict(&job(json!({"Number": 1}))).state, VerdictState::Pending);
    assert_eq!(waiting.verdict(&failed).message, "run 1 of job report failed: exit 1");
}

#[test]
fn tasks_that_keep_exiting_successfully_end_the_wait() {
    let service = json!({"Spec": {"Name": "seed", "Mode": {"Replicated": {"Replicas": 1}}}});
    let after = |exits| snapshot(service.clone(), &vec![("shutdown", "complete"); exits]);
    let mut wait = ServiceWait::new(AwaitedServiceChange::Update);
    let causes = [4, 6, 7].map(|exits| wait.verdict(&after(exits)).cause);
    assert_eq!(causes, [None, None, Some(VerdictCause::EarlyExits)]);
}

#[test]
fn a_service_is_starting_only_while_a_node_works_on_a_task_and_none_has_failed() {
    let service = json!({"Spec": {"Mode": {"Replicated": {"Replicas": 1}}}});
    let is_starting = |tasks: &[(&str, &str)]| snapshot(service.clone(), tasks).is_starting();
    assert!(is_starting(&[("running", "preparing")]));
    assert!(!is_starting(&[("running", "pending")]) && !is_starting(&[("running", "running")]));
    assert!(!is_starting(&[("shutdown", "rejected"), ("running", "preparing")]));
}

#[test]
fn one_shot_task_on_a_lost_node_has_failed() {
    let service = json!({"Spec": {"Mode": {"Replicated": {"Replicas": 1}},
                                      "TaskTemplate": {"RestartPolicy": {"Condition": "none"}}}});
    let has_failed = |task| snapshot(service.clone(), &[task]).has_failed();
    assert!(has_failed(("shutdown", "running")) && has_failed(("shutdown", "failed")));
    assert!(!has_failed(("running", "running")) && !has_failed(("shutdown", "complete")));
}
