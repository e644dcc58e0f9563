//! The run of a generated case: a steady workload, the case's faults and operation, and the recovery.
//!
//! ```text
//!   case ─▶ faults, workload ─▶ cluster ─▶ truth: containers, links, kernel routes ─▶ oracles ◀── limits of the manual
//! ```

mod faults;
mod limits;
mod oracles;
mod status;
mod truth;
mod workload;

use super::*;
use crate::case::Case;
use faults::ActiveFaults;
use oracles::Oracles;
use status::StatusOracle;

/// Cases last for up to ten minutes, and their oracles count in seconds, so time passes in larger steps.
const PACE: Pace = Pace {
    tick_millis: 25,
    idle_worker_ticks: 4,
    idle_manager_ticks: 4,
    check_millis: 1_000,
    health_permille: 1_000,
};
/// The interval at which faults are applied and the oracles judge.
const STEP: Duration = Duration::from_millis(250);
/// How long the oracles go on watching a cluster that has recovered.
const QUIET_PERIOD: Duration = Duration::from_secs(7);

struct CaseRun<'a> {
    case: &'a Case,
    world: World,
    began: Duration,
    faults: ActiveFaults,
    oracles: Oracles,
    status: StatusOracle,
    /// The newest state that any manager has had.
    view: Option<View>,
    is_operation_accepted: Arc<AtomicBool>,
}

/// Runs a case to its end.
pub(crate) fn run_case(case: &Case) -> Outcome {
    let plan = Plan {
        profile: Profile::Cluster,
        managers: case.topology.managers,
        workers: case.topology.workers,
        prefix: 24,
        clients: 0,
        faults: Vec::new(),
        lasts: case.lasts(),
    };
    let mut world = World::new(case.seed(), plan, InjectedFaults::NONE, PACE);
    world.disturbed_all = Duration::MAX;
    world.bootstrap();
    world.set_alert();
    world.deploy_workload(case.topology);
    let mut run = CaseRun {
        case,
        began: world.now,
        view: world.view(),
        world,
        faults: ActiveFaults::default(),
        oracles: Oracles::default(),
        status: StatusOracle::default(),
        is_operation_accepted: Arc::new(AtomicBool::new(case.operation.is_none())),
    };
    run.play();
    run.world.outcome()
}

impl CaseRun<'_> {
    fn elapsed(&self) -> Duration {
        self.world.now - self.began
    }

    /// Lets a step pass. A second writer may exist for less than that, so it is looked for at every start of a container.
    fn pass_step(&mut self) {
        let starts = |world: &World| world.servers.iter().map(|it| it.engine.starts()).sum::<u64>();
        let mut known = starts(&self.world);
        for _ in 0..STEP.as_millis() / PACE.tick().as_millis() {
            self.world.pass(PACE.tick());
            if std::mem::replace(&mut known, starts(&self.world)) != known
                && let Some(violation) = oracles::one_writer(&self.truth())
            {
                return self.world.violate(violation);
            }
        }
    }

    fn play(&mut self) {
        let end = self.case.lasts();
        let mut unsettled_at = end;
        while (self.elapsed() < unsettled_at + QUIET_PERIOD || !self.status.is_well)
            && !self.world.has_failed()
        {
            self.apply_faults();
            self.try_operation();
            self.pass_step();
            let truth = self.truth();
            let mut violation = self.oracles.judge(&truth).or_else(|| self.judge_status(&truth));
            if truth.now > end
                && !(truth.is_settled() && self.is_operation_accepted.load(Ordering::Relaxed))
            {
                unsettled_at = truth.now;
            }
            if unsettled_at > end + CONVERGENCE_TIMEOUT {
                violation
                    .get_or_insert_with(|| "liveness: the services did not recover".to_owned());
            }
            if let Some(violation) = violation {
                let state = self.world.describe_state();
                self.world.violate(format!(
                    "{violation}, at second {}\n{truth}{state}",
                    truth.now.as_secs_f32()
                ));
            }
        }
    }
}
