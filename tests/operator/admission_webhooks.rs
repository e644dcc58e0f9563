//! Admission webhooks amid the operator's commands: every stored spec has the change of the mutating webhook, a repeated
//! deployment replaces no task, and no command stores a spec while a webhook is down.

use futures::future::BoxFuture;
use swarm_app::admission_webhooks::{
    self, AdmissionReview, AdmissionVerdict, AdmissionWebhookClient, WebhookCallError,
};
use swarm_app::{ChangeOrigin, Error};
use swarm_domain::cluster::admission_webhook::{AdmissionWebhook, AdmissionWebhookKind};
use swarm_domain::service::UpdateState;
use swarm_domain::service::update_cause::RollbackOrigin;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::{Service, ServiceSpec};

use super::commands::{Command, Random, sequence};
use super::one_offs::OneOffClient;
use super::stack::SERVICES;
use super::{Operator, check_sequences};

/// The seeds of the sequences with admission webhooks.
const SEEDS: std::ops::Range<u64> = 0..30;
/// The name of the webhook that never responds.
const UNREACHABLE: &str = "unreachable";
/// The name of the webhook that refuses more than [`MAX_REPLICAS`].
pub(super) const REPLICA_LIMIT: &str = "replica-limit";
pub(super) const MAX_REPLICAS: u64 = 2;
/// The environment variable that the mutating webhook adds.
const VARIABLE: &str = "REGION=eu";

/// A command that sets an admission webhook, or that checks its effect.
#[derive(Clone, Debug)]
pub(super) enum AdmissionWebhookCommand {
    /// Sets the mutating webhook.
    SetMutating,
    /// Deploys the unchanged file twice. The second deployment must replace no task.
    RedeployTwice,
    /// Sets a webhook that is down, gives a command, and removes the webhook.
    DuringOutage(AdmissionWebhookKind, Box<Command>),
}

/// The endpoints of the webhooks, without a network.
#[derive(Debug)]
pub(super) struct SimulatedWebhooks;

impl AdmissionWebhookClient for SimulatedWebhooks {
    fn review<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        review: &'a AdmissionReview,
    ) -> BoxFuture<'a, Result<AdmissionVerdict, WebhookCallError>> {
        Box::pin(async move {
            if webhook.name == UNREACHABLE {
                return Err(WebhookCallError::NoResponse("connection refused".to_owned()));
            }
            if webhook.name == REPLICA_LIMIT && review.spec.replicas() > Some(MAX_REPLICAS) {
                return Ok(AdmissionVerdict::Denied { message: "too many replicas".to_owned() });
            }
            let mut spec = Box::new(review.spec.clone());
            if !is_mutated(&spec) {
                spec.task_template.container_spec.env.push(VARIABLE.to_owned());
            }
            let spec = review.is_mutable.then_some(spec);
            Ok(AdmissionVerdict::Allowed { spec, warnings: Vec::new() })
        })
    }
}

fn is_mutated(spec: &ServiceSpec) -> bool {
    spec.task_template.container_spec.env.iter().any(|it| it == VARIABLE)
}

/// Whether the planner has written the current version of a service, by rolling a failed update back.
fn is_automatic_rollback(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|it| {
        it.state == UpdateState::RollbackStarted
            && it.rollback_origin() != Some(RollbackOrigin::User)
    })
}

impl Operator {
    pub(super) async fn call_webhook_command(
        &self,
        command: &AdmissionWebhookCommand,
    ) -> Result<(), Error> {
        let result = match command {
            AdmissionWebhookCommand::SetMutating => {
                self.set_webhook("region", AdmissionWebhookKind::Mutating).await
            }
            AdmissionWebhookCommand::RedeployTwice => self.redeploy_twice().await,
            AdmissionWebhookCommand::DuringOutage(kind, command) => {
                self.call_during_outage(*kind, command).await
            }
        };
        let view = self.cluster.view();
        for version in view.specs.values().filter(|it| !is_mutated(&it.spec)) {
            self.report(format!("a spec has bypassed the mutating webhook: {}", version.spec.name));
        }
        result
    }

    fn report(&self, violation: String) {
        self.cluster.world().oracle.report(violation);
    }

    async fn set_webhook(&self, name: &str, kind: AdmissionWebhookKind) -> Result<(), Error> {
        let (name, url) = (name.to_owned(), "https://webhook.test".to_owned());
        let webhook = AdmissionWebhook { name, url, kind, ..AdmissionWebhook::default() };
        admission_webhooks::set(&self.cluster.app(), &ChangeOrigin::daemon(), &webhook).await
    }

    async fn redeploy_twice(&self) -> Result<(), Error> {
        self.deploy().await?;
        let before = self.cluster.view();
        self.deploy().await?;
        for service in before.user_services().filter(|it| !is_automatic_rollback(it)) {
            let (Some(first), Ok(second)) =
                (before.current_spec(service), self.spec(&service.name))
            else {
                continue;
            };
            if TaskSpecDifference::after_update(first, &second) != TaskSpecDifference::Same {
                self.report(format!("an unchanged file has replaced tasks: {}", service.name));
            }
        }
        Ok(())
    }

    async fn call_during_outage(
        &self,
        kind: AdmissionWebhookKind,
        command: &Command,
    ) -> Result<(), Error> {
        self.set_webhook(UNREACHABLE, kind).await?;
        let before = self.cluster.view();
        let result = self.call_plain(command).await;
        let after = self.cluster.view();
        for service in after.services.values().filter(|it| !is_automatic_rollback(it)) {
            if before.service(service.id).is_none_or(|it| it.current != service.current) {
                self.report(format!("a spec was stored without a review: {}", service.name));
            }
        }
        admission_webhooks::remove(&self.cluster.app(), &ChangeOrigin::daemon(), UNREACHABLE)
            .await?;
        result
    }
}

/// The ordinary sequence of a seed with a mutating webhook. Commands that store a spec are first tried during an outage.
fn sequence_with_webhooks(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let mut commands = vec![Command::Webhook(AdmissionWebhookCommand::SetMutating)];
    for command in sequence(seed) {
        let kind = random.pick(&[AdmissionWebhookKind::Mutating, AdmissionWebhookKind::Validating]);
        let attempt = match &command {
            Command::Deploy(_)
            | Command::Redeploy
            | Command::Update(..)
            | Command::Rollback(_)
            | Command::Canary(_) => command.clone(),
            _ => Command::RunLike(SERVICES[random.below(3)], OneOffClient::Stays),
        };
        commands
            .push(Command::Webhook(AdmissionWebhookCommand::DuringOutage(kind, Box::new(attempt))));
        let is_deployment = matches!(command, Command::Deploy(_) | Command::Redeploy);
        commands.push(command);
        commands.extend(
            is_deployment.then_some(Command::Webhook(AdmissionWebhookCommand::RedeployTwice)),
        );
    }
    commands
}

#[test]
fn no_command_stores_a_spec_that_the_webhooks_have_not_admitted() {
    check_sequences(super::select_seeds(SEEDS), sequence_with_webhooks);
}
