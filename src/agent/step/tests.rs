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

fn facts(goal: DesiredTaskState, state: TaskState, seen: ObservedContainer) -> TaskSnapshot {
    let (start_gate, traffic) = (TaskStartCondition::Open, TaskTrafficState::None);
    let (auxiliary, has_running_auxiliary) = (AuxiliaryContainerAction::Nothing, false);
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

fn check(goal: DesiredTaskState, state: TaskState, seen: ObservedContainer, wanted: Operation) {
    assert_eq!(step(&facts(goal, state, seen)), wanted, "{goal:?} {state} {seen:?}");
}

#[test]
fn task_lifecycle_advances_in_order() {
    use Operation::{AwaitEvent, Create, Inspect, Report, Start};
    use TaskState as S;
    check(DesiredTaskState::Run, S::Assigned, ObservedContainer::Unknown, Inspect);
    check(DesiredTaskState::Run, S::Assigned, ObservedContainer::Absent, Report(S::Accepted));
    check(DesiredTaskState::Run, S::Accepted, ObservedContainer::Absent, Report(S::Preparing));
    check(DesiredTaskState::Run, S::Preparing, ObservedContainer::Absent, Create);
    check(DesiredTaskState::Run, S::Preparing, CREATED, Report(S::Ready));
    check(DesiredTaskState::Run, S::Ready, CREATED, Report(S::Starting));
    check(DesiredTaskState::Run, S::Starting, CREATED, Start);
    check(DesiredTaskState::Run, S::Starting, UP, Report(S::Running));
    check(DesiredTaskState::Run, S::Running, UP, AwaitEvent);
    let hooked = TaskSnapshot { has_hooks: true, ..facts(DesiredTaskState::Run, S::Starting, UP) };
    assert_eq!(step(&hooked), Operation::RunHooks);
    let ended = Operation::Ended { code: 1, oom_killed: false, unhealthy: false };
    check(DesiredTaskState::Run, S::Running, EXITED, ended);
    check(DesiredTaskState::Run, S::Failed, EXITED, Operation::Idle);
}

#[test]
fn a_container_is_paused_once_it_runs() {
    let pause_change = Some(PauseState::Paused);
    let at =
        |state| step(&TaskSnapshot { pause_change, ..facts(DesiredTaskState::Run, state, UP) });
    assert_eq!(at(TaskState::Starting), Operation::Report(TaskState::Running));
    assert_eq!(at(TaskState::Running), Operation::SetPaused(PauseState::Paused));
}

#[test]
fn adopted_container_is_reported_and_never_recreated() {
    use TaskState as S;
    check(DesiredTaskState::Run, S::Assigned, UP, Operation::Report(S::Running));
    check(DesiredTaskState::Run, S::Assigned, CREATED, Operation::Report(S::Ready));
    check(DesiredTaskState::Run, S::Ready, ObservedContainer::Absent, Operation::Create);
    check(DesiredTaskState::Run, S::Starting, ObservedContainer::Absent, Operation::Destroyed);
    check(DesiredTaskState::Run, S::Running, ObservedContainer::Absent, Operation::Destroyed);
}

#[test]
fn dead_task_is_never_revived() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        check(DesiredTaskState::Run, state, ObservedContainer::Absent, Operation::Idle);
        check(DesiredTaskState::Run, state, CREATED, Operation::Idle);
        check(DesiredTaskState::Run, state, UP, Operation::Stop);
    }
}

#[test]
fn health_check_gates_the_running_state() {
    let with = |health| ObservedContainer::Present(ContainerPhase::Running(health));
    let starting = TaskState::Starting;
    check(DesiredTaskState::Run, starting, with(ContainerHealth::Starting), Operation::AwaitEvent);
    check(
        DesiredTaskState::Run,
        starting,
        with(ContainerHealth::Healthy),
        Operation::Report(TaskState::Running),
    );
    check(
        DesiredTaskState::Run,
        starting,
        with(ContainerHealth::Unhealthy),
        Operation::StopUnhealthy,
    );
    check(
        DesiredTaskState::Run,
        TaskState::Running,
        with(ContainerHealth::Unhealthy),
        Operation::StopUnhealthy,
    );
}

#[test]
fn missing_prerequisites_block_the_task() {
    let blocked = |blocker, seen, state| {
        step(&TaskSnapshot { blocker: Some(blocker), ..facts(DesiredTaskState::Run, state, seen) })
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
        ..facts(DesiredTaskState::Run, TaskState::Ready, CREATED)
    };
    assert_eq!(step(&early), Operation::AwaitRestartDelay);
    let early = TaskSnapshot {
        start_gate: TaskStartCondition::AwaitingManager,
        goal: DesiredTaskState::Prepare,
        ..early
    };
    assert_eq!(step(&early), Operation::AwaitEvent, "its predecessor still runs");
}

#[test]
fn shutdown_drains_stops_reports_and_removes() {
    use TaskState as S;
    let served = TaskSnapshot {
        traffic: TaskTrafficState::Possible,
        ..facts(DesiredTaskState::Stop, S::Running, UP)
    };
    assert_eq!(step(&served), Operation::Drain);
    check(DesiredTaskState::Stop, S::Running, UP, Operation::Stop);
    check(DesiredTaskState::Stop, S::Running, EXITED, Operation::Report(S::Shutdown));
    check(DesiredTaskState::Stop, S::Shutdown, EXITED, Operation::Idle);
    check(
        DesiredTaskState::Stop,
        S::Assigned,
        ObservedContainer::Absent,
        Operation::Report(S::Shutdown),
    );
    check(DesiredTaskState::Remove, S::Shutdown, EXITED, Operation::Remove);
    check(DesiredTaskState::Remove, S::Shutdown, ObservedContainer::Absent, Operation::Idle);
    check(DesiredTaskState::Gone, S::Running, UP, Operation::Stop);
    check(DesiredTaskState::Gone, S::Running, EXITED, Operation::Remove);
    check(DesiredTaskState::Gone, S::Running, ObservedContainer::Absent, Operation::Forget);
}

#[test]
fn goal_follows_the_desired_state() {
    assert_eq!(DesiredTaskState::of(TaskState::Running), DesiredTaskState::Run);
    assert_eq!(DesiredTaskState::of(TaskState::Ready), DesiredTaskState::Prepare);
    assert_eq!(DesiredTaskState::of(TaskState::Shutdown), DesiredTaskState::Stop);
    assert_eq!(DesiredTaskState::of(TaskState::Remove), DesiredTaskState::Remove);
}
