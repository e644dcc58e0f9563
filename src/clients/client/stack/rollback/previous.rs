//! Plans the rollback of services to their previous specs.
//!
//! The daemon restores each spec itself, as for `swarm service rollback`. So the service's `rollback_config` applies, and its
//! number of replicas stays.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{Format, ServiceSpec};

use super::{deploy_number, keep_job, order};
use crate::follow::ObservedServiceState;
use crate::stack::plan::{
    DeployedStackState, DesiredStackObject, LABEL_FIRST_DEPLOY, ObjectKind, PlanAction, PlanStep,
    StackPlan,
};
use crate::stack::scaling::AutoscalePolicyChange;
use crate::stack::{canaries, dry_run, follow, hooks, show};
use crate::{Client, reply};

/// The note for a service that was there before the deployment, and has no previous spec.
pub(super) const NO_WORKING_VERSION: &str =
    "not rolled back, because no earlier version of it has worked";

pub(super) async fn plan(
    client: &Client,
    stack: &str,
    present: &DeployedStackState,
) -> anyhow::Result<StackPlan> {
    ensure!(!present.services.is_empty(), "nothing found in stack: {stack}");
    let observed = follow::fetch_snapshots(client, stack).await?;
    let completed = observed.into_iter().filter(ObservedServiceState::has_completed);
    let mut plan = undo_plan(stack, present, &completed.map(|it| it.service.spec.name).collect())?;
    if client.cluster_format().await?.is_some_and(|it| it.has(Format::CHECKED_ROLLBACKS)) {
        dry_run::check(client, stack, &mut plan).await?;
    }
    Ok(plan)
}

/// Computes the steps that roll back the last deployment, or reapply it if it was already rolled back. `completed` names the
/// services whose tasks have run to completion.
pub(in crate::stack) fn undo_plan(
    stack: &str,
    present: &DeployedStackState,
    completed: &BTreeSet<String>,
) -> anyhow::Result<StackPlan> {
    let (services, managed) = canaries::partition(&present.services);
    let previous = |service: &reply::ApiService| service.previous_spec.as_ref().map(deploy_number);
    let numbers = |service: &reply::ApiService| {
        [deploy_number(&service.spec), previous(service).unwrap_or_default()]
    };
    let last = services.iter().copied().flat_map(numbers).max().unwrap_or_default();
    if last == 0 {
        bail!(
            "cannot determine what the last deployment of {stack} changed, because another \
             client made it: use `swarm service rollback SERVICE` to roll back a single service"
        );
    }
    // Hooks count for the number of the last deployment, which may have stopped at one, but they are no earlier version.
    if services.iter().all(|it| hooks::is_hook(&it.spec) || has_nothing_before(it, last)) {
        bail!(
            "{stack} has no earlier version to roll back to: use `swarm stack rm {stack}` to \
             remove it"
        );
    }
    let (jobs, services): (Vec<_>, Vec<_>) =
        services.into_iter().partition(|service| would_run_again(service, completed));
    let is_undone = services.iter().all(|service| deploy_number(&service.spec) < last);
    let of_last = services.iter().copied().filter(|service| {
        // A service's own update policy may already have rolled it back.
        if is_undone {
            previous(service) == Some(last)
        } else {
            deploy_number(&service.spec) == last
        }
    });
    let networks = present.networks.iter().map(|it| (&*it.id, &*it.name)).collect_map();
    let steps = of_last.map(|service| step(service, last, &networks));
    let jobs = jobs.into_iter().filter(|job| deploy_number(&job.spec) == last);
    let steps = steps.chain(jobs.map(|job| Ok(keep_job(&rollback_step(job)))));
    let steps = steps.collect::<anyhow::Result<_>>()?;
    let mut plan = StackPlan { steps, deploy: last, ..StackPlan::default() };
    // A canary has the number that its service had when the canary was started.
    let older = managed.iter().filter(|it| deploy_number(&it.spec) < last);
    let older: BTreeSet<_> = older.filter_map(|it| it.spec.managed_canary_of()).collect();
    plan.steps.iter_mut().filter(|it| older.contains(&it.name)).for_each(keep_canary);
    canaries::add_notes(&mut plan.steps, &present.services, |it| {
        it.action != PlanAction::Keep && !it.keeps_canary()
    });
    order::schedule(&mut plan, &present.services);
    if plan.changing_steps().next().is_none() {
        bail!("stack {stack} was not rolled back:\n{}", show::text(&plan));
    }
    Ok(plan)
}

/// Whether a service has no spec from before the given stack deployment to roll back to. That is the case if its current
/// spec and its previous spec, if any, are both labeled with that deployment's sequence number.
fn has_nothing_before(service: &reply::ApiService, deploy: u64) -> bool {
    let mut specs = [Some(&service.spec), service.previous_spec.as_ref()].into_iter().flatten();
    specs.all(|spec| deploy_number(spec) == deploy)
}

/// Whether a service is a hook, or a job or completed migration that its previous spec would run again.
fn would_run_again(service: &reply::ApiService, completed: &BTreeSet<String>) -> bool {
    let runs_once = |spec: &ServiceSpec| spec.mode.is_job() && !spec.has_schedule();
    let spec = &service.spec;
    hooks::is_hook(spec)
        || service.previous_spec.as_ref().is_some_and(|previous| {
            runs_once(spec) || runs_once(previous) || completed.contains(&spec.name)
        })
}

/// Returns the step that undoes the deployment `last` for a service, with the changes and notes that the plan shows.
fn step(
    service: &reply::ApiService,
    last: u64,
    networks: &BTreeMap<&str, &str>,
) -> anyhow::Result<PlanStep> {
    let (spec, name) = (&service.spec, &service.spec.name);
    let since = spec.labels.get(LABEL_FIRST_DEPLOY).and_then(|number| number.parse().ok());
    let note = match &service.previous_spec {
        None if since == Some(last) => return Ok(removal_step(service)),
        None => NO_WORKING_VERSION.to_owned(),
        Some(_) if has_nothing_before(service, last) => format!(
            "not rolled back, because it was changed after the last deployment: use `swarm \
             service rollback {name}` to undo that change"
        ),
        Some(previous) => {
            let mut step = rollback_step(service);
            step.scaling = AutoscalePolicyChange::for_rollback(service)?;
            step.compare(spec, previous, networks);
            // The deployment's number changes even if no other field does.
            if step.action == PlanAction::Keep {
                step.action = PlanAction::Update;
            }
            return Ok(step);
        }
    };
    Ok(PlanStep { notes: vec![note], ..PlanStep::new(ObjectKind::Service, name, PlanAction::Keep) })
}

pub(super) fn rollback_step(service: &reply::ApiService) -> PlanStep {
    let current = Box::new(service.spec.clone());
    PlanStep {
        action: PlanAction::Update,
        wanted: DesiredStackObject::PreviousSpec { current, keeps_canary: false },
        ..removal_step(service)
    }
}

pub(super) fn removal_step(service: &reply::ApiService) -> PlanStep {
    PlanStep {
        present: Some((service.id.clone(), service.version.index)),
        ..PlanStep::new(ObjectKind::Service, &service.spec.name, PlanAction::Remove)
    }
}

/// Makes the rollback of a service leave its canary running.
pub(super) fn keep_canary(step: &mut PlanStep) {
    if let DesiredStackObject::PreviousSpec { keeps_canary, .. } = &mut step.wanted {
        *keeps_canary = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::plan::LABEL_LAST_DEPLOY;

    /// Builds a service whose spec and previous spec come from these deployments; 0 means none.
    fn service(name: &str, now: u64, before: u64) -> reply::ApiService {
        let spec = |deploy: u64| ServiceSpec {
            name: name.to_owned(),
            labels: [
                (LABEL_LAST_DEPLOY, deploy),
                (LABEL_FIRST_DEPLOY, if before > 0 { 1 } else { now }),
            ]
            .map(|(key, number)| (key.to_owned(), number.to_string()))
            .into(),
            ..ServiceSpec::default()
        };
        reply::ApiService {
            spec: spec(now),
            previous_spec: (before > 0).then(|| spec(before)),
            ..reply::ApiService::default()
        }
    }

    fn planned(services: &[reply::ApiService]) -> String {
        let present =
            DeployedStackState { services: services.to_vec(), ..DeployedStackState::default() };
        match undo_plan("shop", &present, &["migrate".to_owned()].into()) {
            Ok(plan) => {
                let steps = plan.steps.iter();
                steps.map(|it| format!("{} {};", it.action.as_str(), it.name)).collect()
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn only_services_changed_by_the_last_deploy_are_rolled_back() {
        let deployed = [service("web", 3, 2), service("db", 1, 0), service("new", 3, 0)];
        assert_eq!(planned(&deployed), "update web;remove new;");
        let undone = [service("web", 2, 3), service("db", 1, 0)];
        assert_eq!(planned(&undone), "update web;");
        // A service that its own update policy has rolled back is left alone.
        assert_eq!(planned(&[service("web", 1, 2), service("db", 2, 1)]), "update db;");
        // A service that was changed manually afterwards has no spec from before the deployment.
        assert_eq!(planned(&[service("web", 2, 2), service("db", 2, 1)]), "update db;keep web;");
        // A service whose earlier versions have all failed has none to roll back to, and is not removed.
        let mut mended = service("web", 2, 0);
        mended.spec.labels.insert(LABEL_FIRST_DEPLOY.to_owned(), "1".to_owned());
        assert_eq!(planned(&[mended.clone(), service("db", 2, 1)]), "update db;keep web;");
        // Nor is one that another client has created.
        mended.spec.labels.remove(LABEL_FIRST_DEPLOY);
        assert_eq!(planned(&[mended, service("db", 2, 1)]), "update db;keep web;");
        let told = planned(&[service("web", 2, 2), service("db", 1, 0)]);
        assert!(told.contains("`swarm service rollback web`"), "{told}");
    }

    #[test]
    fn a_completed_migration_stays_unless_the_last_deploy_created_it() {
        let migrate = service("migrate", 2, 1);
        assert_eq!(planned(&[migrate.clone(), service("web", 2, 1)]), "keep migrate;update web;");
        // The migration does not keep a second rollback from reapplying the deployment.
        assert_eq!(planned(&[migrate.clone(), service("web", 1, 2)]), "keep migrate;update web;");
        assert!(planned(&[migrate, service("web", 1, 0)]).contains("would run the job again"));
        let created = [service("migrate", 2, 0), service("web", 2, 1)];
        assert_eq!(planned(&created), "update web;remove migrate;");
    }

    #[test]
    fn a_first_deploy_is_never_undone() {
        for services in [
            vec![service("web", 1, 0), service("db", 1, 0)],
            vec![service("web", 1, 1), service("db", 1, 0)],
        ] {
            assert!(planned(&services).starts_with("shop has no earlier version"));
        }
        assert!(planned(&[service("web", 0, 0)]).contains("another client"));
    }
}
