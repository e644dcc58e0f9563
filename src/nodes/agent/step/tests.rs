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

fn facts(goal: DesiredTaskState, state: TaskState, seen: ObservedContainer) -> TaskReconcileInput {
    let (start_gate, traffic) = (TaskStartCondition::Open, TaskTrafficState::None);
    let (auxiliary, has_running_auxiliary) = (AuxiliaryContainerAction::Nothing, false);
    let (probe_stage, has_probe_update) = (StartupAndLivenessState::Started, false);
    TaskReconcileInput {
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

fn check(
    goal: DesiredTaskState,
    state: TaskState,
    seen: ObservedContainer,
    wanted: TaskRunnerOperation,
) {
    assert_eq!(step(&facts(goal, state, seen)), wanted, "{goal:?} {state} {seen:?}");
}

#[test]
fn task_lifecycle_advances_in_order() {
    use TaskRunnerOperation::{AwaitEvent, Create, Inspect, Report, Start};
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
    let hooked =
        TaskReconcileInput { has_hooks: true, ..facts(DesiredTaskState::Run, S::Starting, UP) };
    assert_eq!(step(&hooked), TaskRunnerOperation::RunHooks);
    let ended = TaskRunnerOperation::Ended { code: 1, oom_killed: false, unhealthy: false };
    check(DesiredTaskState::Run, S::Running, EXITED, ended);
    check(DesiredTaskState::Run, S::Failed, EXITED, TaskRunnerOperation::Idle);
}

#[test]
fn a_container_is_paused_once_it_runs() {
    let pause_change = Some(PauseState::Paused);
    let at = |state| {
        step(&TaskReconcileInput { pause_change, ..facts(DesiredTaskState::Run, state, UP) })
    };
    assert_eq!(at(TaskState::Starting), TaskRunnerOperation::Report(TaskState::Running));
    assert_eq!(at(TaskState::Running), TaskRunnerOperation::SetPaused(PauseState::Paused));
}

#[test]
fn adopted_container_is_reported_and_never_recreated() {
    use TaskState as S;
    check(DesiredTaskState::Run, S::Assigned, UP, TaskRunnerOperation::Report(S::Running));
    check(DesiredTaskState::Run, S::Assigned, CREATED, TaskRunnerOperation::Report(S::Ready));
    check(DesiredTaskState::Run, S::Ready, ObservedContainer::Absent, TaskRunnerOperation::Create);
    check(
        DesiredTaskState::Run,
        S::Starting,
        ObservedContainer::Absent,
        TaskRunnerOperation::Destroyed,
    );
    check(
        DesiredTaskState::Run,
        S::Running,
        ObservedContainer::Absent,
        TaskRunnerOperation::Destroyed,
    );
}

#[test]
fn dead_task_is_never_revived() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        check(DesiredTaskState::Run, state, ObservedContainer::Absent, TaskRunnerOperation::Idle);
        check(DesiredTaskState::Run, state, CREATED, TaskRunnerOperation::Idle);
        check(DesiredTaskState::Run, state, UP, TaskRunnerOperation::Stop);
    }
}

#[test]
fn health_check_gates_the_running_state() {
    let with = |health| ObservedContainer::Present(ContainerPhase::Running(health));
    let starting = TaskState::Starting;
    check(
        DesiredTaskState::Run,
        starting,
        with(ContainerHealth::Starting),
        TaskRunnerOperation::AwaitEvent,
    );
    check(
        DesiredTaskState::Run,
        starting,
        with(ContainerHealth::Healthy),
        TaskRunnerOperation::Report(TaskState::Running),
    );
    check(
        DesiredTaskState::Run,
        starting,
        with(ContainerHealth::Unhealthy),
        TaskRunnerOperation::StopUnhealthy,
    );
    check(
        DesiredTaskState::Run,
        TaskState::Running,
        with(ContainerHealth::Unhealthy),
        TaskRunnerOperation::StopUnhealthy,
    );
}

#[test]
fn missing_prerequisites_block_the_task() {
    let blocked = |blocker, seen, state| {
        step(&TaskReconcileInput {
            blocker: Some(blocker),
            ..facts(DesiredTaskState::Run, state, seen)
        })
    };
    let preparing = TaskState::Preparing;
    let network = TaskRunnerOperation::Await(MissingContainerPrerequisite::Network);
    assert_eq!(
        blocked(MissingContainerPrerequisite::Network, ObservedContainer::Absent, preparing),
        network
    );
    assert_eq!(
        blocked(MissingContainerPrerequisite::Files, ObservedContainer::Absent, preparing),
        TaskRunnerOperation::WriteFiles
    );
    assert_eq!(
        blocked(MissingContainerPrerequisite::Image, ObservedContainer::Absent, preparing),
        TaskRunnerOperation::Pull
    );
    assert_eq!(
        blocked(MissingContainerPrerequisite::Files, CREATED, TaskState::Starting),
        TaskRunnerOperation::WriteFiles
    );
    assert_eq!(
        blocked(MissingContainerPrerequisite::Image, CREATED, TaskState::Starting),
        TaskRunnerOperation::Start
    );
    let early = TaskReconcileInput {
        start_gate: TaskStartCondition::RestartDelay,
        ..facts(DesiredTaskState::Run, TaskState::Ready, CREATED)
    };
    assert_eq!(step(&early), TaskRunnerOperation::AwaitRestartDelay);
    let early = TaskReconcileInput {
        start_gate: TaskStartCondition::AwaitingManager,
        goal: DesiredTaskState::Prepare,
        ..early
    };
    assert_eq!(step(&early), TaskRunnerOperation::AwaitEvent, "its predecessor still runs");
}

#[test]
fn shutdown_drains_stops_reports_and_removes() {
    use TaskState as S;
    let served = TaskReconcileInput {
        traffic: TaskTrafficState::Possible,
        ..facts(DesiredTaskState::Stop, S::Running, UP)
    };
    assert_eq!(step(&served), TaskRunnerOperation::Drain);
    check(DesiredTaskState::Stop, S::Running, UP, TaskRunnerOperation::Stop);
    check(DesiredTaskState::Stop, S::Running, EXITED, TaskRunnerOperation::Report(S::Shutdown));
    check(DesiredTaskState::Stop, S::Shutdown, EXITED, TaskRunnerOperation::Idle);
    check(
        DesiredTaskState::Stop,
        S::Assigned,
        ObservedContainer::Absent,
        TaskRunnerOperation::Report(S::Shutdown),
    );
    check(DesiredTaskState::Remove, S::Shutdown, EXITED, TaskRunnerOperation::Remove);
    check(
        DesiredTaskState::Remove,
        S::Shutdown,
        ObservedContainer::Absent,
        TaskRunnerOperation::Idle,
    );
    check(DesiredTaskState::Gone, S::Running, UP, TaskRunnerOperation::Stop);
    check(DesiredTaskState::Gone, S::Running, EXITED, TaskRunnerOperation::Remove);
    check(
        DesiredTaskState::Gone,
        S::Running,
        ObservedContainer::Absent,
        TaskRunnerOperation::Forget,
    );
}

#[test]
fn goal_follows_the_desired_state() {
    assert_eq!(DesiredTaskState::of(TaskState::Running), DesiredTaskState::Run);
    assert_eq!(DesiredTaskState::of(TaskState::Ready), DesiredTaskState::Prepare);
    assert_eq!(DesiredTaskState::of(TaskState::Shutdown), DesiredTaskState::Stop);
    assert_eq!(DesiredTaskState::of(TaskState::Remove), DesiredTaskState::Remove);
}
