//! Computes the steps from the cluster's current state to the desired state in the files, without requests to the daemon.

mod content_versions;
mod step;

use std::collections::{BTreeMap, BTreeSet};

use self::content_versions::{confirm_content, secrets_and_configs};
pub(super) use self::content_versions::{deployed_version, versions};
pub use self::step::PlanAction;
pub(crate) use self::step::{DesiredStackObject, ObjectKind, PlanStep};
use swarm_api_types::cluster_volumes::ApiClusterVolume;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::ConfigReference;
use swarm_domain::secret::reference::SecretOrConfigReference;

use super::external_values::ExternalValues;
use super::preserve::preserve_external_changes;
use super::relative_paths::RelativePathOutcome;
use super::scaling::{self, AutoscalePolicyChange};
use super::{canaries, checks, cluster_volumes, hooks, jobs, mount_notes, wildcard};
use crate::image::tagged;
use crate::reply;
pub(super) use swarm_domain::stack::labels::{
    LABEL_FILE_REPLICAS, LABEL_FIRST_DEPLOY, LABEL_LAST_DEPLOY, LABEL_VERSION_OF,
};
use swarm_domain::{ConfigId, Labels, SecretId, ServiceSpec};
use swarm_manifest::{DependencyCondition, DeployHookPhase, NAMESPACE, Stack};
use swarm_values::files::SecretOrConfigRef;

/// The existing cluster objects that a stack's plan is computed against.
#[derive(Clone, Debug, Default)]
pub struct DeployedStackState {
    pub services: Vec<reply::ApiService>,
    pub networks: Vec<reply::ApiNetwork>,
    pub secrets: Vec<reply::ApiSecretOrConfig>,
    pub configs: Vec<reply::ApiSecretOrConfig>,
    pub cluster_volumes: Vec<ApiClusterVolume>,
    /// The IDs of the existing secrets and configs whose content equals the content that the stack's files specify.
    pub current: BTreeSet<String>,
    /// The IDs of outdated versions of secrets and configs that the daemon reports as still in use, inside or outside the
    /// stack.
    pub in_use: BTreeSet<String>,
    /// The names of the services whose tasks have failed and are not restarted.
    pub failed_services: BTreeSet<String>,
    /// Whether all services come from deployments that were superseded or interrupted, so that the installation goes on.
    pub is_partly_installed: bool,
}

/// The ordered steps of a stack's deployment.
#[derive(Clone, Debug, Default)]
pub struct StackPlan {
    pub steps: Vec<PlanStep>,
    /// The sequence number of this deployment within the stack. Changed services get it as a label.
    pub deploy: u64,
    /// The Helm-style hook jobs whose completion the deployment waits for, by service name, each with the deployment
    /// phase in which it runs.
    pub hooks: BTreeMap<String, DeployHookPhase>,
    /// The services that must reach a state before a service is changed, by the name of that service.
    pub dependencies: BTreeMap<String, Vec<(String, DependencyCondition)>>,
    /// The services that return to a version that has never worked, and are therefore not waited for.
    pub unawaited: BTreeSet<String>,
    /// The removed services whose tasks must have stopped before the next step, because another service takes over their data.
    pub awaited_removals: BTreeSet<String>,
    /// What the relative paths of the stack's bind mounts become.
    pub paths: Vec<RelativePathOutcome>,
    pub variables: swarm_manifest::VariablesBySource,
    /// The specs that the cluster will store in place of those in the steps, because admission webhooks change them, by
    /// service name.
    pub mutated_specs: BTreeMap<String, ServiceSpec>,
    /// The format of the stack's files, whose keys error messages use.
    pub format: swarm_manifest::StackFormat,
}

impl StackPlan {
    /// Whether the plan does more than remove old versions of secrets and configs.
    pub(crate) fn changes_stack(&self) -> bool {
        self.changing_steps()
            .any(|it| it.kind == ObjectKind::Service || it.action != PlanAction::Remove)
    }

    /// Returns the steps that change the cluster.
    pub fn changing_steps(&self) -> impl Iterator<Item = &PlanStep> {
        self.steps.iter().filter(|step| step.action != PlanAction::Keep)
    }

    pub(super) fn changed_services(&self) -> BTreeSet<String> {
        let steps = self.changing_steps().filter(|it| it.action != PlanAction::Remove);
        steps.filter(|it| it.kind == ObjectKind::Service).map(|it| it.name.clone()).collect()
    }

    /// Returns the services that must complete before others are changed, once for each such dependency.
    pub(super) fn awaited_jobs(&self) -> impl Iterator<Item = &String> {
        let all = self.dependencies.values().flatten();
        all.filter(|(_, it)| *it == DependencyCondition::Completed).map(|(name, _)| name)
    }

    /// Returns the notes of all steps, each with the name of its step's object.
    pub(super) fn notes(&self) -> BTreeSet<(String, String)> {
        let notes = self.steps.iter().flat_map(|it| it.notes.iter().map(move |note| (it, note)));
        notes.map(|(step, note)| (step.name.clone(), note.clone())).collect()
    }

    /// Decides which hooks and jobs the deployment runs, which depends on what the other steps change.
    pub(super) fn schedule_jobs(&mut self, stack: &Stack, present: &DeployedStackState) {
        hooks::schedule(self, stack, present);
        jobs::plan_runs(self, stack, present);
    }
}

/// Whether services that are no longer in the files are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrphanedServicePolicy {
    Kept,
    Pruned,
}

/// Computes the whole plan for a cluster without admission webhooks.
#[cfg(test)]
pub(crate) fn plan(
    stack: &Stack,
    present: &DeployedStackState,
    orphans: OrphanedServicePolicy,
) -> anyhow::Result<StackPlan> {
    let mut plan = plan_objects(stack, present, orphans)?;
    plan.schedule_jobs(stack, present);
    Ok(plan)
}

/// Computes the steps that bring the existing objects of a stack to the state that its files describe.
pub(super) fn plan_objects(
    stack: &Stack,
    present: &DeployedStackState,
    orphans: OrphanedServicePolicy,
) -> anyhow::Result<StackPlan> {
    checks::check_external_objects(stack, present)?;
    checks::check_routes(stack, present)?;
    let mut steps = networks(stack, present);
    let kept = hooks::kept_secrets_and_configs(stack, present);
    let current = &present.current | &kept;
    let external = ExternalValues::secrets(stack, present);
    let (secrets, secret_names) = secrets_and_configs(
        ObjectKind::Secret,
        &stack.secrets,
        &present.secrets,
        &current,
        present,
        external,
    );
    let external = ExternalValues::configs(stack, present);
    let (configs, config_names) = secrets_and_configs(
        ObjectKind::Config,
        &stack.configs,
        &present.configs,
        &current,
        present,
        external,
    );
    steps.extend(secrets);
    steps.extend(configs);
    steps.extend(cluster_volumes::steps(stack, present));
    hooks::keep_unchanged(&mut steps, &kept);
    let deploy = next_deploy_number(&present.services);
    let known = ExistingObjectIndex {
        networks: present
            .networks
            .iter()
            .map(|it| (it.name.as_str(), it.id.as_str()))
            .collect_map(),
        network_names: present.networks.iter().map(|it| (&*it.id, &*it.name)).collect_map(),
        services: present.services.iter().map(|it| (it.spec.name.as_str(), it)).collect_map(),
        secrets: ids(&present.secrets),
        configs: ids(&present.configs),
        secret_names,
        config_names,
        deploy,
    };
    let mut dependencies = BTreeMap::new();
    // An order always exists, because validation of the files rejects circular dependencies.
    for key in swarm_manifest::order(&stack.services).unwrap_or_default() {
        let Some(service) = stack.services.get(&key) else { continue };
        let needed = stack.dependencies_of(service);
        steps.push(known.service(service, &needed));
        dependencies.insert(service.spec.name.clone(), needed);
    }
    confirm_content(&mut steps, present);
    let mut removals = orphaned_service_steps(stack, present, orphans);
    removals.extend(outdated_version_steps(&steps, present));
    steps.extend(removals);
    canaries::add_notes(&mut steps, &present.services, |it| it.action == PlanAction::Remove);
    Ok(StackPlan { steps, deploy, dependencies, format: stack.format, ..StackPlan::default() })
}

/// Returns the sequence number with which the next deployment labels the services that it changes.
pub(super) fn next_deploy_number(services: &[reply::ApiService]) -> u64 {
    let specs = services.iter().flat_map(|it| [Some(&it.spec), it.previous_spec.as_ref()]);
    let deploys =
        specs.flatten().filter_map(|spec| spec.labels.get(LABEL_LAST_DEPLOY)?.parse().ok());
    1 + deploys.max().unwrap_or(0u64)
}

fn networks(stack: &Stack, present: &DeployedStackState) -> Vec<PlanStep> {
    let own = stack.networks.iter().filter_map(|(name, body)| Some((name, body.as_ref()?)));
    let steps = own.map(|(name, body)| {
        let known = present.networks.iter().find(|network| network.name == *name);
        let mut body = body.clone();
        body["Name"] = name.as_str().into();
        let mut notes = Vec::new();
        if known.is_some_and(|known| known.internal != (body["Internal"] == true)) {
            notes.push(
                "networks cannot be changed: remove the stack and deploy it again to recreate \
                 the network"
                    .to_owned(),
            );
        }
        PlanStep {
            kind: ObjectKind::Network,
            name: name.clone(),
            action: if known.is_some() { PlanAction::Keep } else { PlanAction::Create },
            changes: Vec::new(),
            notes,
            present: known.map(|known| (known.id.clone(), 0)),
            wanted: DesiredStackObject::Body(body),
            scaling: None,
        }
    });
    steps.collect()
}

fn ids(secrets_and_configs: &[reply::ApiSecretOrConfig]) -> BTreeMap<&str, &str> {
    secrets_and_configs.iter().map(|it| (it.spec.name.as_str(), it.id.as_str())).collect_map()
}

/// The existing services and the IDs of other existing objects, indexed by name.
struct ExistingObjectIndex<'a> {
    networks: BTreeMap<&'a str, &'a str>,
    /// The names of networks by ID.
    network_names: BTreeMap<&'a str, &'a str>,
    services: BTreeMap<&'a str, &'a reply::ApiService>,
    secrets: BTreeMap<&'a str, &'a str>,
    configs: BTreeMap<&'a str, &'a str>,
    /// Maps each secret name in the stack files to the name of its current version in the cluster. `config_names` does
    /// the same for configs.
    secret_names: BTreeMap<String, String>,
    config_names: BTreeMap<String, String>,
    /// The sequence number of the deployment that is being planned, counted per stack.
    deploy: u64,
}

impl ExistingObjectIndex<'_> {
    fn service(
        &self,
        service: &swarm_manifest::StackService,
        needed: &[(String, DependencyCondition)],
    ) -> PlanStep {
        let mut spec = service.spec.clone();
        let present = self.services.get(spec.name.as_str()).copied();
        self.resolve_references(&mut spec, service);
        spec.name_current_versions(&self.secret_names, &self.config_names);
        let mut notes = Vec::new();
        for container in spec.task_template.containers_mut() {
            container.image = tagged(&container.image);
        }
        if let Some(replicas) = spec.replicas() {
            spec.labels.insert(LABEL_FILE_REPLICAS.to_owned(), replicas.to_string());
        }
        let deploy = self.deploy.to_string();
        let since =
            present.map_or(Some(&deploy), |present| present.spec.labels.get(LABEL_FIRST_DEPLOY));
        spec.labels.extend(since.map(|number| (LABEL_FIRST_DEPLOY.to_owned(), number.clone())));
        spec.labels.insert(LABEL_LAST_DEPLOY.to_owned(), deploy);
        DependencyCondition::write_labels(&mut spec, needed);
        let scaling = AutoscalePolicyChange::between(present, service);
        scaling::record_in_labels(&mut spec, service.autoscale.as_ref(), scaling.as_ref());
        if let Some(present) = present {
            notes = preserve_external_changes(&mut spec, present, scaling.as_ref());
            notes.extend(mount_notes::notes(&present.spec, &spec));
        }
        let mut step = PlanStep::new(ObjectKind::Service, &spec.name, PlanAction::Create);
        (step.notes, step.scaling) = (notes, scaling);
        if let Some(present) = present {
            step.present = Some((present.id.clone(), present.version.index));
            step.compare(&present.spec, &spec, &self.network_names);
        }
        PlanStep { wanted: DesiredStackObject::Service(Box::new(spec)), ..step }
    }

    /// Writes the IDs of the existing objects that a service spec refers to into that spec.
    fn resolve_references(&self, spec: &mut ServiceSpec, service: &swarm_manifest::StackService) {
        for network in &mut spec.task_template.networks {
            if let Some(id) = self.networks.get(network.target.as_str()) {
                (*id).clone_into(&mut network.target);
            }
        }
        let version = |names: &BTreeMap<String, String>, request: &SecretOrConfigRef| {
            names.get(&request.source).unwrap_or(&request.source).clone()
        };
        let template = &mut spec.task_template;
        let auxiliaries = template.companions.iter_mut();
        let auxiliaries = auxiliaries.map(|it| (it.name.as_str(), &mut it.container_spec));
        for (name, container) in auxiliaries.chain([("", &mut template.container_spec)]) {
            let secrets = service.secrets.iter().filter(|it| it.auxiliary == name);
            let known = || self.secret_names.keys().map(String::as_str);
            let secrets =
                secrets.flat_map(|request| wildcard::expand(request, known())).map(|request| {
                    let secret_name = version(&self.secret_names, &request);
                    let id = self.secrets.get(secret_name.as_str()).and_then(|id| id.parse().ok());
                    let secret_id = id.unwrap_or_else(|| SecretId::from_bytes([0; 16]));
                    request.secret(secret_id, secret_name)
                });
            container.secrets = secrets.collect();
            let configs = service.configs.iter().filter(|it| it.auxiliary == name).map(|request| {
                let config_name = version(&self.config_names, request);
                let id = self.configs.get(config_name.as_str()).and_then(|id| id.parse().ok());
                let config_id = id.unwrap_or_else(|| ConfigId::from_bytes([0; 16]));
                ConfigReference { file: Some(request.file.clone()), config_id, config_name }
            });
            container.configs = configs.collect();
        }
    }
}

/// Returns the deployment plan's steps for the stack's services that are no longer in the stack's files.
fn orphaned_service_steps(
    stack: &Stack,
    present: &DeployedStackState,
    orphans: OrphanedServicePolicy,
) -> Vec<PlanStep> {
    let name = &stack.name;
    let wanted: BTreeSet<&str> =
        stack.services.values().map(|service| service.spec.name.as_str()).collect();
    let (declared, _) = canaries::partition(&present.services);
    let left = declared.into_iter().filter(|it| !wanted.contains(it.spec.name.as_str()));
    let auxiliaries = stack.services.values().flat_map(|it| &it.spec.task_template.companions);
    let joined: BTreeSet<String> = auxiliaries.map(|it| format!("{name}_{}", it.name)).collect();
    let steps = left.map(|service| {
        let (action, notes) = match orphans {
            // The service has become a sidecar or init container; keeping it would do the same work twice.
            OrphanedServicePolicy::Kept if joined.contains(&service.spec.name) => (
                PlanAction::Remove,
                vec!["it is now a sidecar or init container of another service".to_owned()],
            ),
            OrphanedServicePolicy::Pruned => (PlanAction::Remove, Vec::new()),
            OrphanedServicePolicy::Kept => (
                PlanAction::Keep,
                vec![format!("is no longer in the files of {name}: use `--prune` to remove it")],
            ),
        };
        removal(ObjectKind::Service, &service.spec.name, &service.id, action, notes)
    });
    steps.collect()
}

/// Returns the ID of the secret or config that a reference points to.
pub(super) fn referenced(
    reference: SecretOrConfigReference,
    present: &DeployedStackState,
) -> Option<String> {
    let named = |all: &[reply::ApiSecretOrConfig], name: &String| {
        all.iter().find(|it| it.spec.name == *name).map(|it| it.id.clone())
    };
    match reference {
        SecretOrConfigReference::ContainerSecret(id) => Some(id.to_string()),
        SecretOrConfigReference::ContainerConfig(id) => Some(id.to_string()),
        SecretOrConfigReference::BackupCredentials { secret, .. } => {
            named(&present.secrets, &secret)
        }
        SecretOrConfigReference::ErrorPage(names) => {
            names.iter().find_map(|it| named(&present.configs, it))
        }
    }
}

/// Returns the steps that remove unused versions of secrets and configs. A version in a service's previous spec counts as
/// used, since a rollback needs it.
fn outdated_version_steps(steps: &[PlanStep], present: &DeployedStackState) -> Vec<PlanStep> {
    let specs = present.services.iter().flat_map(|it| [Some(&it.spec), it.previous_spec.as_ref()]);
    let references = specs.flatten().flat_map(ServiceSpec::secret_and_config_references);
    let mut used = present.in_use.clone();
    used.extend(references.filter_map(|reference| referenced(reference, present)));
    // The versions that services will use from now on, by the name of the first version.
    let mut next: BTreeMap<(ObjectKind, String), BTreeSet<&str>> = BTreeMap::new();
    for step in steps.iter().filter(|it| matches!(it.kind, ObjectKind::Secret | ObjectKind::Config))
    {
        let first = labels_of(step).remove(LABEL_VERSION_OF);
        for name in first.into_iter().chain([step.name.clone()]) {
            next.entry((step.kind, name)).or_default().insert(&step.name);
        }
    }
    let mut removals = Vec::new();
    for (kind, there) in
        [(ObjectKind::Secret, &present.secrets), (ObjectKind::Config, &present.configs)]
    {
        for secret_or_config in there.iter().filter(|it| it.set_value.is_none()) {
            let labels = &secret_or_config.spec.labels;
            let first = labels.get(LABEL_VERSION_OF).unwrap_or(&secret_or_config.spec.name);
            let replaced = next
                .get(&(kind, first.clone()))
                .is_some_and(|names| names.iter().any(|name| *name != secret_or_config.spec.name));
            if replaced && labels.contains_key(NAMESPACE) && !used.contains(&secret_or_config.id) {
                let (name, id) = (&secret_or_config.spec.name, &secret_or_config.id);
                removals.push(removal(
                    kind,
                    name,
                    id,
                    PlanAction::Remove,
                    vec!["an old version".to_owned()],
                ));
            }
        }
    }
    removals
}

fn labels_of(step: &PlanStep) -> Labels {
    match &step.wanted {
        DesiredStackObject::Body(body) => {
            serde_json::from_value(body["Labels"].clone()).unwrap_or_default()
        }
        DesiredStackObject::Nothing
        | DesiredStackObject::Service(_)
        | DesiredStackObject::PreviousSpec { .. } => Labels::new(),
    }
}

fn removal(
    kind: ObjectKind,
    name: &str,
    id: &str,
    action: PlanAction,
    notes: Vec<String>,
) -> PlanStep {
    let present = Some((id.to_owned(), 0));
    PlanStep { notes, present, ..PlanStep::new(kind, name, action) }
}
