//! The rule that the dashboard does not contradict itself: what a problem names is not shown as healthy, and what is shown as
//! troubled is named by a problem. It holds for an admin, and for an account that sees one stack or one service.

use std::collections::BTreeSet;

use swarm_domain::ServiceId;
use swarm_health::indicators::{HealthLevel, Indicator, Indicators};
use swarm_health::problems::{Cause, Problem};
use swarm_health::{
    HealthInputs, HealthReport, LocalNodeStatus, NodeLifecyclePhase, RaisedAlarm, name_of,
};
use swarm_state::View;

use super::Operator;

impl Operator {
    pub(super) fn check_indicators(&self, view: &View) -> Result<(), String> {
        let local = LocalNodeStatus {
            phase: NodeLifecyclePhase::Manager,
            has_leader: Some(true),
            ..LocalNodeStatus::default()
        };
        let facts =
            HealthInputs { now: self.cluster.env.clock.now(), local: &local, state: Some(view) };
        let raised = Vec::from_iter(
            self.all_alarms(view).into_iter().map(|alarm| RaisedAlarm { alarm, since: facts.now }),
        );
        let report = swarm_health::report(&facts, &raised);
        check(view, &report, &Indicators::new(&facts, &raised, &report, &|_| true))?;
        let ids = || view.user_services().map(|it| it.id);
        let stacks = ids().map(|one| {
            ids().filter(|it| view.stack_of_service(*it) == view.stack_of_service(one)).collect()
        });
        let scopes: BTreeSet<BTreeSet<ServiceId>> =
            stacks.chain(ids().take(1).map(|it| BTreeSet::from([it]))).collect();
        for scope in scopes {
            let sees = |id: ServiceId| scope.contains(&id);
            let visible = Vec::from_iter(
                raised.iter().filter(|it| it.alarm.service(view).is_some_and(sees)).cloned(),
            );
            let report = swarm_health::report_on_services(&facts, &visible, &sees);
            let shown = Indicators::new(&facts, &visible, &report, &sees);
            if !shown.services.keys().eq(&scope) {
                return Err(format!("an account is shown other services than its own: {shown:?}"));
            }
            check(view, &report, &shown)?;
        }
        Ok(())
    }
}

fn has_alarm(problem: &Problem, subject: &str) -> bool {
    problem.findings.iter().flat_map(|it| &it.alarm).any(|it| it.subject == subject)
}

fn names_service(problem: &Problem, name: &str) -> bool {
    problem.cause == Cause::Service(name.to_owned())
        || problem.findings.iter().any(|it| it.service.as_deref() == Some(name))
}

fn check(view: &View, report: &HealthReport, shown: &Indicators) -> Result<(), String> {
    let compare = |name: &str, shown: &Indicator, names: &dyn Fn(&Problem) -> bool| {
        let named = report.problems.iter().filter(|it| names(it));
        let agrees = match named.map(|it| HealthLevel::of(it.severity)).min() {
            // A service that a lost node affects may only be starting elsewhere.
            Some(worst) => (worst..=HealthLevel::Progressing).contains(&shown.level),
            None => !shown.level.is_troubled(),
        };
        let own = report.problems.iter().find(|it| it.cause == Cause::Service(name.to_owned()));
        match agrees && own.is_none_or(|it| shown.level <= HealthLevel::of(it.severity)) {
            true => Ok(()),
            false => Err(format!(
                "an indicator contradicts the problems: {name} {shown:?} {:?}",
                report.problems
            )),
        }
    };
    for (id, indicator) in &shown.services {
        let name = &view.service(*id).unwrap().name;
        compare(name, indicator, &|it| names_service(it, name))?;
    }
    for (stack, indicator) in &shown.stacks {
        let members = || view.user_services().filter(|it| view.stack_of_service(it.id) == stack);
        compare(&format!("stack {stack}"), indicator, &|it| {
            has_alarm(it, stack) || members().any(|member| names_service(it, &member.name))
        })?;
    }
    for node in view.nodes.values() {
        let name = name_of(node);
        // An alarm does not say which of two nodes with one name it means.
        if view.nodes.values().filter(|it| name_of(it) == name).count() == 1 {
            compare(&name, &shown.nodes[&node.id], &|it| {
                it.node == Some(node.id) || has_alarm(it, &name)
            })?;
        }
    }
    for row in swarm_health::volumes::volumes(view) {
        let reference = format!("{}/{}", row.host, row.name);
        let is_troubled = shown
            .volumes
            .get(&(row.node, row.name.clone()))
            .is_some_and(|it| it.level.is_troubled());
        let is_named = |subject: &str| report.problems.iter().any(|it| has_alarm(it, subject));
        let is_awaited = view.claims_on(row.node, &row.name).any(|it| is_named(&it.service));
        if is_troubled != is_named(&reference) && !(is_troubled && is_awaited) {
            return Err(format!(
                "an indicator contradicts the problems: {reference} {:?}",
                report.problems
            ));
        }
    }
    Ok(())
}
