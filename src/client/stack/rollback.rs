//! Rolls services back to their previous specs, for `swarm stack rollback` and for a failed `deploy --atomic`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use swarm_domain::ServiceSpec;
use swarm_domain::service::changes;
use swarm_domain::service::versions::TaskSpecDifference;

use super::plan::{
    DesiredStackObject, LABEL_FIRST_DEPLOY, LABEL_LAST_DEPLOY, ObjectKind, PlanAction, PlanStep,
    StackPlan,
};
use super::scaling::AutoscalePolicyChange;
use super::{canaries, hooks, jobs, show};
use crate::engine_api::services::ServiceUpdateOptions;
use crate::observer::ClientWithOutputObserver;
use crate::reply;

/// Returns the sequence number of the stack deployment that last changed a service spec, which is stored in a label.
pub(crate) fn deploy_number(spec: &ServiceSpec) -> u64 {
    spec.labels.get(LABEL_LAST_DEPLOY).and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Plans the steps that roll back the last deployment, or reapply it if it was already rolled back.
///
/// # Errors
/// Fails if there is no record of the state before the last deployment.
pub fn plan_rollback(
    stack: &str,
    all: &[reply::ApiService],
    networks: &BTreeMap<&str, &str>,
) -> anyhow::Result<StackPlan> {
    let (services, _) = canaries::partition(all);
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
    // Hooks count for the number of the last deployment, which may have stopped at one, but they are never rolled back.
    let (hooks, services): (Vec<_>, Vec<_>) =
        services.into_iter().partition(|service| hooks::is_hook(&service.spec));
    if services.iter().all(|service| has_nothing_before(service, last)) {
        bail!(
            "{stack} has no earlier version to roll back to: use `swarm stack rm {stack}` to \
             remove it"
        );
    }
    let is_undone = services.iter().all(|service| deploy_number(&service.spec) < last);
    let of_last = services.iter().copied().filter(|service| {
        // A service's own update policy may already have rolled it back.
        if is_undone {
            previous(service) == Some(last)
        } else {
            deploy_number(&service.spec) == last
        }
    });
    let hooks = hooks.into_iter().filter(|hook| deploy_number(&hook.spec) == last);
    let steps = of_last.chain(hooks).map(|service| step(service, last, networks));
    let steps = steps.collect::<anyhow::Result<_>>()?;
    let mut plan = StackPlan { steps, deploy: last, ..StackPlan::default() };
    canaries::add_notes(&mut plan.steps, all, |action| action != PlanAction::Keep);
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

/// Returns the step that rolls a service back to its previous spec, or removes the service if it has none.
fn step(
    service: &reply::ApiService,
    last: u64,
    networks: &BTreeMap<&str, &str>,
) -> anyhow::Result<PlanStep> {
    let (spec, name) = (&service.spec, service.spec.name.clone());
    let (mut changes, mut notes, mut scaling) = (Vec::new(), Vec::new(), None);
    let since = spec.labels.get(LABEL_FIRST_DEPLOY).and_then(|number| number.parse().ok());
    let action = match &service.previous_spec {
        _ if hooks::is_hook(spec) => {
            notes.push("not rolled back, because it is a hook: its effects remain".to_owned());
            PlanAction::Keep
        }
        None if since.is_some_and(|since: u64| since < last) => {
            notes.push("not rolled back, because no earlier version of it has worked".to_owned());
            PlanAction::Keep
        }
        None => PlanAction::Remove,
        Some(_) if has_nothing_before(service, last) => {
            notes.push(format!(
                "not rolled back, because it was changed after the last deployment: use `swarm \
                 service rollback {name}` to undo that change"
            ));
            PlanAction::Keep
        }
        Some(previous) => {
            scaling = AutoscalePolicyChange::for_rollback(service)?;
            notes.extend(jobs::rollback_note(spec, previous));
            changes = changes::changes(spec, previous, networks);
            changes.extend(scaling.iter().map(AutoscalePolicyChange::to_field_change));
            match TaskSpecDifference::after_update(spec, previous) {
                TaskSpecDifference::Different => PlanAction::Restart,
                TaskSpecDifference::Same
                | TaskSpecDifference::Credentials
                | TaskSpecDifference::Placement => PlanAction::Update,
            }
        }
    };
    let present = Some((service.id.clone(), service.version.index));
    let (kind, wanted) = (ObjectKind::Service, DesiredStackObject::Nothing);
    Ok(PlanStep { kind, name, action, changes, notes, present, wanted, scaling })
}

/// Rolls services back to their previous specs, and removes the services that have no previous spec. The services of
/// Helm-style hook jobs are removed too, since rolling them back would run the jobs again. Returns the names of the
/// services that were rolled back.
pub async fn roll_back_services(
    session: &mut ClientWithOutputObserver<'_>,
    services: &[&reply::ApiService],
) -> anyhow::Result<BTreeSet<String>> {
    let mut returned = BTreeSet::new();
    for service in services {
        let name = &service.spec.name;
        if service.previous_spec.is_none() || hooks::is_hook(&service.spec) {
            session.client.remove_service(&service.id).await?;
            session.out.line(format_args!("Removing service {name}"))?;
            continue;
        }
        let updated = session
            .client
            .update_service(service, &service.spec, ServiceUpdateOptions::ROLLBACK)
            .await?;
        session.out.line(format_args!("Rolling back service {name}"))?;
        for warning in updated.warnings.iter().flatten() {
            session.out.note(format_args!("{warning}"))?;
        }
        returned.insert(name.clone());
    }
    Ok(returned)
}

/// The error of an atomic deployment that has failed and was rolled back.
#[derive(Debug, thiserror::Error)]
#[error("the deployment failed, and stack {stack} was rolled back")]
pub struct DeployRolledBack {
    stack: String,
    /// The reason why the deployment has failed, which was printed before the rollback.
    pub reason: String,
}

impl DeployRolledBack {
    pub(super) fn new(stack: &str, reason: &anyhow::Error) -> Self {
        Self { stack: stack.to_owned(), reason: format!("{reason:#}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a service whose spec and previous spec come from these deployments; 0 means none.
    fn service(name: &str, now: u64, before: u64) -> reply::ApiService {
        let spec = |deploy: u64| ServiceSpec {
            name: name.to_owned(),
            labels: [(LABEL_LAST_DEPLOY.to_owned(), deploy.to_string())].into(),
            ..ServiceSpec::default()
        };
        reply::ApiService {
            spec: spec(now),
            previous_spec: (before > 0).then(|| spec(before)),
            ..reply::ApiService::default()
        }
    }

    fn planned(services: &[reply::ApiService]) -> String {
        match plan_rollback("shop", services, &BTreeMap::new()) {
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
        assert_eq!(planned(&[service("web", 2, 2), service("db", 2, 1)]), "keep web;update db;");
        // A service whose earlier versions have all failed has none to roll back to, and is not removed.
        let mut mended = service("web", 2, 0);
        mended.spec.labels.insert(LABEL_FIRST_DEPLOY.to_owned(), "1".to_owned());
        assert_eq!(planned(&[mended, service("db", 2, 1)]), "keep web;update db;");
        let told = planned(&[service("web", 2, 2), service("db", 1, 0)]);
        assert!(told.contains("`swarm service rollback web`"), "{told}");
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
