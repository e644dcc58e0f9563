//! Plans a change of a stack's stored variables, and the deployment that brings the values to its tasks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use swarm_api_types::stacks::git_sources::ApiGitSource;
use swarm_api_types::stacks::stack_history::StackHistoryResponse;
use swarm_api_types::stacks::stack_jobs::{StackFileMessage, StackPlanResponse};
use swarm_api_types::stacks::stack_variables::{
    StoredVariablesEdit, UpdateStoredVariablesRequest, VariablesDeployment, VariablesPlan,
};
use swarm_domain::stack::variables::{StoredVariables, UnconfirmedVariables};
use swarm_domain::stack::{DeployFile, StackSnapshot};
use swarm_domain::text::base64;

use super::StackFileEdit;
use crate::Client;
use crate::observer::ClientWithOutputObserver;
use crate::stack::files::check_name;
use crate::stack::job::PlannedStackChange;
use crate::stack::plan::{OrphanedServicePolicy, StackPlan};
use crate::stack::request::ImageResolution;

/// The stored variables of a stack before and after a change.
#[derive(Clone, Default)]
pub(crate) struct PendingVariables {
    pub(crate) before: StoredVariables,
    pub(crate) after: StoredVariables,
    /// The variables whose running values a deployment must not keep.
    removed: BTreeSet<String>,
    /// The deployers' changes that this change does not confirm.
    pub(crate) unconfirmed: UnconfirmedVariables,
    /// The variables that this change confirms, which are stored even if their values stay.
    confirmed: BTreeSet<String>,
}

impl PendingVariables {
    pub(crate) async fn read(
        client: &Client,
        stack: &str,
        history: &StackHistoryResponse,
    ) -> anyhow::Result<Self> {
        let (before, unconfirmed) = client.variables_to_deploy(stack).await?;
        let removed = history.removed_variables.clone();
        Ok(Self { after: before.clone(), before, removed, unconfirmed, confirmed: BTreeSet::new() })
    }

    /// Sets or removes a variable.
    fn change(&mut self, name: &str, value: Option<String>) {
        self.after.0.remove(name);
        self.after.0.extend(value.map(|value| (name.to_owned(), value)));
        self.confirmed.extend(self.unconfirmed.0.remove(name).map(|_| name.to_owned()));
    }

    /// Adds the values that were entered for a deployment. A variable that is left unset is removed.
    pub(crate) fn add_entered(
        &mut self,
        entered: &BTreeMap<String, Option<String>>,
    ) -> anyhow::Result<()> {
        for (name, value) in entered {
            self.change(name, value.clone());
        }
        self.after.check().map_err(anyhow::Error::msg)
    }

    fn add_edit(&mut self, edit: &StoredVariablesEdit) -> anyhow::Result<()> {
        edit.remove.iter().for_each(|name| self.change(name, None));
        self.removed.extend(edit.remove.iter().cloned());
        if let Some(file) = &edit.env_file {
            let bytes = base64::decode(file).map_err(|error| anyhow!("EnvFile: {error}"))?;
            let parsed = swarm_manifest::parse_env_file(&bytes, &|_| None, BTreeMap::new());
            for (name, value) in parsed.map_err(|(line, text)| anyhow!(".env:{line}: {text}"))? {
                self.change(&name, Some(value));
            }
        }
        edit.set.iter().for_each(|(name, value)| self.change(name, Some(value.clone())));
        self.after.check().map_err(anyhow::Error::msg)
    }

    /// Returns the variables that a deployment leaves unset, because they were removed.
    pub(crate) fn unset(&self) -> impl Iterator<Item = &String> {
        self.removed.iter().filter(|name| !self.after.0.contains_key(*name))
    }

    fn request(&self) -> UpdateStoredVariablesRequest {
        let mut set = self.after.0.clone();
        set.retain(|name, value| {
            self.before.0.get(name) != Some(&*value) || self.confirmed.contains(name)
        });
        let known: BTreeSet<_> = self.before.0.keys().chain(&self.confirmed).collect();
        let remove = known.into_iter().filter(|name| !self.after.0.contains_key(*name));
        UpdateStoredVariablesRequest { set, remove: remove.cloned().collect() }
    }

    pub(crate) fn describe(&self, deployment: VariablesDeployment) -> VariablesPlan {
        let UpdateStoredVariablesRequest { set, remove: removed } = self.request();
        let (replaced, added) = set.into_keys().partition(|it| self.before.0.contains_key(it));
        VariablesPlan { added, replaced, removed, deployment }
    }

    /// Adds to the error of a deployment that the change of the variables has outlasted it.
    pub(crate) fn explain_failure(&self, error: anyhow::Error) -> anyhow::Error {
        let UpdateStoredVariablesRequest { set, remove } = self.request();
        let names: Vec<_> = set.into_keys().chain(remove).collect();
        if names.is_empty() {
            return error;
        }
        anyhow!(
            "{error:#}\nthe change of {} stays stored: correct it if it is the cause, or the next deployment applies it again",
            names.join(", ")
        )
    }

    pub(crate) async fn store(&self, client: &Client, stack: &str) -> anyhow::Result<()> {
        if self.before == self.after && self.confirmed.is_empty() {
            return Ok(());
        }
        client.update_stack_variables(stack, &self.request()).await
    }
}

pub(crate) struct VariableEditPlanner<'a> {
    pub(crate) stack: &'a str,
    pub(crate) current: &'a StackSnapshot,
    pub(crate) history: &'a StackHistoryResponse,
    pub(crate) edit: &'a StoredVariablesEdit,
}

impl VariableEditPlanner<'_> {
    /// Adds the edit to `pending`, and plans its deployment. Returns `None` if the stack's files then have errors.
    pub(crate) async fn plan(
        &self,
        session: &mut ClientWithOutputObserver<'_>,
        pending: &mut PendingVariables,
        response: &mut StackPlanResponse,
    ) -> anyhow::Result<Option<PlannedStackChange>> {
        let (client, stack) = (session.client, self.stack);
        check_name(stack)?;
        pending.add_edit(self.edit)?;
        let source = client.list_git_sources().await?.into_iter().find(|it| it.stack == stack);
        let deployment = self.deployment(source.as_ref());
        response.stored_variables = Some(pending.describe(deployment));
        let mut effective = pending.clone();
        if source.is_some() {
            // A commit is deployed with a deployer's role.
            effective.unconfirmed = UnconfirmedVariables::default();
        }
        for name in source.iter().flat_map(|it| it.spec.variables.keys()) {
            effective.removed.remove(name);
            if effective.after.0.remove(name) != effective.before.0.remove(name) {
                let text = format!(
                    "the settings of the repository override {name}, so its stored value has no effect"
                );
                response.cautions.push(text);
            }
        }
        let number = match (deployment, self.history.files_of) {
            (VariablesDeployment::Files | VariablesDeployment::Git, Some(number)) => number,
            (VariablesDeployment::Git, None) => {
                return Ok(Some(PlannedStackChange::GitDeploy(StackPlan::default())));
            }
            _ => return Ok(Some(PlannedStackChange::StoreVariables)),
        };
        let files = client.deploy_files(stack, number).await?;
        let keeps_tags = self.edit.keep_image_tags || source.is_some();
        let redeploy = StackFileEdit {
            stack,
            current: self.current,
            files_of: Some(number),
            files: &files,
            variables: &BTreeMap::new(),
            stored: &effective,
            orphans: OrphanedServicePolicy::Kept,
            images: if keeps_tags { ImageResolution::Never } else { ImageResolution::Changed },
        };
        let planned = Box::pin(redeploy.plan(session, response)).await;
        let unused = unused_warning(&effective, &files, response);
        response.cautions.extend(unused);
        response.stores_files = false;
        if source.is_none() {
            return Ok(planned?.map(|it| PlannedStackChange::Deploy(Box::new(it))));
        }
        // The checkout has files that this job lacks, so the plan is a forecast, whose errors need not occur.
        let forecast = planned.ok().flatten().map(|it| it.plan);
        response.warnings.append(&mut response.errors);
        response.kept.clear();
        if forecast.is_none() {
            let text = "which services restart is not known before the commit is checked out";
            response.warnings.push(StackFileMessage::without_position(text.to_owned()));
        }
        Ok(Some(PlannedStackChange::GitDeploy(forecast.unwrap_or_default())))
    }

    fn deployment(&self, source: Option<&ApiGitSource>) -> VariablesDeployment {
        match source {
            _ if self.edit.store_only => VariablesDeployment::Later,
            Some(it) if it.status.paused.is_some() || it.denial.is_some() => {
                VariablesDeployment::GitPaused
            }
            Some(_) => VariablesDeployment::Git,
            None if self.current.services.is_empty() => VariablesDeployment::Later,
            None if self.history.files_of.is_none() => VariablesDeployment::NoFiles,
            None => VariablesDeployment::Files,
        }
    }
}

fn unused_warning(
    pending: &PendingVariables,
    files: &[DeployFile],
    plan: &StackPlanResponse,
) -> Option<String> {
    // The plan does not list the variables of builds, nor those that select profiles.
    let is_used = |name: &String| {
        let forms = [format!("${name}"), format!("${{{name}")];
        plan.variables.iter().any(|it| it.name == *name)
            || files.iter().any(|file| forms.iter().any(|it| file.text.contains(it)))
            || name == "COMPOSE_PROFILES"
    };
    let unused: Vec<_> = pending.request().set.into_keys().filter(|it| !is_used(it)).collect();
    Some(format!(
        "no service gets {}: write `${{{}}}` in the stack's file, or give a service `env_file: .env`",
        unused.join(", "),
        unused.first()?
    ))
}
