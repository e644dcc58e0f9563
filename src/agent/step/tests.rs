//! Tests of the operation that follows from each combination of facts.

use super::*;

const UP: ObservedContainer =
    ObservedContainer::Present(ContainerPhase::Running(ContainerHealth::Unchecked));
const CREATED: ObservedContainer = ObservedContainer::Present(ContainerPhase::Created);
const EXITED: ObservedContainer = ObservedContainer::Present(ContainerPhase::Exited {
    code: 1,
    oom_killed: false,
    unhealthy: false,
});

fn facts(goal: TaskGoal, state: TaskState, seen: ObservedContainer) -> TaskSnapshot {
    let (start_gate, traffic) = (TaskStartCondition::Open, TaskTrafficState::None);
    let (auxiliary, has_running_auxiliary) = (AuxiliaryAction::Nothing, false);
    let (probe_stage, has_probe_update) = (ProbeStage::Started, false);
    TaskSnapshot {
        goal,
        state,
        seen,
        blocker: None,
        start_gate,
        traffic,
        pause_change: None,
        probe_stage,
        has_hooks: false,
        has_probe_update,
        auxiliary,
        has_running_auxiliary,
    }
}

fn check(goal: TaskGoal, state: TaskState, seen: ObservedContainer, wanted: Operation) {
    assert_eq!(step(&facts(goal, state, seen)), wanted, "{goal:?} {state} {seen:?}");
}

#[test]
fn task_lifecycle_advances_in_order() {
    use Operation::{AwaitEvent, Create, Inspect, Report, Start};
    use TaskState as S;
    check(TaskGoal::Run, S::Assigned, ObservedContainer::Unknown, Inspect);
    check(TaskGoal::Run, S::Assigned, ObservedContainer::Absent, Report(S::Accepted));
    check(TaskGoal::Run, S::Accepted, ObservedContainer::Absent, Report(S::Preparing));
    check(TaskGoal::Run, S::Preparing, ObservedContainer::Absent, Create);
    check(TaskGoal::Run, S::Preparing, CREATED, Report(S::Ready));
    check(TaskGoal::Run, S::Ready, CREATED, Report(S::Starting));
    check(TaskGoal::Run, S::Starting, CREATED, Start);
    check(TaskGoal::Run, S::Starting, UP, Report(S::Running));
    check(TaskGoal::Run, S::Running, UP, AwaitEvent);
    let hooked = TaskSnapshot { has_hooks: true, ..facts(TaskGoal::Run, S::Starting, UP) };
    assert_eq!(step(&hooked), Operation::RunHooks);
    let ended = Operation::Ended { code: 1, oom_killed: false, unhealthy: false };
    check(TaskGoal::Run, S::Running, EXITED, ended);
    check(TaskGoal::Run, S::Failed, EXITED, Operation::Idle);
}

#[test]
fn a_container_is_paused_once_it_runs() {
    let pause_change = Some(PauseState::Paused);
    let at = |state| step(&TaskSnapshot { pause_change, ..facts(TaskGoal::Run, state, UP) });
    assert_eq!(at(TaskState::Starting), Operation::Report(TaskState::Running));
    assert_eq!(at(TaskState::Running), Operation::SetPaused(PauseState::Paused));
}

#[test]
fn adopted_container_is_reported_and_never_recreated() {
    use TaskState as S;
    check(TaskGoal::Run, S::Assigned, UP, Operation::Report(S::Running));
    check(TaskGoal::Run, S::Assigned, CREATED, Operation::Report(S::Ready));
    check(TaskGoal::Run, S::Ready, ObservedContainer::Absent, Operation::Create);
    check(TaskGoal::Run, S::Starting, ObservedContainer::Absent, Operation::Destroyed);
    check(TaskGoal::Run, S::Running, ObservedContainer::Absent, Operation::Destroyed);
}

#[test]
fn dead_task_is_never_revived() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        check(TaskGoal::Run, state, ObservedContainer::Absent, Operation::Idle);
        check(TaskGoal::Run, state, CREATED, Operation::Idle);
        check(TaskGoal::Run, state, UP, Operation::Stop);
    }
}

#[test]
fn health_check_gates_the_running_state() {
    let with = |health| ObservedContainer::Present(ContainerPhase::Running(health));
    let starting = TaskState::Starting;
    check(TaskGoal::Run, starting, with(ContainerHealth::Starting), Operation::AwaitEvent);
    check(
        TaskGoal::Run,
        starting,
        with(ContainerHealth::Healthy),
        Operation::Report(TaskState::Running),
    );
    check(TaskGoal::Run, starting, with(ContainerHealth::Unhealthy), Operation::StopUnhealthy);
    check(
        TaskGoal::Run,
        TaskState::Running,
        with(ContainerHealth::Unhealthy),
        Operation::StopUnhealthy,
    );
}

#[test]
fn missing_prerequisites_block_the_task() {
    let blocked = |blocker, seen, state| {
        step(&TaskSnapshot { blocker: Some(blocker), ..facts(TaskGoal::Run, state, seen) })
    };
    let preparing = TaskState::Preparing;
    let network = Operation::Await(MissingPrerequisite::Network);
    assert_eq!(
        blocked(MissingPrerequisite::Network, ObservedContainer::Absent, preparing),
        network
    );
    assert_eq!(
        blocked(MissingPrerequisite::Files, ObservedContainer::Absent, preparing),
        Operation::WriteFiles
    );
    assert_eq!(
        blocked(MissingPrerequisite::Image, ObservedContainer::Absent, preparing),
        Operation::Pull
    );
    assert_eq!(
        blocked(MissingPrerequisite::Files, CREATED, TaskState::Starting),
        Operation::WriteFiles
    );
    assert_eq!(blocked(MissingPrerequisite::Image, CREATED, TaskState::Starting), Operation::Start);
    let early = TaskSnapshot {
        start_gate: TaskStartCondition::RestartDelay,
        ..facts(TaskGoal::Run, TaskState::Ready, CREATED)
    };
    assert_eq!(step(&early), Operation::AwaitRestartDelay);
    let early = TaskSnapshot {
        start_gate: TaskStartCondition::AwaitingManager,
        goal: TaskGoal::Prepare,
        ..early
    };
    assert_eq!(step(&early), Operation::AwaitEvent, "its predecessor still runs");
}

#[test]
fn shutdown_drains_stops_reports_and_removes() {
    use TaskState as S;
    let served = TaskSnapshot {
        traffic: TaskTrafficState::Possible,
        ..facts(TaskGoal::Stop, S::Running, UP)
    };
    assert_eq!(step(&served), Operation::Drain);
    check(TaskGoal::Stop, S::Running, UP, Operation::Stop);
    check(TaskGoal::Stop, S::Running, EXITED, Operation::Report(S::Shutdown));
    check(TaskGoal::Stop, S::Shutdown, EXITED, Operation::Idle);
    check(TaskGoal::Stop, S::Assigned, ObservedContainer::Absent, Operation::Report(S::Shutdown));
    check(TaskGoal::Remove, S::Shutdown, EXITED, Operation::Remove);
    check(TaskGoal::Remove, S::Shutdown, ObservedContainer::Absent, Operation::Idle);
    check(TaskGoal::Gone, S::Running, UP, Operation::Stop);
    check(TaskGoal::Gone, S::Running, EXITED, Operation::Remove);
    check(TaskGoal::Gone, S::Running, ObservedContainer::Absent, Operation::Forget);
}

#[test]
fn goal_follows_the_desired_state() {
    assert_eq!(TaskGoal::of(TaskState::Running), TaskGoal::Run);
    assert_eq!(TaskGoal::of(TaskState::Ready), TaskGoal::Prepare);
    assert_eq!(TaskGoal::of(TaskState::Shutdown), TaskGoal::Stop);
    assert_eq!(TaskGoal::of(TaskState::Remove), TaskGoal::Remove);
}
