//! The rules that hold after each command, beside those that the oracle checks at each write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_app::Error;
use swarm_app::volumes::transfers::VolumeTransferMode;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::stack::DeployOutcome;
use swarm_domain::{ServiceSpec, TaskId};
use swarm_health::incidents::IncidentTracker;
use swarm_health::services::service_health;
use swarm_health::{HealthInputs, LocalNodeStatus, NodeLifecyclePhase, RaisedAlarm};
use swarm_state::{State, View};

use super::Operator;
use super::action::Action;
use super::hosts::{Host, host_name};

/// Longer than the delay of a restart and the update of all replicas.
const SETTLE_TIME: Duration = Duration::from_secs(12);

/// What is compared before and after a command.
pub(super) struct Before {
    pub(super) view: View,
    /// The containers of services that run, with their services.
    pub(super) running: BTreeMap<TaskId, String>,
}

impl Operator {
    pub(super) fn running(&self) -> BTreeMap<TaskId, String> {
        let (view, world) = (self.cluster.view(), self.cluster.world());
        let of_service = |id: &TaskId| {
            let task = view.task(*id).filter(|task| task.is_live())?;
            let service = view.service(task.service).filter(|it| it.job.is_none())?;
            Some((*id, service.name.clone()))
        };
        let connected = world.hosts.iter().filter(|it| it.off_since.is_none());
        connected.flat_map(Host::running).filter_map(|(id, _)| of_service(id)).collect()
    }

    /// Checks that changing or removing the schedule of a job has started no run other than a scheduled one.
    pub(super) fn check_schedule_change(&self, name: &str, before: &Before) -> Result<(), String> {
        let view = self.cluster.view();
        let Some(service) = view.service_named(name).filter(|it| it.job.is_some()) else {
            return Ok(());
        };
        let is_scheduled =
            |number| service.cron_history.runs.iter().any(|it| it.number == number && it.due.0 > 0);
        let mut new = view.tasks_of(service.id).filter(|it| before.view.task(it.id).is_none());
        if new.all(|task| is_scheduled(task.run)) {
            return Ok(());
        }
        Err(format!("a change of its schedule runs a job: {name}"))
    }

    /// Waits, and checks what must hold at rest.
    pub(super) async fn settle(&self) -> Result<(), String> {
        self.check_indicators(&self.cluster.view())?;
        self.cluster.env.clock.sleep(SETTLE_TIME).await;
        let (view, running) = (self.cluster.view(), self.running());
        let is_content = self.is_status_content(&view);
        self.check_advice_after_restore(&view)?;
        self.check_incidents(&view)?;
        self.check_indicators(&view)?;
        let world = &mut *self.cluster.world();
        // A container that a restore finds running goes on until a host reports a newer copy.
        let is_host_absent = world.hosts.iter().any(|it| it.off_since.is_some());
        let is_excused = |id: &TaskId| is_host_absent && world.survivors.contains(id);
        for (index, host) in world.hosts.iter().enumerate() {
            let wanted =
                host.running().filter(|(id, _)| running.contains_key(id) && !is_excused(id));
            for user in wanted.flat_map(|(_, container)| &container.uses) {
                world.oracle.judge(user, &host_name(index), host.volumes[&user.volume].content);
            }
        }
        let present = world.hosts.iter().flat_map(|host| {
            host.volumes.values().map(|it| it.content).chain(host.kept.iter().copied())
        });
        world.oracle.check_nothing_is_lost(&present.collect::<Vec<_>>());
        for service in view.user_services() {
            let Some(spec) = view.current_spec(service).filter(|it| it.canary().is_some()) else {
                continue;
            };
            let primary = view.primary_of(spec).filter(|it| !it.service.removing);
            let is_stopped = primary.map(|it| it.spec.replicas() == Some(0));
            if is_stopped != Some(service.replicas(spec) == Some(0)) {
                world
                    .oracle
                    .report(format!("a canary does not follow its service: {}", service.name));
            }
        }
        for service in view.user_services().filter(|_| is_content) {
            let wanted = view.current_spec(service).and_then(|spec| service.replicas(spec));
            let count = running.values().filter(|it| **it == service.name).count();
            if wanted.is_some_and(|wanted| wanted > count as u64) {
                world
                    .oracle
                    .report(format!("status is content while a service is down: {}", service.name));
            }
        }
        world.oracle.violation.clone().map_or(Ok(()), Err)
    }

    /// The alarms, except those about unmounted data: an operator who changes a mount means to, and they would hide a
    /// status that is content for no reason.
    pub(super) fn alarms(&self, view: &View) -> Vec<swarm_health::Alarm> {
        let all = self.all_alarms(view).into_iter();
        all.filter(|it| it.name != swarm_health::AlarmName::DataUnmounted).collect()
    }

    pub(super) fn all_alarms(&self, view: &View) -> Vec<swarm_health::Alarm> {
        let local = LocalNodeStatus::default();
        swarm_health::alarms(&HealthInputs {
            now: self.cluster.env.clock.now(),
            local: &local,
            state: Some(view),
        })
    }

    /// Checks that an alert without a condition would report each service that is down, unless its deployment still runs.
    fn check_incidents(&self, view: &View) -> Result<(), String> {
        let is_down = |it: &swarm_health::ServiceHealth| it.is_failing && it.lacks_tasks();
        for service in view.user_services().filter(|it| is_down(&service_health(view, it))) {
            let stack = view.stack_of_service(service.id);
            let newest = view.stack_named(stack).and_then(|it| it.deploys.last());
            if newest.is_some_and(|it| it.outcome == DeployOutcome::Running) {
                continue;
            }
            let mut state = State::clone(view);
            let alert = Alert {
                stack: stack.to_owned(),
                webhook: "https://a.test".to_owned(),
                ..Alert::default()
            };
            Arc::make_mut(state.cluster.as_mut().unwrap()).spec.alerts = Some(vec![alert]);
            let (local, now) = (LocalNodeStatus::default(), self.cluster.env.clock.now());
            let mut tracker = IncidentTracker::default();
            let [_, log] = [now, now.after(SETTLE_TIME)].map(|now| {
                tracker.evaluate(&HealthInputs { now, local: &local, state: Some(&state) })
            });
            let is_reported = log.incidents.iter().any(|it| {
                [service.name.as_str(), stack].contains(&it.cause.subject.as_str())
                    || it.findings.iter().any(|text| text.contains(&service.name))
            });
            if !is_reported {
                return Err(format!("nobody is told that a service is down: {}", service.name));
            }
        }
        Ok(())
    }

    fn is_status_content(&self, view: &View) -> bool {
        let local = LocalNodeStatus {
            phase: NodeLifecyclePhase::Manager,
            has_leader: Some(true),
            ..LocalNodeStatus::default()
        };
        let now = self.cluster.env.clock.now();
        let raised = self.alarms(view).into_iter().map(|alarm| RaisedAlarm { alarm, since: now });
        let facts = HealthInputs { now, local: &local, state: Some(view) };
        swarm_health::report(&facts, &raised.collect::<Vec<_>>()).is_healthy
    }

    /// A command about volumes edits no spec, stops nothing if it is refused, and has done what it says if it succeeds.
    pub(super) fn check_volume_command(
        &self,
        action: &Action,
        before: &Before,
        result: &Result<(), Error>,
    ) -> Result<(), String> {
        let is_ok = result.is_ok();
        let (view, running) = (self.cluster.view(), self.running());
        let is_known = |spec: &ServiceSpec| {
            before.view.specs.values().any(|it| it.spec.task_template == spec.task_template)
        };
        if let Some(edited) = view.specs.values().find(|it| !is_known(&it.spec)) {
            return Err(format!("a volume command edits a spec: {}", edited.spec.name));
        }
        let count = |all: &BTreeMap<TaskId, String>, name: &str| {
            all.values().filter(|it| *it == name).count()
        };
        // An update that starts new tasks first runs more of them for a while.
        let has_lost_tasks = |name: &&String| {
            let replicas = self.spec(name).ok().and_then(|it| it.replicas());
            let now = count(&running, name);
            now < count(&before.running, name) && replicas.is_some_and(|it| it > now as u64)
        };
        let stopped = before.running.values().find(has_lost_tasks);
        // The readers of a volume must follow a writer that the command has let begin, or a cron job that ran meanwhile.
        let lets_begin = is_ok && matches!(action.kind(), "use" | "rm" | "prune");
        let has_new_writer = view.claims.values().any(|it| {
            let is_job = view.service_named(&it.service).is_some_and(|it| it.job.is_some());
            view.data().is_written(&it.volume)
                && !before.view.data().is_written(&it.volume)
                && (lets_begin || is_job)
        });
        match (action, stopped) {
            (_, Some(_)) if has_new_writer => return Ok(()),
            (Action::Detach(..), _) if is_ok => return Ok(()),
            (_, Some(name)) => return Err(format!("a volume command stops a service: {name}")),
            (_, None) => {}
        }
        let target = match action {
            Action::Transfer { purpose: VolumeTransferMode::Move, volume, to, .. } => {
                (host_name(*to), volume.as_str())
            }
            Action::Use(copies) => {
                copies[0].split_once('/').map(|(host, name)| (host.to_owned(), name)).unwrap()
            }
            _ => return Ok(()),
        };
        let is_moved = |it: &&std::sync::Arc<swarm_domain::VolumeClaim>| {
            (&it.host, &*it.volume) == (&target.0, target.1) && !it.detached
        };
        for claim in view.claims.values().filter(is_moved).filter(|_| is_ok) {
            let Some(service) = view.service_named(&claim.service) else { continue };
            let waits = |view: &View| {
                view.tasks_of(service.id)
                    .any(|it| it.is_live() && it.slot == claim.slot && it.node.is_none())
            };
            // A service whose volumes are on several hosts needs one move for each host.
            let volumes = view.current_spec(service).map(|it| it.tied_volumes(claim.slot));
            let is_mounted = volumes.into_iter().flatten().any(|it| it.name == claim.volume);
            let may_wait = !is_mounted || action.kind() == "move" && waits(&before.view);
            let has_rolled_back =
                before.view.service(service.id).is_none_or(|it| it.current != service.current);
            if waits(&view) && !may_wait && !has_rolled_back && !self.is_fenced(&view, service.id) {
                return Err(format!("a command succeeds and its service waits: {}", claim.service));
            }
        }
        Ok(())
    }

    /// Whether a task of a service that runs at most once may still run on a lost host.
    fn is_fenced(&self, view: &View, service: swarm_domain::ServiceId) -> bool {
        let is_once = view
            .service(service)
            .and_then(|it| view.current_spec(it))
            .is_some_and(|it| it.is_once());
        let world = self.cluster.world();
        is_once && world.hosts.iter().any(|host| host.off_since.is_some())
    }
}
