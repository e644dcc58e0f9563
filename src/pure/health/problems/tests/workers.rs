//! Tests of a worker that is between two runs.

use super::*;
use crate::indicators::HealthLevel;
use crate::services::task_failures::current_failures;

/// Adds `web2` with a restart delay. It has failed once and then exited with 0 at once, and its next task is prepared.
fn between_runs(delay_seconds: u64) -> Fixture {
    let mut fixture = Fixture::new();
    let policy = json!({"RestartPolicy": {"Delay": at(delay_seconds).0}});
    fixture.deploy(2, 2, json!({"TaskTemplate": policy}));
    fixture.edit_task(2, |it| {
        (it.desired, it.status.state) = (TaskState::Shutdown, TaskState::Failed)
    });
    for (number, state, desired) in
        [(3, TaskState::Complete, TaskState::Shutdown), (4, TaskState::Ready, TaskState::Ready)]
    {
        let task = Task { slot: Slot::Number(1), desired, ..placed(number, 2, 2, state) };
        fixture.commit(vec![create(task)]);
    }
    fixture
}

#[test]
fn a_worker_is_well_between_two_runs() {
    let fixture = between_runs(60);
    assert_eq!(fixture.report(&[]).verdict, "all is well");
    let shown = &fixture.indicators(&[]).services[&service_id(2)];
    assert_eq!((shown.level, shown.label.as_str()), (HealthLevel::Healthy, "between runs"));
    let service = fixture.state.service(service_id(2)).unwrap();
    assert!(current_failures(&fixture.state, service, at(100)).is_empty());
}

#[test]
fn neither_a_tight_loop_nor_a_next_run_that_does_not_start_is_well() {
    assert_eq!(between_runs(5).titles(&[]), ["web2 runs 0 of 1 task"]);
    let mut fixture = between_runs(60);
    assert!(!report(&HealthInputs { now: at(200), ..fixture.facts() }, &[]).is_healthy);
    fixture.edit_task(4, |it| it.status.error = "no such image".into());
    assert_eq!(texts(&fixture.only_problem(&[])), ["no such image"]);
}
