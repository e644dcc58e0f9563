//! Chooses the number of tasks of a service with autoscaling, and of a managed canary.
//!
//! The number increases as soon as the load requires more tasks, and then not again within a cooldown. It decreases when
//! fewer tasks would have been enough for a while. It is stored separately from the user's replica count: a new leader or
//! image leaves it unchanged, and a new replica count from the user resets it.

use swarm_domain::Timestamp;
use swarm_domain::service::autoscale::{Autoscale, AutoscaleState};
use swarm_state::canary::ReplicaCountSource;

use super::pass::PlanningPass;
use super::service_plan::ServicePlan;

pub(super) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let requested = plan.spec.replicas().filter(|_| !plan.service.removing);
    let next = requested.and_then(|requested| next_state(pass, plan, requested));
    if next != plan.service.scaled {
        plan.edit_service(|service| service.scaled = next);
    }
}

/// Returns a service's next autoscaling state, whose replica count overrides the count in the service spec (`requested`);
/// `None` if the spec's count applies.
fn next_state(
    pass: &mut PlanningPass<'_>,
    plan: &ServicePlan,
    requested: u64,
) -> Option<AutoscaleState> {
    let known = plan.service.scaled.clone().filter(|it| it.spec_replicas == requested);
    let now = known.unwrap_or(AutoscaleState {
        replicas: requested,
        before: requested,
        spec_replicas: requested,
        at: pass.now,
        message: String::new(),
    });
    match pass.view.replica_source(&plan.service, &plan.spec) {
        ReplicaCountSource::Spec => None,
        ReplicaCountSource::Primary(replicas) if replicas == now.replicas => Some(now),
        ReplicaCountSource::Primary(replicas) => {
            Some(step(pass, &now, replicas, "its share of the primary service's replicas".into()))
        }
        ReplicaCountSource::Autoscaling(policy) => {
            if !policy.schedules.is_empty() {
                pass.wake(next_minute(pass.now), plan.key());
            }
            let policy = policy.at(pass.now, &pass.observed.time_zones);
            Some(apply_policy(pass, plan, &policy, now))
        }
    }
}

fn apply_policy(
    pass: &mut PlanningPass<'_>,
    plan: &ServicePlan,
    policy: &Autoscale,
    now: AutoscaleState,
) -> AutoscaleState {
    let within = policy.clamp(now.replicas);
    if within != now.replicas {
        let message = format!("from {} to {} tasks", policy.min, policy.max);
        // This step follows new limits, not the load, so no cooldown applies to the next one.
        return AutoscaleState { before: within, ..step(pass, &now, within, message) };
    }
    let Some(measured) = pass.observed.loads.get(&plan.service.id).copied() else { return now };
    let verdict = policy.recommend(&plan.spec, now.replicas, &measured.load);
    let message = || verdict.gauges.first().map(ToString::to_string).unwrap_or_default();
    let key = plan.key();
    if verdict.wanted > now.replicas {
        let has_risen = now.replicas > now.before;
        let waits = has_risen && !pass.elapsed(now.at, policy.up_cooldown.duration(), key);
        return if waits { now } else { step(pass, &now, verdict.wanted, message()) };
    }
    match measured.low {
        Some((since, enough)) if policy.clamp(enough) < now.replicas => {
            let is_cooldown_over =
                pass.elapsed(since.max(now.at), policy.down_cooldown.duration(), key);
            if is_cooldown_over { step(pass, &now, policy.clamp(enough), message()) } else { now }
        }
        Some(_) | None => now,
    }
}

/// Returns the start of the next minute. Time-based autoscaling schedules begin and end on full minutes.
const fn next_minute(now: Timestamp) -> Timestamp {
    const MINUTE: u64 = 60_000_000_000;
    Timestamp((now.0 / MINUTE + 1) * MINUTE)
}

fn step(
    pass: &PlanningPass<'_>,
    now: &AutoscaleState,
    replicas: u64,
    message: String,
) -> AutoscaleState {
    AutoscaleState {
        replicas,
        before: now.replicas,
        spec_replicas: now.spec_replicas,
        at: pass.now,
        message,
    }
}
