//! Recorded deployments and `swarm stack rollback --to` amid the operator's commands, and the outcomes that the leader
//! gives to deployments without a client.

use std::time::Duration;

use swarm_app::stacks::stack_history::{self, NewDeploy};
use swarm_app::{ChangeOrigin, Error, services};
use swarm_client::reply::ApiService;
use swarm_client::stack::plan::{DeployedStackState, PlanAction};
use swarm_client::stack::rollback::restore_plan;
use swarm_domain::stack::{
    DeployNumber, DeployOutcome, DeployProgress, DeploySource, MAX_RECORDED_DEPLOYS,
};

use super::commands::{Command, Random, ServiceChange, sequence};
use super::stack::{Access, ServiceFile, ServiceMode};
use super::{Operator, check_sequences};

/// The seeds of the sequences with rollbacks.
const SEEDS: std::ops::Range<u64> = 0..80;
const STACK: &str = "shop";

impl Operator {
    pub(super) async fn begin_deploy(&self, source: DeploySource) -> Result<DeployNumber, Error> {
        let (app, view) = (self.cluster.app(), self.cluster.view());
        let planned_after = stack_history::deploys(&view, STACK)?.last().map_or(0, |it| it.number);
        let new = NewDeploy { source, files: Some(Vec::new()), planned_after };
        stack_history::begin_deploy(&app, &ChangeOrigin::daemon(), STACK, new).await
    }

    /// Reports the end of a deployment, as a client with `--detach` does.
    pub(super) async fn detach(
        &self,
        number: DeployNumber,
        result: Result<(), Error>,
    ) -> Result<(), Error> {
        let progress = match &result {
            Ok(()) => DeployProgress::Detached,
            Err(error) => DeployProgress::Failed { reason: error.message.clone() },
        };
        let (app, by) = (self.cluster.app(), ChangeOrigin::daemon());
        result.and(stack_history::report_progress(&app, &by, STACK, number, &progress).await)
    }

    /// Deploys a stack file, and records the deployment in the stack's history.
    pub(super) async fn deploy_recorded(&self, file: &[ServiceFile]) -> Result<(), Error> {
        if self.cluster.view().stacks.is_empty() {
            swarm_controllers::start_stack_history(&self.cluster.app());
        }
        let number = self.begin_deploy(DeploySource::CommandLine).await?;
        *self.file.lock().unwrap() = file.to_vec();
        self.detach(number, self.deploy().await).await
    }

    /// Rolls the stack back by the client's plan. `index` selects one of the recorded deployments.
    pub(super) async fn roll_back_to(&self, index: usize) -> Result<(), Error> {
        let view = self.cluster.view();
        let deploys = stack_history::deploys(&view, STACK)?;
        let to = deploys.get(index % deploys.len().max(1)).map_or(1, |it| it.number);
        let target = stack_history::snapshot(&view, STACK, to)?;
        let listed = view.user_services().filter_map(|it| self.spec(&it.name).ok());
        let services = listed.map(|spec| ApiService { spec, ..ApiService::default() }).collect();
        let present = DeployedStackState { services, ..DeployedStackState::default() };
        let plan = restore_plan(&target, &view.stack_snapshot(STACK), &present);
        let obstacles = view.rollback_obstacles(&target);
        if let Some(reasons) = plan.changing_steps().find_map(|step| obstacles.get(&step.name)) {
            return Err(Error::conflict(reasons.join("; ")));
        }
        let number = self.begin_deploy(DeploySource::Rollback { to: Some(to) }).await?;
        let mut result = Ok(());
        for step in plan.steps.iter().filter(|it| it.action != PlanAction::Keep) {
            result = result.and(match step.spec() {
                Some(spec) => self.put(spec.clone()).await,
                None => {
                    services::remove(&self.cluster.app(), &ChangeOrigin::daemon(), &step.name).await
                }
            });
        }
        self.detach(number, result).await
    }

    /// Checks that the history is bounded, that only its newest deployment runs, and that all can be rolled back to.
    pub(super) fn check_stack_history(&self) -> Result<(), String> {
        let view = self.cluster.view();
        let Some(stack) = view.stack_named(STACK) else { return Ok(()) };
        let is_sound = stack.deploys.len() <= MAX_RECORDED_DEPLOYS
            && stack.deploys.iter().rev().skip(1).all(|it| it.outcome != DeployOutcome::Running)
            && stack.deploys.iter().all(|it| {
                it.is_applying() || stack_history::snapshot(&view, STACK, it.number).is_ok()
            });
        if is_sound { Ok(()) } else { Err(format!("the history is damaged: {stack:?}")) }
    }

    /// Checks that no deployment has succeeded after an update to another image had begun.
    pub(super) fn check_succeeded_deploys(&self) -> Result<(), String> {
        let view = self.cluster.view();
        let Some(stack) = view.stack_named(STACK) else { return Ok(()) };
        for deploy in stack.deploys.iter().filter(|it| it.outcome == DeployOutcome::Succeeded) {
            let deployed = stack_history::snapshot(&view, STACK, deploy.number).unwrap().services;
            for (service, spec) in view.stack_services(STACK) {
                let image = &spec.task_template.container_spec.image;
                if service
                    .update
                    .as_ref()
                    .is_some_and(|it| Some(it.started_at) < deploy.finished_at)
                    && deployed
                        .get(&service.name)
                        .is_some_and(|it| it.spec.task_template.container_spec.image != *image)
                {
                    return Err(format!(
                        "a superseded deployment has succeeded: {}",
                        deploy.number
                    ));
                }
            }
        }
        Ok(())
    }

    /// Waits, and returns the source and outcome of each recorded deployment.
    async fn history_after(&self, seconds: u64) -> Vec<String> {
        self.cluster.env.clock.sleep(Duration::from_secs(seconds)).await;
        let deploys = stack_history::deploys(&self.cluster.view(), STACK).unwrap();
        deploys.iter().map(|it| format!("{}: {}", it.source, it.outcome.as_str())).collect()
    }
}

/// The ordinary sequence of a seed, with recorded deployments and with rollbacks to them.
fn sequence_with_rollbacks(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let mut commands = Vec::new();
    for command in sequence(seed) {
        commands.push(match command {
            Command::Deploy(file) => Command::RecordedDeploy(file),
            other => other,
        });
        if random.below(4) == 0 {
            commands.push(Command::RollbackTo(random.below(MAX_RECORDED_DEPLOYS)));
        }
    }
    commands
}

#[test]
fn no_rollback_to_a_recorded_deployment_loses_data() {
    let seeds = super::select_seeds(SEEDS);
    let count = seeds.end - seeds.start;
    let successes = check_sequences(seeds, sequence_with_rollbacks);
    assert!(successes.get("rollback") >= Some(&count), "rollbacks rarely succeed: {successes:?}");
}

/// The beginning of a seed's ordinary sequence, in which a change of one service follows each deployment before it has converged.
fn sequence_with_superseded_deploys(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let supersede = |command| {
        let Command::Deploy(file) = command else { return command };
        let service = file[random.below(file.len())].name;
        let later = match random.below(4) {
            0 => Command::Rollback(service),
            _ => Command::Update(service, ServiceChange::Image),
        };
        let delay = Duration::from_millis([300, 1_500, 4_000][random.below(3)]);
        Command::Interrupted(Box::new(Command::RecordedDeploy(file)), delay, Box::new(later))
    };
    sequence(seed).into_iter().take(6).map(supersede).collect()
}

#[test]
fn no_superseded_deployment_is_recorded_as_succeeded() {
    check_sequences(super::select_seeds(0..40), sequence_with_superseded_deploys);
}

fn web() -> ServiceFile {
    let mode = ServiceMode::Replicas(1);
    ServiceFile { name: "web", mode, mounts: Vec::new(), constraint: None, option: None }
}

#[tokio::test(start_paused = true)]
async fn a_deployment_without_a_client_gets_its_outcome_from_any_leader() {
    let operator = Operator::new(1).await;
    operator.deploy_recorded(&[web()]).await.unwrap();
    assert_eq!(operator.history_after(0).await, ["command line: running"]);
    operator.cluster.elect();
    assert_eq!(operator.history_after(15).await, ["command line: succeeded"]);

    let number = operator.begin_deploy(DeploySource::CommandLine).await.unwrap();
    let result = operator.call_plain(&Command::Update("web", ServiceChange::MissingImage)).await;
    operator.detach(number, result).await.unwrap();
    assert_eq!(operator.history_after(60).await[1..], ["command line: rolled back"]);

    operator.begin_deploy(DeploySource::CommandLine).await.unwrap();
    let refused = operator.begin_deploy(DeploySource::CommandLine).await.unwrap_err();
    assert!(refused.message.contains("is being changed by deployment 3"), "{refused}");
    assert_eq!(operator.history_after(25).await[2..], ["command line: interrupted"]);
    // A client that was only cut off still reports the outcome.
    operator.detach(3, Ok(())).await.unwrap();
    assert_eq!(operator.history_after(15).await[2..], ["command line: succeeded"]);

    let unplaceable =
        ServiceFile { name: "db", constraint: Some("node.hostname==none".to_owned()), ..web() };
    operator.deploy_recorded(&[web(), unplaceable]).await.unwrap();
    assert_eq!(operator.history_after(11 * 60).await[3..], ["command line: failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_would_keep_a_task_from_its_data_is_refused() {
    let operator = Operator::new(1).await;
    let db = ServiceFile { name: "db", mounts: vec![("aa", Access::Write)], ..web() };
    let elsewhere =
        ServiceFile { constraint: Some("node.hostname==none".to_owned()), ..db.clone() };
    for file in [elsewhere, db] {
        operator.deploy_recorded(&[file]).await.unwrap();
        operator.history_after(15).await;
    }
    let refused = operator.roll_back_to(0).await.unwrap_err();
    assert!(refused.message.contains("holds the data of volume a"), "{refused}");
    assert_eq!(operator.history_after(15).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn changes_by_other_clients_get_entries_and_an_idle_stack_gets_none() {
    let operator = Operator::new(1).await;
    swarm_controllers::start_stack_history(&operator.cluster.app());
    operator.call_plain(&Command::Deploy(vec![web()])).await.unwrap();
    assert_eq!(operator.history_after(60).await, ["taken over: unknown"]);
    assert!(operator.cluster.view().stacks.is_empty());

    operator.call_plain(&Command::Update("web", ServiceChange::Image)).await.unwrap();
    assert_eq!(
        operator.history_after(60).await,
        ["taken over: unknown", "external change: unknown"]
    );
    let first = stack_history::snapshot(&operator.cluster.view(), STACK, 1).unwrap();
    assert_eq!(first.services["web"].spec.task_template.container_spec.image, "app:1");

    let mut scaled = operator.spec("web").unwrap();
    scaled.mode = scaled.mode.scaled(3).unwrap();
    operator.put(scaled).await.unwrap();
    assert_eq!(operator.history_after(60).await.len(), 2);
    let position = operator.cluster.view().position;
    operator.history_after(600).await;
    assert_eq!(operator.cluster.view().position, position);

    operator.call_plain(&Command::RemoveStack).await.unwrap();
    assert!(operator.history_after(60).await.is_empty());
    assert!(operator.cluster.view().stack_contents.is_empty());
}
