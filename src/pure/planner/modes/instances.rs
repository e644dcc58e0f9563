//! Tracks the health of service instances outside of the cluster, and removes instances whose
//! registration has expired.
//!
//! Only changes are written. A service is removed with its last instance.

use std::time::Duration;

use swarm_domain::Timestamp;

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if !plan.service.is_external() || plan.service.removing {
        return;
    }
    let (id, key, now) = (plan.service.id, plan.key(), pass.now);
    let mut next = plan.service.instances.clone();
    for it in &mut next {
        if let Some(lifetime) = it.lifetime().filter(|_| it.expires_at == Timestamp(0)) {
            it.expires_at = now.after(lifetime);
        }
        if let Some(found) = pass.observed.checks.get(&(id, it.at)) {
            it.record_check(found, now);
        }
    }
    next.retain(|it| {
        it.registration.ttl.is_none() || !pass.elapsed(it.expires_at, Duration::ZERO, key)
    });
    if next.is_empty() {
        plan.edit_service(|service| service.removing = true);
    } else if next != plan.service.instances {
        plan.edit_service(|service| service.instances = next);
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::service::instance::{
        ExternalInstance, InstanceHealth, InstanceHealthCheckReport, Registration,
    };
    use swarm_domain::{Nanos, Service, Timestamp};
    use swarm_state::View;
    use swarm_state::fixtures::{commit, create, service_id, small};

    use crate::{LeaderObservations, ObjectsToReplan, plan};

    #[test]
    fn expired_instance_is_removed_with_its_service() {
        let mut state = small();
        let said = Registration {
            name: "db".into(),
            address: "192.0.2.5:5432".into(),
            healthcheck: Some(serde_json::from_str(r#"{"Test": ["TCP"]}"#).unwrap()),
            ttl: Some(Nanos::from_secs(30)),
            ..Registration::default()
        };
        let (at, check) = said.read().unwrap();
        let check = check.unwrap();
        let first = ExternalInstance::new(at, said, Timestamp(1));
        let (service, version) = Service::external(service_id(2), first);
        commit(&mut state, vec![create(service), create(version)]).0.unwrap();
        let start = state.clock;
        let mut pass = |seconds, found: &[Result<(), String>]| {
            let now = start.after(std::time::Duration::from_secs(seconds));
            let verdict = |outcome: &Result<(), String>| {
                let verdict =
                    InstanceHealthCheckReport { check: check.clone(), outcome: outcome.clone() };
                ((service_id(2), at), verdict)
            };
            let checks = found.iter().map(verdict).collect();
            // Every pass needs another seed for its ids.
            let seed = [u8::try_from(seconds).unwrap(); 32];
            let observed =
                LeaderObservations { now, checks, seed, ..LeaderObservations::default() };
            for batch in plan(&View::new(state.clone()), &observed, &ObjectsToReplan::All).changes {
                commit(&mut state, batch).0.unwrap();
            }
            let service = state.service(service_id(2)).cloned();
            service.filter(|it| !it.removing).map(|it| it.instances[0].clone())
        };
        let it = pass(1, &[]).unwrap();
        assert_eq!(
            (it.health, it.expires_at.since(start).as_secs()),
            (InstanceHealth::Starting, 34)
        );
        assert_eq!(pass(2, &[Ok(())]).unwrap().health, InstanceHealth::Healthy);
        let it = pass(3, &[Err("refused".into())]).unwrap();
        assert_eq!((it.health, it.message.as_str()), (InstanceHealth::Unhealthy, "refused"));
        assert_eq!(pass(33, &[Err("late".into())]).unwrap(), it, "nothing new is written");
        assert_eq!(pass(34, &[]), None);
    }
}
