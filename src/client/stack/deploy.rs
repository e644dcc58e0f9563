//! Deploys a stack: reads the cluster's state, and applies the steps that `plan` computes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow};
use serde_json::{Value, json};

use super::follow::{self, WaitCondition};
use super::plan::{
    self, CurrentState, DesiredStackObject, LABEL_LAST_DEPLOY, LABEL_VERSION_OF, ObjectKind,
    OrphanedServicePolicy, PlanAction, PlanStep, StackPlan,
};
use super::{
    checks, dry_run, list_with_canaries, preserve, rollback, routes, scaling, stack_filter,
    wildcard,
};
use crate::client::filters::FilterArgs;
use crate::client::observer::Session;
use crate::client::{ApiError, ApiPath, Client, auth, image, reply};
use crate::domain::ServiceSpec;
use crate::domain::container::RegistryAuth;
use crate::domain::text::base64;
use crate::manifest::{DependencyCondition, IMAGE, NAMESPACE, Stack, StackSecretOrConfig};

/// When image tags are resolved to digests in the registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ImageResolution {
    /// Resolves every image's digest again, so that a tag that was pushed again is deployed.
    #[default]
    Always,
    /// Resolves only the images that have changed in the files.
    Changed,
    Never,
}

/// The options for applying a stack's deployment plan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeployOptions {
    /// Whether to return without waiting for the services to converge.
    pub(crate) detach: bool,
    /// Whether to roll back the whole deployment if a service fails to converge.
    pub(crate) atomic: bool,
    /// Whether to send the caller's registry credentials.
    pub(crate) with_registry_auth: bool,
}

/// A stack together with the plan that deploys it.
#[derive(Debug)]
pub(crate) struct PlannedDeploy {
    pub(crate) name: String,
    stack: Stack,
    pub(crate) plan: StackPlan,
}

impl PlannedDeploy {
    /// Plans the deployment of a stack, and checks the plan against the swarm's security policy and in a dry run.
    ///
    /// # Errors
    /// Fails if an external object does not exist, or the daemon would reject a step.
    pub(crate) async fn new(
        session: &mut Session<'_>,
        (name, mut stack): (String, Stack),
        lookup: ImageResolution,
        leftovers: OrphanedServicePolicy,
    ) -> anyhow::Result<Self> {
        let mut present = read_current_state(session.client, &name, &stack).await?;
        // Services may have different credentials for the same registry, such as those of two projects.
        let given = stack.services.values().flat_map(|service| {
            let template = &service.spec.task_template;
            let own = &template.container_spec.image;
            template.containers().filter_map(move |it| {
                let auth = service.registry_auth.as_ref()?.for_image(&it.image, own)?;
                Some((image::tagged(&it.image), auth))
            })
        });
        let given: BTreeMap<String, RegistryAuth> = given.collect();
        let specs = stack.services.values_mut().map(|service| &mut service.spec);
        let is_asked = |spec: &&mut ServiceSpec| match lookup {
            ImageResolution::Always => true,
            ImageResolution::Changed => !present.services.iter().any(|there| {
                there.spec.name == spec.name
                    && there.spec.labels.get(IMAGE) == spec.labels.get(IMAGE)
            }),
            ImageResolution::Never => false,
        };
        image::resolve_all(session, specs.filter(is_asked).collect(), &given).await?;
        // The services are read again, because resolving an image without a registry makes the daemon detect a newer
        // local build.
        present.services = list_with_canaries(session.client, &name).await?;
        let cluster: reply::ApiCluster = session.client.get(&ApiPath::new(["swarm"])).await?;
        // The manager makes the same substitution; without it here, the next plan would show a difference.
        stack.services.values_mut().for_each(|it| it.spec.exchange_socket(&cluster.spec));
        preserve::keep_admin_labels(session, &mut stack, &present.services).await?;
        let mut plan = plan::plan(&name, &stack, &present, leftovers)?;
        checks::check_policy(&plan, &cluster.spec.spec_policy())?;
        dry_run::check(session.client, &name, &plan).await?;
        routes::add_route_notes(session.client, &mut plan).await?;
        Ok(Self { name, stack, plan })
    }

    /// Applies the plan, and waits until the services converge.
    ///
    /// # Errors
    /// Fails if a step fails or a service does not converge.
    pub(crate) async fn apply(
        &self,
        session: &mut Session<'_>,
        options: DeployOptions,
    ) -> anyhow::Result<()> {
        let Self { name, stack, plan } = self;
        for step in &plan.steps {
            for note in &step.notes {
                session.out.note(format_args!("{} {}: {note}", step.kind.as_str(), step.name))?;
            }
        }
        if plan.changing_steps().next().is_none() {
            session.out.line(format_args!("stack {name} is up to date"))?;
        }
        let mut work = DeploymentInProgress {
            options,
            name,
            stack,
            created: BTreeMap::new(),
            warned: BTreeSet::new(),
        };
        match work.apply_plan(session, plan).await {
            Err(error) if options.atomic => {
                Err(work.abort_and_roll_back(session, plan, &error).await)
            }
            outcome => outcome,
        }
    }
}

/// Reads the existing services, networks, secrets and configs that the stack's deployment plan is computed against.
async fn read_current_state(
    client: &Client,
    name: &str,
    stack: &Stack,
) -> anyhow::Result<CurrentState> {
    let mut present = CurrentState {
        services: list_with_canaries(client, name).await?,
        networks: client.get(&ApiPath::new(["networks"])).await?,
        secrets: payloads(client, ObjectKind::Secret, &stack.secrets).await?,
        configs: payloads(client, ObjectKind::Config, &stack.configs).await?,
        ..CurrentState::default()
    };
    let configs = plan::versions(&present.configs);
    for (file, payload) in &stack.configs {
        let Some(payload) = payload else { continue };
        for there in configs.get(file.as_str()).into_iter().flatten() {
            let data = there.spec.extra.get("Data").and_then(Value::as_str);
            if data.is_some_and(|data| base64::decode(data).is_ok_and(|data| data == payload.data))
            {
                present.current.insert(there.id.clone());
            }
        }
    }
    let secrets = plan::versions(&present.secrets);
    for (file, payload) in &stack.secrets {
        let Some(payload) = payload else { continue };
        for there in secrets.get(file.as_str()).into_iter().flatten() {
            if secret_has_content(client, there, &payload.data).await? {
                present.current.insert(there.id.clone());
            }
        }
    }
    present.in_use = in_use(client, &present).await?;
    Ok(present)
}

/// Returns the IDs of the outdated versions of the stack's secrets and configs that must be kept, because an object uses
/// them and does not switch to a new version automatically.
async fn in_use(client: &Client, present: &CurrentState) -> anyhow::Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for (kind, all) in
        [(ObjectKind::Secret, &present.secrets), (ObjectKind::Config, &present.configs)]
    {
        let own = all.iter().filter(|it| it.spec.labels.contains_key(NAMESPACE));
        for earlier in own.filter(|it| !present.current.contains(&it.id)) {
            let route = ApiPath::new([kind.plural(), &earlier.id]).query("users", "true");
            let found: reply::ApiSecretOrConfig = client.get(&route).await?;
            if found.used_by.iter().any(|user| !user.takes_any_replacement) {
                ids.insert(found.id);
            }
        }
    }
    Ok(ids)
}

/// Reads the existing secrets or configs that the stack files name, and the versions of them that later deployments
/// created.
async fn payloads(
    client: &Client,
    kind: ObjectKind,
    wanted: &BTreeMap<String, Option<StackSecretOrConfig>>,
) -> anyhow::Result<Vec<reply::ApiSecretOrConfig>> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let named =
        wanted.keys().fold(FilterArgs::default(), |filters, name| filters.with("names", name));
    let later = FilterArgs::default().with("label", LABEL_VERSION_OF);
    let mut all: Vec<reply::ApiSecretOrConfig> =
        client.get(&ApiPath::new([kind.plural()]).filters(&named)).await?;
    let more: Vec<reply::ApiSecretOrConfig> =
        client.get(&ApiPath::new([kind.plural()]).filters(&later)).await?;
    let is_mine = |it: &reply::ApiSecretOrConfig| {
        it.spec.labels.get(LABEL_VERSION_OF).is_some_and(|of| wanted.contains_key(of))
    };
    all.extend(more.into_iter().filter(is_mine));
    if wanted.keys().any(|name| wildcard::prefix(name).is_some()) {
        let every: Vec<reply::ApiSecretOrConfig> =
            client.get(&ApiPath::new([kind.plural()])).await?;
        let is_meant = |it: &reply::ApiSecretOrConfig| {
            wanted.keys().any(|name| wildcard::matches(name, &it.spec.name))
        };
        all.extend(every.into_iter().filter(is_meant));
    }
    all.sort_by(|a, b| a.id.cmp(&b.id));
    all.dedup_by(|a, b| a.id == b.id);
    Ok(all)
}

/// Whether a secret has this content. Secrets cannot be read, but the daemon rejects an update with different content
/// before it checks the version. Version 0 never exists, so the request changes nothing in either case.
async fn secret_has_content(
    client: &Client,
    secret: &reply::ApiSecretOrConfig,
    data: &[u8],
) -> anyhow::Result<bool> {
    let route = ApiPath::new(["secrets", &secret.id, "update"]).query("version", "0");
    let body = json!({"Labels": secret.spec.labels, "Data": base64::encode(data)});
    let response = client.post(&route, &body).await;
    let error = match response {
        Ok(()) => return Ok(true),
        Err(error) => error,
    };
    let words =
        error.downcast_ref::<ApiError>().map(|refusal| refusal.message.clone()).unwrap_or_default();
    if words.contains("only updates to Labels are allowed") {
        Ok(false)
    } else if words.contains("update out of sequence") {
        Ok(true)
    } else {
        Err(error)
    }
}

/// Returns the names of the services that a plan creates or changes.
fn changed(plan: &StackPlan) -> BTreeSet<String> {
    let is_changed = |step: &&PlanStep| {
        let is_there =
            matches!(step.action, PlanAction::Create | PlanAction::Restart | PlanAction::Update);
        step.kind == ObjectKind::Service && is_there
    };
    plan.steps.iter().filter(is_changed).map(|step| step.name.clone()).collect()
}

/// The state of a deployment in progress.
struct DeploymentInProgress<'a> {
    options: DeployOptions,
    name: &'a str,
    stack: &'a Stack,
    /// The IDs of the objects that this deployment has created, by kind and name.
    created: BTreeMap<(ObjectKind, String), String>,
    /// The warnings that were printed, each with the name of its service.
    warned: BTreeSet<(String, String)>,
}

impl DeploymentInProgress<'_> {
    async fn apply_plan(
        &mut self,
        session: &mut Session<'_>,
        plan: &StackPlan,
    ) -> anyhow::Result<()> {
        for step in plan.changing_steps() {
            self.apply_step(session, step).await?;
        }
        if !self.options.detach {
            follow::wait_for_stack(session, self.name, &WaitCondition::Stable(changed(plan)))
                .await?;
        }
        // Warnings are fetched again: nodes may have only just pulled an image, and unchanged services had no response to
        // carry a warning.
        let route = ApiPath::new(["services"]).filters(&stack_filter(self.name));
        let services: Vec<reply::ApiService> = session.client.get(&route).await?;
        services.into_iter().try_for_each(|it| self.warn(session, &it.spec.name, it.warnings))
    }

    fn warn(
        &mut self,
        session: &mut Session<'_>,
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

    /// Prints why a deployment failed and rolls it back. The returned error says whether the rollback succeeded.
    async fn abort_and_roll_back(
        &self,
        session: &mut Session<'_>,
        plan: &StackPlan,
        why: &anyhow::Error,
    ) -> anyhow::Error {
        let note = session.out.note(format_args!("{why:#}\nrolling back the deployment"));
        let returned = match note {
            Ok(()) => self.roll_back(session, plan).await,
            Err(error) => Err(error.into()),
        };
        match returned {
            Ok(()) => anyhow!("the deployment failed, and stack {} was rolled back", self.name),
            Err(other) => other.context(format!("cannot roll back stack {}", self.name)),
        }
    }

    async fn roll_back(&self, session: &mut Session<'_>, plan: &StackPlan) -> anyhow::Result<()> {
        let services = ApiPath::new(["services"]).filters(&stack_filter(self.name));
        let services: Vec<reply::ApiService> = session.client.get(&services).await?;
        let is_ours = |service: &&reply::ApiService| {
            // A service that this deployment did not reach, or that its own update policy has rolled back, has an earlier
            // number.
            service
                .spec
                .labels
                .get(LABEL_LAST_DEPLOY)
                .is_some_and(|number| *number == plan.deploy.to_string())
        };
        let ours: Vec<&reply::ApiService> = services.iter().filter(is_ours).collect();
        let returned = rollback::roll_back_services(session, &ours).await?;
        for step in plan.steps.iter().filter(|step| step.present.is_some()) {
            if let Some(change) = &step.scaling {
                scaling::set(session.client, &step.name, change.from.as_ref()).await?;
            }
        }
        follow::wait_for_stack(session, self.name, &WaitCondition::RolledBack(returned)).await?;
        for ((kind, name), id) in self.created.iter().rev() {
            match session.client.delete(&ApiPath::new([kind.plural(), id])).await {
                Ok(()) => session.out.line(format_args!("Removing {} {name}", kind.as_str()))?,
                // The next deployment, or the removal of the stack, removes this object.
                Err(error) => session.out.note(format_args!("{error:#}"))?,
            }
        }
        Ok(())
    }

    async fn apply_step(
        &mut self,
        session: &mut Session<'_>,
        step: &PlanStep,
    ) -> anyhow::Result<()> {
        let (kind, name) = (step.kind, &step.name);
        let verb = match step.action {
            PlanAction::Create => "Creating",
            PlanAction::Update | PlanAction::Restart => "Updating",
            PlanAction::Remove => "Removing",
            PlanAction::Keep => return Ok(()),
        };
        let done = match &step.wanted {
            DesiredStackObject::Nothing => self.remove(session.client, step).await,
            DesiredStackObject::Body(body) => self.put(session.client, step, body).await,
            DesiredStackObject::Service(spec) => {
                self.wait_for_dependencies(session, name).await?;
                match (self.put_service(session, step, (**spec).clone()).await, &step.scaling) {
                    (Ok(()), Some(change)) => {
                        scaling::set(session.client, name, change.to.as_ref()).await
                    }
                    (done, _) => done,
                }
            }
        };
        done.with_context(|| format!("{} {} {name}", verb.to_lowercase(), kind.as_str()))?;
        Ok(session.out.line(format_args!("{verb} {} {name}", kind.as_str()))?)
    }

    async fn remove(&self, client: &Client, step: &PlanStep) -> anyhow::Result<()> {
        let Some((id, _)) = &step.present else { return Ok(()) };
        client.delete(&ApiPath::new([step.kind.plural(), id])).await
    }

    async fn put(&mut self, client: &Client, step: &PlanStep, body: &Value) -> anyhow::Result<()> {
        if let Some((id, version)) = &step.present {
            let route = ApiPath::new([step.kind.plural(), id, "update"]);
            return client.post(&route.query("version", &version.to_string()), body).await;
        }
        let route = ApiPath::new([step.kind.plural(), "create"]);
        let created: Value = client.post_for(&route, body, None).await?;
        let id = created.get("ID").or_else(|| created.get("Id")).and_then(Value::as_str);
        let id = id.context("the daemon's response contains no ID")?;
        self.created.insert((step.kind, step.name.clone()), id.to_owned());
        Ok(())
    }

    async fn put_service(
        &mut self,
        session: &mut Session<'_>,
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
        let route = match &step.present {
            None => ApiPath::new(["services", "create"]),
            Some((id, version)) => {
                let route = ApiPath::new(["services", id, "update"]);
                let route = route.query("version", &version.to_string());
                if auth.is_none() { route.query("registryAuthFrom", "spec") } else { route }
            }
        };
        let put: reply::UpdateResponse =
            session.client.post_for(&route, &spec, auth.as_deref()).await?;
        self.warn(session, &spec.name, put.warnings.unwrap_or_default())
    }

    /// Writes the IDs of the secrets and configs that this deployment has created into a spec.
    fn resolve_references(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let template = &mut spec.task_template;
        let companions = template.companions.iter_mut().map(|it| &mut it.container_spec);
        let mut all: Vec<_> = companions.chain([&mut template.container_spec]).collect();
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

    /// Waits for the services in `depends_on` that have a condition.
    async fn wait_for_dependencies(
        &self,
        session: &mut Session<'_>,
        name: &str,
    ) -> anyhow::Result<()> {
        let service = self.stack.services.values().find(|service| service.spec.name == name);
        let depends_on = service.map(|service| &service.depends_on);
        for (other, dependency) in depends_on.into_iter().flatten() {
            let Some(other) = self.stack.services.get(other) else { continue };
            let until = match dependency.condition {
                DependencyCondition::Started => continue,
                DependencyCondition::Healthy => WaitCondition::Running(other.spec.name.clone()),
                DependencyCondition::Completed => WaitCondition::Completed(other.spec.name.clone()),
            };
            follow::wait_for_stack(session, self.name, &until).await?;
        }
        Ok(())
    }
}
