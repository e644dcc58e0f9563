//! Creates, updates, rolls back and removes services.

pub mod actions;
pub mod admit;
mod canaries;
pub mod credentials;
mod image_volumes;
mod import;
pub mod instances;
pub mod local_images;
mod name_release;
mod names;
pub mod one_off;
pub mod rebalance;
mod runnable;
pub mod scaling;
pub mod slots;
pub mod socket_mounts;
pub(crate) mod spec_resolution;
pub mod task_output;
pub(crate) mod time_zones;
pub mod warnings;

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::Permission;
use swarm_domain::admission::AllowedMountPaths;
use swarm_domain::container::RegistryAuth;
use swarm_domain::service::{Service, ServiceSpec, VersionNumber};
use swarm_domain::{Revision, ServiceId, SpecVersion};
use swarm_health::LocalImageIndex;
use swarm_state::scheduling::fit::ServiceCapacity;
use swarm_state::{Change, Object, ObjectKey, Precondition, State};

pub use self::canaries::CanaryAfterRollback;
pub use self::import::ServiceImport;
use self::import::import_service;
pub use self::name_release::name_release_timeout;
pub(crate) use self::name_release::wait_for_name;
use super::admission_webhooks::SpecAdmission;
use super::cluster::imported_ids;
use super::error::{Error, GrpcStatusCode};
use super::networks::rules;
use super::{
    App, Caller, ChangeOrigin, RequestStateSnapshot, lookup, retry_write_conflicts, volumes,
};

/// How long to wait for removed tasks to disappear, in addition to their stop grace period.
pub(crate) const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

/// A service that is about to be created: its generated ID, and the state snapshot against which its spec is checked.
#[derive(Debug)]
pub struct ServiceSpecInput {
    read: RequestStateSnapshot,
    id: ServiceId,
    import: Option<ServiceImport>,
}

impl ServiceSpecInput {
    /// Makes the service continue with replicas that have run on the nodes before. Only admins may choose these nodes.
    pub fn importing(self, by: &ChangeOrigin, import: ServiceImport) -> Result<Self, Error> {
        by.caller.authorize(Permission::Admin)?;
        Ok(Self { import: Some(import), ..self })
    }

    /// Generates a name for a service that was created without one.
    pub fn name(&self) -> String {
        names::generate(&self.read.view, self.id)
    }
}

/// The ID of a newly created service, and warnings for the user.
#[derive(Debug)]
pub struct CreatedService {
    pub id: ServiceId,
    /// The spec as it was stored; `None` for a retried request.
    pub spec: Option<Arc<ServiceSpec>>,
    pub warnings: Vec<String>,
}

/// The spec that a request has stored, and warnings for the user.
#[derive(Debug)]
pub struct StoredSpec {
    pub spec: Arc<ServiceSpec>,
    pub warnings: Vec<String>,
}

/// Starts the creation of a service: reads the state and generates the ID.
pub async fn draft(app: &App, by: &ChangeOrigin) -> Result<ServiceSpecInput, Error> {
    let read = app.read_to_change().await?;
    let id = ServiceId::from_bytes(app.generate_id("service", by, &read.store));
    let id = imported_ids::chosen_or(app, by, ObjectKey::Service, id).await?;
    Ok(ServiceSpecInput { read, id, import: None })
}

/// Creates a service. A retried request with the same idempotency key returns the service that the first attempt created.
pub async fn create(
    app: &App,
    by: &ChangeOrigin,
    draft: &ServiceSpecInput,
    spec: ServiceSpec,
) -> Result<CreatedService, Error> {
    let id = draft.id;
    if draft.read.view.service(id).is_some() {
        return Ok(CreatedService { id, spec: None, warnings: Vec::new() });
    }
    let mut admission = SpecAdmission::new(by);
    let result = Box::pin(admit_and_create(app, &mut admission, draft, spec)).await;
    let StoredSpec { spec, warnings } = admission.finish(result)?;
    Ok(CreatedService { id, spec: Some(spec), warnings })
}

async fn admit_and_create(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    draft: &ServiceSpecInput,
    mut spec: ServiceSpec,
) -> Result<StoredSpec, Error> {
    let ServiceSpecInput { read: RequestStateSnapshot { store, view, .. }, id, import } = draft;
    let (id, by) = (*id, admission.by);
    admission.mutate(app, view, &mut spec, None).await?;
    spec_resolution::resolve_engine_network_names(app, view, &mut spec).await?;
    spec_resolution::resolve(view, &mut spec)?;
    spec_resolution::check_routes(&spec, None)?;
    let leads = admit::admit(view, &spec, None)?;
    // An imported service has had this spec before.
    let mut warnings = runnable::check(view, &spec, import.as_ref().map(|_| &spec))?;
    wait_for_name(app, store, &spec.name).await?;
    Box::pin(volumes::deleted::forget_before_use(app, &spec)).await;
    warnings.extend(spec.without_effect());
    warnings.extend(socket_mounts::warning(view, &spec));
    warnings.extend(ServiceCapacity::capacity_warning(view, id, &spec));
    let (mut service, version) = Service::create(id, spec);
    let spec = Arc::clone(&version.spec);
    let imported = import
        .as_ref()
        .map_or(Ok(Vec::new()), |it| import_service(app, view, &mut service, &spec, it))?;
    let changes = creation(service, version, leads).into_iter().chain(imported).collect();
    app.propose_with_admission(store, by, changes, admission).await?;
    let after = app.proposal_view(store);
    warnings.extend(warnings::of_change(app, view, &after, &by.caller, &spec).await);
    Ok(StoredSpec { spec, warnings })
}

fn creation(service: Service, version: SpecVersion, mount_scope: AllowedMountPaths) -> Vec<Change> {
    let version = SpecVersion { mount_scope, ..version };
    vec![
        Change::Put { object: Object::Service(Arc::new(service)), expect: Precondition::Absent },
        Change::Put {
            object: Object::SpecVersion(Arc::new(version)),
            expect: Precondition::Absent,
        },
    ]
}

/// A service that was read for an update, with its current spec version.
#[derive(Debug)]
pub struct ServiceBeforeUpdate {
    pub(super) read: RequestStateSnapshot,
    pub(super) service: Arc<Service>,
    current: Arc<SpecVersion>,
    /// The state of the autoscaler that the update also stores.
    pub(super) scaled: Option<swarm_domain::service::autoscale::AutoscaleState>,
}

impl ServiceBeforeUpdate {
    async fn read(app: &App, text: &str) -> Result<Self, Error> {
        let read = app.read_to_change().await?;
        let service = Arc::clone(lookup::service(&read.view, text)?);
        let current = Arc::clone(current_version(&read, &service)?);
        if current.spec.is_one_off() {
            return Err(Error::control(
                GrpcStatusCode::FailedPrecondition,
                swarm_state::one_off_change_refusal(&service.name),
            ));
        }
        Ok(Self { read, service, current, scaled: None })
    }

    pub fn spec(&self) -> &ServiceSpec {
        &self.current.spec
    }
}

/// The source of the registry credentials for an updated service.
#[derive(Clone, Debug)]
pub enum PullCredentials {
    New(RegistryAuth),
    FromCurrentSpec,
    FromPreviousSpec,
}

/// A requested update of a service: the new spec and how its image is pulled.
#[derive(Clone, Debug)]
pub struct ServiceUpdate {
    pub spec: ServiceSpec,
    pub credentials: PullCredentials,
    /// Whether to switch to the latest local build of an image that no registry has.
    pub use_latest_build: bool,
}

/// Reads a service for an update. Fails if its spec has changed since revision `at`, which the client last read.
pub async fn read_for_update(
    app: &App,
    text: &str,
    at: Revision,
) -> Result<ServiceBeforeUpdate, Error> {
    let target = ServiceBeforeUpdate::read(app, text).await?;
    if target.service.meta.spec_revision != at {
        return Err(Error::control(GrpcStatusCode::OutOfSequence, "update out of sequence"));
    }
    Ok(target)
}

pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    target: &ServiceBeforeUpdate,
    update: ServiceUpdate,
) -> Result<StoredSpec, Error> {
    let mut admission = SpecAdmission::new(by);
    let result = Box::pin(admit_and_update(app, &mut admission, target, update)).await;
    admission.finish(result)
}

async fn admit_and_update(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    target: &ServiceBeforeUpdate,
    update: ServiceUpdate,
) -> Result<StoredSpec, Error> {
    let by = admission.by;
    let (view, service, current) = (&target.read.view, &target.service, &target.current);
    let ServiceUpdate { mut spec, credentials, use_latest_build } = update;
    let mut warnings =
        Vec::from_iter(keep_admin_labels(view, &by.caller, &mut spec, &current.spec));
    if !by.caller.is_admin() {
        warnings.extend(spec.keep_admin_rules(&current.spec, &view.admin_rules_of(service)));
    }
    admission.mutate(app, view, &mut spec, Some(&*current.spec)).await?;
    spec_resolution::resolve_engine_network_names(app, view, &mut spec).await?;
    spec_resolution::resolve(view, &mut spec)?;
    spec_resolution::check_routes(&spec, Some(&current.spec))?;
    let known = |version: Option<VersionNumber>| {
        let version = version.and_then(|number| view.spec(service.id, number))?;
        version.spec.task_template.container_spec.registry_auth().cloned()
    };
    let auth = match credentials {
        PullCredentials::New(auth) => Some(merge_credentials(auth, &spec, &current.spec)),
        PullCredentials::FromCurrentSpec => known(Some(service.current)),
        PullCredentials::FromPreviousSpec => known(service.previous),
    };
    admit::set_registry_auth(&mut spec, auth);
    if use_latest_build {
        force_update_for_newer_build(view, service, &current.spec, &mut spec);
        warnings.extend(LocalImageIndex::for_service(view, service).different_images(service));
    }
    Box::pin(volumes::deleted::forget_before_use(app, &spec)).await;
    let of_canary = canaries::privilege_changes(&target.read, &current.spec, &spec)?;
    let (next, version) = with_new_spec(&target.read, service, spec)?;
    commit_update(app, admission, target, next, version, warnings, of_canary).await
}

/// If a non-admin's service update omits labels that only admins may set, copies them from the current spec into the new
/// spec. Returns a warning that names these labels.
fn keep_admin_labels(
    state: &swarm_state::State,
    caller: &Caller,
    spec: &mut ServiceSpec,
    current: &ServiceSpec,
) -> Option<String> {
    let limits = state.stack_limits(swarm_domain::access::stack_of(&spec.labels));
    if caller.is_admin() { None } else { spec.keep_admin_labels(current, &limits) }
}

/// Merges the registry credentials in a service update with the stored credentials for the images of the service's
/// sidecar and init containers, because Docker clients send credentials only for the main image.
fn merge_credentials(new: RegistryAuth, spec: &ServiceSpec, current: &ServiceSpec) -> RegistryAuth {
    let own = &spec.task_template.container_spec.image;
    let before = &current.task_template.container_spec;
    let mut all = new;
    for auxiliary in &spec.task_template.companions {
        let image = &auxiliary.container_spec.image;
        if all.for_image(image, own).is_some() {
            continue;
        }
        let known = before.registry_auth().and_then(|it| it.for_image(image, &before.image));
        if let Some(known) = known.filter(|it| it.registry().is_some()) {
            all = known.among(Some(&all), own);
        }
    }
    all
}

/// Forces a service update to replace all tasks if a node has a newer local build of the image than the build that the
/// tasks run.
fn force_update_for_newer_build(
    state: &State,
    service: &Service,
    current: &ServiceSpec,
    spec: &mut ServiceSpec,
) {
    let keeps = spec.task_template.container_spec.image
        == current.task_template.container_spec.image
        && spec.task_template.force_update == current.task_template.force_update;
    // Forcing the update of a cron job would start a run. Its next run uses the newer build anyway.
    let is_cron_job = service.is_cron_job(current) || spec.has_schedule();
    if keeps
        && !is_cron_job
        && LocalImageIndex::for_service(state, service).has_newer_image(service)
    {
        spec.task_template.force_update += 1;
    }
}

/// Rolls a service back to its previous spec, unless the service has changed since the revision at which it was read.
pub async fn roll_back_at_revision(
    app: &App,
    by: &ChangeOrigin,
    target: &ServiceBeforeUpdate,
    canary: CanaryAfterRollback,
) -> Result<StoredSpec, Error> {
    let mut admission = SpecAdmission::of_rollback(by);
    let result = Box::pin(admit_and_roll_back(app, &mut admission, target, canary)).await;
    admission.finish(result)
}

async fn admit_and_roll_back(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    target: &ServiceBeforeUpdate,
    canary: CanaryAfterRollback,
) -> Result<StoredSpec, Error> {
    let (next, version) = rolled_back(app, admission, target).await?;
    let (of_canary, warning) = canary.changes(target, &version.spec)?;
    let warnings = Vec::from_iter(warning);
    commit_update(app, admission, target, next, version, warnings, of_canary).await
}

async fn commit_update(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    target: &ServiceBeforeUpdate,
    next: Service,
    version: SpecVersion,
    mut warnings: Vec<String>,
    canary_changes: Vec<Change>,
) -> Result<StoredSpec, Error> {
    let ServiceBeforeUpdate { read, service, current, .. } = target;
    let spec = Arc::clone(&version.spec);
    warnings.extend(runnable::check(&read.view, &spec, Some(&current.spec))?);
    warnings.extend(spec.without_effect());
    warnings.extend(socket_mounts::warning(&read.view, &spec));
    if spec.replicas() != current.spec.replicas() {
        warnings.extend(ServiceCapacity::capacity_warning(&read.view, service.id, &spec));
    }
    let mut changes = with_precondition(next.clone(), version, service.meta.spec_revision);
    if let Some((put, scaled)) = changes.first_mut().zip(target.scaled.as_ref()) {
        *put = self::scaling::put_scaled(&next, scaled);
    }
    changes.extend(canary_changes);
    app.propose_with_admission(&read.store, admission.by, changes, admission).await?;
    let (after, caller) = (app.proposal_view(&read.store), &admission.by.caller);
    warnings.extend(warnings::of_change(app, &read.view, &after, caller, &spec).await);
    Ok(StoredSpec { spec, warnings })
}

/// Rolls a service back to its previous spec, whatever its current revision. Also removes the canary service that the
/// cluster manages for it.
pub async fn roll_back(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    retry_write_conflicts(|| async move {
        let target = ServiceBeforeUpdate::read(app, text).await?;
        roll_back_at_revision(app, by, &target, CanaryAfterRollback::Removed).await.map(drop)
    })
    .await
}

/// Returns the changes that store a service with a new spec version, unless its spec has changed since revision `at`.
pub(crate) fn with_precondition(
    service: Service,
    version: SpecVersion,
    at: Revision,
) -> Vec<Change> {
    let (service, version) = (Arc::new(service), Arc::new(version));
    vec![
        Change::Put { object: Object::Service(service), expect: Precondition::SpecAt(at) },
        Change::Put { object: Object::SpecVersion(version), expect: Precondition::Absent },
    ]
}

pub(crate) fn with_new_spec(
    read: &RequestStateSnapshot,
    service: &Service,
    mut spec: ServiceSpec,
) -> Result<(Service, SpecVersion), Error> {
    let version = current_version(read, service)?;
    let mount_scope = admit::admit(&read.view, &spec, Some(version))?;
    let current = &*version.spec;
    instances::check_external_service_update(service, current, &mut spec)?;
    if spec.name != service.name {
        let text = "renaming services is not supported";
        return Err(Error::control(GrpcStatusCode::Unimplemented, text));
    }
    if std::mem::discriminant(&current.mode) != std::mem::discriminant(&spec.mode) {
        return Err(Error::control(
            GrpcStatusCode::Unimplemented,
            "service mode change is not allowed",
        ));
    }
    // A client may send back the number of tasks that autoscaling chose; that number is not a new setting.
    let is_scaled = service.autoscale.is_some() || service.scaled.is_some();
    if is_scaled && service.replicas(current) == spec.replicas() {
        spec.mode.clone_from(&current.mode);
    }
    spec.task_template = spec.task_template.spelled_like(&current.task_template);
    let (service, version) = service.with_spec(spec, current);
    Ok((service, SpecVersion { mount_scope, ..version }))
}

pub fn current_version<'a>(
    read: &'a RequestStateSnapshot,
    service: &Service,
) -> Result<&'a Arc<SpecVersion>, Error> {
    let version = read.view.spec(service.id, service.current);
    version.ok_or_else(|| Error::not_found("service", &service.name))
}

/// Returns the service with its previous spec.
async fn rolled_back(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    target: &ServiceBeforeUpdate,
) -> Result<(Service, SpecVersion), Error> {
    let ServiceBeforeUpdate { read, service, current, .. } = target;
    let caller = &admission.by.caller;
    let previous = service.previous.and_then(|number| read.view.spec(service.id, number));
    let Some(previous) = previous else {
        let text = format!("service {} does not have a previous spec", service.id);
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    };
    let mut spec = ServiceSpec::clone(&previous.spec);
    read.view.keep_set_values(&mut spec, &current.spec);
    keep_admin_labels(&read.view, caller, &mut spec, &current.spec);
    if !caller.is_admin() {
        rules::keep_admin_rules_in_rollback(&read.view, service, &current.spec, &mut spec);
    }
    admission.mutate_stored(app, &read.view, &mut spec, &current.spec).await?;
    socket_mounts::apply_role(&read.view, &mut spec);
    let mount_scope = admit::admit(&read.view, &spec, Some(current))?;
    // Objects that only the previous spec used may have been removed meanwhile.
    spec_resolution::resolve(&read.view, &mut spec.clone())?;
    let to = (&Arc::new(spec), &*current.spec);
    let (service, version) = service.rolled_back_by_user(to, read.view.clock, read.view.format());
    let volume_limits = previous.volume_limits.clone();
    let route_claims = previous.route_claims.clone();
    Ok((service, SpecVersion { mount_scope, route_claims, volume_limits, ..version }))
}

/// Removes a service together with its one-off tasks and the canary service that the cluster manages for it. They all
/// disappear from the API at once, and their containers stop in the background.
pub async fn remove(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    let remove = |read: &RequestStateSnapshot| match lookup::service(&read.view, text) {
        Ok(service) => Ok([removal(service)]
            .into_iter()
            .chain(canaries::removal(&read.view, service))
            .chain(one_off::removals(&read.view, service))
            .collect()),
        Err(_) if canaries::is_removed_with_primary(&read.view, text) => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    volumes::deleted::record_vanished(app, text).await?;
    app.change(by, remove).await
}

pub(super) fn removal(service: &Service) -> Change {
    let gone = Service { removing: true, ..service.clone() };
    let expect = Precondition::SpecAt(service.meta.spec_revision);
    Change::Put { object: Object::Service(Arc::new(gone)), expect }
}
