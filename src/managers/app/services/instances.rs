//! External services: services whose instances run outside the cluster and are registered by address.
//!
//! Registering an instance again renews it; clients must do so within its time to live.
//!
//! An instance expires at most 10 % of that time late. Its `id` is unique in the cluster, so registering it again moves the
//! instance. The first instance's labels become the service's.

use std::net::SocketAddrV4;
use std::sync::Arc;

use swarm_domain::admission::AllowedMountPaths;
use swarm_domain::collections::DynSort as _;
use swarm_domain::service::instance::{
    CheckAction, ExternalInstance, ExternalInstanceHealthCheck, ExternalInstanceIdAndUrl, IMAGE,
    MAX_INSTANCES, Registration,
};
use swarm_domain::{Service, ServiceId, ServiceSpec, SpecVersion, Timestamp};
use swarm_state::{Change, Object, Precondition, State};

use super::spec_resolution::resolve;
use crate::error::{Error, ErrorKind, GrpcStatusCode};
use crate::{App, ChangeOrigin, MAX_ATTEMPTS, RequestStateSnapshot, lookup, services};

/// The minimum length of an ID prefix by which `DELETE /api/services/{id}` removes a service. A shorter text may be the ID
/// of an instance that is already gone, and must not match an unrelated service by chance.
const MIN_REMOVAL_PREFIX_LENGTH: usize = 8;

/// Registers an instance of an external service, or renews its registration. Returns the service.
///
/// The service can be removed at any point of the request, when its last instance expires or is deregistered. The instance is
/// then registered with a new service of the same name.
pub async fn register(
    app: &App,
    by: &ChangeOrigin,
    registration: &Registration,
    alias: &ExternalInstanceIdAndUrl,
) -> Result<ServiceId, Error> {
    let (at, check) = registration.read().map_err(|error| Error::invalid(error.to_string()))?;
    let store = app.store()?;
    let name = &registration.name;
    let new_id = ServiceId::from_bytes(app.generate_id("service", by, &store));
    for _ in 0..MAX_ATTEMPTS {
        services::wait_for_name(app, &store, name).await?;
        let mut target = None;
        let register = |read: &RequestStateSnapshot| {
            target = None;
            admit(&read.view, at, check.as_ref())?;
            admit_alias(&read.view, name, alias)?;
            let now = app.env.clock.now();
            let instance = ExternalInstance {
                alias: alias.clone(),
                ..ExternalInstance::new(at, registration.clone(), now)
            };
            let (id, changes) = match read.view.service_named(name) {
                None => (new_id, creation_changes(read, new_id, instance)?),
                Some(service) if service.removing => return Ok(Vec::new()),
                Some(service) => {
                    (service.id, registration_changes(&read.view, service, instance, now)?)
                }
            };
            target = Some(id);
            Ok(changes)
        };
        match (app.change(by, register).await, target) {
            (Ok(()), Some(id)) => return Ok(id),
            // The service is being removed.
            (Ok(()), None) => {}
            // The service was deleted between the read and the commit.
            (Err(error), Some(_)) if error.kind == ErrorKind::NotFound => {}
            (Err(error), _) => return Err(error),
        }
    }
    Err(Error::conflict(format!("service {name} was removed during the registration: try again")))
}

/// Validates the registration of an external instance. An address inside a cluster network is rejected, because it cannot
/// be routed to. A health check command is rejected if the cluster's security policy restricts services.
fn admit(
    state: &State,
    at: SocketAddrV4,
    check: Option<&ExternalInstanceHealthCheck>,
) -> Result<(), Error> {
    let inside = state.networks.values().find(|it| it.subnet.offset(*at.ip()).is_some());
    if let Some(network) = inside {
        let text = format!(
            "invalid Address: {} is in the swarm network {}; an external instance needs an \
             address outside the swarm's networks",
            at.ip(),
            network.name
        );
        return Err(Error::invalid(text));
    }
    let policy = super::admit::policy(state);
    let is_command = check.is_some_and(|check| matches!(check.test, CheckAction::Command(_)));
    if is_command && policy.leads() != AllowedMountPaths::Anywhere {
        let text = "Healthcheck.Test: a command on the managers is not permitted by the policy of this \
             swarm; an administrator can allow it: `swarm policy allow docker-socket bind-mount=/`";
        return Err(Error::control(GrpcStatusCode::PermissionDenied, text));
    }
    Ok(())
}

/// Checks that the ID under which an instance of an external service is registered does not already identify another
/// service or an instance of another service.
fn admit_alias(state: &State, name: &str, alias: &ExternalInstanceIdAndUrl) -> Result<(), Error> {
    let id = &alias.id;
    let owner = with_id(state, id)
        .map(|(service, _)| service)
        .or_else(|| state.service_named(id).map(AsRef::as_ref));
    match owner.filter(|it| !id.is_empty() && it.name != name) {
        Some(other) => Err(Error::conflict(format!(
            "invalid id: {id} already identifies the service {} or one of its instances: choose another ID",
            other.name
        ))),
        None => Ok(()),
    }
}

/// Finds the instance of an external service that a client has registered with the given ID, and that service.
pub fn with_id<'a>(state: &'a State, id: &str) -> Option<(&'a Service, &'a ExternalInstance)> {
    let mut services = state.services.values().filter(|it| !it.removing && !id.is_empty());
    services.find_map(|service| {
        Some((&**service, service.instances.iter().find(|it| it.alias.id == id)?))
    })
}

/// Returns the changes that create an external service when its first instance is registered.
fn creation_changes(
    read: &RequestStateSnapshot,
    id: ServiceId,
    first: ExternalInstance,
) -> Result<Vec<Change>, Error> {
    let (service, version) = Service::external(id, first);
    let mut spec = ServiceSpec::clone(&version.spec);
    spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
    resolve(&read.view, &mut spec)?;
    let networks = read.view.networks_of(&spec);
    let mut networks = networks.iter().filter_map(|id| read.view.networks.get(id));
    if let Some(network) = networks.find(|it| it.internal) {
        let text = format!(
            "invalid Networks: an external instance is not reachable from the internal \
                 network {}",
            network.name
        );
        return Err(Error::invalid(text));
    }
    let version = SpecVersion { spec: Arc::new(spec), ..version };
    let objects = [Object::Service(Arc::new(service)), Object::SpecVersion(Arc::new(version))];
    Ok(objects.map(|object| Change::Put { object, expect: Precondition::Absent }).into())
}

/// Returns the state changes that add an instance to its external service, renew the instance's registration, or replace
/// it. Returns no changes if the registration is unchanged and needs no renewal yet.
fn registration_changes(
    state: &State,
    service: &Service,
    instance: ExternalInstance,
    now: Timestamp,
) -> Result<Vec<Change>, Error> {
    let ExternalInstance { at, registration, alias, .. } = &instance;
    let name = &service.name;
    if !service.is_external() {
        let text = format!("invalid Name: {name} is a service of the swarm: choose another name");
        return Err(Error::conflict(text));
    }
    let spec = state.current_spec(service).cloned().unwrap_or_default();
    let wanted: Result<Vec<_>, _> =
        registration.networks.iter().map(|text| lookup::network(state, text)).collect();
    let has = state.networks_of(&spec);
    if wanted?.iter().any(|id| !has.contains(id)) {
        let text = format!(
            "invalid Networks: {name} is not attached to all of these networks: add them with \
             `swarm service update --network-add NETWORK {name}`"
        );
        return Err(Error::invalid(text));
    }
    let mut next = service.clone();
    // An instance that registers its ID with another address has moved.
    next.instances.retain(|it| alias.id.is_empty() || it.alias.id != alias.id || it.at == *at);
    let count = next.instances.len();
    match next.instances.iter_mut().find(|it| it.at == *at) {
        Some(known) if known.registration == *registration && known.alias == *alias => {
            if known.is_fresh(now) {
                return Ok(Vec::new());
            }
            known.expires_at = Timestamp(0);
        }
        Some(known) => *known = instance,
        None if count >= MAX_INSTANCES => {
            let text = format!("{name} already has the maximum of {count} instances");
            return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
        }
        None => next.instances.push(instance),
    }
    next.instances.dyn_sort_by_key(|it| it.at);
    Ok(vec![at_revision(next)])
}

/// Returns a change that applies only if neither a user nor the system has written the service since it was read.
fn at_revision(service: Service) -> Change {
    let expect = Precondition::At(service.meta.revision);
    Change::Put { object: Object::Service(Arc::new(service)), expect }
}

/// Deregisters an instance of an external service. Removing the last instance also removes the service.
pub async fn deregister(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    address: &str,
) -> Result<(), Error> {
    let deregister = |read: &RequestStateSnapshot| {
        let service = lookup::service(&read.view, text)?;
        let mut next = Service::clone(service);
        next.instances.retain(|it| it.at.to_string() != address);
        if next.instances.len() == service.instances.len() {
            return Err(Error::not_found(&format!("instance of {}", service.name), address));
        }
        let is_last = next.instances.is_empty();
        Ok(vec![if is_last { services::removal(service) } else { at_revision(next) }])
    };
    app.change(by, deregister).await
}

/// Deregisters the instance with the given ID, or else removes the service with that name or ID.
pub async fn remove_instance_or_service(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
) -> Result<(), Error> {
    let view = app.read_to_change().await?.view;
    match (with_id(&view, text), view.service_named(text)) {
        (Some((owner, instance)), Some(named)) if named.id != owner.id => {
            Err(Error::conflict(format!(
                "{text} is both a service and an instance of {0}: remove the service by its ID, or the instance with \
             DELETE /api/services/{0}?address={1}",
                owner.name, instance.at
            )))
        }
        (Some((owner, instance)), _) => {
            deregister(app, by, &owner.id.to_string(), &instance.at.to_string()).await
        }
        (None, None) if text.len() < MIN_REMOVAL_PREFIX_LENGTH => {
            Err(Error::not_found("service", text))
        }
        (None, _) => services::remove(app, by, text).await,
    }
}

/// Rejects an update that would run or restart tasks of an external service, whose instances run outside the cluster.
pub(crate) fn check_external_service_update(
    service: &Service,
    current: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Result<(), Error> {
    if !service.is_external() {
        return Ok(());
    }
    let image = &mut spec.task_template.container_spec.image;
    // Docker's client adds a tag to the image when it writes the spec back.
    if image.split(':').next() == Some(IMAGE) {
        IMAGE.clone_into(image);
    }
    let is_restart = spec.task_template.force_update != current.task_template.force_update;
    if image == IMAGE && spec.replicas() == Some(0) && !is_restart {
        return Ok(());
    }
    let text = format!(
        "{0} is an external service (its instances run outside the swarm) and has no tasks: \
         `swarm service register {0} --address HOST:PORT` adds an instance",
        service.name
    );
    Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
}
