//! Decides the next action for a task's auxiliary containers: init containers, sidecars and the pause container. Pure
//! functions.
//!
//! The pause container holds the network namespace and lives as long as the task. A sidecar is restarted when it exits;
//! an init container that fails makes the task fail.

use swarm_domain::container::auxiliary::{AuxiliaryRole, AuxiliarySpec};
use swarm_runtime::spec::group::PAUSE_CONTAINER;
use swarm_runtime::{AuxiliaryContainer, ContainerHealth, ContainerPhase};

/// The next action for a task's auxiliary containers. Index 0 is the pause container; the init containers and sidecars
/// follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuxiliaryContainerAction {
    /// No action is needed: the task has no pause, init or sidecar containers, or all of them are in their desired state.
    Nothing,
    /// Start the pause, init or sidecar container that has this index in the task's list of auxiliary containers.
    Start(usize),
    /// Restart the sidecar with this index, which has exited or is unhealthy.
    Restart(usize),
    /// Wait until an init container or sidecar exits or becomes healthy, before the task's next container starts.
    Wait,
    /// Fail the task because of the pause, init or sidecar container that has this index in the task's list of auxiliary
    /// containers.
    FailTask(usize),
}

/// Decides which of a task's pause, init and sidecar containers to start, restart or wait for, before the main container
/// starts or while it runs.
pub(crate) fn next_action(
    auxiliaries: &[AuxiliarySpec],
    found: &[AuxiliaryContainer],
    own: ContainerPhase,
) -> AuxiliaryContainerAction {
    if auxiliaries.is_empty() && found.is_empty() {
        return AuxiliaryContainerAction::Nothing;
    }
    let has_begun = own != ContainerPhase::Created;
    let phases =
        || (1..).zip(auxiliaries).map(|(index, it)| (index, it.role, phase(found, &it.name)));
    let has_failed = |(_, role, phase): &(usize, AuxiliaryRole, Option<ContainerPhase>)| {
        let ended_well = !matches!(phase, Some(ContainerPhase::Exited { code, .. }) if *code != 0);
        *role == AuxiliaryRole::Init && !has_begun && !ended_well
    };
    if let Some((index, ..)) = phases().find(has_failed) {
        return AuxiliaryContainerAction::FailTask(index);
    }
    match phase(found, PAUSE_CONTAINER) {
        Some(ContainerPhase::Created) => return AuxiliaryContainerAction::Start(0),
        Some(ContainerPhase::Running(_)) => {}
        Some(ContainerPhase::Exited { .. }) | None => return AuxiliaryContainerAction::FailTask(0),
    }
    for (index, role, phase) in phases() {
        match (role, phase) {
            (AuxiliaryRole::Init, _) if has_begun => {}
            (_, None) => return AuxiliaryContainerAction::FailTask(index),
            (_, Some(ContainerPhase::Created)) => return AuxiliaryContainerAction::Start(index),
            (AuxiliaryRole::Init, Some(ContainerPhase::Running(_))) => {
                return AuxiliaryContainerAction::Wait;
            }
            (AuxiliaryRole::Init, Some(ContainerPhase::Exited { .. })) => {}
            (
                AuxiliaryRole::Beside,
                Some(
                    ContainerPhase::Exited { .. }
                    | ContainerPhase::Running(ContainerHealth::Unhealthy),
                ),
            ) => return AuxiliaryContainerAction::Restart(index),
            (AuxiliaryRole::Beside, Some(ContainerPhase::Running(ContainerHealth::Starting)))
                if !has_begun =>
            {
                return AuxiliaryContainerAction::Wait;
            }
            (AuxiliaryRole::Beside, Some(ContainerPhase::Running(_))) => {}
        }
    }
    AuxiliaryContainerAction::Nothing
}

/// Returns the name of the auxiliary container at `index`; index 0 is the pause container.
pub(crate) fn name(auxiliaries: &[AuxiliarySpec], index: usize) -> &str {
    let auxiliary = index.checked_sub(1).and_then(|index| auxiliaries.get(index));
    auxiliary.map_or(PAUSE_CONTAINER, |it| it.name.as_str())
}

/// Describes for users why a task's pause, init or sidecar container, given by its index, is not running properly.
pub(crate) fn failure_reason(
    auxiliaries: &[AuxiliarySpec],
    found: &[AuxiliaryContainer],
    index: usize,
) -> String {
    let name = name(auxiliaries, index);
    match (phase(found, name), index) {
        (_, 0) => "the pause container, which holds the task's network, has exited".to_owned(),
        (Some(ContainerPhase::Exited { code, oom_killed: true, .. }), _) if code != 0 => {
            format!("{name}: non-zero exit ({code}): OOM killed")
        }
        (Some(ContainerPhase::Exited { code: 0, .. }), _) => format!("{name}: exited"),
        (Some(ContainerPhase::Exited { code, .. }), _) => format!("{name}: non-zero exit ({code})"),
        (Some(ContainerPhase::Running(_)), _) => format!("{name}: unhealthy container"),
        (Some(ContainerPhase::Created) | None, _) => format!("{name}: its container was removed"),
    }
}

fn phase(found: &[AuxiliaryContainer], name: &str) -> Option<ContainerPhase> {
    found.iter().find(|it| it.name == name).map(|it| it.phase)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: ContainerPhase = ContainerPhase::Running(ContainerHealth::Unchecked);

    fn exited(code: i64) -> ContainerPhase {
        ContainerPhase::Exited { code, oom_killed: false, unhealthy: false }
    }

    fn next(phases: [ContainerPhase; 3], own: ContainerPhase) -> AuxiliaryContainerAction {
        let auxiliary = |name: &str, role| AuxiliarySpec {
            name: name.to_owned(),
            role,
            ..AuxiliarySpec::default()
        };
        let auxiliaries =
            [auxiliary("migrate", AuxiliaryRole::Init), auxiliary("logs", AuxiliaryRole::Beside)];
        let names = [PAUSE_CONTAINER, "migrate", "logs"].map(str::to_owned);
        let found = names.into_iter().zip(phases);
        let found: Vec<_> = found
            .map(|(name, phase)| AuxiliaryContainer {
                id: name.clone(),
                name,
                phase,
                health_failure: None,
            })
            .collect();
        next_action(&auxiliaries, &found, own)
    }

    #[test]
    fn auxiliary_containers_start_in_order_before_main_container() {
        let new = ContainerPhase::Created;
        assert_eq!(next([new, new, new], new), AuxiliaryContainerAction::Start(0));
        assert_eq!(next([UP, new, new], new), AuxiliaryContainerAction::Start(1));
        assert_eq!(next([UP, UP, new], new), AuxiliaryContainerAction::Wait);
        assert_eq!(next([UP, exited(0), new], new), AuxiliaryContainerAction::Start(2));
        let starting = ContainerPhase::Running(ContainerHealth::Starting);
        assert_eq!(next([UP, exited(0), starting], new), AuxiliaryContainerAction::Wait);
        assert_eq!(next([UP, exited(0), starting], UP), AuxiliaryContainerAction::Nothing);
        assert_eq!(next([UP, exited(0), UP], new), AuxiliaryContainerAction::Nothing);
    }

    #[test]
    fn failed_init_container_fails_task_and_exited_sidecar_restarts() {
        let new = ContainerPhase::Created;
        assert_eq!(next([UP, exited(1), new], new), AuxiliaryContainerAction::FailTask(1));
        assert_eq!(
            next([exited(137), exited(1), new], new),
            AuxiliaryContainerAction::FailTask(1),
            "the first cause"
        );
        assert_eq!(next([UP, exited(0), exited(0)], UP), AuxiliaryContainerAction::Restart(2));
        assert_eq!(next([exited(137), exited(0), UP], UP), AuxiliaryContainerAction::FailTask(0));
    }
}
