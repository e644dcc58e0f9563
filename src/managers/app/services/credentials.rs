//! Updates the registry credentials of all services that use images from one registry.
//!
//! The credentials are replaced inside the stored spec versions. So no new version is created, no task is replaced, and a
//! rollback also uses the new credentials.

use std::sync::Arc;

use swarm_domain::access::Permission;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::registry::{display_name, registry_of};
use swarm_domain::{ServiceId, ServiceSpec, SpecVersion};
use swarm_state::{Change, Object, Precondition, State};

use super::admit::set_registry_auth;
use crate::error::{Error, ErrorKind};
use crate::stacks::git_sources;
use crate::{App, Caller, ChangeOrigin};

/// Replaces the credentials for a registry. Returns the names of the services that use them.
pub async fn renew(
    app: &App,
    caller: &Caller,
    registry: &str,
    auth: &RegistryAuth,
) -> Result<Vec<String>, Error> {
    caller.authorize(Permission::Admin)?;
    let view = app.read_to_change().await?.view;
    // Each change is a separate proposal, so the client's idempotency key cannot be used.
    let (mut names, own) = (Vec::new(), ChangeOrigin::daemon());
    for service in view.user_services() {
        let has_image = |spec: &Arc<ServiceSpec>| uses_registry(spec, registry);
        if view.current_spec(service).is_some_and(has_image) {
            names.push(service.name.clone());
        }
        // Each service is changed separately, since all specs together may be too large for one proposal.
        let renewal =
            || app.change(&own, |read| Ok(renewal_changes(&read.view, service.id, registry, auth)));
        match renewal().await {
            // An old version was deleted since it was read.
            Err(error) if error.kind == ErrorKind::NotFound => renewal().await?,
            outcome => outcome?,
        }
    }
    names.dyn_sort();
    Ok(names)
}

/// Replaces the credentials of the git sources that have some for a registry. Returns the names of their stacks.
pub async fn renew_git_sources(
    app: &App,
    caller: &Caller,
    registry: &str,
    auth: &RegistryAuth,
) -> Result<Vec<String>, Error> {
    caller.authorize(Permission::Admin)?;
    let (view, host) = (app.read_to_change().await?.view, display_name(registry));
    let sources = view.git_sources.values().filter(|it| it.spec.registry_auth.contains_key(host));
    let mut stacks: Vec<_> = sources.map(|it| it.stack.clone()).collect();
    stacks.dyn_sort();
    for stack in &stacks {
        git_sources::edit(app, &ChangeOrigin::daemon(), stack, |_, source| {
            source.spec.registry_auth.entry(host.to_owned()).and_modify(|it| it.clone_from(auth));
            Ok(())
        })
        .await?;
    }
    Ok(stacks)
}

fn uses_registry(spec: &ServiceSpec, registry: &str) -> bool {
    spec.task_template.containers().any(|it| registry_of(&it.image) == registry)
}

/// Returns the state changes that replace the registry credentials in all stored versions of a service's spec.
fn renewal_changes(
    state: &State,
    service: ServiceId,
    registry: &str,
    auth: &RegistryAuth,
) -> Vec<Change> {
    let versions =
        state.specs.range((service, 0)..=(service, u64::MAX)).map(|(_, version)| version);
    let renewal = |version: &Arc<SpecVersion>| {
        let container = &version.spec.task_template.container_spec;
        let all = auth.among(container.registry_auth(), &container.image);
        if container.registry_auth() == Some(&all) {
            return None;
        }
        let mut spec = ServiceSpec::clone(&version.spec);
        set_registry_auth(&mut spec, Some(all));
        let version = SpecVersion { spec: Arc::new(spec), ..SpecVersion::clone(version) };
        let object = Object::SpecVersion(Arc::new(version));
        Some(Change::Put { object, expect: Precondition::Present })
    };
    versions.filter(|version| uses_registry(&version.spec, registry)).filter_map(renewal).collect()
}
