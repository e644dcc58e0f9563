//! The work of a stack job: plans and applies a change of a stack that a manager has received from a browser.
//!
//! To apply a change, the job plans it again, and continues only if the plan's fingerprint is the one in the request.

mod cautions;
pub mod checkout;
mod edited_files;
mod forms;

use std::collections::BTreeSet;
use std::fmt::Arguments;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;
use swarm_api_types::stacks::stack_history::DeploySummary;
use swarm_api_types::stacks::stack_jobs::{
    ApplyStackChangeRequest, StackChange, StackFileMessage, StackJob, StackJobEvent,
    StackJobOperation, StackObjectChange, StackPlanResponse,
};
use swarm_api_types::stacks::stack_variables::VariablesDeployment;
use swarm_domain::ServiceSpec;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::git_source::GitPauseReason;
use swarm_domain::service::Mode;
use swarm_domain::service::changes::FieldChange;
use swarm_domain::stack::StackSnapshot;

use self::edited_files::variable_edit::{PendingVariables, VariableEditPlanner};
use super::checks::MissingExternalObjects;
use super::deploy::{DeployOptions, PlannedDeploy};
use super::diff;
use super::plan::{OrphanedServicePolicy, PlanAction, PlanStep, StackPlan};
use super::remove::{self, ServiceRemovalOrder};
use super::request::ImageResolution;
use super::rollback::plan_rollback;
use crate::Client;
use crate::address::Address;
use crate::observer::{ClientWithOutputObserver, Observer};

/// The time after which a stack job stops waiting for services to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Writes the events of a stack job as lines of JSON.
struct EventWriter<'a> {
    out: &'a mut (dyn Write + Send),
    last_progress: Vec<(String, String)>,
}

/// Collects the notes that are made while a change is planned.
#[derive(Default)]
struct PlanNotes(Vec<StackFileMessage>);

enum PlannedStackChange {
    Deploy(Box<PlannedDeploy>),
    Rollback(Box<PlannedDeploy>),
    Remove(StackPlan),
    /// A deployment of the followed branch, with the plan that its last deployed files give.
    GitDeploy(StackPlan),
    StoreVariables,
}

/// Runs a stack job on an API socket in a runtime of its own, and writes its events to `out` as lines of JSON.
pub fn run_blocking(job: StackJob, socket: &Path, out: &mut (dyn Write + Send)) -> io::Result<()> {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    executor
        .block_on(async { run(job, &Client::new(Address::Socket(socket.to_owned())), out).await })
}

async fn run(job: StackJob, client: &Client, out: &mut (dyn Write + Send)) -> io::Result<()> {
    let StackJob { stack, operation } = job;
    let mut events = EventWriter { out, last_progress: Vec::new() };
    let last = match operation {
        StackJobOperation::Compare { from, to } => {
            let objects = object_changes(&diff::between(&from, &to));
            let plan = StackPlanResponse { objects, ..StackPlanResponse::default() };
            StackJobEvent::Planned { plan: Box::new(plan) }
        }
        StackJobOperation::Plan(change) => StackJobEvent::Planned {
            plan: Box::new(Box::pin(plan(client, &stack, &change)).await.0),
        },
        StackJobOperation::Edit { request, salt } => {
            match Box::pin(forms::respond(client, &stack, request, salt)).await {
                Ok(form) => StackJobEvent::Edited { form: Box::new(form) },
                Err(error) => StackJobEvent::Refused { reason: format!("{error:#}") },
            }
        }
        StackJobOperation::Apply(request) => {
            let mut session = ClientWithOutputObserver { client, out: &mut events };
            let result = Box::pin(apply(&mut session, &stack, &request)).await;
            result.unwrap_or_else(|error| StackJobEvent::Failed { error: format!("{error:#}") })
        }
    };
    events.write(&last)
}

/// Plans a change. Returns the plan as users see it, and the change itself unless it has errors.
async fn plan(
    client: &Client,
    stack: &str,
    change: &StackChange,
) -> (StackPlanResponse, Option<(PlannedStackChange, PendingVariables)>) {
    let (mut response, mut notes) = (StackPlanResponse::default(), PlanNotes::default());
    let mut session = ClientWithOutputObserver { client, out: &mut notes };
    let planned = Box::pin(try_plan(&mut session, stack, change, &mut response)).await;
    response.warnings.extend(notes.0);
    let planned = planned.unwrap_or_else(|error| {
        if let Some(MissingExternalObjects { secrets, configs, .. }) = error.downcast_ref() {
            response.missing_secrets.clone_from(secrets);
            response.missing_configs.clone_from(configs);
        }
        response.errors.push(StackFileMessage::without_position(format!("{error:#}")));
        None
    });
    (response, planned)
}

async fn try_plan(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    change: &StackChange,
    response: &mut StackPlanResponse,
) -> anyhow::Result<Option<(PlannedStackChange, PendingVariables)>> {
    let client = session.client;
    let history = client.stack_history_with_files(stack).await?;
    let current = client.current_snapshot(stack).await?;
    let mut stored = PendingVariables::default();
    let planned = match change {
        StackChange::Deploy {
            files,
            variables,
            store_variables,
            prune,
            keep_image_tags,
            refresh_images,
        } => {
            stored = PendingVariables::read(client, stack, &history).await?;
            if *store_variables {
                stored.add_entered(variables)?;
                response.stored_variables = Some(stored.describe(VariablesDeployment::Files));
            }
            let edit = edited_files::StackFileEdit {
                stack,
                current: &current,
                files_of: history.files_of,
                files,
                variables,
                stored: &stored,
                orphans: if *prune {
                    OrphanedServicePolicy::Pruned
                } else {
                    OrphanedServicePolicy::Kept
                },
                images: match (keep_image_tags, refresh_images) {
                    (true, _) => ImageResolution::Never,
                    (false, true) => ImageResolution::Always,
                    (false, false) => ImageResolution::Changed,
                },
            };
            let Some(planned) = Box::pin(edit.plan(session, response)).await? else {
                return Ok(None);
            };
            PlannedStackChange::Deploy(Box::new(planned))
        }
        StackChange::Rollback { to } => PlannedStackChange::Rollback(Box::new(
            Box::pin(plan_rollback(session, stack, *to)).await?,
        )),
        StackChange::Variables { edit } => {
            stored = PendingVariables::read(client, stack, &history).await?;
            let planner = VariableEditPlanner { stack, current: &current, history: &history, edit };
            let planned = Box::pin(planner.plan(session, &mut stored, response)).await?;
            let Some(planned) = planned else { return Ok(None) };
            planned
        }
        StackChange::Remove => {
            PlannedStackChange::Remove(remove::plan_removal(client, stack).await?)
        }
    };
    describe_next_deploy(session, stack, &history.deploys, &planned, response).await?;
    let no_steps = StackPlan::default();
    let plan = planned.steps().unwrap_or(&no_steps);
    response.cautions.extend(cautions::database_passwords(&current, plan));
    response.objects = object_changes(plan);
    response.unmounted_volumes = unmounted_volumes(&current, plan);
    response.fingerprint = Some(fingerprint(&history.deploys, &current, change, plan));
    Ok(Some((planned, stored)))
}

/// Says what a change means for the next deployment from the stack's repository or folder.
async fn describe_next_deploy(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    deploys: &[DeploySummary],
    planned: &PlannedStackChange,
    response: &mut StackPlanResponse,
) -> anyhow::Result<()> {
    if session.client.has_git_source(stack).await? {
        if let Some(note) = planned.git_note() {
            session.out.note(format_args!("after this change, stack {stack} {note}"))?;
        }
    } else if response.stores_files || matches!(planned, PlannedStackChange::Rollback(_)) {
        response.cautions.extend(cautions::undone_from_folder(deploys));
    }
    Ok(())
}

impl PlannedStackChange {
    fn steps(&self) -> Option<&StackPlan> {
        match self {
            Self::Deploy(deploy) | Self::Rollback(deploy) => Some(&deploy.plan),
            Self::Remove(plan) | Self::GitDeploy(plan) => Some(plan),
            Self::StoreVariables => None,
        }
    }

    /// Says what becomes of a stack that follows a git repository.
    const fn git_note(&self) -> Option<&'static str> {
        match self {
            Self::Rollback(_) => Some("deploys no new commits until it is resumed"),
            Self::Remove(_) => Some("no longer follows its git repository"),
            Self::Deploy(_) | Self::GitDeploy(_) | Self::StoreVariables => None,
        }
    }
}

/// Plans a change again, and applies it if its plan is the one that the user has seen. Returns the job's last event.
async fn apply(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    request: &ApplyStackChangeRequest,
) -> anyhow::Result<StackJobEvent> {
    let (response, planned) = Box::pin(plan(session.client, stack, &request.change)).await;
    let errors: Vec<_> = response.errors.iter().map(|it| it.text.as_str()).collect();
    let (planned, variables) = planned.with_context(|| errors.join("\n"))?;
    if response.fingerprint.as_ref() != Some(&request.fingerprint) {
        return Ok(StackJobEvent::Outdated);
    }
    let ApplyStackChangeRequest { atomic, detach, .. } = *request;
    ensure!(!(atomic && detach), "Atomic and Detach exclude each other: set only one of them");
    variables.store(session.client, stack).await?;
    let mut deploy = match planned {
        PlannedStackChange::StoreVariables => return Ok(StackJobEvent::Succeeded),
        PlannedStackChange::GitDeploy(_) => {
            session.client.redeploy_git_source(stack).await?;
            return Ok(StackJobEvent::Succeeded);
        }
        PlannedStackChange::Deploy(deploy) => deploy,
        PlannedStackChange::Rollback(deploy) => {
            if session.client.has_git_source(stack).await? {
                session.client.pause_git_source(stack, GitPauseReason::Rollback).await?;
            }
            deploy
        }
        PlannedStackChange::Remove(_) => {
            let order = if detach {
                ServiceRemovalOrder::AllAtOnce
            } else {
                ServiceRemovalOrder::DependentsFirst
            };
            let failures = remove::remove_stack(session, stack, order).await?;
            crate::combine_failures(
                &failures.with_context(|| format!("nothing found in stack: {stack}"))?,
            )?;
            return Ok(StackJobEvent::Succeeded);
        }
    };
    deploy.is_shown = true;
    let timeout = Some(CONVERGENCE_TIMEOUT);
    let options = DeployOptions { detach, atomic, with_registry_auth: false, timeout };
    let outcome = Box::pin(deploy.apply(session, options)).await;
    outcome.map_err(|error| variables.explain_failure(error))?;
    Ok(StackJobEvent::Succeeded)
}

/// Returns the steps of a plan that change something or have notes.
fn object_changes(plan: &StackPlan) -> Vec<StackObjectChange> {
    let object = |step: &PlanStep| {
        let changes = step.changes.iter().cloned();
        let image = step.spec().filter(|_| step.action == PlanAction::Create).map(|spec| {
            let to = Some(spec.task_template.container_spec.image.clone());
            FieldChange { field: "Image".to_owned(), from: None, to }
        });
        StackObjectChange {
            kind: step.kind.as_str().to_owned(),
            name: step.name.clone(),
            action: step.action.as_str().to_owned(),
            changes: changes.chain(image).collect(),
            notes: step.notes.clone(),
        }
    };
    let steps =
        plan.steps.iter().filter(|it| it.action != PlanAction::Keep || !it.notes.is_empty());
    steps.map(object).collect()
}

/// Returns the volumes that the stack's services mount now, and that none of them mounts after a plan.
fn unmounted_volumes(current: &StackSnapshot, plan: &StackPlan) -> Vec<String> {
    fn volumes<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeSet<&'a String> {
        let mounts = specs.flat_map(|it| it.task_template.containers()).flat_map(|it| &it.mounts);
        mounts.filter(|it| it.is_persistent_volume()).map(|it| &it.source).collect()
    }
    let running = || current.services.values().map(|it| &it.spec);
    let unchanged = running().filter(|spec| plan.changing_steps().all(|it| it.name != spec.name));
    let after = volumes(unchanged.chain(plan.changing_steps().filter_map(PlanStep::spec)));
    volumes(running()).difference(&after).map(|it| (*it).clone()).collect()
}

/// Returns a digest of a change, its plan and the stack's state. Replica counts that autoscaling sets are left out.
fn fingerprint(
    deploys: &[DeploySummary],
    current: &StackSnapshot,
    change: &StackChange,
    plan: &StackPlan,
) -> String {
    // The managers record other changes with a delay, and those show in the services anyway.
    let newest = deploys.iter().rfind(|it| it.source.is_from_client()).map(|it| it.number);
    let services = current.services.values().map(|service| {
        let mut spec = service.spec.clone();
        if let (Mode::Replicated { replicas }, Some(_)) = (&mut spec.mode, &service.autoscale) {
            *replicas = None;
        }
        json!([spec, service.autoscale])
    });
    let steps = object_changes(plan).into_iter().map(|it| json!([it.name, it.action, it.changes]));
    let all = json!([newest, change, services.collect::<Vec<_>>(), steps.collect::<Vec<_>>()]);
    ContentDigest::of(all.to_string().as_bytes()).hex()
}

impl EventWriter<'_> {
    fn write(&mut self, event: &StackJobEvent) -> io::Result<()> {
        writeln!(self.out, "{}", serde_json::to_string(event)?)?;
        self.out.flush()
    }
}

impl Observer for EventWriter<'_> {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        self.write(&StackJobEvent::Output { text: what.to_string() })
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.write(&StackJobEvent::Note { text: text.to_string() })
    }

    fn progress(&mut self, services: &[(String, String)]) -> io::Result<()> {
        if self.last_progress == services {
            return Ok(());
        }
        services.clone_into(&mut self.last_progress);
        self.write(&StackJobEvent::Progress { services: services.to_vec() })
    }
}

impl Observer for PlanNotes {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        self.note(what)
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.0.push(StackFileMessage::without_position(text.to_string()));
        Ok(())
    }
}
