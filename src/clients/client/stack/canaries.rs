//! Managed canaries in a stack's plans. They are in no file, and stay or go with their primary services.

use std::collections::BTreeSet;

use swarm_domain::text::units::parse_time;

use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep};
use crate::reply::ApiService;

/// Separates a stack's own services from the canary services that the daemon manages for them.
pub(super) fn partition(services: &[ApiService]) -> (Vec<&ApiService>, Vec<&ApiService>) {
    services.iter().partition(|service| {
        let primary = service.spec.managed_canary_of();
        !primary.is_some_and(|primary| services.iter().any(|it| it.spec.name == primary))
    })
}

/// Returns the names of the managed canaries that were created before a time, which is in RFC 3339.
pub(super) fn created_before<'a>(services: &'a [ApiService], time: &str) -> BTreeSet<&'a str> {
    let time = parse_time(time);
    let is_older = |it: &&ApiService| parse_time(&it.created_at).is_some_and(|at| Some(at) < time);
    partition(services).1.into_iter().filter(is_older).map(|it| it.spec.name.as_str()).collect()
}

/// For each service that has a canary deployment in progress, adds a note for the user to the service's step in the
/// stack's deployment plan. `is_removed` tells whether the step also removes the canary service.
pub(super) fn add_notes(
    steps: &mut [PlanStep],
    services: &[ApiService],
    is_removed: impl Fn(&PlanStep) -> bool,
) {
    for canary in partition(services).1 {
        let (name, primary) = (&canary.spec.name, canary.spec.managed_canary_of());
        let is_primary = |it: &&mut PlanStep| {
            it.kind == ObjectKind::Service && Some(&it.name) == primary.as_ref()
        };
        let Some(step) = steps.iter_mut().find(is_primary) else { continue };
        if is_removed(step) {
            step.notes.push(format!("its canary {name} is removed"));
        } else if step.keeps_canary() || matches!(step.wanted, DesiredStackObject::Service(_)) {
            step.notes.push(format!(
                "its canary {name} keeps running: end it with `swarm service update --canary \
                 done {}`, or with `--canary back`",
                step.name
            ));
            if step.action == PlanAction::Restart {
                step.notes.push(format!(
                    "its canary {name} does not get this update: promoting the canary undoes the update's changes to the containers"
                ));
            }
        }
    }
}
