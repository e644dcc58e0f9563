//! Rolls back a failed deployment with `--atomic`, unless that would undo what others have changed since.
//!
//! Nothing is undone once another deployment has begun, or a changed service has got another setting, such as a label. The
//! rollback gets the time of `--timeout` once more, and at least two minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{anyhow, bail};
use swarm_domain::stack::{DeployProgress, DeploySource};

use super::{DeployOptions, DeploymentInProgress, print_notes};
use crate::Client;
use crate::awaited_version::{SupersededError, describe_deploy};
use crate::observer::ClientWithOutputObserver;
use crate::reply::ApiService;
use crate::stack::failure::{first_cause, is_interruption, rolled_back, with_heading};
use crate::stack::history::is_history_unavailable;
use crate::stack::plan::{ObjectKind, PlanAction, PlanStep, StackPlan};
use crate::stack::rollback::failed::FailedDeploy;
use crate::stack::timeout::DeployTimeout;
use crate::stack::versions::DeployedVersions;
use crate::stack::{scaling, stack_filter};

/// The minimum time for which the client waits for the rollback of a failed stack deployment, if the user has set a
/// timeout for the deployment.
const MIN_ROLLBACK_TIMEOUT: Duration = Duration::from_secs(120);

impl DeploymentInProgress<'_> {
    /// Prints why a deployment failed and rolls it back. The returned error says whether the rollback succeeded.
    pub(super) async fn abort_and_roll_back(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        plan: &StackPlan,
        why: anyhow::Error,
    ) -> anyhow::Error {
        let (recorder, stack) = (self.recorder, self.stack);
        let (name, number) = (&stack.name, recorder.number());
        let services = if why.is::<SupersededError>() {
            Err(anyhow!("that could undo the later change"))
        } else {
            self.services_to_roll_back(session.client).await
        };
        let services = match services {
            Ok(services) => services,
            Err(reason) => {
                let error = anyhow!("{why:#}\nstack {name} was not rolled back: {reason:#}");
                let error = if is_interruption(&why) { error } else { with_heading(error, number) };
                recorder.finish(&Err(why), DeployProgress::Finished).await;
                return error;
            }
        };
        let note = session.out.note(format_args!("{why:#}\nrolling back the deployment"));
        let returned = match note {
            Ok(()) => {
                recorder.roll_back(&why, Box::pin(self.roll_back(session, plan, services))).await
            }
            Err(error) => Err(error.into()),
        };
        let error = match returned {
            Ok(()) => rolled_back(name, &why, recorder.working_predecessor().await),
            Err(other) => {
                anyhow!("{}\ncannot roll back stack {name}: {other:#}", first_cause(&why))
            }
        };
        with_heading(error, number)
    }

    /// Returns the services that have a spec of this deployment or an earlier one. The rollback sends their version numbers,
    /// so it cannot overwrite a change after this check either.
    async fn services_to_roll_back(&mut self, client: &Client) -> anyhow::Result<Vec<ApiService>> {
        let services = client.list_services(&stack_filter(&self.stack.name)).await?;
        if let Some(successor) = self.recorder.successor().await {
            bail!("{} has begun since", describe_deploy(&successor));
        }
        self.versions.check(client, &Vec::from_iter(&services)).await?;
        if let Some(service) = services.iter().find(|it| self.versions.has_later_setting(it)) {
            bail!("that would undo a later update of service {}", service.spec.name);
        }
        Ok(services)
    }

    /// Records a service that a step is about to remove, so that a rollback can create it again. Returns whether the step must
    /// wait until the deployment has succeeded instead, because creating a job again would run it.
    pub(super) async fn prepare_removal(
        &mut self,
        client: &Client,
        step: &PlanStep,
    ) -> anyhow::Result<bool> {
        if !self.options.atomic
            || (step.kind, step.action) != (ObjectKind::Service, PlanAction::Remove)
        {
            return Ok(false);
        }
        let stack = match client.current_snapshot(&self.stack.name).await {
            Err(error) if is_history_unavailable(&error) => return Ok(true),
            stack => stack?,
        };
        let service = stack.services.get(&step.name);
        let Some(service) = service.filter(|_| !self.created_earlier.contains(&step.name)) else {
            return Ok(false);
        };
        if service.runs_once || service.is_hook() {
            return Ok(true);
        }
        self.removed.push((**service).clone());
        Ok(false)
    }

    /// Undoes the deployment by a plan that is applied like its own.
    async fn roll_back(
        &mut self,
        session: &mut ClientWithOutputObserver<'_>,
        plan: &StackPlan,
        services: Vec<ApiService>,
    ) -> anyhow::Result<()> {
        self.removed.retain(|removed| services.iter().all(|it| it.spec.name != removed.spec.name));
        let failed = FailedDeploy {
            plan,
            before: self.planned_with,
            removed: &self.removed,
            unfinished: self.unfinished,
            created_earlier: self.created_earlier,
        };
        let undo = failed.undo_plan(&services);
        print_notes(session, &undo)?;
        // An update policy restores a spec, but not the autoscaling policy.
        let changed = undo.changed_services();
        for step in
            plan.steps.iter().filter(|it| it.scaling.is_some() && !changed.contains(&it.name))
        {
            if let Some(change) = failed.scaling_undone(&step.name) {
                scaling::set(session.client, &step.name, change.to.as_ref()).await?;
            }
        }
        let (none, timeout) = (BTreeSet::new(), self.options.timeout);
        let mut rollback = DeploymentInProgress {
            recorder: self.recorder,
            versions: DeployedVersions::new(&undo, services.clone(), self.recorder.number()),
            source: &DeploySource::Rollback { to: None },
            planned_with: &services,
            unfinished: &none,
            inherited: &none,
            created_earlier: &none,
            options: DeployOptions { atomic: false, detach: false, ..self.options },
            timeout: timeout.map(|it| DeployTimeout::start(it.max(MIN_ROLLBACK_TIMEOUT))),
            stack: self.stack,
            created: BTreeMap::new(),
            removed: Vec::new(),
            warned: std::mem::take(&mut self.warned),
            completed: BTreeSet::new(),
        };
        Box::pin(rollback.apply_plan(session, &undo)).await?;
        for ((kind, name), id) in self.created.iter().rev() {
            // A database may have stored a generated password in its volume.
            if plan
                .steps
                .iter()
                .any(|it| it.generates_secret() && (it.kind, &it.name) == (*kind, name))
            {
                continue;
            }
            match session.client.remove_object(*kind, id).await {
                Ok(()) => session.out.line(format_args!("Removing {} {name}", kind.as_str()))?,
                // The next deployment, or the removal of the stack, removes this object.
                Err(error) => session.out.note(format_args!("{error:#}"))?,
            }
        }
        Ok(())
    }
}
