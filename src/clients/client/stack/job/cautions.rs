//! The reasons why a planned change of a stack may not last, or not have the expected effect.

use swarm_api_types::stacks::stack_history::DeploySummary;
use swarm_domain::secret::database_password;
use swarm_domain::stack::{DeploySource, StackSnapshot};

use crate::stack::plan::{PlanStep, StackPlan};

/// Returns the warning for a change of the files, if somebody deploys the stack from a folder.
pub(super) fn undone_from_folder(deploys: &[DeploySummary]) -> Option<String> {
    let is_from_folder = |it: &DeploySummary| {
        matches!(it.source, DeploySource::CommandLine | DeploySource::TakenOver)
    };
    deploys.iter().any(is_from_folder).then(|| {
        "this stack was deployed from a folder, and the next deployment from there undoes this change: \
         copy it to the file in that folder"
            .to_owned()
    })
}

/// Warns of each database that keeps its password, although the plan gives it another one.
pub(super) fn database_passwords(current: &StackSnapshot, plan: &StackPlan) -> Vec<String> {
    let warning = |step: &PlanStep| {
        database_password::warning_for_update(&current.services.get(&step.name)?.spec, step.spec()?)
    };
    plan.changing_steps().filter_map(warning).collect()
}
