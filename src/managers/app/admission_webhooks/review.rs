//! Has the admission webhooks review the specs of one request.
//!
//! A use case that takes a spec from a user calls [`SpecAdmission::mutate`] before its own checks, so that the policy and
//! the caller's permissions judge the changed spec. [`App::propose`] then sends every new spec version to all webhooks
//! that have not seen it, so that no use case can store a spec without a review.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::access::{Permission, stack_of};
use swarm_domain::cluster::admission_webhook::{
    AdmissionWebhook, AdmissionWebhookKind, WebhookFailurePolicy, check_mutation,
};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{ServiceSpec, SpecVersion};
use swarm_state::{Change, Object, State, changed_spec_fields};

use super::list;
use super::protocol::{AdmissionOperation, AdmissionReview, AdmissionVerdict, WebhookCallError};
use super::replica_counts::{ScaledSpec, scaled_specs};
use crate::services::{StoredSpec, spec_resolution};
use crate::{App, ChangeOrigin, Error, ErrorKind, GrpcStatusCode};

/// The maximum length of a webhook's message or warning, in characters. The rest is cut off.
const MAX_MESSAGE_CHARS: usize = 500;
/// The maximum number of warnings that are taken from one response of a webhook.
const MAX_WARNINGS: usize = 10;

/// What the admission webhooks have answered during a dry run, which may cover many services.
#[derive(Debug, Default)]
pub(crate) struct DryRunWebhookResults {
    /// The errors of the webhooks that gave no response, by name. A dry run waits for each of them only once.
    unresponsive: BTreeMap<String, WebhookCallError>,
}

#[derive(Debug)]
pub(crate) struct SpecAdmission<'a> {
    /// The origin of the request, also if the daemon proposes the changes under its own identity.
    pub(crate) by: &'a ChangeOrigin,
    is_rollback: bool,
    /// The name of the service whose spec the mutating webhooks have reviewed.
    mutated_service: Option<String>,
    /// The names of the webhooks that have changed the spec.
    changed_by: Vec<String>,
    warnings: Vec<String>,
    /// The changes and the ignored failures, which are recorded in the same commit as the spec.
    pub(crate) audit_events: Vec<AuditEvent>,
}

impl<'a> SpecAdmission<'a> {
    /// Begins the review of a request that creates or updates a service.
    pub(crate) const fn new(by: &'a ChangeOrigin) -> Self {
        Self {
            by,
            is_rollback: false,
            mutated_service: None,
            changed_by: Vec::new(),
            warnings: Vec::new(),
            audit_events: Vec::new(),
        }
    }

    /// Begins the review of a request that rolls a service back.
    pub(crate) fn of_rollback(by: &'a ChangeOrigin) -> Self {
        Self { is_rollback: true, ..Self::new(by) }
    }

    pub(crate) const fn has_changed_spec(&self) -> bool {
        !self.changed_by.is_empty()
    }

    /// Lets the mutating webhooks change a spec, one after the other. `current` is the spec that the service has now.
    pub(crate) async fn mutate(
        &mut self,
        app: &App,
        state: &State,
        spec: &mut ServiceSpec,
        current: Option<&ServiceSpec>,
    ) -> Result<(), Error> {
        self.mutated_service = Some(spec.name.clone());
        let mut webhooks = self.webhooks_for(state, spec, current);
        webhooks.retain(|it| it.kind == AdmissionWebhookKind::Mutating);
        if webhooks.is_empty() {
            return Ok(());
        }
        // A webhook's answer may reveal settings of a stack, and the proposal is authorized only later.
        self.by.caller.authorize_account(|account| {
            let labels = current.map(|it| &it.labels);
            account.may(Permission::Deploy, labels, Some(&spec.labels)).map_err(|it| it.to_string())
        })?;
        for webhook in webhooks {
            let review = AdmissionReview { is_mutable: true, ..self.review(app, spec, current) };
            let response = call(app, webhook, &review).await;
            let Some(mut changed) = self.decide(app, webhook, &review, response)? else { continue };
            let event = audit_event(webhook, &review, "changed");
            let fields = changed_spec_fields(&review.spec, &changed);
            self.audit_events.push(AuditEvent { changed: fields, ..event });
            self.changed_by.push(webhook.name.clone());
            let credentials = spec.task_template.container_spec.pull_options.take();
            changed.task_template.container_spec.pull_options = credentials;
            *spec = changed;
        }
        Ok(())
    }

    /// Lets the mutating webhooks change a spec that comes from a stored version, and checks what they have added.
    pub(crate) async fn mutate_stored(
        &mut self,
        app: &App,
        state: &State,
        spec: &mut ServiceSpec,
        current: &ServiceSpec,
    ) -> Result<(), Error> {
        self.mutate(app, state, spec, Some(current)).await?;
        if self.has_changed_spec() {
            spec_resolution::resolve(state, spec)?;
            spec_resolution::check_routes(spec, Some(current))?;
        }
        Ok(())
    }

    /// Sends each new spec version to the webhooks that have not reviewed it yet, and the replica counts that autoscaling may
    /// give it to all webhooks. They can only refuse it.
    pub(crate) async fn validate(
        &mut self,
        app: &App,
        state: &State,
        changes: &[Change],
    ) -> Result<(), Error> {
        let versions = new_versions(state, changes);
        for version in &versions {
            let current = state.service(version.service).and_then(|it| state.current_spec(it));
            let (spec, current) = (&*version.spec, current.map(|it| &**it));
            let mut webhooks = self.webhooks_for(state, spec, current);
            if self.mutated_service.as_ref() == Some(&spec.name) {
                webhooks.retain(|it| it.kind == AdmissionWebhookKind::Validating);
            }
            self.ask(app, webhooks, &self.review(app, spec, current)).await?;
        }
        for ScaledSpec { spec, replicas, current } in scaled_specs(state, changes, &versions) {
            let webhooks = self.webhooks_for(state, &spec, current);
            self.ask(app, webhooks, &self.review(app, &spec, current)).await.map_err(|error| {
                let message = error.message;
                Error::new(error.kind, format!("{message} (for a replica count of {replicas}, which this change or the service's autoscaling allows)"))
            })?;
        }
        let mut seen = BTreeSet::new();
        self.warnings.retain(|it| seen.insert(it.clone()));
        Ok(())
    }

    /// Has some webhooks review a spec, concurrently.
    async fn ask(
        &mut self,
        app: &App,
        webhooks: Vec<&AdmissionWebhook>,
        review: &AdmissionReview,
    ) -> Result<(), Error> {
        let calls: Vec<_> = webhooks.iter().map(|it| call(app, it, review)).collect();
        let responses = join_all(calls).await;
        for (webhook, response) in webhooks.into_iter().zip(responses) {
            self.decide(app, webhook, review, response)?;
        }
        Ok(())
    }

    /// Whether the cluster has admission webhooks, and some changes have anything for them to review.
    pub(crate) fn is_needed(state: &State, changes: &[Change]) -> bool {
        !list(state).is_empty()
            && (!new_versions(state, changes).is_empty()
                || !scaled_specs(state, changes, &[]).is_empty())
    }

    /// Ends the review with the result of its use case, and adds the webhooks' warnings to those of the use case. If a
    /// changed spec was refused, the error names the webhooks that have changed it.
    pub(crate) fn finish(self, result: Result<StoredSpec, Error>) -> Result<StoredSpec, Error> {
        let StoredSpec { spec, warnings } = result.map_err(|error| self.explain(error))?;
        Ok(StoredSpec { spec, warnings: [self.warnings, warnings].concat() })
    }

    /// Adds to the refusal of a spec which webhooks have changed it.
    pub(crate) fn explain(&self, error: Error) -> Error {
        if !self.has_changed_spec() || !is_refusal(&error) {
            return error;
        }
        let (message, names) = (error.message, self.changed_by.join(", "));
        Error::new(
            error.kind,
            format!("{message} (the spec was changed by admission webhook {names})"),
        )
    }

    /// Returns the webhooks that review a spec. An exemption holds only for admins, because a deployer could otherwise
    /// avoid the review by deploying into the exempt stack.
    fn webhooks_for<'s>(
        &self,
        state: &'s State,
        spec: &ServiceSpec,
        current: Option<&ServiceSpec>,
    ) -> Vec<&'s AdmissionWebhook> {
        let is_exempt = |webhook: &AdmissionWebhook| {
            self.by.caller.is_admin()
                && webhook.exempts(spec)
                && current.is_none_or(|it| webhook.exempts(it))
        };
        list(state).iter().filter(|it| !is_exempt(it)).collect()
    }

    fn review(
        &self,
        app: &App,
        spec: &ServiceSpec,
        current: Option<&ServiceSpec>,
    ) -> AdmissionReview {
        let operation = match current {
            None if spec.is_one_off() => AdmissionOperation::Run,
            None => AdmissionOperation::Create,
            Some(_) if self.is_rollback => AdmissionOperation::Rollback,
            Some(_) => AdmissionOperation::Update,
        };
        AdmissionReview {
            operation,
            account: self.by.caller.name().to_owned(),
            is_dry_run: app.dry_run.is_some(),
            is_mutable: false,
            spec: without_credentials(spec),
            old_spec: current.map(without_credentials),
        }
    }

    /// Applies a webhook's verdict, or its failure policy. Returns the spec if the webhook has changed it.
    fn decide(
        &mut self,
        app: &App,
        webhook: &AdmissionWebhook,
        review: &AdmissionReview,
        response: Result<AdmissionVerdict, WebhookCallError>,
    ) -> Result<Option<ServiceSpec>, Error> {
        let (name, service) = (&webhook.name, &review.spec.name);
        let event = |outcome: &str, reason: String| {
            let mut event = audit_event(webhook, review, outcome);
            event.values.insert("Reason".to_owned(), reason);
            event
        };
        let (error, refusal) = match response {
            Ok(AdmissionVerdict::Allowed { spec, warnings }) => {
                for warning in warnings.iter().take(MAX_WARNINGS).map(|it| single_line(it)) {
                    self.warnings.push(format!(
                        "admission webhook {name} warns about service {service}: {warning}"
                    ));
                }
                return Ok(spec.map(|it| *it).filter(|it| *it != review.spec));
            }
            Ok(AdmissionVerdict::Denied { message }) => {
                let reason = single_line(&message);
                let text = format!("admission webhook {name} refused service {service}: {reason}");
                (Error::control(GrpcStatusCode::PermissionDenied, text), event("denied", reason))
            }
            Err(error) if webhook.failure_policy == WebhookFailurePolicy::Ignore => {
                let reason = single_line(&error.to_string());
                self.warnings.push(format!("admission webhook {name} failed and was skipped for service {service}: {reason}"));
                self.audit_events.push(event("skipped", reason));
                return Ok(None);
            }
            Err(error) => {
                let reason = single_line(&error.to_string());
                let text = format!(
                    "service {service} was refused, because admission webhook {name} failed: {reason}; try again, or \
                     ask an admin to repair the webhook or to run `swarm admission rm {name}`"
                );
                (Error::control(GrpcStatusCode::FailedPrecondition, text), event("failed", reason))
            }
        };
        if let Some(actor) = &self.by.actor {
            app.audit_webhook_refusal(actor, refusal);
        }
        Err(error)
    }
}

/// Calls a webhook. A changed spec with a change that webhooks must not make counts as an invalid response.
async fn call(
    app: &App,
    webhook: &AdmissionWebhook,
    review: &AdmissionReview,
) -> Result<AdmissionVerdict, WebhookCallError> {
    let dry_run = app.dry_run.as_ref();
    let earlier =
        dry_run.and_then(|it| it.webhook_results().unresponsive.get(&webhook.name).cloned());
    if let Some(error) = earlier {
        return Err(error);
    }
    let response = app.admission_client.review(webhook, review).await;
    if let (Some(dry_run), Err(error @ WebhookCallError::NoResponse(_))) = (dry_run, &response) {
        dry_run.webhook_results().unresponsive.insert(webhook.name.clone(), error.clone());
    }
    if let Ok(AdmissionVerdict::Allowed { spec: Some(changed), .. }) = &response {
        check_mutation(&review.spec, changed).map_err(WebhookCallError::InvalidResponse)?;
    }
    response
}

/// Returns the spec versions that some changes add. The first version of an external service is left out: it comes from
/// an admin's registration of an address, and runs no container.
fn new_versions<'c>(state: &State, changes: &'c [Change]) -> Vec<&'c SpecVersion> {
    let is_registration = |version: &SpecVersion| {
        state.service(version.service).is_none()
            && changes.iter().any(|change| {
                matches!(change, Change::Put { object: Object::Service(it), .. }
                    if it.id == version.service && it.is_external())
            })
    };
    let versions = changes.iter().filter_map(|change| {
        let Change::Put { object: Object::SpecVersion(version), .. } = change else { return None };
        Some(&**version)
    });
    versions
        .filter(|it| state.spec(it.service, it.number).is_none() && !is_registration(it))
        .collect()
}

fn without_credentials(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.task_template.containers_mut().for_each(|it| it.pull_options = None);
    spec
}

/// Whether an error says that the content of a spec is not acceptable.
const fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind,
        ErrorKind::Invalid
            | ErrorKind::Forbidden
            | ErrorKind::NotFound
            | ErrorKind::Control(
                GrpcStatusCode::InvalidArgument
                    | GrpcStatusCode::PermissionDenied
                    | GrpcStatusCode::FailedPrecondition
            )
    )
}

/// Shortens a webhook's text and replaces its control characters, because the text is shown in terminals and logs.
fn single_line(text: &str) -> String {
    let characters = text.trim().chars().take(MAX_MESSAGE_CHARS);
    characters.map(|it| if it.is_control() { ' ' } else { it }).collect()
}

fn audit_event(webhook: &AdmissionWebhook, review: &AdmissionReview, outcome: &str) -> AuditEvent {
    let values = [("Webhook", webhook.name.as_str()), ("Outcome", outcome)].into_iter();
    let values = values.chain(review.is_dry_run.then_some(("DryRun", "true")));
    AuditEvent {
        action: "admit".to_owned(),
        what: "service".to_owned(),
        name: review.spec.name.clone(),
        stack: stack_of(&review.spec.labels).to_owned(),
        values: values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_map(),
        ..AuditEvent::default()
    }
}
