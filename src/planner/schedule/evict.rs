//! Tasks give way to waiting ones of a higher priority (`swarm.priority`).
//!
//! A node is chosen on which that disturbs least: the highest priority among the tasks that stop
//! there is the lowest, and they are the fewest. Room that others leave anyway is waited for, so that
//! nothing stops twice for one task, and it is kept from tasks of lower priority.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use super::filter::refusal;
use super::{AlikeTasks, Counts, ReservedResources, kind, places, take};
use crate::domain::placement::labels::priority_of;
use crate::domain::policy::RestartCondition;
use crate::domain::{Service, Task, TaskState, Timestamp};
use crate::planner::facts::VersionFacts;
use crate::planner::pass::Pass;
use crate::planner::service_plan::ServicePlan;
use crate::state::filter::UnfitCause;

/// A task that could give way.
struct Resident {
    priority: i32,
    since: Timestamp,
    /// The positions of the service's plan and of the task there.
    at: (usize, usize),
    facts: Rc<VersionFacts>,
}

/// What it costs to use a node: the highest priority that gives way, and the number of tasks.
type Cost = (i32, usize);

/// Keeps room for the tasks of a group that found none, on nodes where others are about to stop.
pub(super) fn reserve(
    pass: &Pass<'_>,
    plan: &mut ServicePlan,
    group: &AlikeTasks,
    (facts, usage, counts): (&VersionFacts, &mut ReservedResources, &mut Counts),
) {
    if plan.priority() <= usage.company.least {
        return;
    }
    // The tasks are alike: where one finds no room, the next one finds none either.
    let mut places = places(pass, group).peekable();
    for member in &group.members {
        let task = plan.members[*member].task.id;
        while let Some(place) = places.peek().copied()
            && usage.awaited(task).is_none()
        {
            let relieved = usage.at(place).relieved();
            if relieved.is_some_and(|found| {
                refusal(pass, plan, group, (facts, usage, counts), (place, &found)).is_none()
            }) {
                take(pass, plan, (facts, usage, counts), place);
                usage.wait(task, place, &facts.demand.needs);
            } else {
                places.next();
            }
        }
    }
}

/// Stops tasks for waiting ones of a higher priority. Returns the plans whose tasks stop.
pub(super) fn decide(
    pass: &mut Pass<'_>,
    plans: &mut [ServicePlan],
    stuck: &[AlikeTasks],
    (usage, counts): (&mut ReservedResources, &mut Counts),
) -> BTreeSet<usize> {
    let (mut stopped, mut hosts) = (BTreeSet::new(), None);
    for group in stuck {
        let plan = &mut plans[group.plan];
        if plan.priority() <= usage.company.least {
            continue;
        }
        counts.count(pass, plan);
        let facts = counts.look(pass, plan, group);
        let waiting = waiting(pass, plan, group, (&facts, usage, counts));
        let mut full = Vec::new();
        for place in places(pass, group).filter(|_| !waiting.is_empty()) {
            let found = usage.at(place);
            let now = refusal(pass, plan, group, (&facts, usage, counts), (place, found));
            if now.is_some_and(frees_itself) {
                let empty = found.emptied();
                let then = refusal(pass, plan, group, (&facts, usage, counts), (place, &empty));
                full.extend(then.is_none().then_some(place));
            }
        }
        if full.is_empty() {
            continue;
        }
        if !pass.has_all_services {
            let priority = plan.priority();
            if has_lesser(pass, plans, priority, &full) {
                pass.lacks_services = true;
                return stopped;
            }
            continue;
        }
        let hosts = hosts.get_or_insert_with(|| residents(pass, plans));
        let plan = &mut plans[group.plan];
        let losers =
            make_room(pass, plan, group, (&facts, usage, counts), (&waiting, &full, hosts));
        if !losers.is_empty() {
            let text =
                format!("{} tasks of lower priority stop for {}", losers.len(), plan.service.name);
            pass.note(plan.key(), text);
        }
        for (plan, member) in losers {
            plans[plan].want(pass, member, TaskState::Shutdown);
            stopped.insert(plan);
        }
    }
    stopped
}

/// The tasks of a group for which no room is kept. The others are counted where it is.
fn waiting(
    pass: &Pass<'_>,
    plan: &mut ServicePlan,
    group: &AlikeTasks,
    (facts, usage, counts): (&VersionFacts, &ReservedResources, &mut Counts),
) -> Vec<usize> {
    let mut waiting = Vec::new();
    for member in &group.members {
        match usage.awaited(plan.members[*member].task.id) {
            Some(place) => counts.add(place, kind(pass, plan, facts, place)),
            None => waiting.push(*member),
        }
    }
    waiting
}

/// Chooses the tasks that stop for the waiting ones of a group, and keeps the room for these.
fn make_room(
    pass: &Pass<'_>,
    plan: &mut ServicePlan,
    group: &AlikeTasks,
    (facts, usage, counts): (&VersionFacts, &mut ReservedResources, &mut Counts),
    (waiting, full, hosts): (&[usize], &[usize], &mut [Vec<Resident>]),
) -> Vec<(usize, usize)> {
    let mut offers = BTreeSet::new();
    for place in full.iter().copied() {
        let offer = offer(pass, plan, group, (facts, usage, counts), (place, &hosts[place]));
        offers.extend(offer.map(|(cost, _)| (cost, place)));
    }
    let mut losers = Vec::new();
    for member in waiting {
        let Some((_, place)) = offers.pop_first() else { break };
        let there = &mut hosts[place];
        let chosen = offer(pass, plan, group, (facts, usage, counts), (place, there));
        let Some((_, chosen)) = chosen else { continue };
        for resident in chosen.into_iter().rev().map(|index| there.remove(index)) {
            usage.stop(place, &resident.facts.demand.needs);
            losers.push(resident.at);
        }
        take(pass, plan, (facts, usage, counts), place);
        usage.wait(plan.members[*member].task.id, place, &facts.demand.needs);
        let next = offer(pass, plan, group, (facts, usage, counts), (place, there));
        offers.extend(next.map(|(cost, _)| (cost, place)));
    }
    losers
}

/// Whether the end of other tasks can mend what keeps a task from a node.
const fn frees_itself(cause: UnfitCause) -> bool {
    use UnfitCause::{Engine, Network, Ports, Resources};
    matches!(cause, Resources | Ports | Network | Engine)
}

/// Whether a task of a lower priority is on one of these nodes.
fn has_lesser(pass: &Pass<'_>, plans: &[ServicePlan], priority: i32, full: &[usize]) -> bool {
    let is_there = |task: &Task| {
        let place = task.node.and_then(|id| pass.roster.place(id));
        task.is_live() && place.is_some_and(|place| full.binary_search(&place).is_ok())
    };
    let planned = |plan: &ServicePlan| {
        plan.priority() < priority && plan.members.iter().any(|it| is_there(&it.task))
    };
    let stored = |service: &Arc<Service>| {
        let spec = pass.view.current_spec(service);
        let is_planned = plans.binary_search_by_key(&service.id, |it| it.service.id).is_ok();
        spec.is_some_and(|spec| priority_of(&spec.labels) < priority)
            && !is_planned
            && pass.view.tasks_of(service.id).any(|it| is_there(it))
    };
    plans.iter().any(planned) || pass.view.services.values().any(stored)
}

/// The tasks on each node that can give way, those first that are to stay longest. Tasks that would
/// not run again stay.
fn residents(pass: &Pass<'_>, plans: &mut [ServicePlan]) -> Vec<Vec<Resident>> {
    let mut residents: Vec<Vec<Resident>> = (0..pass.roster.len()).map(|_| Vec::new()).collect();
    for (index, plan) in plans.iter_mut().enumerate() {
        let runs_once = plan.spec.restart_policy().condition == Some(RestartCondition::None);
        if runs_once || plan.spec.is_attachment() || plan.service.removing {
            continue;
        }
        for member in 0..plan.members.len() {
            let task = Arc::clone(&plan.members[member].task);
            let place = task.node.and_then(|id| pass.roster.place(id));
            if let Some(place) = place.filter(|_| plan.members[member].is_live()) {
                residents[place].push(Resident {
                    priority: plan.priority(),
                    since: task.meta.created_at,
                    at: (index, member),
                    facts: plan.facts(pass, task.spec),
                });
            }
        }
    }
    for there in &mut residents {
        there.sort_by_key(|it| (Reverse(it.priority), it.since, it.at));
    }
    residents
}

/// The tasks that would have to stop on a node for one more task of a group, by their positions, and
/// what that costs; `None` if the node cannot take it even then.
fn offer(
    pass: &Pass<'_>,
    plan: &mut ServicePlan,
    group: &AlikeTasks,
    of: (&VersionFacts, &ReservedResources, &Counts),
    (place, there): (usize, &[Resident]),
) -> Option<(Cost, Vec<usize>)> {
    let priority = plan.priority();
    let lower = there.partition_point(|it| it.priority >= priority);
    let now = of.1.at(place);
    let mut found = now.relieved().unwrap_or_else(|| now.clone());
    for resident in &there[lower..] {
        found = found.without(&resident.facts.demand.needs);
    }
    if refusal(pass, plan, group, of, (place, &found)).is_some() {
        return None;
    }
    let mut losers = Vec::new();
    for (index, resident) in there.iter().enumerate().skip(lower) {
        let with = found.with(&resident.facts.demand.needs);
        if refusal(pass, plan, group, of, (place, &with)).is_none() {
            found = with;
        } else {
            losers.push(index);
        }
    }
    let first = losers.first().map(|index| there[*index].priority)?;
    Some(((first, losers.len()), losers))
}
