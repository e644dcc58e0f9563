//! Plans the deployment of edited stack files without their folder. Built images, uploads, secrets, configs and the values
//! of variables that are not stored stay as they are deployed.

pub(crate) mod variable_edit;

use std::collections::{BTreeMap, BTreeSet};

use swarm_api_types::stacks::stack_jobs::{
    KeptStackInput, KeptStackInputKind, StackFileMessage, StackPlanResponse, StackVariable,
    StackVariableSource,
};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::secret::masking::is_credential_name;
use swarm_domain::stack::variables::StoredVariables;
use swarm_domain::stack::{DeployFile, DeployNumber, DeploySource, StackSnapshot};
use swarm_manifest::without_folder::{self, DeployedStack, VariableValue};
use swarm_manifest::{LocatedMessage, Stack};

use self::variable_edit::PendingVariables;
use super::PlanNotes;
use crate::Client;
use crate::observer::ClientWithOutputObserver;
use crate::stack::deploy::PlannedDeploy;
use crate::stack::files::{check_name, label_forward_auth_services};
use crate::stack::plan::{ObjectKind, OrphanedServicePolicy, PlanAction};
use crate::stack::request::{BuildMode, DeployRequest, ImageResolution};
use crate::stack::unconfirmed_variables;

pub(super) struct StackFileEdit<'a> {
    pub(super) stack: &'a str,
    /// The stack as it runs.
    pub(super) current: &'a StackSnapshot,
    /// The deployment whose stored files describe the running stack.
    pub(super) files_of: Option<DeployNumber>,
    pub(super) files: &'a [DeployFile],
    pub(super) variables: &'a BTreeMap<String, Option<String>>,
    pub(super) stored: &'a PendingVariables,
    pub(super) orphans: OrphanedServicePolicy,
    pub(super) images: ImageResolution,
}

impl StackFileEdit<'_> {
    /// Plans the deployment, and describes it in `response`. Returns `None` if the files have errors or lack variables.
    pub(super) async fn plan(
        &self,
        session: &mut ClientWithOutputObserver<'_>,
        response: &mut StackPlanResponse,
    ) -> anyhow::Result<Option<PlannedDeploy>> {
        check_name(self.stack)?;
        let stored = match self.files_of {
            Some(number) => session.client.deploy_files(self.stack, number).await?,
            None => Vec::new(),
        };
        // Without stored files, the pasted ones are the only description of what runs.
        let files = match () {
            () if self.current.services.is_empty() => &[][..],
            () if stored.is_empty() => self.files,
            () => stored.as_slice(),
        };
        let variables = &self.stored.after;
        let unset = self.stored.unset().map(|name| (name.clone(), None));
        let given = unset.chain(self.variables.clone()).collect_map();
        let deployed = DeployedStack { name: self.stack, files, snapshot: self.current, variables };
        let mut edited = without_folder::convert(deployed, self.files, &given);
        let needs_check = edited
            .variables
            .values()
            .any(|it| matches!(&it.0, VariableValue::Unverified(users) if !users.is_empty()));
        let reproduced = match needs_check {
            true => self.reproduced_services(session.client, deployed).await,
            false => BTreeSet::new(),
        };
        for (name, (value, place)) in edited.variables {
            let variable = describe_variable(name, value, &reproduced);
            if variable.source == StackVariableSource::Missing {
                response.errors.push(message(place));
            }
            response.variables.push(variable);
        }
        response.lacks_env_file = edited.lacks_env_file;
        // Other errors may only be consequences of a missing variable.
        if response.errors.is_empty() {
            response.errors.extend(edited.errors.into_iter().map(message));
            response.warnings.extend(edited.warnings.into_iter().map(message));
        }
        if !response.errors.is_empty() {
            return Ok(None);
        }
        self.compare_with_confirmed(&mut edited.stack, deployed, given)?;
        response.stores_files = edited.stack.source_files != stored;
        let in_files: BTreeSet<_> =
            edited.stack.services.values().map(|it| &it.spec.name).collect();
        let orphans = self.current.services.keys().filter(|name| !in_files.contains(name));
        response.orphans = orphans.cloned().collect();
        let mut planned = plan_stack(session, edited.stack, self.orphans, self.images).await?;
        let env_files = edited.kept_env_files.into_iter();
        response.kept = std::mem::take(&mut planned.kept_inputs);
        response.kept.extend(
            env_files.map(|name| KeptStackInput { kind: KeptStackInputKind::EnvFile, name }),
        );
        // The response lists these services, and the note would name a flag of the command line.
        planned
            .plan
            .steps
            .retain(|it| it.action != PlanAction::Keep || !response.orphans.contains(&it.name));
        planned.has_new_files = response.stores_files;
        Ok(Some(planned))
    }

    /// Compares a stack with what the files give without the variables that deployers have changed.
    fn compare_with_confirmed(
        &self,
        stack: &mut Stack,
        deployed: DeployedStack<'_>,
        mut given: BTreeMap<String, Option<String>>,
    ) -> anyhow::Result<()> {
        let unconfirmed = &self.stored.unconfirmed;
        if unconfirmed.0.is_empty() {
            return Ok(());
        }
        given.retain(|name, _| {
            self.variables.contains_key(name) || !unconfirmed.0.contains_key(name)
        });
        let deployed =
            DeployedStack { variables: &unconfirmed.reverted(deployed.variables), ..deployed };
        let confirmed = without_folder::convert(deployed, self.files, &given).stack;
        unconfirmed_variables::compare(stack, &confirmed, unconfirmed)
    }

    /// Returns the services that the stored files give as they run, with the stored variables before or after the change.
    async fn reproduced_services(
        &self,
        client: &Client,
        deployed: DeployedStack<'_>,
    ) -> BTreeSet<String> {
        let mut services = Box::pin(reproduced_services(client, deployed, self.variables)).await;
        if self.stored.before != self.stored.after {
            let earlier = DeployedStack { variables: &self.stored.before, ..deployed };
            services.extend(Box::pin(reproduced_services(client, earlier, &BTreeMap::new())).await);
        }
        services
    }
}

/// Plans a stack whose builds and relative paths stay as they are deployed.
async fn plan_stack(
    session: &mut ClientWithOutputObserver<'_>,
    mut stack: Stack,
    orphans: OrphanedServicePolicy,
    resolution: ImageResolution,
) -> anyhow::Result<PlannedDeploy> {
    label_forward_auth_services(&mut stack);
    let source = DeploySource::Dashboard;
    let request =
        DeployRequest { resolution, orphans, source, ..DeployRequest::new(session.client, stack) };
    Box::pin(request.plan(session, BuildMode::KeepDeployed)).await
}

/// Returns the services that the stored files give as they run, if the variables with unknown values are left unset.
async fn reproduced_services(
    client: &Client,
    deployed: DeployedStack<'_>,
    given: &BTreeMap<String, Option<String>>,
) -> BTreeSet<String> {
    // The stored variables may have changed since the deployment, so they count like the user's.
    let known = deployed.variables.0.clone().into_iter().map(|(name, value)| (name, Some(value)));
    let deployed = DeployedStack { variables: &StoredVariables::default(), ..deployed };
    let mut stored = without_folder::convert(deployed, deployed.files, &BTreeMap::new());
    // The user's values stand in only for the variables that the running services do not tell.
    let is_unknown = |name: &String| {
        stored.variables.get(name).is_some_and(|it| !matches!(it.0, VariableValue::Deployed(_)))
    };
    let given = known.chain(given.clone()).filter(|(name, _)| is_unknown(name)).collect_map();
    if !given.is_empty() {
        stored = without_folder::convert(deployed, deployed.files, &given);
    }
    if !stored.errors.is_empty() {
        return BTreeSet::new();
    }
    let mut session = ClientWithOutputObserver { client, out: &mut PlanNotes::default() };
    let planned =
        plan_stack(&mut session, stored.stack, OrphanedServicePolicy::Kept, ImageResolution::Never)
            .await;
    let steps = planned.into_iter().flat_map(|planned| planned.plan.steps);
    let same = steps.filter(|it| {
        it.kind == ObjectKind::Service && it.present.is_some() && it.changes.is_empty()
    });
    same.map(|it| it.name).collect()
}

fn describe_variable(
    name: String,
    value: VariableValue,
    reproduced: &BTreeSet<String>,
) -> StackVariable {
    let (source, value) = match value {
        VariableValue::Given => (StackVariableSource::Request, None),
        VariableValue::Stored(value) => (StackVariableSource::Stored, Some(value)),
        VariableValue::Deployed(value) => (StackVariableSource::Deployed, Some(value)),
        VariableValue::Unverified(services) if services.is_subset(reproduced) => {
            (StackVariableSource::Unset, None)
        }
        VariableValue::Unverified(_) | VariableValue::Missing => {
            (StackVariableSource::Missing, None)
        }
    };
    StackVariable { value: value.filter(|_| !is_credential_name(&name)), name, source }
}

fn message(LocatedMessage { text, file, line }: LocatedMessage) -> StackFileMessage {
    StackFileMessage { text, file, line }
}
