//! Applies the steps of a stack's plan, and waits for its services.

mod atomic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use swarm_api_types::stacks::stack_jobs::KeptStackInput;
use swarm_domain::ServiceSpec;
use swarm_domain::stack::{DeployProgress, DeploySource, RecordedService};
use swarm_manifest::{DependencyCondition, DeployHookPhase, Stack};

use super::failure::{is_interruption, with_effect, with_heading};
use super::follow::{self, WaitCondition};
use super::history::{DeployRecorder, HistoryHead};
use super::next_step::with_next_step;
use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use super::timeout::DeployTimeout;
use super::versions::DeployedVersions;
use super::{diff, relative_paths, remove, scaling, stack_filter};
use crate::awaited_version::SupersededError;
use crate::engine_api::services::ServiceUpdateOptions;
use crate::observer::{ClientWithOutputObserver, note_if_slow};
use crate::push::DirectoryImage;
use crate::{Client, auth, reply};

/// How long Helm's post-install and post-upgrade hooks wait for the services. They then run anyway, as in Helm, because a
/// service may need the hook's result to become ready.
const POST_HOOK_READINESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The options for applying a stack's deployment plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeployOptions {
    /// Whether to return without waiting for the services to converge.
    pub detach: bool,
    /// Whether to roll back the whole deployment if a service fails to converge.
    pub atomic: bool,
    /// Whether to send the caller's registry credentials.
    pub with_registry_auth: bool,
    /// The total time for which the deployment waits for its services; `None` for as long as they make progress.
    pub timeout: Option<Duration>,
}

#[derive(Debug)]
pub struct PlannedDeploy {
    pub(super) stack: Stack,
    pub plan: StackPlan,
    /// The services of the stack at the time of the plan.
    pub(super) planned_with: Vec<reply::ApiService>,
    /// What has started the deployment, for the stack's history.
    pub(super) source: DeploySource,
    /// Whether the deployment is recorded even if it changes nothing, so that the history stores its files.
    pub(super) has_new_files: bool,
    pub(super) history_head: HistoryHead,
    /// The services that an interrupted attempt at this deployment has changed, and that are awaited and rolled back with it.
    pub(super) unfinished: BTreeSet<String>,
    /// All services that superseded or interrupted deployments have changed. Their running jobs get time to finish.
    pub(super) inherited: BTreeSet<String>,
    /// The services that those deployments have created, which a rollback may remove.
    pub(super) created_earlier: BTreeSet<String>,
    /// The images with the files of relative paths, which are pushed before the plan is applied.
    pub(super) images: Vec<DirectoryImage>,
    /// Whether the user has seen the plan, so that its notes are not printed again.
    pub is_shown: bool,
    /// The inputs from the stack's folder that stay as they are deployed.
    pub(super) kept_inputs: Vec<KeptStackInput>,
}

impl PlannedDeploy {
    /// Creates a deployment from a plan that has been checked.
    pub(super) const fn new(
        stack: Stack,
        plan: StackPlan,
        planned_with: Vec<reply::ApiService>,
        source: DeploySource,
        history_head: HistoryHead,
    ) -> Self {
        Self {
            stack,
            plan,
            planned_with,
            source,
            has_new_files: false,
            history_head,
            unfinished: BTreeSet::new(),
            inherited: BTreeSet::new(),
            created_earlier: BTreeSet::new(),
            images: Vec::new(),
            is_shown: false,
            kept_inputs: Vec::new(),
        }
    }

    /// Applies the plan, and waits until the services converge.
    pub async fn apply(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        options: DeployOptions,
    ) -> anyhow::Result<()> {
        relative_paths::upload(session, &self.plan.paths, std::mem::take(&mut self.images)).await?;
        let Self { stack, plan, source, history_head, unfinished, .. } = &*self;
        let name = &stack.name;
        if !self.is_shown {
            print_notes(session, plan)?;
        }
        if plan.changing_steps().next().is_none() {
            session.out.line(format_args!("stack {name} is up to date"))?;
        }
        let has_changes = plan.changes_stack() || !unfinished.is_empty();
        let is_recorded = has_changes
            || self.has_new_files
            || diff::lacks_deployment(session.client, name).await?;
        let recorder = if is_recorded {
            DeployRecorder::begin(session, name, history_head, source.clone(), &stack.source_files)
                .await?
        } else {
            DeployRecorder::default()
        };
        let mut work = DeploymentInProgress {
            recorder: &recorder,
            versions: DeployedVersions::new(plan, self.planned_with.clone(), recorder.number()),
            source,
            planned_with: &self.planned_with,
            unfinished,
            inherited: &self.inherited,
            created_earlier: &self.created_earlier,
            options,
            timeout: options.timeout.map(DeployTimeout::start),
            stack,
            created: BTreeMap::new(),
            removed: Vec::new(),
            warned: plan.notes(),
            completed: BTreeSet::new(),
        };
        match recorder.with_heartbeats(Box::pin(work.apply_plan(session, plan))).await {
            Err(error) if options.atomic && has_changes => {
                Err(Box::pin(work.abort_and_roll_back(session, plan, error)).await)
            }
            outcome => {
                let success = if options.detach {
                    DeployProgress::Detached
                } else {
                    DeployProgress::Finished
                };
                recorder.finish(&outcome, success).await;
                let Err(error) = outcome else { return Ok(()) };
                let error = Box::pin(with_next_step(session, error, name, plan, source)).await;
                Err(with_heading(error, recorder.number()))
            }
        }
    }
}

fn print_notes(
    session: &mut ClientWithOutputObserver<'_>,
    plan: &StackPlan,
) -> std::io::Result<()> {
    for step in &plan.steps {
        let subject = format!("{} {}: ", step.kind.as_str(), step.name);
        for note in &step.notes {
            let subject = if note.starts_with(&subject) { "" } else { &subject };
            session.out.note(format_args!("{subject}{note}"))?;
        }
    }
    Ok(())
}

struct DeploymentInProgress<'a> {
    recorder: &'a DeployRecorder,
    versions: DeployedVersions,
    source: &'a DeploySource,
    planned_with: &'a [reply::ApiService],
    unfinished: &'a BTreeSet<String>,
    inherited: &'a BTreeSet<String>,
    created_earlier: &'a BTreeSet<String>,
    options: DeployOptions,
    timeout: Option<DeployTimeout>,
    stack: &'a Stack,
    /// The IDs of the objects that this deployment has created, by kind and name.
    created: BTreeMap<(ObjectKind, String), String>,
    /// The services that this deployment has removed, if it is atomic.
    removed: Vec<RecordedService>,
    /// The warnings that this stack deployment has already printed, each with the name of its service, so that none is
    /// repeated.
    warned: BTreeSet<(String, String)>,
    /// The names of the services, such as jobs, that this stack deployment has already waited for until they ran to
    /// completion.
    completed: BTreeSet<String>,
}

impl DeploymentInProgress<'_> {
    async fn apply_plan(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        plan: &StackPlan,
    ) -> anyhow::Result<()> {
        let (mut applied, mut has_waited_for_services) = (BTreeSet::new(), false);
        let (mut postponed, mut unmet_dependency) = (Vec::new(), None);
        let changed = &(&plan.changed_services() | self.unfinished) - &plan.unawaited;
        for step in &plan.steps {
            let hook = plan.hooks.get(&step.name).filter(|_| step.kind == ObjectKind::Service);
            if let Some(phase) = hook.filter(|it| **it >= DeployHookPhase::Post)
                && (!has_waited_for_services || *phase == DeployHookPhase::PostHealthy)
            {
                self.wait_before_hook(session, *phase, &applied).await?;
                has_waited_for_services = true;
            }
            if self.inherited.contains(&step.name) {
                super::unfinished::let_job_finish(session, self.stack, step).await?;
            }
            if self.prepare_removal(session.client, step).await? {
                postponed.push(step);
                continue;
            }
            match self.wait_for_dependencies(session, plan, step).await {
                // Stopping here would leave the service in the version that has failed.
                Err(error) if self.restores_despite(&error) => {
                    unmet_dependency.get_or_insert(error);
                }
                met => met?,
            }
            self.apply_step(session, step).await?;
            if step.kind == ObjectKind::Service && plan.awaited_removals.contains(&step.name) {
                remove::ensure_stopped(session.client, self.planned_with, &step.name).await?;
            }
            if hook.is_some() {
                let completed =
                    self.wait(session, &WaitCondition::Completed(step.name.clone())).await;
                let effect = format!("the deployment stopped at hook {}", step.name);
                completed.map_err(|error| with_effect(error, effect))?;
            } else if step.kind == ObjectKind::Service && changed.contains(&step.name) {
                applied.insert(step.name.clone());
            }
        }
        if let Some(error) = unmet_dependency {
            return Err(error);
        }
        if !self.options.detach {
            self.recorder.report(&DeployProgress::Applied).await;
            // The services that depend on these may all be unchanged, so that no step has waited for them.
            for name in plan.awaited_jobs().filter(|it| changed.contains(*it)) {
                self.wait(session, &WaitCondition::Completed(name.clone())).await?;
            }
            let until = if *self.source == (DeploySource::Rollback { to: None }) {
                WaitCondition::RolledBack(changed)
            } else {
                WaitCondition::Stable(changed)
            };
            self.wait(session, &until).await?;
        }
        for step in postponed {
            self.apply_step(session, step).await?;
        }
        // Warnings are fetched again: nodes may have only just pulled an image, and unchanged services had no response to
        // carry a warning.
        let services = session.client.list_services(&stack_filter(&self.stack.name)).await?;
        services.into_iter().try_for_each(|it| self.warn(session, &it.spec.name, it.warnings))
    }

    /// Whether this is a rollback that goes on after a wait has ended with this error.
    fn restores_despite(&self, error: &anyhow::Error) -> bool {
        matches!(self.source, DeploySource::Rollback { .. }) && !is_interruption(error)
    }

    /// Waits for services of the stack, within the deployment's timeout.
    async fn wait(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        until: &WaitCondition,
    ) -> anyhow::Result<()> {
        if let WaitCondition::Completed(name) = until
            && !self.completed.insert(name.clone())
        {
            return Ok(());
        }
        follow::wait_for_stack(session, &self.stack.name, until, &mut self.versions, self.timeout)
            .await
    }

    /// Waits for the services that the stack deployment has changed so far, before it starts a hook job, such as Helm's
    /// post-install hook, that must run after them.
    async fn wait_before_hook(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        phase: DeployHookPhase,
        services: &BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let until = WaitCondition::Updated(services.clone());
        if phase == DeployHookPhase::PostHealthy {
            return self.wait(session, &until).await;
        }
        // Half of the remaining time is left for the hooks.
        let limit = self.timeout.map_or(Duration::MAX, |it| it.remaining() / 2);
        let timeout = DeployTimeout::start(limit.min(POST_HOOK_READINESS_TIMEOUT));
        match follow::wait_for_stack(
            session,
            &self.stack.name,
            &until,
            &mut self.versions,
            Some(timeout),
        )
        .await
        {
            Err(error) if error.is::<SupersededError>() => Err(error),
            Err(error) if self.options.atomic && !timeout.has_expired() => Err(error),
            // The final wait of the deployment reports the services that are still not ready then.
            Err(_) => Ok(session
                .out
                .note(format_args!("running the hooks, although not all services are ready"))?),
            Ok(()) => Ok(()),
        }
    }

    fn warn(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        service: &str,
        warnings: Vec<String>,
    ) -> anyhow::Result<()> {
        for warning in warnings {
            if self.warned.insert((service.to_owned(), warning.clone())) {
                session.out.note(format_args!("{warning}"))?;
            }
        }
        Ok(())
    }

    async fn apply_step(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        step: &PlanStep,
    ) -> anyhow::Result<()> {
        let (kind, name) = (step.kind, &step.name);
        let verb = match step.action {
            PlanAction::Create => "Creating",
            PlanAction::Update | PlanAction::Restart if step.is_rollback() => "Rolling back",
            PlanAction::Update | PlanAction::Restart => "Updating",
            PlanAction::Remove => "Removing",
            PlanAction::Keep => return Ok(()),
        };
        let done = match &step.wanted {
            DesiredStackObject::Nothing => self.remove(session.client, step).await,
            DesiredStackObject::Body(body) => self.put(session.client, step, body).await,
            DesiredStackObject::Service(spec) => {
                self.put_service(session, step, (**spec).clone()).await
            }
            DesiredStackObject::PreviousSpec { current, .. } => {
                self.send_service(session, step, current, None).await
            }
        };
        done.with_context(|| format!("{} {} {name}", verb.to_lowercase(), kind.as_str()))?;
        Ok(session.out.line(format_args!("{verb} {} {name}", kind.as_str()))?)
    }

    async fn remove(&self, client: &Client, step: &PlanStep) -> anyhow::Result<()> {
        let Some((id, _)) = &step.present else { return Ok(()) };
        client.remove_object(step.kind, id).await
    }

    async fn put(&mut self, client: &Client, step: &PlanStep, body: &Value) -> anyhow::Result<()> {
        // A volume may hold data by the time of a rollback, so it does not count as created.
        if step.kind == ObjectKind::Volume {
            return client.create_cluster_volume(body).await;
        }
        if let Some((id, version)) = &step.present {
            return client.update_object(step.kind, (id, *version), body).await;
        }
        let id = client.create_object(step.kind, body).await?;
        self.created.insert((step.kind, step.name.clone()), id);
        Ok(())
    }

    async fn put_service(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        step: &PlanStep,
        mut spec: ServiceSpec,
    ) -> anyhow::Result<()> {
        self.resolve_references(&mut spec)?;
        let mut services = self.stack.services.values();
        let given =
            services.find(|it| it.spec.name == spec.name).and_then(|it| it.registry_auth.as_ref());
        let auth = match given {
            Some(given) => Some(given.expose().to_owned()),
            None if self.options.with_registry_auth => auth::header_of_service(&spec).await?,
            None => None,
        };
        self.send_service(session, step, &spec, auth.as_deref()).await
    }

    /// Creates, updates or rolls back a service, and then sets its autoscaling policy.
    async fn send_service(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        step: &PlanStep,
        spec: &ServiceSpec,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<()> {
        let client = session.client;
        let warnings = match &step.present {
            None => {
                let note = || {
                    session
                        .out
                        .note(format_args!("{}", crate::observer::slow_creation_note(&spec.name)))
                };
                let created =
                    note_if_slow(client.create_service(spec, registry_auth), note).await?;
                self.versions.record_creation(step, &created);
                created.warnings
            }
            Some((id, version)) => {
                let updated = if step.keeps_canary() {
                    client.roll_back_beside_canary(id, *version, spec).await?
                } else {
                    let options =
                        ServiceUpdateOptions { rollback: step.is_rollback(), registry_auth };
                    client.update_service_at(id, *version, spec, options).await?
                };
                self.versions.record_update(step, &updated);
                updated.warnings
            }
        };
        self.warn(session, &spec.name, warnings.unwrap_or_default())?;
        match &step.scaling {
            Some(change) => scaling::set(client, &step.name, change.to.as_ref()).await,
            None => Ok(()),
        }
    }

    /// Fills in a service spec's secret and config references with the IDs of the secrets and configs that this stack
    /// deployment has created.
    fn resolve_references(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let mut all: Vec<_> = spec.task_template.containers_mut().collect();
        for secret in all.iter_mut().flat_map(|it| &mut it.secrets) {
            if let Some(id) = self.created.get(&(ObjectKind::Secret, secret.secret_name.clone())) {
                secret.secret_id = id.parse()?;
            }
        }
        for config in all.iter_mut().flat_map(|it| &mut it.configs) {
            if let Some(id) = self.created.get(&(ObjectKind::Config, config.config_name.clone())) {
                config.config_id = id.parse()?;
            }
        }
        Ok(())
    }

    /// Waits until each dependency in a service's `depends_on` is healthy or has completed, if its `condition` requires
    /// that.
    async fn wait_for_dependencies(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        plan: &StackPlan,
        step: &PlanStep,
    ) -> anyhow::Result<()> {
        let name = &step.name;
        let is_deployed =
            step.action != PlanAction::Keep && (step.spec().is_some() || step.is_rollback());
        for (other, condition) in
            plan.dependencies.get(name).filter(|_| is_deployed).into_iter().flatten()
        {
            let until = match condition {
                DependencyCondition::Started => continue,
                DependencyCondition::Healthy => WaitCondition::Running(other.clone()),
                DependencyCondition::Completed => WaitCondition::Completed(other.clone()),
            };
            let met = self.wait(session, &until).await;
            if matches!(self.source, DeploySource::Rollback { .. }) {
                met?;
                continue;
            }
            let effect = format!("service {name} was not deployed, because it depends on {other}");
            met.map_err(|error| with_effect(error, effect))?;
        }
        Ok(())
    }
}
